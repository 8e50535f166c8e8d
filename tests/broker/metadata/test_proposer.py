"""Several proposals at once."""

import asyncio
import gc
import weakref
from typing import Any

import pytest

from walrusmq.broker.metadata.commands import ResourceType
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.proposer import Proposer, propose_each, propose_with_retries
from walrusmq.protocol.errors import ErrorCode, KafkaError, KafkaStorageError, TopicAlreadyExists
from walrusmq.runtime.timing.time_slicer import TimeSlicer


async def test_each_command_has_its_own_outcome() -> None:
    async def propose(command: str) -> str:
        if command == "bad":
            raise TopicAlreadyExists("there")
        return command.upper()

    good, bad, last = await propose_each(propose, ["good", "bad", "last"], 1000, TimeSlicer())
    assert (good, last) == ("GOOD", "LAST")
    assert isinstance(bad, TopicAlreadyExists)


async def test_commands_are_proposed_concurrently() -> None:
    seen: list[int] = []
    all_came = asyncio.Event()

    async def propose(command: int) -> int:
        seen.append(command)
        if len(seen) == 3:
            all_came.set()
        await all_came.wait()
        return command

    assert await propose_each(propose, [1, 2, 3], 10_000, TimeSlicer()) == [1, 2, 3]
    assert seen == [1, 2, 3]


async def test_a_slow_proposal_times_out() -> None:
    hold = asyncio.Event()
    ended = asyncio.Event()

    async def propose(command: Any) -> Any:
        await hold.wait()
        ended.set()
        raise KafkaStorageError("late")

    outcomes = await propose_each(propose, ["x"], 1, TimeSlicer())
    hold.set()
    await ended.wait()
    [outcome] = outcomes
    assert isinstance(outcome, KafkaError)
    assert outcome.code is ErrorCode.REQUEST_TIMED_OUT


async def test_an_unexpected_exception_propagates() -> None:
    async def propose(command: Any) -> Any:
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        await propose_each(propose, ["x"], 1000, TimeSlicer())


async def test_nothing_is_proposed_for_no_commands() -> None:
    assert await propose_each(asyncio.sleep, [], 1000, TimeSlicer()) == []


def test_each_resource_has_one_config_lock_that_is_freed_after_use() -> None:
    proposer = Proposer(ClusterImage(), TimeSlicer())
    held = proposer.config_lock(ResourceType.TOPIC, "1")
    assert proposer.config_lock(ResourceType.TOPIC, "1") is held
    assert proposer.config_lock(ResourceType.TOPIC, "2") is not held
    assert proposer.config_lock(ResourceType.BROKER, "1") is not held
    released = weakref.ref(held)
    del held
    gc.collect()
    assert released() is None


@pytest.mark.parametrize(
    ("limits", "expected"),
    [({"max_tries": 3}, [1, 2, 3]), ({"until_s": -1.0}, [1]), ({"retry_on": TopicAlreadyExists}, [1])],
)
async def test_a_failing_proposal_is_rebuilt_and_retried_within_its_limits(limits: Any, expected: list[int]) -> None:
    commands = iter([1, 2, 3, 4, None])
    proposed = []

    async def propose(command: int) -> None:
        proposed.append(command)
        raise KafkaStorageError("the disk is full")

    with pytest.raises(KafkaStorageError):
        await propose_with_retries(propose, lambda: next(commands), pause_s=0, **limits)

    assert proposed == expected

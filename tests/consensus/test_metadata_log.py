"""The metadata log of a group of one: what a proposer may rely on."""

import asyncio
import itertools
import logging
import threading
import time
from typing import Any

import pytest
from support.consensus.journal import FOLDER, Journal, fail, heal, make_log, outcomes, started
from support.disks.lossy_disk import LossyDisk
from support.waiting import PATIENCE_S

from walrusmq.consensus.entry import MAX_COMMAND_BYTES
from walrusmq.consensus.errors import (
    CommandTooLarge,
    LogNotRunning,
    ProposalRefused,
    ProposalUncertain,
    TooManyProposals,
)
from walrusmq.consensus.proposals import MAX_WAITING_PROPOSALS
from walrusmq.protocol.errors import InvalidRequest
from walrusmq.runtime.timing.time_slicer import SLICE_S

pytestmark = pytest.mark.timeout(20)


async def test_a_proposal_returns_the_result_of_applying_it() -> None:
    log, journal = await started(LossyDisk())
    assert await log.propose(b"a") == b"done a"
    assert (log.applied_index, log.term, journal.applied) == (1, 1, [b"a"])
    await log.stop()


async def test_proposals_are_applied_in_order_and_synced_together() -> None:
    log, journal = await started(LossyDisk())
    payloads = [b"%d" % number for number in range(1000)]
    assert await outcomes([log.propose(payload) for payload in payloads]) == [b"done " + each for each in payloads]
    assert journal.applied == payloads
    assert journal.indexes == list(range(1, 1001))
    assert log.sync_count == 1
    await log.stop()


async def test_applying_many_commands_yields_to_the_event_loop() -> None:
    """On a fake clock, each command takes half the time budget, so a pass applies two of them."""

    now_s = 0.0
    passes: list[int] = []

    def take_half_a_pass(payload: bytes) -> None:
        nonlocal now_s
        now_s += SLICE_S / 2

    log, journal = await started(LossyDisk(), monotonic=lambda: now_s)
    journal.on_apply = take_half_a_pass
    answers = asyncio.gather(*[log.propose(b"%d" % number) for number in range(100)])
    while not answers.done():
        await asyncio.sleep(0)
        passes.append(len(journal.applied))
    assert len(journal.applied) == 100
    assert max(after - before for before, after in itertools.pairwise(passes)) == 2
    await log.stop()


async def test_a_stop_waits_for_committed_commands_to_be_applied(virtual_time) -> None:
    disk = LossyDisk()
    log, journal = await started(disk)
    journal.on_apply = lambda payload: time.sleep(SLICE_S)
    answers = asyncio.gather(*[log.propose(b"%d" % number) for number in range(20)])
    while not journal.applied:  # noqa: ASYNC110
        await asyncio.sleep(0)
    await log.stop()
    assert len(journal.applied) == 20
    assert await answers == [b"done %d" % number for number in range(20)]


async def test_a_refused_command_only_fails_its_proposer_and_is_skipped_on_replay() -> None:
    disk = LossyDisk()
    log, journal = await started(disk)
    first, refusal, last = await outcomes([log.propose(each) for each in (b"a", b"no", b"b")])
    assert (first, type(refusal), last) == (b"done a", InvalidRequest, b"done b")
    await log.stop()
    again, replayed = await started(disk)
    assert replayed.applied == journal.applied == [b"a", b"b"]
    assert again.applied_index == 3
    await again.stop()


async def test_nothing_is_answered_or_applied_before_its_sync_has_returned() -> None:
    disk = LossyDisk()
    log, journal = await started(disk)
    syncing, held_back = threading.Event(), threading.Event()

    def before_call(name: str) -> None:
        if name == "fdatasync":
            syncing.set()
            assert held_back.wait(PATIENCE_S)

    disk.before_call = before_call
    answer = log.propose(b"a")
    await asyncio.get_running_loop().run_in_executor(None, syncing.wait, PATIENCE_S)
    for _ in range(10):
        await asyncio.sleep(0)
    assert not answer.done()
    assert journal.applied == []
    held_back.set()
    assert await answer == b"done a"
    await log.stop()


async def test_proposals_made_during_a_sync_share_the_next_one() -> None:
    disk = LossyDisk()
    log, _ = await started(disk)
    held_back = threading.Event()
    disk.before_call = lambda name: None if name != "fdatasync" else assert_true(held_back.wait(PATIENCE_S))
    answers = [log.propose(b"first")]
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    answers += [log.propose(b"%d" % number) for number in range(100)]
    held_back.set()
    await outcomes(answers)
    assert log.sync_count == 2
    await log.stop()


def assert_true(value: bool) -> None:
    assert value


async def test_a_proposal_made_while_a_command_is_applied_comes_after_it() -> None:
    log, journal = await started(LossyDisk())
    inner: list[asyncio.Future[Any]] = []

    def on_apply(payload: bytes) -> None:
        if payload == b"outer":
            inner.append(log.propose(b"inner"))

    journal.on_apply = on_apply
    await outcomes([log.propose(b"outer"), log.propose(b"beside")])
    assert await inner[0] == b"done inner"
    assert journal.applied == [b"outer", b"beside", b"inner"]
    await log.stop()


async def test_a_cancelled_proposal_does_not_affect_the_others() -> None:
    log, journal = await started(LossyDisk())
    gone, other = log.propose(b"gone"), log.propose(b"other")
    gone.cancel()
    assert await other == b"done other"
    assert journal.applied == [b"gone", b"other"]
    await log.stop()


async def test_a_full_disk_refuses_proposals_logs_once_and_recovers_by_itself(caplog: pytest.LogCaptureFixture) -> None:
    async def scenario() -> None:
        disk = LossyDisk()
        log, journal = await started(disk)
        await log.propose(b"a")
        disk.unlink(f"{FOLDER}/reserve")
        disk.free_space = 10
        for _ in range(3):
            (refusal,) = await outcomes([log.propose(b"refused")])
            assert type(refusal) is ProposalRefused
            assert "No space left on device" in str(refusal)
            assert log.is_disk_failing
        disk.free_space = None
        assert await log.propose(b"b") == b"done b"
        assert not log.is_disk_failing
        await log.stop()
        _, replayed = await started(disk)
        assert replayed.applied == journal.applied == [b"a", b"b"]

    with caplog.at_level(logging.WARNING):
        await scenario()
    assert [record.levelname for record in caplog.records] == ["ERROR", "WARNING"]


async def test_a_failed_sync_leaves_the_outcome_unknown_and_later_proposals_go_through() -> None:
    disk = LossyDisk()
    log, journal = await started(disk)
    await log.propose(b"a")
    fail(disk, "fdatasync")
    for answer in await outcomes([log.propose(b"unknown 1"), log.propose(b"unknown 2")]):
        assert type(answer) is ProposalUncertain
    (refusal,) = await outcomes([log.propose(b"refused")])
    assert type(refusal) is ProposalRefused
    heal(disk)
    assert await log.propose(b"b") == b"done b"
    assert log.applied_index == 2
    await log.stop()
    disk.crash()
    again, replayed = await started(disk)
    assert replayed.applied == journal.applied == [b"a", b"b"]
    await again.stop()


async def test_a_command_above_the_limit_is_refused_and_one_at_the_limit_is_accepted() -> None:
    disk = LossyDisk()
    log, _ = await started(disk)
    largest = bytes(MAX_COMMAND_BYTES)
    taken, refused = await outcomes([log.propose(largest), log.propose(largest + b"!")])
    assert taken == b"done " + largest
    assert type(refused) is CommandTooLarge
    await log.stop()
    _, replayed = await started(disk)
    assert replayed.applied == [largest]


async def test_proposals_above_the_limit_are_refused_at_once_and_the_others_go_through() -> None:
    log, journal = await started(LossyDisk())
    answers = await outcomes([log.propose(b"x") for _ in range(MAX_WAITING_PROPOSALS + 5)])
    assert [type(answer) for answer in answers[MAX_WAITING_PROPOSALS:]] == [TooManyProposals] * 5
    assert len(journal.applied) == MAX_WAITING_PROPOSALS
    assert await log.propose(b"later") == b"done later"
    await log.stop()


async def test_waiting_proposals_are_limited_by_total_size() -> None:
    log, journal = await started(LossyDisk())
    answers = await outcomes([log.propose(bytes(MAX_COMMAND_BYTES)) for _ in range(70)])
    assert [type(answer) for answer in answers[64:]] == [TooManyProposals] * 6
    assert len(journal.applied) == 64
    assert log.sync_count == 16
    await log.stop()


async def test_a_log_that_is_not_running_refuses_proposals() -> None:
    journal = Journal()
    log = make_log(journal, LossyDisk())
    assert [type(answer) for answer in await outcomes([log.propose(b"early")])] == [LogNotRunning]
    await log.start()
    await log.stop()
    assert [type(answer) for answer in await outcomes([log.propose(b"late")])] == [LogNotRunning]
    assert journal.applied == []


async def test_stopping_finishes_earlier_proposals() -> None:
    disk = LossyDisk()
    log, _ = await started(disk)
    answers = [log.propose(b"%d" % number) for number in range(100)]
    await log.stop()
    assert all(answer.result() for answer in answers)
    assert not disk.open_files


@pytest.mark.traceback
async def test_a_command_that_cannot_be_applied_stops_the_log_and_is_reported() -> None:
    disk = LossyDisk()
    failures: list[BaseException] = []
    log, journal = await started(disk, on_failure=failures.append)
    answers = await outcomes([log.propose(each) for each in (b"a", b"poison", b"b")])
    assert [type(answer) for answer in answers[1:]] == [ProposalUncertain, ProposalUncertain]
    assert [str(failure) for failure in failures] == ["a command from the future"]
    assert (log.applied_index, journal.applied) == (1, [b"a"])
    (refusal,) = await outcomes([log.propose(b"c")])
    assert type(refusal) is LogNotRunning
    assert "a command from the future" in str(refusal)
    await log.stop()
    with pytest.raises(RuntimeError, match="a command from the future"):
        await started(disk)
    assert not disk.open_files


@pytest.mark.traceback
async def test_a_failure_to_take_a_snapshot_stops_the_log_and_is_reported() -> None:
    failures: list[BaseException] = []
    journal = Journal()
    journal.snapshot = lambda: bytes(1 // 0)  # type: ignore[method-assign]
    log = make_log(journal, LossyDisk(), on_failure=failures.append, snapshot_every_entries=1)
    await log.start()
    assert await log.propose(b"a") == b"done a"
    (refusal,) = await outcomes([log.propose(b"b")])
    assert type(refusal) is LogNotRunning
    assert [type(failure) for failure in failures] == [ZeroDivisionError]
    await log.stop()


async def test_a_full_disk_of_a_single_node_delays_nothing_and_a_refill_restores_the_reserve(virtual_time) -> None:
    disk = LossyDisk()
    log, _ = await started(disk)
    await log.propose(b"a")
    disk.free_space = 0
    await log.propose(bytes(60_000))
    assert log.reserve.used_percent

    fail(disk, "pwrite")
    assert type((await outcomes([log.propose(b"refused")]))[0]) is ProposalRefused
    heal(disk)
    disk.free_space = None
    await log.refill_reserve()
    assert not log.reserve.used_percent

    await log.propose(b"b")
    assert virtual_time.elapsed_s < 0.1
    await log.stop()

"""The entry point to the metadata log: proposes commands, and returns once the image has applied them."""

import asyncio
import math
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any
from weakref import WeakValueDictionary

from walrusmq.broker.lifecycle import Lifecycle
from walrusmq.broker.metadata.command_encoding import encode_command, encode_command_in_steps
from walrusmq.broker.metadata.commands import MAX_BATCHED, Command, CommandBatch
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.reserve_shares import ReserveShares
from walrusmq.broker.metadata.transaction_facts import is_too_long_to_batch
from walrusmq.broker.pacing.batcher import Batcher
from walrusmq.consensus.metadata_log import MetadataLog
from walrusmq.protocol.errors import KafkaError, RequestTimedOut
from walrusmq.runtime.timing.time_slicer import TimeSlicer, batches
from walrusmq.runtime.work.tasks import start_task

#: How many commands are proposed in one iteration of the event loop, since checking and writing one takes about 50 µs.
COMMANDS_PER_ITERATION = 50
#: The usual size of a command in a batch. Until the batch is proposed, its commands count with this size.
BATCHED_BYTES = 128


class Proposer:
    """Proposes commands to the metadata log. Used on the event loop."""

    log: MetadataLog
    """Set by `attach_log`."""
    shares: ReserveShares
    """Set by `attach_log` too."""
    others_have_applied: Callable[[], Awaitable[None]]
    """Waits briefly until the other live nodes have applied what this node has. Set by `attach_log` too."""

    def __init__(self, image: ClusterImage, slicer: TimeSlicer) -> None:
        self._image = image
        self._slicer = slicer
        self._batcher: Batcher[Any, Any] = Batcher(self._propose_batch, MAX_BATCHED)
        self._config_locks: WeakValueDictionary[tuple[int, str], asyncio.Lock] = WeakValueDictionary()

    def attach_log(
        self, log: MetadataLog, lifecycle: Lifecycle, others_have_applied: Callable[[], Awaitable[None]]
    ) -> None:
        """Call this before any proposal. The log is built late: it needs the node's id, which only startup finds."""
        self.log = log
        self.shares = ReserveShares(log.reserve, self._image, lifecycle)
        self.others_have_applied = others_have_applied

    @property
    def controller_id(self) -> int:
        """The node that leads the metadata log; -1 if there is none."""
        return self.log.leader

    async def propose(self, command: Command) -> Any:
        """Propose a command, and return the result of applying it.

        Raises a KafkaError if the command was refused, or if its outcome is unknown.
        """
        payload = await self._slicer.run(encode_command_in_steps(command, self._image.feature_level))
        with self.shares.admit_proposal(command, len(payload)):
            return await self.log.propose(payload)

    async def propose_batched(self, command: Command) -> Any:
        """Like `propose`, for the types in `BATCHED`. Concurrent commands share a log entry, and may be reordered."""
        if self.log.is_alone or is_too_long_to_batch(command):
            return await self.propose(command)

        with self.shares.admit_proposal(command, BATCHED_BYTES):
            outcome = await self._batcher.call(command)
        if isinstance(outcome, KafkaError):
            raise outcome
        return outcome

    async def _propose_batch(self, commands: list[Any]) -> list[Any]:
        payloads = [encode_command(command, self._image.feature_level) for command in commands]
        outcomes: list[Any] = await self.propose(CommandBatch(commands=payloads))
        return outcomes

    def config_lock(self, resource_type: int, resource_name: str) -> asyncio.Lock:
        """The lock for one resource's configs. A change builds on the current values, so changes can't overlap."""
        key = resource_type, resource_name
        lock = self._config_locks.get(key)
        if lock is None:
            lock = self._config_locks[key] = asyncio.Lock()
        return lock


async def propose_with_retries[Proposal](
    propose: Callable[[Proposal], Awaitable[object]],
    build: Callable[[], Proposal | None],
    *,
    pause_s: float,
    retry_on: type[Exception] = KafkaError,
    max_tries: float = math.inf,
    until_s: float = math.inf,
    on_retry: Callable[[Exception], None] | None = None,
) -> None:
    """Propose what ``build`` returns, until that succeeds or ``build`` returns None.

    ``build`` is called for each try, because a proposal that seemed to fail may have taken effect. Raises the last
    error after ``max_tries``, or if the next try would begin after ``until_s`` on the event loop's clock.
    """
    tries = 0
    while (proposal := build()) is not None:
        tries += 1
        try:
            await propose(proposal)
            return
        except retry_on as error:
            next_try_s = asyncio.get_running_loop().time() + pause_s
            if tries >= max_tries or next_try_s > until_s:
                raise
            if on_retry is not None:
                on_retry(error)

        await asyncio.sleep(pause_s)


async def propose_each(
    propose: Callable[[Any], Coroutine[Any, Any, Any]], commands: Sequence[Any], timeout_ms: int, slicer: TimeSlicer
) -> list[Any]:
    """Propose all commands, without waiting for outcomes in between.

    They keep their order, except that a command with very many partitions takes longer to encode, and may be overtaken.

    Returns each command's result, or its KafkaError. A command whose outcome is unknown after ``timeout_ms`` gets
    RequestTimedOut, and may still take effect.
    """
    if not commands:
        return []

    loop = asyncio.get_running_loop()
    until_s = loop.time() + timeout_ms / 1000
    tasks: list[asyncio.Task[Any]] = []
    for batch in batches(commands, COMMANDS_PER_ITERATION):
        if tasks:
            await slicer.next()
        tasks += [start_task(propose(command)) for command in batch]

    async for batch_of_tasks in slicer.each(batches(tasks, COMMANDS_PER_ITERATION)):
        for task in batch_of_tasks:
            task.add_done_callback(_retrieve_error)
        await asyncio.wait(batch_of_tasks, timeout=max(0.0, until_s - loop.time()))
    return [_outcome(task) async for task in slicer.each(tasks)]


def _outcome(task: asyncio.Task[Any]) -> Any:
    if not task.done():
        return RequestTimedOut("the metadata log hasn't confirmed this in time; it may still take effect")
    error = task.exception()
    if error is None:
        return task.result()
    if isinstance(error, KafkaError):
        return error
    raise error


def _retrieve_error(task: asyncio.Task[Any]) -> None:
    """Keep asyncio from complaining about an error that comes after the client has its answer."""
    if not task.cancelled():
        task.exception()

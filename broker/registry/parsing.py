"""Parses, prints and compares schemas off the event loop. References resolve only to schemas in the registry."""

import logging
from collections.abc import Callable
from functools import partial
from typing import Any, Concatenate

from walrusmq.broker.registry.content import MAX_REFERENCES, Content
from walrusmq.broker.registry.errors import Code, Refused
from walrusmq.broker.registry.names import within
from walrusmq.broker.registry.shard import RegistryShard, Version
from walrusmq.broker.registry.worker_process import WorkerLost, WorkerNotStarted, WorkerProcess, WorkerTooSlow
from walrusmq.protocol.errors import NotCoordinator
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.work.background import Background
from walrusmq.schemas.errors import InvalidSchema
from walrusmq.schemas.formats import MissingExtra
from walrusmq.schemas.limits import MAX_DEPTH
from walrusmq.schemas.sources import Source, Sources

logger = logging.getLogger("walrusmq.registry")

MAX_SOURCE_BYTES = 4 << 20
"""The limit on the texts of a schema and all that it refers to."""
MAX_LINKS = 5000
"""The limit on the references in a schema and in all that it refers to. The event loop has to follow each."""
MAX_THREAD_BYTES_PER_S = 64 << 10
"""Above this rate, schemas are parsed in a process. Below it, a thread is cheaper, and hardly delays the event loop."""
RESTART_AFTER_S = 10.0
"""If the worker process can't be started, the thread does its work for this long before the next attempt."""
MAX_ATTEMPTS = 2
"""The limit on attempts if the worker process dies. A retry is worthwhile, since the work may not be the cause."""


def source_of(shard: RegistryShard, context: str, content: Content, *, is_new: bool = False) -> Source:
    """Gather a schema with all that it refers to. Raises Refused if a reference is missing, or there are too many.

    ``is_new`` marks a schema that is being registered. It is parsed more strictly, but its references aren't.
    """
    found: dict[Version, Source] = {}
    size = links = 0

    def gather(context: str, content: Content, depth: int) -> Source:
        nonlocal size, links
        size_before = size
        size += len(content.text)
        links += len(content.references)
        if depth > MAX_DEPTH or len(found) > MAX_REFERENCES or links > MAX_LINKS or size > MAX_SOURCE_BYTES:
            limits = f"{MAX_REFERENCES} schemas, {MAX_LINKS} links, {MAX_DEPTH} levels and {MAX_SOURCE_BYTES} bytes"
            raise Refused(Code.INVALID_SCHEMA, f"Invalid schema: its references are limited to {limits}.")

        references = {}
        for name, subject, number in content.references:
            target = shard.version(within(context, subject), number)
            if target is None:
                raise no_target(subject, number)
            if target.content.schema_type != content.schema_type:
                why = f"it is {content.schema_type}, but its reference '{name}' is {target.content.schema_type}"
                raise Refused(Code.INVALID_SCHEMA, f"Invalid schema: {why}.")

            if target not in found:
                found[target] = gather(target.context, target.content, depth + 1)
            references[name] = found[target]

        return Source(content.schema_type, content.text, references, size - size_before, is_new and not depth)

    return gather(context, content, 0)


def no_target(subject: str, number: int) -> Refused:
    """The error for a reference to a version that doesn't exist."""
    why = f"it refers to version {number} of subject '{subject}', which doesn't exist. Register that first"
    return Refused(Code.INVALID_SCHEMA, f"Invalid schema: {why}.")


class Parser:
    """Runs the methods of `Sources`, one at a time: on a thread at first, and in a process once there is much to do."""

    def __init__(self) -> None:
        self._thread = Background("walrusmq-schemas")
        self._is_stopped = False
        # Only the thread changes the fields below.
        self._sources = Sources()
        self._process: WorkerProcess | None = None
        self._second = self._bytes_in_second = 0
        self._may_start_s = float("-inf")

    async def run[**P, T](
        self, method: Callable[Concatenate[Sources, P], T], *arguments: P.args, **named: P.kwargs
    ) -> T:
        """Call a method of `Sources` off the event loop. Raises Refused for an invalid schema."""
        self._check_running()
        try:
            result: T = await self._thread.run(partial(self._call, partial(method, **named), arguments))
        except InvalidSchema as error:
            raise Refused(Code.INVALID_SCHEMA, f"Invalid schema: {error}") from None
        except MissingExtra as error:
            raise Refused(Code.STORE_FAILED, f"The node that leads _schemas lacks a library. {error}") from None
        return result

    async def stop(self) -> None:
        """End the thread and the process. Waiting calls raise NotCoordinator."""
        self._is_stopped = True
        if (process := self._process) is not None:
            process.kill()
        if self._thread.queued:
            await self._thread.run(self._close_process)
        await self._thread.stop()

    def _check_running(self) -> None:
        if self._is_stopped:
            raise NotCoordinator("this node is stopping")

    def _call(self, method: Callable[..., Any], arguments: tuple[Any, ...]) -> Any:
        self._check_running()
        if self._process is not None or self._needs_process(arguments):
            try:
                return self._call_process(method, arguments, MAX_ATTEMPTS)
            except WorkerNotStarted as error:
                self._may_start_s = clocks.steady_s() + RESTART_AFTER_S
                logger.warning("No process can parse schemas (%s). A thread stands in for it.", error)
        return method(self._sources, *arguments)

    def _call_process(self, method: Callable[..., Any], arguments: tuple[Any, ...], attempts: int) -> Any:
        """Run work in the process.

        Work that crashes the process repeatedly is refused. It isn't moved to the thread, where it could crash the
        node.
        """
        try:
            if self._process is None:
                self._process = WorkerProcess(Sources)
                self._sources = Sources()  # free the thread's cache, since the process has its own
                self._check_running()  # `stop` may just have found no process to kill
            return self._process.call(method, *arguments)
        except WorkerLost as error:
            self._process = None
            self._check_running()
            if isinstance(error, WorkerNotStarted):
                raise

            logger.warning("The process that parses schemas failed: %s.", error)
            if attempts == 1 or isinstance(error, WorkerTooSlow):
                raise Refused(Code.STORE_FAILED, f"The process that parses schemas failed: {error}.") from None

        return self._call_process(method, arguments, attempts - 1)

    def _needs_process(self, arguments: tuple[Any, ...]) -> bool:
        """Count this call's bytes, and return whether the current second has had too many for the thread."""
        now_s = clocks.steady_s()
        if int(now_s) != self._second:
            self._second = int(now_s)
            self._bytes_in_second = 0
        self._bytes_in_second += sum(argument.size_bytes for argument in arguments if isinstance(argument, Source))
        return self._bytes_in_second > MAX_THREAD_BYTES_PER_S and now_s >= self._may_start_s

    def _close_process(self) -> None:
        if self._process is not None:
            self._process.close()

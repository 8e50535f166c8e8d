"""Reads the input of ``produce`` without blocking the event loop, validates it before sending, and parses records."""

from __future__ import annotations

import asyncio
import os
import select
import stat
from collections import deque
from collections.abc import Callable, Iterator
from typing import NamedTuple

from walrusmq.cli.produce.record_dumps import BadRecord, DumpReader, InputRecord, OtherJson
from walrusmq.runtime.saved_text import LineSplitter, UnreadableText
from walrusmq.runtime.streams import thread_reader

CHUNK_BYTES = 256 << 10
MAX_AHEAD_BYTES = 32 << 20
"""How much of a pipe is held back to be checked before anything is sent."""
MAX_AHEAD_S = 2.0
"""The longest time that a pipe's input is buffered for validation, since its writer may never stop."""
PAUSE_S = 0.25
"""If a pipe is idle for this long, it is probably a live stream, so the buffered input is sent."""


class BadInput(Exception):
    """The input can't be sent. The message names the line and the cause."""


class Syntax(NamedTuple):
    """The options for parsing lines into records. ``topic`` is only used in error messages."""

    topic: str
    separator: bytes = b""
    as_json: bool = False
    missing_value: str | None = None
    encode: Callable[[bytes], bytes] | None = None
    """Encodes a value's JSON, if a schema was given."""
    content_only: bool = False


class LineReader:
    """Parses lines into records. Blank lines are skipped if the input has keys, has a schema, or is a dump."""

    def __init__(self, syntax: Syntax) -> None:
        self._syntax = syntax
        self._lines = LineSplitter()
        self._dump = DumpReader(syntax.missing_value, content_only=syntax.content_only) if syntax.as_json else None
        self._first_line = 0
        """Where the latest record begins."""

    def feed(self, chunk: bytes) -> Iterator[tuple[int, InputRecord]]:
        """Yield each complete record with the number of its last line. An empty chunk is the end. Raises BadInput."""
        lines = self._lines
        dump = self._dump

        try:
            for line in lines.feed(chunk) if chunk else lines.finish():
                if not chunk and lines.count == 1 and _has_lines_ending_in_cr(line):
                    raise BadInput("the lines end in CR alone: save them with LF, or send one record with --file")
                if dump is None or not dump.is_amid_record:
                    self._first_line = lines.count
                if (sent := self._from_text(line) if dump is None else dump.parse(line)) is not None:
                    yield lines.count, sent

            if dump is not None and not chunk:
                dump.finish()
        except UnreadableText as error:
            raise BadInput(str(error)) from None
        except BadRecord as error:
            advice = self._advice() if isinstance(error, OtherJson) else ""
            raise BadInput(f"line {self._first_line} {error}{advice}") from None

    def _from_text(self, line: bytes) -> InputRecord | None:
        sent = self._split(line)
        encode = self._syntax.encode
        if sent is None or encode is None:
            return sent
        try:
            return sent._replace(value=encode(sent.value or b"")) if line.strip() else None
        except ValueError as error:
            raise BadRecord(f"doesn't fit the schema: {error}") from None

    def _split(self, line: bytes) -> InputRecord | None:
        separator = self._syntax.separator
        if not separator:
            return InputRecord(None, line)
        key, found, value = line.partition(separator)
        if found:
            return InputRecord(key, value)
        if line.strip():
            raise BadRecord(f"has no {os.fsdecode(separator)!r} after a key")
        return None

    def _advice(self) -> str:
        command = f"walrusmq produce {self._syntax.topic}"
        if self._lines.count > self._first_line:
            return f". --json reads dumps of topics. To store each object whole, use `jq -c . | {command}`"
        return f". --json reads dumps of topics. To store each line as it is, use `{command}` without --json"


def _has_lines_ending_in_cr(content: bytes) -> bool:
    """Whether this is text whose lines end in CR alone, as some spreadsheets on macOS save it."""
    return b"\r" in content and content.translate(None, b"\r\t").decode(errors="surrogateescape").isprintable()


class Input:
    """A file, pipe or terminal. Waiting for it never keeps a signal from ending the command."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._ahead: deque[bytes] = deque()
        self.is_file = stat.S_ISREG(os.fstat(descriptor).st_mode)
        self._thread = None if self.is_file else thread_reader(descriptor, CHUNK_BYTES)

    async def read(self, timeout_s: float | None = None) -> bytes | None:
        """The next chunk. It is empty at the end, and None if nothing arrives in time."""
        await asyncio.sleep(0)
        if self._ahead:
            return self._ahead.popleft()
        return await self._read(timeout_s)

    async def check(self, syntax: Syntax) -> int:
        """Check all of a file, or the start of a pipe, and leave it to be read again. Raises BadInput.

        Returns the number of partitions that the checked records need.
        """
        reader = LineReader(syntax)
        partitions = 0

        def partitions_in(chunk: bytes) -> int:
            return max((sent.partition + 1 for _, sent in reader.feed(chunk) if sent.partition is not None), default=0)

        if self.is_file:
            start = os.lseek(self._descriptor, 0, os.SEEK_CUR)
            while chunk := await self.read():
                partitions = max(partitions, partitions_in(chunk))
            os.lseek(self._descriptor, start, os.SEEK_SET)
            return max(partitions, partitions_in(b""))
        if not os.isatty(self._descriptor):
            await self._read_ahead()
        for chunk in self._ahead:
            partitions = max(partitions, partitions_in(chunk))
            await asyncio.sleep(0)
        return partitions

    async def _read_ahead(self) -> None:
        loop = asyncio.get_running_loop()
        size_bytes = 0
        chunk = await self._read(None)
        deadline = loop.time() + MAX_AHEAD_S
        while chunk is not None:
            self._ahead.append(chunk)
            size_bytes += len(chunk)
            if not chunk or size_bytes >= MAX_AHEAD_BYTES or loop.time() >= deadline:
                return
            chunk = await self._read(PAUSE_S)

    async def _read(self, timeout_s: float | None) -> bytes | None:
        if self._thread is not None:
            return await self._thread.read(timeout_s)
        # Files and /dev/null are always ready, so they never reach the event loop: epoll refuses both, and kqueue
        # refuses /dev/null and never reports the end of a file.
        if not self._is_ready():
            loop = asyncio.get_running_loop()
            is_readable = asyncio.Event()
            loop.add_reader(self._descriptor, is_readable.set)
            try:
                await asyncio.wait_for(is_readable.wait(), timeout_s)
            except TimeoutError:
                if not self._is_ready():
                    return None
            finally:
                loop.remove_reader(self._descriptor)
        return os.read(self._descriptor, CHUNK_BYTES)

    def _is_ready(self) -> bool:
        return self.is_file or bool(select.select([self._descriptor], [], [], 0)[0])

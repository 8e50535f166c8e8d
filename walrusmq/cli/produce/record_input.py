"""Reads the input of ``produce`` without blocking the event loop, and checks it before anything is sent."""

import asyncio
import gzip
import io
import os
import select
import stat
import zlib
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator

import click

from walrusmq.cli.output.progress import BAR
from walrusmq.cli.processes.streams import thread_reader
from walrusmq.cli.produce.notices import Note
from walrusmq.cli.produce.other_files import GZIP
from walrusmq.cli.produce.record_formats import BadInput, RecordReader
from walrusmq.cli.produce.record_steps import Step
from walrusmq.cli.produce.syntax import Syntax

CHUNK_BYTES = 256 << 10
MAX_AHEAD_BYTES = 32 << 20
"""How much of a pipe is held back to be checked before anything is sent."""
MAX_AHEAD_S = 2.0
"""The longest time that a pipe's input is buffered for validation, since its writer may never stop."""
PAUSE_S = 0.25
"""If a pipe is idle for this long, it is probably a live stream, so the buffered input is sent."""
MAX_COPIED_BYTES = 2 << 30
"""How much of a pipe is copied to a temporary file, to be checked to its end. An endless one would fill the disk."""


class Input:
    """A file, pipe or terminal. Waiting for it never keeps a signal from ending the command."""

    is_packed = False

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._ahead: deque[bytes] = deque()
        self.is_file = stat.S_ISREG(os.fstat(descriptor).st_mode)
        self.is_typed = os.isatty(descriptor)
        self._thread = None if self.is_file else thread_reader(descriptor, CHUNK_BYTES)

    async def read(self, timeout_s: float | None = None) -> bytes | None:
        """The next chunk. It is empty at the end, and None if nothing arrives in time."""
        await asyncio.sleep(0)
        if self._ahead:
            return self._ahead.popleft()
        return await self._read(timeout_s)

    async def parse(self, reader: RecordReader) -> AsyncIterator[Iterator[Step]]:
        """Yield the steps of each chunk. While a pipe pauses, yield those that needn't be held back, perhaps none."""
        loop = asyncio.get_running_loop()
        held_until_s = loop.time() + MAX_AHEAD_S
        chunk = None
        while chunk != b"":
            chunk = await self.read(PAUSE_S)
            if chunk is not None:
                yield reader.steps(chunk)
            else:
                yield reader.release() if loop.time() >= held_until_s else iter(())

    def progress(self) -> tuple[int, int | None]:
        """How many bytes are read, and of how many. A pipe has neither."""
        if not self.is_file:
            return 0, None
        return os.lseek(self._descriptor, 0, os.SEEK_CUR), os.fstat(self._descriptor).st_size

    def peek(self) -> bytes:
        """The next chunk of a file, which stays unread. Empty for a pipe."""
        if not self.is_file:
            return b""

        chunk = os.read(self._descriptor, CHUNK_BYTES)
        os.lseek(self._descriptor, -len(chunk), os.SEEK_CUR)
        return chunk

    async def unpacked(self, name: str, note: Note) -> Input:
        """This input, or its content if it is gzip. A pipe of gzip is read to its end. Raises BadInput and OSError."""
        start = self.peek()
        while not (self.is_file or self.is_typed) and len(start) < len(GZIP) and GZIP.startswith(start):
            self._ahead.append(chunk := await self._read(None) or b"")
            start += chunk
            if not chunk:
                break

        if name.lower().endswith(".gz") and len(start) < len(GZIP) and GZIP.startswith(start):
            raise BadInput("the gzip data is cut off at its start")
        return GzipInput((await self.as_file(note))._descriptor) if start.startswith(GZIP) else self

    async def as_file(self, note: Note) -> Input:
        """Read a pipe to its end, and return a copy, all of which can be checked. Raises BadInput and OSError."""
        if self.is_file:
            return self

        import tempfile

        file = click.get_current_context().with_resource(tempfile.TemporaryFile())  # noqa: SIM115
        loop = asyncio.get_running_loop()
        note_at: float | None = loop.time() + MAX_AHEAD_S
        while (chunk := await self.read(PAUSE_S)) != b"":
            file.write(chunk or b"")
            if file.tell() > MAX_COPIED_BYTES:
                raise BadInput(
                    f"at most {MAX_COPIED_BYTES >> 20:,} MiB of a pipe can be held: save it, and use --input"
                )

            if note_at is not None and loop.time() >= note_at:
                note_at = None
                note("Nothing is sent until the input has ended.")

        file.flush()
        os.lseek(file.fileno(), 0, os.SEEK_SET)
        return Input(file.fileno())

    @property
    def is_checked(self) -> bool:
        """Whether `check` has seen all records."""
        return self.is_file or b"" in self._ahead

    async def check(self, syntax: Syntax, measure: Callable[[str, Step], None], note: Note) -> None:
        """Check all of a file, or the start of a pipe, and leave it to be read again. Raises BadInput.

        ``measure`` gets each step, with its unit.
        """
        reader = RecordReader(syntax, note)
        records = 0

        async def check_chunk(chunk: bytes) -> None:
            nonlocal records
            progress = self.progress()
            for step in reader.steps(chunk):
                measure(reader.unit, await syntax.corrected(reader.unit, step))

                records += len(step.numbers)
                BAR.show(f"checking: {records:,} records", *progress)
                await asyncio.sleep(0)

        if self.is_file:
            start = os.lseek(self._descriptor, 0, os.SEEK_CUR)
            while chunk := await self.read():
                await check_chunk(chunk)
            await check_chunk(b"")
            self._rewind(start)
            return

        if not self.is_typed:
            await self._read_ahead()
        for chunk in self._ahead:
            await check_chunk(chunk)
            await asyncio.sleep(0)

    def _rewind(self, start: int) -> None:
        os.lseek(self._descriptor, start, os.SEEK_SET)

    async def _read_ahead(self) -> None:
        if not self._ahead:
            self._ahead.append(await self._read(None) or b"")

        loop = asyncio.get_running_loop()
        deadline = loop.time() + MAX_AHEAD_S
        size_bytes = sum(map(len, self._ahead))
        while self._ahead[-1] and size_bytes < MAX_AHEAD_BYTES and loop.time() < deadline:
            if (chunk := await self._read(PAUSE_S)) is None:
                return
            self._ahead.append(chunk)
            size_bytes += len(chunk)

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


class GzipInput(Input):
    """The content of a gzip file."""

    is_packed = True

    def __init__(self, descriptor: int) -> None:
        super().__init__(descriptor)
        self._rewind(os.lseek(descriptor, 0, os.SEEK_CUR))

    def _rewind(self, start: int) -> None:
        super()._rewind(start)
        self._content = gzip.GzipFile(fileobj=io.FileIO(self._descriptor, closefd=False), mode="rb")

    async def _read(self, timeout_s: float | None) -> bytes:
        try:
            return self._content.read(CHUNK_BYTES)
        except (gzip.BadGzipFile, EOFError, zlib.error) as error:
            raise BadInput(f"the gzip data is damaged or cut off ({error})") from None

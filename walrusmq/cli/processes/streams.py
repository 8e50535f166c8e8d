"""Reads and writes pipes and terminals without blocking the event loop.

Windows can't poll them, so on Windows a thread does the blocking calls.
"""

import asyncio
import contextlib
import errno
import io
import os
import select
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any

from walrusmq.runtime.system import system

#: A pipe on Windows holds this much by default.
WINDOWS_PIECE_BYTES = 4096


def run_server[T](main: Coroutine[Any, Any, T]) -> T:
    """`asyncio.run`, on a loop that can watch sockets. The default loop on Windows can't."""
    with asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(system.new_selector())) as runner:
        return runner.run(main)


def _in_thread[T](call: Callable[[], T]) -> asyncio.Future[T]:
    """Run a call in a daemon thread. Unlike an executor's thread, it can't keep the process from exiting."""
    result: Future[T] = Future()
    result.set_running_or_notify_cancel()

    def run() -> None:
        try:
            result.set_result(call())
        except Exception as error:
            result.set_exception(error)

    threading.Thread(target=run, name="stream", daemon=True).start()
    return asyncio.wrap_future(result)


def _raw(descriptor: int, mode: str) -> contextlib.closing[io.RawIOBase]:
    """Wrap a descriptor as a raw file, which translates between UTF-8 and a Windows console. `os.read` doesn't."""
    raw = open(descriptor, mode, buffering=0, closefd=False)  # noqa: SIM115
    assert isinstance(raw, io.RawIOBase)
    return contextlib.closing(raw)


class ThreadReader:
    """Reads on Windows. A read that has timed out continues, and the next call returns its bytes."""

    def __init__(self, descriptor: int, size_bytes: int) -> None:
        self._descriptor = descriptor
        self._size_bytes = size_bytes
        self._reading: asyncio.Future[bytes] | None = None

    async def read(self, timeout_s: float | None) -> bytes | None:
        """The next chunk. It is empty at the end, and None if nothing arrives in time."""
        reading = self._reading = self._reading or _in_thread(self._read)
        await asyncio.wait([reading], timeout=timeout_s)
        if not reading.done():
            return None
        self._reading = None
        return reading.result()

    def _read(self) -> bytes:
        with _raw(self._descriptor, "rb") as raw:
            return raw.read(self._size_bytes) or b""


def thread_reader(descriptor: int, size_bytes: int) -> ThreadReader | None:
    """Return a `ThreadReader`, or None on systems whose event loop can wait for the descriptor."""
    return None if system.can_poll_streams else ThreadReader(descriptor, size_bytes)


async def write_piece(descriptor: int, data: bytes, at: int) -> int:
    """Write the first piece of ``data[at:]``, small enough for one pipe write. Return the number of bytes written.

    Small pieces avoid blocking without O_NONBLOCK, which would also affect other processes that share the descriptor. A
    piece ends at a newline if possible, so that a signal doesn't leave half a line.
    """
    limit = at + getattr(select, "PIPE_BUF", WINDOWS_PIECE_BYTES)
    piece = data[at : data.rfind(b"\n", at, limit) + 1 or limit]
    if not system.can_poll_streams:
        return await _in_thread(lambda: _write_on_windows(descriptor, piece))
    await _writable(descriptor)
    return os.write(descriptor, piece)


def _write_on_windows(descriptor: int, piece: bytes) -> int:
    try:
        with _raw(descriptor, "wb") as raw:
            return raw.write(piece) or 0
    except OSError as error:
        if error.errno == errno.EINVAL:  # Windows reports a pipe without a reader in this way
            raise BrokenPipeError from None
        raise


async def _writable(descriptor: int) -> None:
    if select.select([], [descriptor], [], 0)[1]:
        return
    loop = asyncio.get_running_loop()
    is_writable = asyncio.Event()
    loop.add_writer(descriptor, is_writable.set)
    try:
        await is_writable.wait()
    finally:
        loop.remove_writer(descriptor)

"""A node at a fixed address that can have a bad day, for tests without an event loop."""

import asyncio
import shutil
import threading
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from support.nodes.embedded import settings
from support.processes.broker_process import free_address
from support.processes.copying import SMALL, read

from walrusmq.blocking import Admin, Producer
from walrusmq.broker.node import Node
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.segments.stamps import STAMP_FILE, stamp


class Site:
    def __init__(self, folder: Path) -> None:
        self.address = free_address()
        self._data, self._backup = folder / "data", folder / "backup"
        self._pool = ThreadPoolExecutor(1)
        self._stopping = threading.Event()
        self._running: Future[None] | None = None

    def __enter__(self) -> Site:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
        self._pool.shutdown()

    def start(self) -> None:
        async def serve() -> None:
            node = Node(settings(self._data, listen=self.address, log_cleaner_backoff_ms=100, **SMALL))
            try:
                await node.start()
            finally:
                has_started.set()
            while not self._stopping.is_set():  # noqa: ASYNC110 (another thread sets it)
                await asyncio.sleep(0.01)
            await node.stop()

        has_started = threading.Event()
        self._stopping.clear()
        self._running = self._pool.submit(asyncio.run, serve())
        has_started.wait()

    def stop(self) -> None:
        self._stopping.set()
        if self._running is not None:
            self._running.result()

    @contextmanager
    def down(self) -> Iterator[None]:
        self.stop()
        try:
            yield
        finally:
            self.start()

    def back_up(self) -> None:
        with self.down():
            shutil.rmtree(self._backup, ignore_errors=True)
            shutil.copytree(self._data, self._backup)

    def restore(self) -> None:
        """The node notices the backup, so its offsets jump."""
        with self.down():
            shutil.rmtree(self._data)
            shutil.copytree(self._backup, self._data, copy_function=shutil.copy)

    def lose_tail(self) -> None:
        """Go back to the backup unnoticed, as a disk's snapshot does. New records take the lost ones' offsets."""
        with self.down():
            for path in sorted(self._data.rglob("*"), reverse=True):
                if not (self._backup / path.relative_to(self._data)).exists():
                    path.rmdir() if path.is_dir() else path.unlink()
            shutil.copytree(self._backup, self._data, dirs_exist_ok=True)
            for path in self._data.rglob(STAMP_FILE):
                stamp(OsFiles(), str(path.parent))

    def empty(self) -> None:
        with self.down():
            shutil.rmtree(self._data)

    def send(self, values: str | list[str], topic: str = "t", **options: object) -> list[int]:
        """Returns the offsets."""
        with Producer(self.address, **options) as producer:
            return [producer.send(topic, value, key=value).offset for value in values]

    def has(self, topic: str = "t") -> bool:
        with Admin(self.address) as admin:
            return topic in admin.list_topics()

    def values(self, topic: str = "t") -> list[str]:
        return [each.value.decode() for each in read(self.address, topic)] if self.has(topic) else []

    def is_mirror(self, topic: str = "t") -> bool:
        with Admin(self.address) as admin:
            return topic in admin.list_topics() and bool(admin.describe_configs(topic)["walrus.mirror"].value)

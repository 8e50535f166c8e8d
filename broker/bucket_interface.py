"""What a node needs of an object store. It stands apart from ``object_store``, which only a node with a store loads."""

from collections.abc import AsyncIterator, Sequence
from typing import NamedTuple, Protocol

from walrusmq.runtime.disk.files import Buffer


class ListedObject(NamedTuple):
    """An object in a listing."""

    key: str
    size_bytes: int
    modified_ms: int


class Bucket(Protocol):
    """Keys are relative to the URL. All calls may raise StoreError."""

    async def get(self, key: str, start: int = 0, end: int | None = None) -> Buffer:
        """Read a byte range of an object, or fewer bytes if the object ends earlier. Raises ObjectMissing."""

    async def size_of(self, key: str) -> int:
        """The size of an object, in bytes. Raises ObjectMissing."""

    async def put(self, key: str, data: Buffer) -> None:
        """Store an object, whole and durably, or not at all."""

    async def put_parts(self, key: str, parts: AsyncIterator[Buffer]) -> None:
        """Like `put`, but as a multipart upload. Any exception from the iterator is raised unchanged."""

    async def create(self, key: str, data: bytes) -> bool:
        """Store a small object unless it exists, and return whether it is new. Some stores always overwrite."""

    async def delete(self, keys: Sequence[str]) -> None:
        """Delete objects. Missing objects are ignored."""

    def list(self, prefix: str) -> AsyncIterator[Sequence[ListedObject]]:
        """All objects below a folder, some at a time, in no order."""

    async def folders(self) -> Sequence[str]:
        """The folders right below the URL."""

    async def close(self) -> None:
        """Stop the bucket's background thread."""

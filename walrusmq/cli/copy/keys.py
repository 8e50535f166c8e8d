"""Finds the keys that live on in a compacted partition of the target, although the source has deleted them.

The source keeps a tombstone only for ``delete.retention.ms``. A copy that comes later finds just a gap in the offsets.
"""

import hashlib
from collections.abc import AsyncIterator

from walrusmq.cli.copy.sides import Log, SideFailed

MAX_KEYS_BYTES = 256 << 20
"""The memory limit for keys.

If a partition has more keys, they are split by hash, and each part is compared in turn.
"""
KEY_OVERHEAD_BYTES = 100
MAX_CATCH_UPS = 3
"""How many times reading continues to a partition's new end.

Compaction may remove a key's record before we read it, in favour of a record beyond the old end.
"""


async def deleted_keys(theirs: Log, ours: Log, start: int = 0) -> AsyncIterator[list[bytes]]:
    """Yield the keys that have a value on the target but no record on the source, in lists that fit in memory.

    The target's records before the offset ``start`` are left out.
    """
    pending = [(1, 0)]

    while pending:
        parts, part = pending.pop()
        live: set[bytes] = set()
        size_bytes = 0
        async for key, has_value in read_keys(ours, start):
            if not has_value:
                live.discard(key)
            elif key not in live and _hash_part(key, parts) == part:
                live.add(key)
                size_bytes += len(key) + KEY_OVERHEAD_BYTES

            if size_bytes > MAX_KEYS_BYTES and len(live) > 1:
                pending.append((2 * parts, part + parts))
                parts *= 2
                live = {kept for kept in live if _hash_part(kept, parts) == part}
                size_bytes = sum(len(kept) + KEY_OVERHEAD_BYTES for kept in live)

        if live:
            async for key, _ in read_keys(theirs):
                live.discard(key)
            yield sorted(live)


def _hash_part(key: bytes, parts: int) -> int:
    return int.from_bytes(hashlib.blake2b(key, digest_size=8).digest()) % parts if parts > 1 else 0


async def read_keys(log: Log, position: int = 0) -> AsyncIterator[tuple[bytes, bool]]:
    """The key of each record from an offset on, and whether it has a value."""
    catch_ups = 0
    while catch_ups <= MAX_CATCH_UPS and (position := await log.start(position)) < (end := await log.stable_end()):
        try:
            async for record in log.records(position, end):
                position = record.offset + 1
                if record.key is not None:
                    yield record.key, record.value is not None
            position = end
            catch_ups += 1
        except SideFailed as failure:
            position = await log.start_after(failure, position)

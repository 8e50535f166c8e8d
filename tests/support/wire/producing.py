"""Sends records over a raw connection. ``put`` requires success, and ``try_put`` returns the error code."""

from typing import Any

from support.nodes.embedded import Wire, batch_of, produce
from support.wire.reading import only_partition

from walrusmq.protocol.records.batch import Producer


async def try_put_batch(wire: Wire, batch: bytes, topic: str = "t", version: int = 9, **options: Any) -> Any:
    """Produce a batch, and return its partition's part of the response. ``options`` are those of `produce`."""
    return only_partition(await wire.ask(produce(topic, batch, **options), version))


async def try_put(wire: Wire, *values: bytes, producer: Producer | None = None, **options: Any) -> tuple[int, int]:
    """Produce a batch with these values. Return the error code and the base offset."""
    batch = batch_of(*values, producer=producer) if producer else batch_of(*values)
    result = await try_put_batch(wire, batch, **options)
    return result.error_code, result.base_offset


async def put_batch(wire: Wire, batch: bytes, topic: str = "t", **options: Any) -> int:
    """Produce a batch that must be accepted, and return its base offset."""
    result = await try_put_batch(wire, batch, topic, **options)
    assert result.error_code == 0, result
    return result.base_offset


async def put(wire: Wire, *values: bytes, key: bytes | None = None, **options: Any) -> int:
    """Like `put_batch`, for a batch with these values."""
    return await put_batch(wire, batch_of(*values, key=key), **options)


async def put_zeros(wire: Wire, count: int = 1, *, size: int = 1000, **options: Any) -> None:
    """Produce ``count`` batches. Each has one record of ``size`` zero bytes."""
    for _ in range(count):
        await put(wire, bytes(size), **options)

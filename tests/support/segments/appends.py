"""Appends that take the same path as producers' batches: through the store's queue."""

import asyncio

from support.segments.segment_stores import NOW_MS, batch
from support.waiting import PROCESS_PATIENCE_S

from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.records.batch import Producer
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.transaction_admission import Origin
from walrusmq.segments.leader.validation import Appended
from walrusmq.segments.store import SegmentStore


def send(
    store: SegmentStore,
    partition: Partition,
    *texts: str,
    sender: int = 1,
    producer: Producer | None = None,
    timestamp: int = NOW_MS,
) -> asyncio.Future[Appended | KafkaError]:
    """Append one batch and return a future of the result. The caller may reuse the bytes afterwards."""
    data = batch(*texts, producer=producer, timestamps=[timestamp] * len(texts))
    outcome = send_batch(store, partition, data, sender)
    data[:] = bytes(len(data))
    return outcome


def send_batch(
    store: SegmentStore, partition: Partition, data: bytearray, sender: int = 1, origin: Origin | None = None
) -> asyncio.Future[Appended | KafkaError]:
    """Like `send`, for a batch that is already encoded."""
    outcome: asyncio.Future[Appended | KafkaError] = asyncio.get_running_loop().create_future()
    try:
        appended = store.appends.append(partition, memoryview(data), outcome.set_result, sender, origin)
    except KafkaError as error:
        outcome.set_result(error)
    else:
        if isinstance(appended, Appended):
            outcome.set_result(appended)
    return outcome


async def offset(outcome: asyncio.Future[Appended | KafkaError]) -> int:
    """Where the batch was appended."""
    appended = await asyncio.wait_for(outcome, PROCESS_PATIENCE_S)
    assert isinstance(appended, Appended), appended
    return appended.base_offset


async def refusal(outcome: asyncio.Future[Appended | KafkaError]) -> KafkaError:
    error = await asyncio.wait_for(outcome, PROCESS_PATIENCE_S)
    assert isinstance(error, KafkaError), error
    return error

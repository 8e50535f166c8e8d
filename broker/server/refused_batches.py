"""Refuses the batch that follows a refused one on its connection, so that no producer meets a gap that it didn't make.

A producer sends several batches before it reads their answers. Between two of them, a lease may return or the leader
may change. The second would then get OUT_OF_ORDER_SEQUENCE_NUMBER, and on that error librdkafka begins a new epoch, and
sends again what other partitions have stored without an answer.

A partition and a forwarder's queue remember their own refusals, also for other connections. This covers a change
from one to the other, and a refusal that neither has seen.
"""

from typing import NamedTuple

from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.records.header import HEADER_BYTES, MAX_SEQUENCE, parse_header

MAX_PARTITIONS = 1024
"""The limit on a connection's remembered refusals. The oldest is forgotten."""
MAX_NAME_LENGTH = 249
"""No topic has a longer name."""
RESENT = frozenset(
    {
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.KAFKA_STORAGE_ERROR,
        ErrorCode.NOT_ENOUGH_REPLICAS,
        ErrorCode.REQUEST_TIMED_OUT,
    }
)
"""After these errors, a producer sends the same batch again."""


class _Refusal(NamedTuple):
    next_batch: tuple[int, int, int]
    """The producer's id and epoch, and the sequence number that follows the refused batch."""
    code: ErrorCode


type RefusedBatches = dict[tuple[str | bytes, int], _Refusal]
"""A connection's partitions whose latest batch was refused. Each topic is named as in the request."""


def note_refusal(refused: RefusedBatches, topic: str | bytes, index: int, batch: memoryview | None, code: int) -> None:
    """Remember an error, if it is for an idempotent batch that will come again."""
    if code not in RESENT or batch is None or len(batch) < HEADER_BYTES or len(topic) > MAX_NAME_LENGTH:
        return

    header = parse_header(batch)
    if header.has_sequence:
        next_sequence = (header.last_sequence + 1) & MAX_SEQUENCE
        refused[topic, index] = _Refusal((header.producer_id, header.producer_epoch, next_sequence), ErrorCode(code))
        if len(refused) > MAX_PARTITIONS:
            del refused[next(iter(refused))]


def error_behind(refused: RefusedBatches, topic: str | bytes, index: int, batch: memoryview | None) -> ErrorCode | None:
    """The error of the batch before this one, if that was refused. Any other batch, such as a retry, ends the run."""
    refusal = refused.pop((topic, index), None)
    if refusal is None or batch is None or len(batch) < HEADER_BYTES:
        return None

    header = parse_header(batch)
    if (header.producer_id, header.producer_epoch, header.base_sequence) != refusal.next_batch:
        return None
    note_refusal(refused, topic, index, batch, refusal.code)
    return refusal.code

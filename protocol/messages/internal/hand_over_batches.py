"""HandOverBatches: a node that doesn't lead a partition takes batches to its leader, in order."""

from __future__ import annotations

from walrusmq.protocol.primitives import Array, Bool, Bytes, ErrorText, Int16, Int32, Int64, String, Uuid
from walrusmq.protocol.schema import field, message, struct


@struct
class BatchOrigin:
    """The transactional id of a batch's request, and its ticket. Without a ticket, ``number`` is -1."""

    transactional_id: str = field(String, "0+")
    adds_partition: bool = field(Bool, "0+")
    producer_id: int = field(Int64, "0+", default=-1)
    producer_epoch: int = field(Int16, "0+", default=-1)
    number: int = field(Int32, "0+", default=-1)
    expires_ms: int = field(Int64, "0+", default=-1)


@struct
class HandedOverBatch:
    """A marker, or a batch as its producer sent it; ``sender`` names the connection that it came on."""

    sender: int = field(Int64, "0+")
    records: bytes = field(Bytes, "0+")
    is_marker: bool = field(Bool, "0+", tag=0)
    origin: BatchOrigin | None = field(BatchOrigin, "0+", tag=1, nullable="0+", default=None)


@struct
class EarlyBatch:
    """A batch that may have overtaken its producer's earlier ones."""

    producer_id: int = field(Int64, "0+")
    producer_epoch: int = field(Int16, "0+")
    base_sequence: int = field(Int32, "0+")


@struct
class PartitionBatches:
    """One partition's part of a request for several. The fields mean what the request's own do."""

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    applied_index: int = field(Int64, "0+")
    leader_epoch: int = field(Int32, "0+")
    batches: list[HandedOverBatch] = field(Array(HandedOverBatch), "0+")


@message(api_key=10013, kind="request", versions="0", flexible="0+")
class HandOverBatchesRequest:
    """``applied_index`` is the rollover's place in the metadata log: the receiver leads once it has applied that.

    With ``early_batch``, there are no batches: the leader asks whether the receiver has seen earlier ones.
    """

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    applied_index: int = field(Int64, "0+")
    batches: list[HandedOverBatch] = field(Array(HandedOverBatch), "0+")
    early_batch: EarlyBatch | None = field(EarlyBatch, "0+", tag=0, nullable="0+", default=None)
    leader_epoch: int = field(Int32, "0+", tag=1, default=-1)
    """The receiver takes the batches only while it leads in this epoch. Older nodes neither send nor check it."""
    partitions: list[PartitionBatches] = field(Array(PartitionBatches), "0+", tag=2)
    """From feature level 5 on: the batches of several partitions, in place of the fields above."""


@struct
class RecordFault:
    """What is wrong with the record at this place of its batch."""

    place: int = field(Int32, "0+")
    text: str | None = field(ErrorText, "0+", nullable="0+", default=None)


@struct
class BatchOutcome:
    """Where a batch was stored, or why it wasn't."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    base_offset: int = field(Int64, "0+", default=-1)
    end_offset: int = field(Int64, "0+", default=-1)
    log_append_time_ms: int = field(Int64, "0+", default=-1)
    record_faults: list[RecordFault] = field(Array(RecordFault), "0+", tag=0)


@struct
class PartitionOutcomes:
    """One partition's part of a response for several. The fields mean what the response's own do."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    outcomes: list[BatchOutcome] = field(Array(BatchOutcome), "0+")


@message(api_key=10013, kind="response", versions="0", flexible="0+")
class HandOverBatchesResponse:
    """One outcome per batch, in request order. A stored batch is as durable as its topic requires."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    outcomes: list[BatchOutcome] = field(Array(BatchOutcome), "0+")
    has_none_earlier: bool = field(Bool, "0+", tag=0)
    """The answer about ``early_batch``. Older nodes leave it out."""
    partitions: list[PartitionOutcomes] = field(Array(PartitionOutcomes), "0+", tag=1)
    """One for each of the request's ``partitions``."""

"""HandOverBatches: a node forwards produced batches, in order, to their partition's current leader."""

from walrusmq.protocol.primitives import Array, Bool, Bytes, ErrorText, Int16, Int32, Int64, String, Uuid
from walrusmq.protocol.schema import Request, field, message, struct


@struct
class BatchOrigin:
    """A batch's transactional id, and its ticket: the coordinator's permission to append.

    ``number`` is -1 if there is no ticket.
    """

    transactional_id: str = field(String, "0+")
    adds_partition: bool = field(Bool, "0+")
    producer_id: int = field(Int64, "0+", default=-1)
    producer_epoch: int = field(Int16, "0+", default=-1)
    number: int = field(Int32, "0+", default=-1)
    expires_ms: int = field(Int64, "0+", default=-1)


@struct
class HandedOverBatch:
    """A transaction marker, or a batch as its producer sent it. ``sender`` names the connection that it came on."""

    sender: int = field(Int64, "0+")
    records: bytes = field(Bytes, "0+")
    is_marker: bool = field(Bool, "0+", tag=0)
    origin: BatchOrigin | None = field(BatchOrigin, "0+", tag=1, nullable="0+", default=None)
    may_be_placed: bool = field(Bool, "0+", tag=2)
    """Whether the node has found that the sender may place the batch. Older nodes ignore this, and refuse the batch."""


@struct
class EarlyBatch:
    """A batch that may have overtaken its producer's earlier ones."""

    producer_id: int = field(Int64, "0+")
    producer_epoch: int = field(Int16, "0+")
    base_sequence: int = field(Int32, "0+")


@struct
class PartitionBatches:
    """The batches of one partition. The fields mean the same as in `HandOverBatchesRequest`."""

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    applied_index: int = field(Int64, "0+")
    leader_epoch: int = field(Int32, "0+")
    batches: list[HandedOverBatch] = field(Array(HandedOverBatch), "0+")


@message(api_key=10013, kind="request", versions="0", flexible="0+")
class HandOverBatchesRequest(Request["HandOverBatchesResponse"]):
    """The batches. The receiver becomes their leader once it has applied the metadata log up to ``applied_index``.

    With ``early_batch``, the direction is reversed and there are no batches: the leader asks whether the receiver has
    seen earlier batches of that producer.
    """

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    applied_index: int = field(Int64, "0+")
    batches: list[HandedOverBatch] = field(Array(HandedOverBatch), "0+")
    early_batch: EarlyBatch | None = field(EarlyBatch, "0+", tag=0, nullable="0+", default=None)
    leader_epoch: int = field(Int32, "0+", tag=1, default=-1)
    """The receiver takes the batches only while it leads in this epoch."""
    partitions: list[PartitionBatches] = field(Array(PartitionBatches), "0+", tag=2)
    """The batches by partition. Nodes before 0.14.0 send a single partition in the fields above instead."""


@struct
class RecordFault:
    """An invalid record: its index in the batch, and the reason."""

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
    """The outcomes for one partition. The fields mean the same as in `HandOverBatchesResponse`."""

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
    """The answer about ``early_batch``."""
    partitions: list[PartitionOutcomes] = field(Array(PartitionOutcomes), "0+", tag=1)
    """One for each of the request's ``partitions``."""

"""The records of ``__transaction_state``: the key and value in which Kafka keeps a transactional id."""

from walrusmq.protocol.messages.describe_cluster import FIRST_OWN_TAG
from walrusmq.protocol.primitives import Array, Bool, Int8, Int16, Int32, Int64, String
from walrusmq.protocol.schema import field, message, struct


@message(api_key=None, kind="coordinator-key", versions="0", flexible="none")
class TransactionLogKey:
    """The key of a transactional id's state."""

    transactional_id: str = field(String, "0")


@struct
class PartitionsSchema:
    """The partitions of one topic that are in a transaction."""

    topic: str = field(String, "0+")
    partition_ids: list[int] = field(Array(Int32), "0+")


@message(api_key=None, kind="coordinator-value", versions="0-1", flexible="1+")
class TransactionLogValue:
    """A transactional id's producer, and its latest transaction. A null value deletes it."""

    producer_id: int = field(Int64, "0+")
    previous_producer_id: int = field(Int64, "1+", default=-1, tag=0)
    next_producer_id: int = field(Int64, "1+", default=-1, tag=1)
    producer_epoch: int = field(Int16, "0+")
    next_producer_epoch: int = field(Int16, "1+", default=-1, tag=3)
    transaction_timeout_ms: int = field(Int32, "0+")
    transaction_status: int = field(Int8, "0+")
    transaction_partitions: list[PartitionsSchema] | None = field(Array(PartitionsSchema), "0+", nullable="0+")
    transaction_last_update_timestamp_ms: int = field(Int64, "0+")
    transaction_start_timestamp_ms: int = field(Int64, "0+")
    client_transaction_version: int = field(Int16, "1+", tag=2)
    transaction_number: int = field(Int32, "1+", default=-1, tag=FIRST_OWN_TAG)
    """WalrusMQ only: the sequence number of this transaction for its producer id. Its markers carry it too."""
    previous_producer_epoch: int = field(Int16, "1+", default=-1, tag=FIRST_OWN_TAG + 1)
    """WalrusMQ only: the epoch that the producer still uses if it missed the last epoch bump."""
    is_first_instance: bool = field(Bool, "1+", tag=FIRST_OWN_TAG + 2)
    """WalrusMQ only: true if this producer is known not to have fenced an earlier one."""


RECORD_TYPES: dict[type, int] = {TransactionLogKey: 0}
"""The record type of each key class, which is written as an int16 before the key."""

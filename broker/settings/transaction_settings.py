"""The settings of the transaction coordinator."""

from walrusmq.broker.settings.scopes import (
    Scope,
    more_if_higher,
)
from walrusmq.broker.settings.sources import kafkas, ours, section
from walrusmq.broker.settings.value_types import MAX_INT64, Integer, Short


@section("Transactions", Scope.CLUSTER)
class TransactionSettings:
    """The part of `Settings` for transactions."""

    __slots__ = ()

    transaction_max_timeout_ms: int = kafkas(
        Integer(1), 900_000, "The longest transaction.timeout.ms that a producer may ask for."
    )
    transactional_id_expiration_ms: int = kafkas(
        Integer(1),
        604_800_000,
        "How long a transactional id is remembered after its last transaction.",
        keeps=more_if_higher,
    )
    transaction_remove_expired_transaction_cleanup_interval_ms: int = kafkas(
        Integer(1), 3_600_000, "How often expired transactional ids are removed.", scope=Scope.NODE
    )
    transaction_state_log_num_partitions: int = kafkas(
        Integer(1), 50, "The number of partitions of __transaction_state. It can't change once the topic exists."
    )
    transaction_state_log_segment_bytes: int = kafkas(
        Integer(1), 104_857_600, "The segment.bytes of __transaction_state when it is created, but at least 1 MB."
    )
    transaction_state_log_replication_factor: int = kafkas(
        Short(0),
        3,
        "The number of replicas of __transaction_state when it is created, limited by the number of nodes. 0 means "
        "three.",
    )
    max_transactions_bytes: int = ours(
        Integer(1 << 20, MAX_INT64),
        268_435_456,
        "The memory for transactional ids and their open transactions. Clients at one address may use at most half of "
        "the memory that other addresses leave free. Beyond that, the ids that have been idle longest are forgotten.",
        scope=Scope.NODE,
    )

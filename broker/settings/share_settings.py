"""The settings of share groups. They have the same bounds as in Kafka."""

from walrusmq.broker.settings.scopes import (
    Scope,
)
from walrusmq.broker.settings.sources import kafkas, section
from walrusmq.broker.settings.value_types import AnyText, Boolean, ConfigType, Integer

#: The topic config that lets share groups write dead letters there (KIP-1191).
TAKES_DEAD_LETTERS = "errors.deadletterqueue.group.enable"


@section("Share groups", Scope.CLUSTER)
class ShareSettings:
    """The part of `Settings` for share groups."""

    __slots__ = ()

    group_share_session_timeout_ms: int = kafkas(
        Integer(1), 45_000, "How long a member stays in its share group without a heartbeat."
    )
    group_share_min_session_timeout_ms: int = kafkas(
        Integer(1), 45_000, "The lowest value of the group config share.session.timeout.ms."
    )
    group_share_max_session_timeout_ms: int = kafkas(
        Integer(1), 60_000, "The highest value of the group config share.session.timeout.ms."
    )
    group_share_heartbeat_interval_ms: int = kafkas(
        Integer(1), 5000, "The time between heartbeats in a share group, while it is stable."
    )
    group_share_min_heartbeat_interval_ms: int = kafkas(
        Integer(1), 5000, "The lowest value of the group config share.heartbeat.interval.ms."
    )
    group_share_max_heartbeat_interval_ms: int = kafkas(
        Integer(1), 15_000, "The highest value of the group config share.heartbeat.interval.ms."
    )
    group_share_record_lock_duration_ms: int = kafkas(
        Integer(1000, 3_600_000), 30_000, "How long a member of a share group may hold a record."
    )
    group_share_min_record_lock_duration_ms: int = kafkas(
        Integer(1000, 30_000), 15_000, "The lowest value of the group config share.record.lock.duration.ms."
    )
    group_share_max_record_lock_duration_ms: int = kafkas(
        Integer(30_000, 3_600_000), 60_000, "The highest value of the group config share.record.lock.duration.ms."
    )
    group_share_delivery_count_limit: int = kafkas(
        Integer(2, 10), 5, "The maximum number of delivery attempts for a record in a share group."
    )
    group_share_min_delivery_count_limit: int = kafkas(
        Integer(2, 5), 2, "The lowest value of the group config share.delivery.count.limit."
    )
    group_share_max_delivery_count_limit: int = kafkas(
        Integer(5, 25), 10, "The highest value of the group config share.delivery.count.limit."
    )
    group_share_partition_max_record_locks: int = kafkas(
        Integer(100, 10_000), 2000, "How many records of a partition a share group may have in flight."
    )
    group_share_min_partition_max_record_locks: int = kafkas(
        Integer(100, 2000), 100, "The lowest value of the group config share.partition.max.record.locks."
    )
    group_share_max_partition_max_record_locks: int = kafkas(
        Integer(2000, 10_000), 4000, "The highest value of the group config share.partition.max.record.locks."
    )
    group_share_max_size: int = kafkas(Integer(1, 1000), 200, "The maximum number of members in a share group.")
    group_share_max_share_sessions: int = kafkas(
        Integer(1), 2000, "The maximum number of share sessions on a node.", scope=Scope.NODE
    )
    errors_deadletterqueue_topic_name_prefix: str = kafkas(
        AnyText(ConfigType.STRING),
        "dlq.",
        "The name of a topic for dead letters must begin with this.",
        is_changeable=True,
    )
    errors_deadletterqueue_auto_create_topics_enable: bool = kafkas(
        Boolean(),
        False,
        "Whether the dead-letter topic that a group names is created if it is missing.",
        is_changeable=True,
    )

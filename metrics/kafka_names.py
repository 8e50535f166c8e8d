"""The metrics of ``/metrics/kafka``. They use kafka_exporter's names, so Kafka dashboards and alerts work."""

from walrusmq.metrics.catalogue import Kind, Metric

_PARTITION = ("partition", "topic")
_GROUP_PARTITION = ("consumergroup", "partition", "topic")
_STATE = ("state", "topic")
_GROUP_TOPIC = ("consumergroup", "topic")

CLUSTER_INFO = Metric("walrus_cluster_info", Kind.GAUGE, "The cluster's id. The value is always 1.", ("cluster_id",))
BROKERS = Metric("kafka_brokers", Kind.GAUGE, "Live nodes of the cluster.")
BROKER_INFO = Metric("kafka_broker_info", Kind.GAUGE, "A live node. The value is always 1.", ("address", "id"))
TOPIC_PARTITIONS = Metric("kafka_topic_partitions", Kind.GAUGE, "Partitions of a topic.", ("topic",))
TOPIC_CONFIG = Metric(
    "kafka_topic_config", Kind.GAUGE, "A topic's retention.ms, retention.bytes and segment.bytes.", ("config", "topic")
)
TOPIC_CONFIG_INFO = Metric(
    "kafka_topic_config_info",
    Kind.GAUGE,
    "A topic's cleanup.policy. The value is always 1.",
    ("config", "topic", "value"),
)
CURRENT_OFFSET = Metric(
    "kafka_topic_partition_current_offset",
    Kind.GAUGE,
    "The offset after the last record that can be read.",
    _PARTITION,
)
OLDEST_OFFSET = Metric(
    "kafka_topic_partition_oldest_offset", Kind.GAUGE, "The offset of the oldest record.", _PARTITION
)
LEADER = Metric(
    "kafka_topic_partition_leader",
    Kind.GAUGE,
    "The node that leads a partition now. Missing while it has no leader.",
    _PARTITION,
)
LEADER_IS_PREFERRED = Metric(
    "kafka_topic_partition_leader_is_preferred",
    Kind.GAUGE,
    "Always 1, since leaders change as segments fill up. It is 1 for pinned partitions too.",
    _PARTITION,
)
REPLICAS = Metric("kafka_topic_partition_replicas", Kind.GAUGE, "Nodes that should hold the open segment.", _PARTITION)
IN_SYNC_REPLICAS = Metric(
    "kafka_topic_partition_in_sync_replica", Kind.GAUGE, "Live nodes that hold the open segment.", _PARTITION
)
UNDER_REPLICATED = Metric(
    "kafka_topic_partition_under_replicated_partition",
    Kind.GAUGE,
    "Whether the open segment has fewer live replicas than it should: 1 or 0.",
    _PARTITION,
)
# Strimzi's dashboard expects these two metrics from Kafka itself, not kafka_exporter. It only uses their sums.
AT_MIN_ISR = Metric(
    "kafka_cluster_partition_atminisr",
    Kind.GAUGE,
    "Partitions of a topic with exactly min.insync.replicas live replicas.",
    ("topic",),
)
UNDER_MIN_ISR = Metric(
    "kafka_cluster_partition_underminisr",
    Kind.GAUGE,
    "Partitions of a topic with fewer live replicas than min.insync.replicas.",
    ("topic",),
)
GROUP_OFFSET = Metric(
    "kafka_consumergroup_current_offset",
    Kind.GAUGE,
    "The committed offset of a group in a partition.",
    _GROUP_PARTITION,
)
# Prometheus keeps the suffix _sum for histograms, and its linter objects to a gauge of that name.
GROUP_OFFSET_SUM = Metric(
    "kafka_consumergroup_current_offset_sum", Kind.UNTYPED, "The committed offsets of a group in a topic.", _GROUP_TOPIC
)
GROUP_LAG = Metric(
    "kafka_consumergroup_lag",
    Kind.GAUGE,
    "Records in a partition that a group hasn't read, even while it has no members.",
    _GROUP_PARTITION,
)
GROUP_LAG_SUM = Metric(
    "kafka_consumergroup_lag_sum", Kind.UNTYPED, "Records in a topic that a group hasn't read.", _GROUP_TOPIC
)
GROUP_LAG_SECONDS = Metric(
    "walrus_consumergroup_lag_seconds",
    Kind.GAUGE,
    "The age of the oldest record in a topic that a group hasn't read, or a share group hasn't finished. "
    "0 if there is none. "
    "Missing if it is unknown, or if the group's members no longer subscribe to the topic.",
    _GROUP_TOPIC,
)
GROUP_LAG_UNKNOWN = Metric(
    "walrus_consumergroup_unknown_lag_partitions",
    Kind.GAUGE,
    "Partitions of a group's topic that have records but no committed offset, or have no leader.",
    _GROUP_TOPIC,
)
QUEUE_FAILURES = Metric(
    "walrus_share_failures_in_a_row",
    Kind.GAUGE,
    "A share group's failed deliveries since its last accepted job. 0 if it has accepted one in the last minute.",
    _GROUP_TOPIC,
)
DEAD_LETTERS_WAITING = Metric(
    "walrus_dead_letters_waiting", Kind.GAUGE, "Dead letters that `walrusmq redrive` has yet to send back.", ("topic",)
)
MIRROR_UNFED = Metric(
    "walrus_mirror_unfed",
    Kind.GAUGE,
    "For each mirror, whether `walrusmq copy` has stopped feeding it: 1 or 0.",
    ("topic",),
)
MIRROR_FED_AGE = Metric(
    "walrus_mirror_fed_age_seconds", Kind.GAUGE, "The time since a mirror was last known to be fed.", ("topic",)
)
GROUP_MEMBERS = Metric("kafka_consumergroup_members", Kind.GAUGE, "Members of a group.", ("consumergroup",))
GROUP_GENERATION = Metric(
    "walrus_consumergroup_generation",
    Kind.GAUGE,
    "The generation or epoch of a group. Each rebalance raises it.",
    ("consumergroup",),
)
TRANSACTION_OPEN_SECONDS = Metric(
    "walrus_transaction_open_seconds",
    Kind.GAUGE,
    "How long a transaction has been open. Each node reports its 100 oldest, once they are a second old.",
    ("transactional_id",),
)
TOPIC_HELD_BACK = Metric(
    "walrus_topic_held_back_entries",
    Kind.GAUGE,
    "Entries of a topic that read_committed consumers can't read yet, because of open transactions.",
    ("topic",),
)
GROUP_PROTOCOL = Metric(
    "walrus_consumergroup_protocol",
    Kind.GAUGE,
    "1 for a group's protocol: classic or consumer.",
    ("consumergroup", "protocol"),
)
TOPIC_SEGMENTS = Metric(
    "walrus_topic_segments",
    Kind.GAUGE,
    "Segments of a topic: open, sealed, or unavailable because they have no leader or no live replica.",
    _STATE,
)
TOPIC_ENTRIES = Metric("walrus_topic_entries", Kind.GAUGE, "Entries in the segments of a topic, counted once.", _STATE)
TOPIC_BYTES = Metric("walrus_topic_size_bytes", Kind.GAUGE, "The size of one replica of a topic's segments.", _STATE)
LEFT_OUT = Metric(
    "walrus_metrics_left_out",
    Kind.GAUGE,
    "Items without series: partitions beyond metrics.partitions, groups beyond 1,000 per node, and unreported "
    "partitions or coordinator shards. The longest idle groups go first, and running_groups counts those with members.",
    ("kind",),
)

KAFKA_CATALOGUE: tuple[Metric, ...] = tuple(value for value in list(globals().values()) if isinstance(value, Metric))
"""All metrics above, in the order of a scrape."""

"""All metrics of a node, with their names, kinds, meanings and labels.

Names follow Prometheus' page "Metric and label naming": one prefix, base units (seconds, bytes), ``_total`` on
counters, ``_info`` on text. Each label has few values, and summing a metric over a label makes sense. No label holds
the name of a client or a connection, since there is no limit on those. Two names must differ by more than ``_total``,
because OpenMetrics removes it.
"""

from dataclasses import dataclass
from enum import Enum


class Kind(Enum):
    """Prometheus' metric types."""

    COUNTER = "counter"
    GAUGE = "gauge"
    HISTOGRAM = "histogram"
    INFO = "info"
    UNTYPED = "untyped"


@dataclass(frozen=True, slots=True, eq=False)
class Metric:
    """One metric. ``name`` is the exposed name."""

    name: str
    kind: Kind
    help: str
    labels: tuple[str, ...] = ()
    bounds: tuple[float, ...] = ()
    """The upper bounds of a histogram's buckets."""


DURATION_BOUNDS_S = (0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 10)

BUILD_INFO = Metric(
    "walrus_build_info", Kind.INFO, "The running version. The value is always 1.", ("version", "python")
)
NODE_INFO = Metric(
    "walrus_node_info",
    Kind.INFO,
    "The ids of this node and its cluster. The value is always 1.",
    ("node_id", "cluster_id"),
)
NODE_UP = Metric(
    "walrus_node_up",
    Kind.GAUGE,
    "For each node of the cluster, whether it is live and this node reaches it: 1 or 0.",
    ("node_id",),
)
READY = Metric("walrus_ready", Kind.GAUGE, "Whether the node serves clients: 1 or 0. /readyz has the reasons.")
CATCHING_UP = Metric(
    "walrus_catching_up", Kind.GAUGE, "Whether the node is still restoring its replicas after a start: 1 or 0."
)

REQUESTS = Metric("walrus_requests_total", Kind.COUNTER, "Requests by API.", ("api",))
REQUEST_ERRORS = Metric(
    "walrus_request_errors_total",
    Kind.COUNTER,
    "Error codes in responses, by API and error name.",
    ("api", "error"),
)
REQUEST_DURATION = Metric(
    "walrus_request_duration_seconds",
    Kind.HISTOGRAM,
    "Time from a sampled request to its response, by API. For Fetch, this includes the wait for new records.",
    ("api",),
    DURATION_BOUNDS_S,
)
REQUEST_PHASES = Metric(
    "walrus_request_phase_seconds",
    Kind.HISTOGRAM,
    "The time of sampled requests by phase: handling, waiting, disk and sending.",
    ("api", "phase"),
    (0.0001, 0.001, 0.005, 0.025, 0.1, 0.5, 2.5),
)
BYTES_RECEIVED = Metric("walrus_bytes_received_total", Kind.COUNTER, "Bytes received from clients.")
BYTES_SENT = Metric("walrus_bytes_sent_total", Kind.COUNTER, "Bytes sent to clients.")
BUFFERED_BYTES = Metric(
    "walrus_buffered_bytes", Kind.GAUGE, "Bytes held in memory for clients: unfinished requests and queued batches."
)

CONNECTIONS = Metric("walrus_connections", Kind.GAUGE, "Open client connections.")
CONNECTIONS_OPENED = Metric("walrus_connections_accepted_total", Kind.COUNTER, "Accepted client connections.")
DENIALS = Metric(
    "walrus_denials_total",
    Kind.COUNTER,
    "Operations that the authorizer has refused, by the type of their resource.",
    ("resource", "operation"),
)
THROTTLED_SECONDS = Metric(
    "walrus_throttled_seconds_total",
    Kind.COUNTER,
    "The pauses that clients were given for exceeding a quota.",
    ("quota",),
)
CONNECTIONS_REFUSED = Metric(
    "walrus_connections_refused_total",
    Kind.COUNTER,
    "Client connections that were closed because of a limit or a bad request.",
    ("reason",),
)
LOGINS = Metric("walrus_logins_total", Kind.COUNTER, "Logins of client connections, by mechanism.", ("mechanism",))
FAILED_LOGINS = Metric(
    "walrus_failed_logins_total",
    Kind.COUNTER,
    "Failed logins on all ports, by mechanism. The label is none if the client chose no enabled mechanism.",
    ("mechanism",),
)

INTERNAL_BYTES_RECEIVED = Metric(
    "walrus_internal_bytes_received_total", Kind.COUNTER, "Bytes received from other nodes."
)
LINK_BROKEN = Metric(
    "walrus_link_broken",
    Kind.GAUGE,
    "Whether this node lacks a connection to a peer that the cluster counts as live.",
    ("node_id", "peer_id"),
)
INTERNAL_BYTES_SENT = Metric("walrus_internal_bytes_sent_total", Kind.COUNTER, "Bytes sent to other nodes.")
INTERNAL_CONNECTIONS = Metric(
    "walrus_internal_connections",
    Kind.GAUGE,
    "Open connections with other nodes, by who opened them.",
    ("end",),
)
INTERNAL_CONNECTIONS_LOST = Metric(
    "walrus_internal_connections_lost_total",
    Kind.COUNTER,
    "Lost connections to other nodes, by reason.",
    ("reason",),
)
CERTIFICATE_EXPIRY = Metric(
    "walrus_certificate_expiry_timestamp_seconds",
    Kind.GAUGE,
    "When the certificate that was loaded from each TLS file expires, in seconds since 1970.",
    ("file",),
)
TLS_FILES_REFUSED = Metric(
    "walrus_tls_files_refused",
    Kind.GAUGE,
    "Whether changed TLS files were rejected, so that the old ones stay in use: 1 or 0.",
)
INTERNAL_CONNECTIONS_REFUSED = Metric(
    "walrus_internal_connections_refused_total",
    Kind.COUNTER,
    "Connections to internal.listen that were closed because of a limit or a bad request.",
    ("reason",),
)
RAFT_MESSAGES_SENT = Metric("walrus_raft_messages_sent_total", Kind.COUNTER, "Raft messages sent to other nodes.")
RAFT_MESSAGES_RECEIVED = Metric(
    "walrus_raft_messages_received_total", Kind.COUNTER, "Raft messages received from other nodes."
)
RAFT_MESSAGES_DROPPED = Metric(
    "walrus_raft_messages_dropped_total",
    Kind.COUNTER,
    "Raft messages that were dropped, by reason. Raft retries.",
    ("reason",),
)
RAFT_TERM = Metric("walrus_raft_term", Kind.GAUGE, "The term of the metadata log. Each election raises it.")
RAFT_LEADER = Metric(
    "walrus_raft_leader", Kind.GAUGE, "Whether this node is the controller, which leads the metadata log: 1 or 0."
)
RAFT_ROLE = Metric(
    "walrus_raft_role", Kind.GAUGE, "Is 1 for this node's Raft role, and 0 for the other roles.", ("role",)
)
RAFT_ELECTIONS = Metric("walrus_raft_elections_total", Kind.COUNTER, "Elections in which this node was a candidate.")
RAFT_COMMIT = Metric("walrus_raft_commit_index", Kind.GAUGE, "The last entry of the metadata log that is committed.")
RAFT_APPLIED = Metric(
    "walrus_raft_applied_index", Kind.GAUGE, "The last entry of the metadata log that this node has applied."
)

TOPICS = Metric("walrus_topics", Kind.GAUGE, "Topics in the cluster.")
PARTITIONS = Metric("walrus_partitions", Kind.GAUGE, "Partitions in the cluster.")
PARTITIONS_LED = Metric("walrus_partitions_led", Kind.GAUGE, "Partitions that this node leads.")
SEGMENTS = Metric(
    "walrus_segments",
    Kind.GAUGE,
    "Segments in the cluster: open, sealed, or unavailable because their nodes are down.",
    ("state",),
)
HELD_SEGMENTS = Metric(
    "walrus_held_segments", Kind.GAUGE, "Replicas of open and sealed segments on this node.", ("state",)
)
HELD_ENTRIES = Metric(
    "walrus_held_entries", Kind.GAUGE, "Offsets in this node's replicas of open and sealed segments.", ("state",)
)
HELD_BYTES = Metric(
    "walrus_held_bytes", Kind.GAUGE, "Disk used by this node's replicas of open and sealed segments.", ("state",)
)
ROLLOVERS = Metric(
    "walrus_segment_rollovers_total",
    Kind.COUNTER,
    "Segments sealed by this node, by reason: entries, bytes, age, manual, drain, rebalance, leaving, recovery, "
    "leader_lost, replica_lost, replica_gained, reassigned.",
    ("reason",),
)

LEASE_TRANSITIONS = Metric(
    "walrus_lease_transitions_total",
    Kind.COUNTER,
    "Segment leases on this node: granted, revoked when another node took over, or expired.",
    ("kind",),
)

ENTRIES_APPENDED = Metric(
    "walrus_entries_appended_total", Kind.COUNTER, "Entries (records) appended to the segments that this node leads."
)
BYTES_APPENDED = Metric(
    "walrus_bytes_appended_total", Kind.COUNTER, "Bytes of batches appended to the segments that this node leads."
)
BYTES_FETCHED = Metric(
    "walrus_bytes_fetched_total",
    Kind.COUNTER,
    "Bytes of batches that consumers have fetched from this node, by their rack: same, other, or unknown.",
    ("consumer_rack",),
)
FORWARDED = Metric(
    "walrus_forwarded_total",
    Kind.COUNTER,
    "Clients' batches and requests that this node forwarded to the current leader or coordinator.",
    ("api",),
)
DROPPED_RECORDS = Metric(
    "walrus_dropped_records_total",
    Kind.COUNTER,
    "Records sent with acks=0 that were refused, or whose outcome is unknown. Their producers aren't told.",
)
TOPIC_ENTRIES_APPENDED = Metric(
    "walrus_topic_entries_appended_total", Kind.COUNTER, "Entries that this node appended, by topic.", ("topic",)
)
TOPIC_BYTES_APPENDED = Metric(
    "walrus_topic_bytes_appended_total", Kind.COUNTER, "Bytes that this node appended, by topic.", ("topic",)
)
FSYNCS = Metric("walrus_fsyncs_total", Kind.COUNTER, "Syncs of appended batches (fdatasync).")
FSYNC_SECONDS = Metric("walrus_fsync_seconds_total", Kind.COUNTER, "Time spent syncing.")
FSYNC_DURATION = Metric(
    "walrus_fsync_duration_seconds", Kind.HISTOGRAM, "How long a sync takes.", (), DURATION_BOUNDS_S
)
FSYNC_ENTRIES = Metric(
    "walrus_fsync_entries", Kind.HISTOGRAM, "How many entries share a sync.", (), (1, 4, 16, 64, 256, 1024, 4096, 16384)
)
FAILED_FSYNCS = Metric(
    "walrus_failed_fsyncs_total", Kind.COUNTER, "Failed syncs. The segment is sealed at its last synced record."
)
FAILED_WRITES = Metric("walrus_failed_writes_total", Kind.COUNTER, "Writes of batches that the disk refused.")
SLOW_WRITES = Metric("walrus_slow_writes_total", Kind.COUNTER, "Writes of batches that took more than 50 ms.")
DISK_FREE = Metric("walrus_disk_free_bytes", Kind.GAUGE, "Free space on the disk that holds the data folder.")
DISK_SIZE = Metric("walrus_disk_size_bytes", Kind.GAUGE, "The size of the disk that holds the data folder.")
DISK_SICK = Metric(
    "walrus_disk_sick",
    Kind.GAUGE,
    "Whether the disk hangs or fails, labelled with the failing system call.",
    ("folder", "call"),
)
DISK_SYNC = Metric(
    "walrus_disk_sync_seconds", Kind.GAUGE, "The median duration of the disk's last eight syncs. From 0.25 it is slow."
)
NODES_DIFFER = Metric(
    "walrus_nodes_differ",
    Kind.GAUGE,
    "Whether the nodes differ in a capability or a cluster setting: 1 or 0.",
    ("capability",),
)
OUTVOTED = Metric(
    "walrus_outvoted",
    Kind.GAUGE,
    "Whether this node has saved records that the cluster lost in a rollback: 1 or 0.",
)

RETENTION_SEGMENTS = Metric(
    "walrus_retention_removed_segments_total", Kind.COUNTER, "Segments that retention removed from partitions led here."
)
RETENTION_BYTES = Metric(
    "walrus_retention_removed_bytes_total", Kind.COUNTER, "Bytes that retention removed from partitions led here."
)
COMPACTION_BYTES = Metric("walrus_compaction_removed_bytes_total", Kind.COUNTER, "Bytes that compaction removed.")
COMPACTIONS = Metric("walrus_compactions_total", Kind.COUNTER, "Compactions of partitions by this node.")
MERGED_SEGMENTS = Metric(
    "walrus_compaction_merged_segments_total", Kind.COUNTER, "Small segments that compaction merged into larger ones."
)
COMPACTION_FAILURES = Metric(
    "walrus_compaction_failures_total", Kind.COUNTER, "Failed compactions. The node retries after a minute."
)

PARTITIONS_WITHOUT_LEADER = Metric(
    "walrus_partitions_without_leader", Kind.GAUGE, "Partitions in the cluster that have no live leader."
)
PARTITIONS_UNDER_MIN_ISR = Metric(
    "walrus_partitions_under_min_isr",
    Kind.GAUGE,
    "Partitions in the cluster with fewer in-sync replicas than min.insync.replicas. They refuse records.",
)
PARTITIONS_UNDER_REPLICATED = Metric(
    "walrus_partitions_under_replicated",
    Kind.GAUGE,
    "Partitions in the cluster with fewer in-sync replicas than they should have.",
)
SEALED_UNDER_REPLICATED = Metric(
    "walrus_sealed_segments_under_replicated",
    Kind.GAUGE,
    "Sealed segments in the cluster that can be read, but have too few live replicas.",
)
SEALED_UNREADABLE = Metric(
    "walrus_sealed_segments_unreadable", Kind.GAUGE, "Sealed segments in the cluster that have no live replica."
)
REPAIR_BACKLOG = Metric(
    "walrus_repair_backlog_bytes", Kind.GAUGE, "The total size of the missing replicas of sealed segments."
)
REPLICATED_BYTES = Metric(
    "walrus_replicated_bytes_total", Kind.COUNTER, "Bytes of batches that this node has sent to followers."
)
FOLLOWER_DROPS = Metric(
    "walrus_follower_drops_total", Kind.COUNTER, "How often an open segment led by this node has dropped a follower."
)
FOLLOWER_BACKLOG = Metric(
    "walrus_follower_unacknowledged_bytes",
    Kind.GAUGE,
    "Bytes that this node has appended and a follower hasn't acknowledged, by the follower's node id.",
    ("follower",),
)
FOLLOWER_LAG = Metric(
    "walrus_follower_lag_seconds",
    Kind.GAUGE,
    "How long this node has been waiting for a follower's acknowledgement, by the follower's node id.",
    ("follower",),
)
REPAIRED_SEGMENTS = Metric(
    "walrus_repaired_segments_total", Kind.COUNTER, "Replicas of sealed segments that this node has completed."
)
REPAIRED_BYTES = Metric(
    "walrus_repaired_bytes_total", Kind.COUNTER, "Bytes of sealed segments that this node has copied from others."
)
PARTITIONS_TO_MOVE = Metric(
    "walrus_partitions_to_move", Kind.GAUGE, "Partitions that the balancer has yet to move. 0 except on the controller."
)
BYTES_TO_MOVE = Metric(
    "walrus_disk_relief_bytes", Kind.GAUGE, "Sealed segments about to leave filling disks. 0 except on the controller."
)
SCRUBBED_BYTES = Metric(
    "walrus_scrubbed_bytes_total", Kind.COUNTER, "Bytes of sealed segments that this node has reread and found intact."
)
DAMAGED_REPLICAS = Metric(
    "walrus_damaged_copies_total", Kind.COUNTER, "Replicas of sealed segments that this node found missing or damaged."
)
STORE_UPLOADS = Metric(
    "walrus_store_uploads_total", Kind.COUNTER, "Segments and tails that this node has uploaded and verified."
)
STORE_UPLOADED_BYTES = Metric(
    "walrus_store_uploaded_bytes_total", Kind.COUNTER, "Bytes of segments and tails that this node has uploaded."
)
STORE_DOWNLOADED_BYTES = Metric(
    "walrus_store_downloaded_bytes_total",
    Kind.COUNTER,
    "Bytes that this node has read from the object store: for consumers, for repair, and to verify them.",
)
STORE_DELETED_OBJECTS = Metric(
    "walrus_store_deleted_objects_total",
    Kind.COUNTER,
    "Objects that this node has deleted, because nothing referred to them.",
)
STORE_FAILURES = Metric("walrus_store_failures_total", Kind.COUNTER, "Times that this node's use of the store failed.")
STORE_FAILING = Metric("walrus_store_failing", Kind.GAUGE, "Whether this node's use of the object store fails: 1 or 0.")
STORE_CACHE = Metric("walrus_store_cache_bytes", Kind.GAUGE, "The size of this node's cache of downloaded segments.")
STORED_SEGMENTS = Metric("walrus_stored_segments", Kind.GAUGE, "The cluster's segments that are in the object store.")
STORED_BYTES = Metric("walrus_stored_bytes", Kind.GAUGE, "The size of the cluster's segments in the object store.")
STORE_BACKLOG = Metric(
    "walrus_store_backlog_bytes", Kind.GAUGE, "The size of the cluster's sealed segments that are waiting for upload."
)
STORE_UNSTORED_AGE = Metric(
    "walrus_store_unstored_age_seconds",
    Kind.GAUGE,
    "The age of the oldest record that a restore would lose. Covers all sealed segments and this node's open ones.",
)
STORE_UNSTORED_LATE = Metric(
    "walrus_store_unstored_late",
    Kind.GAUGE,
    "Whether a restore would lose a record 10 minutes after it should have been stored (1 or 0).",
)
STORE_SNAPSHOT_AGE = Metric(
    "walrus_store_snapshot_age_seconds",
    Kind.GAUGE,
    "On the controller: the age of the newest snapshot in the object store, or of its stalest partition. 0 elsewhere.",
)
STORE_STALE_PARTITION_AGE = Metric(
    "walrus_store_stale_partition_age_seconds",
    Kind.GAUGE,
    "On the controller: the age of each partition that is older than the newest snapshot. Only the oldest 100.",
    ("topic", "partition"),
)
STORE_SNAPSHOT_LATE = Metric(
    "walrus_store_snapshot_late",
    Kind.GAUGE,
    "Whether the newest snapshot is older than both three snapshot intervals and two minutes (1 or 0).",
)
OPEN_TRANSACTIONS = Metric("walrus_open_transactions", Kind.GAUGE, "Open transactions that this node coordinates.")
OLDEST_TRANSACTION = Metric(
    "walrus_oldest_transaction_seconds",
    Kind.GAUGE,
    "How long the oldest transaction that this node coordinates has been open. 0 if there is none.",
)
ENDED_TRANSACTIONS = Metric(
    "walrus_ended_transactions_total",
    Kind.COUNTER,
    "Transactions that this node has ended: committed, aborted or timed_out.",
    ("outcome",),
)
HELD_BACK = Metric(
    "walrus_held_back_entries",
    Kind.GAUGE,
    "Entries in this node's partitions that read_committed consumers can't read yet, because of open transactions.",
)
HANGING_TRANSACTIONS = Metric(
    "walrus_hanging_transactions_total",
    Kind.COUNTER,
    "Open transactions that this node aborted because no coordinator knew them. This follows data loss or a restore.",
)

SHARE_BACKLOG = Metric(
    "walrus_share_backlog_entries",
    Kind.GAUGE,
    "Entries that a share group hasn't finished, even while it has no members. The group's coordinator reports it.",
    ("group", "topic"),
)
SHARE_IN_FLIGHT = Metric(
    "walrus_share_in_flight_records",
    Kind.GAUGE,
    "Records that a share group's members hold, in the partitions that this node leads.",
    ("group", "topic"),
)
SHARE_SESSIONS = Metric("walrus_share_sessions", Kind.GAUGE, "Members of share groups that fetch from this node.")
SHARE_DELIVERED = Metric(
    "walrus_share_delivered_records_total", Kind.COUNTER, "Deliveries of records to share groups, including repeats."
)
SHARE_ACKNOWLEDGED = Metric(
    "walrus_share_acknowledged_records_total",
    Kind.COUNTER,
    "Records that share groups acknowledged: accept, release, reject, renew or gap.",
    ("type",),
)
SHARE_EXPIRED = Metric("walrus_share_expired_locks_total", Kind.COUNTER, "Records whose lock ran out.")
SHARE_EXHAUSTED = Metric(
    "walrus_share_exhausted_records_total", Kind.COUNTER, "Records abandoned after reaching share.delivery.count.limit."
)
SHARE_DELETED = Metric(
    "walrus_share_deleted_entries_total",
    Kind.COUNTER,
    "Entries that a share group skipped, since retention or DeleteRecords removed them before they were done.",
)
SHARE_DEAD_LETTERS = Metric("walrus_share_dead_letters_total", Kind.COUNTER, "Dead letters that this node has written.")
SHARE_FAILURES = Metric(
    "walrus_share_failures_total",
    Kind.COUNTER,
    "Failed attempts to load or store a share group's state, or to write dead letters. The queue stalls meanwhile.",
)

GROUPS = Metric("walrus_groups", Kind.GAUGE, "Consumer groups that this node coordinates.")
GROUP_MEMBERS = Metric("walrus_group_members", Kind.GAUGE, "Members of the groups that this node coordinates.")
GROUP_REBALANCES = Metric(
    "walrus_group_rebalances_total", Kind.COUNTER, "Rebalances of the groups that this node coordinates."
)

LOOP_LAG = Metric("walrus_event_loop_lag_seconds", Kind.GAUGE, "How late the event loop ran its last timer.")
LOOP_LAG_MAX = Metric(
    "walrus_event_loop_lag_max_seconds",
    Kind.GAUGE,
    "The longest delay of a timer in the last one to two minutes.",
)
REQUEST_WAIT = Metric(
    "walrus_request_wait_seconds",
    Kind.GAUGE,
    "How long the oldest unread request has waited for the node: the median of the last 5 seconds, in steps of 0.25 s. "
    "Waits for a quota or behind a long poll don't count.",
)

GATEWAY_CONNECTIONS = Metric("walrus_gateway_connections", Kind.GAUGE, "Open client connections at the gateway.")
GATEWAY_ACCEPTED = Metric(
    "walrus_gateway_connections_accepted_total", Kind.COUNTER, "Client connections that the gateway accepted."
)
GATEWAY_BYTES = Metric(
    "walrus_gateway_bytes_total", Kind.COUNTER, "Bytes received from and sent to the gateway's clients.", ("direction",)
)
GATEWAY_BUFFERED = Metric(
    "walrus_gateway_buffered_bytes", Kind.GAUGE, "Bytes of requests and of long responses that the gateway holds."
)
GATEWAY_FORWARDED = Metric(
    "walrus_gateway_forwarded_total", Kind.COUNTER, "Requests that the gateway forwarded, by node id.", ("to",)
)
GATEWAY_FAILURES = Metric(
    "walrus_gateway_failures_total", Kind.COUNTER, "Times that the gateway couldn't reach a node, by node id.", ("to",)
)
GATEWAY_RETRIES = Metric(
    "walrus_gateway_retries_total",
    Kind.COUNTER,
    "Reads and writes that the gateway repeated because a partition had moved.",
)

REGISTRY_RESPONSES = Metric(
    "walrus_schema_registry_responses_total",
    Kind.COUNTER,
    "The schema registry's responses by HTTP status.",
    ("status",),
)
REGISTRY_VERSIONS = Metric(
    "walrus_schema_registry_versions", Kind.GAUGE, "The versions of all subjects, on the node that leads _schemas."
)
REGISTRY_SIZE = Metric(
    "walrus_schema_registry_bytes", Kind.GAUGE, "The memory for schemas, on the node that leads _schemas."
)

CATALOGUE: tuple[Metric, ...] = tuple(value for value in list(globals().values()) if isinstance(value, Metric))
"""All metrics above, in the order of a scrape."""

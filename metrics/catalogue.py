"""All metrics of a node, with their names, kinds, meanings and labels.

Names follow Prometheus' page "Metric and label naming": one prefix, base units (seconds, bytes), ``_total`` on
counters, ``_info`` on facts. Labels have few values, and their sum makes sense. No label holds the name of a client or
a connection, since there is no limit on those. Two names must differ by more than ``_total``, because OpenMetrics
removes it.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum


class Kind(Enum):
    """Prometheus' metric types."""

    COUNTER = "counter"
    GAUGE = "gauge"
    HISTOGRAM = "histogram"
    INFO = "info"


@dataclass(frozen=True, slots=True)
class Metric:
    """One metric. ``name`` is the exposed name."""

    name: str
    kind: Kind
    help: str
    labels: tuple[str, ...] = ()


BUILD_INFO = Metric(
    "walrus_build_info", Kind.INFO, "The running version. The value is always 1.", ("version", "python")
)
READY = Metric("walrus_ready", Kind.GAUGE, "Whether the node serves clients: 1 or 0. /readyz has the reasons.")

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
    "Time from request to response, by API. For Fetch, this includes the time that the client asked to wait for new "
    "records.",
    ("api",),
)
BYTES_RECEIVED = Metric("walrus_bytes_received_total", Kind.COUNTER, "Bytes received from clients.")
BYTES_SENT = Metric("walrus_bytes_sent_total", Kind.COUNTER, "Bytes sent to clients.")
BUFFERED_BYTES = Metric(
    "walrus_buffered_bytes", Kind.GAUGE, "Bytes held in memory for clients: unfinished requests and unsent responses."
)

CONNECTIONS = Metric("walrus_connections", Kind.GAUGE, "Open client connections.")
CONNECTIONS_OPENED = Metric("walrus_connections_accepted_total", Kind.COUNTER, "Accepted client connections.")
CONNECTIONS_REFUSED = Metric(
    "walrus_connections_refused_total",
    Kind.COUNTER,
    "Client connections that were closed because of a limit or a bad request.",
    ("reason",),
)

INTERNAL_BYTES_RECEIVED = Metric(
    "walrus_internal_bytes_received_total", Kind.COUNTER, "Bytes received from other nodes."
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
RAFT_COMMIT = Metric("walrus_raft_commit_index", Kind.GAUGE, "The last entry of the metadata log that is committed.")
RAFT_APPLIED = Metric(
    "walrus_raft_applied_index", Kind.GAUGE, "The last entry of the metadata log that this node has applied."
)

TOPICS = Metric("walrus_topics", Kind.GAUGE, "Topics in the cluster.")
PARTITIONS = Metric("walrus_partitions", Kind.GAUGE, "Partitions in the cluster.")
PARTITIONS_LED = Metric("walrus_partitions_led", Kind.GAUGE, "Partitions that this node leads.")
SEGMENTS = Metric("walrus_segments", Kind.GAUGE, "Segments in the cluster, open and sealed.")
ROLLOVERS = Metric(
    "walrus_segment_rollovers_total",
    Kind.COUNTER,
    "Segments sealed by this node, by reason: entries, bytes, age, manual, drain, rebalance, leaving, recovery.",
    ("reason",),
)

LEASE_TRANSITIONS = Metric(
    "walrus_lease_transitions_total",
    Kind.COUNTER,
    "Segment leases on this node: granted, revoked when another node took over, or expired.",
    ("kind",),
)

ENTRIES_APPENDED = Metric(
    "walrus_entries_appended_total", Kind.COUNTER, "Entries (records) appended to this node's segments."
)
BYTES_APPENDED = Metric(
    "walrus_bytes_appended_total", Kind.COUNTER, "Bytes of batches appended to this node's segments."
)
FSYNCS = Metric("walrus_fsyncs_total", Kind.COUNTER, "Syncs of appended batches (fdatasync).")
FSYNC_SECONDS = Metric("walrus_fsync_seconds_total", Kind.COUNTER, "Time spent syncing.")
FAILED_FSYNCS = Metric(
    "walrus_failed_fsyncs_total", Kind.COUNTER, "Failed syncs. The segment is sealed at its last synced record."
)
FAILED_WRITES = Metric("walrus_failed_writes_total", Kind.COUNTER, "Writes of batches that the disk refused.")
SLOW_WRITES = Metric("walrus_slow_writes_total", Kind.COUNTER, "Writes of batches that took more than 50 ms.")
DISK_FREE = Metric("walrus_disk_free_bytes", Kind.GAUGE, "Free space on the disk that holds the data folder.")
DISK_SIZE = Metric("walrus_disk_size_bytes", Kind.GAUGE, "The size of the disk that holds the data folder.")

COMPACTIONS = Metric("walrus_compactions_total", Kind.COUNTER, "Compactions of partitions by this node.")
COMPACTION_FAILURES = Metric(
    "walrus_compaction_failures_total", Kind.COUNTER, "Failed compactions. The node retries after a minute."
)

GROUPS = Metric("walrus_groups", Kind.GAUGE, "Consumer groups that this node coordinates.")

LOOP_LAG = Metric("walrus_event_loop_lag_seconds", Kind.GAUGE, "How late the event loop ran its last timer.")
LOOP_LAG_MAX = Metric(
    "walrus_event_loop_lag_max_seconds",
    Kind.GAUGE,
    "The longest delay of a timer in the last one to two minutes.",
)

CATALOGUE: tuple[Metric, ...] = (
    BUILD_INFO,
    READY,
    REQUESTS,
    REQUEST_ERRORS,
    REQUEST_DURATION,
    BYTES_RECEIVED,
    BYTES_SENT,
    BUFFERED_BYTES,
    CONNECTIONS,
    CONNECTIONS_OPENED,
    CONNECTIONS_REFUSED,
    INTERNAL_BYTES_RECEIVED,
    INTERNAL_BYTES_SENT,
    INTERNAL_CONNECTIONS,
    INTERNAL_CONNECTIONS_LOST,
    INTERNAL_CONNECTIONS_REFUSED,
    RAFT_MESSAGES_SENT,
    RAFT_MESSAGES_RECEIVED,
    RAFT_MESSAGES_DROPPED,
    RAFT_TERM,
    RAFT_LEADER,
    RAFT_COMMIT,
    RAFT_APPLIED,
    TOPICS,
    PARTITIONS,
    PARTITIONS_LED,
    SEGMENTS,
    ROLLOVERS,
    LEASE_TRANSITIONS,
    ENTRIES_APPENDED,
    BYTES_APPENDED,
    FSYNCS,
    FSYNC_SECONDS,
    FAILED_FSYNCS,
    FAILED_WRITES,
    SLOW_WRITES,
    DISK_FREE,
    DISK_SIZE,
    COMPACTIONS,
    COMPACTION_FAILURES,
    GROUPS,
    LOOP_LAG,
    LOOP_LAG_MAX,
)
"""All metrics, in the order of a scrape."""

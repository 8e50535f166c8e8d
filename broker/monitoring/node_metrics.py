"""Connects each metric in the catalogue to the part of the node that supplies its value."""

from functools import partial
from typing import TYPE_CHECKING

import walrusmq
from walrusmq.broker.handlers import HANDLER_MODULES
from walrusmq.broker.handlers.cluster_view.replica_counts import ReplicaCounts, count_replicas
from walrusmq.consensus.raft.types import Role
from walrusmq.consensus.transport.counters import TransportCounters
from walrusmq.metrics import LoopLag, Metrics, catalogue
from walrusmq.metrics.counters import by_one_label
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.runtime.disk.disk_health import DiskHealth
from walrusmq.segments.counters import RecentSyncs

if TYPE_CHECKING:
    from collections.abc import Callable

    from walrusmq.broker.gateway.listener import Gateway
    from walrusmq.broker.handlers.context import Services
    from walrusmq.broker.metadata.image import ClusterImage
    from walrusmq.broker.server.encryption import Encryption
    from walrusmq.broker.server.listener import Listener
    from walrusmq.metrics.catalogue import Metric
    from walrusmq.metrics.counters import Reading
    from walrusmq.runtime.timing.time_slicer import Steps
    from walrusmq.segments.store import SegmentStore

API_NAMES = {key: API_BY_KEY[key].name for key in HANDLER_MODULES}
ERROR_NAMES = {int(code): code.name for code in ErrorCode}


def new_metrics() -> Metrics:
    """The counters of a node, all at zero."""
    return Metrics(walrusmq.__version__, API_NAMES, ERROR_NAMES)


def provide_node_metrics(
    metrics: Metrics, image: ClusterImage, store: SegmentStore, listener: Listener, lag: LoopLag
) -> None:
    """Register the metrics of a node's components."""
    metrics.provide(catalogue.BUFFERED_BYTES, lambda: listener.memory.used_bytes + store.appends.waiting_bytes)
    metrics.provide(catalogue.CONNECTIONS, lambda: len(listener.connections))
    metrics.provide(catalogue.TOPICS, lambda: len(image.topics) - sum(map(len, image.hidden_topics.values())))
    metrics.provide(catalogue.PARTITIONS, lambda: image.partition_count)

    metrics.provide(catalogue.FSYNCS, lambda: store.counters.syncs)
    metrics.provide(catalogue.FSYNC_SECONDS, lambda: store.counters.sync_seconds)
    metrics.provide(catalogue.FAILED_FSYNCS, lambda: store.counters.failed_syncs)
    metrics.provide(catalogue.DAMAGED_REPLICAS, lambda: store.counters.damaged_replicas)
    metrics.provide(catalogue.FAILED_WRITES, lambda: store.counters.failed_writes)
    metrics.provide(catalogue.SLOW_WRITES, lambda: store.counters.slow_writes)

    metrics.provide(catalogue.LOOP_LAG, lambda: lag.last_seconds)
    metrics.provide(catalogue.LOOP_LAG_MAX, lambda: lag.max_seconds)


def provide_disk_metrics(metrics: Metrics, disk: DiskHealth) -> None:
    """Register the disk's space and health."""
    metrics.provide(catalogue.DISK_FREE, lambda: disk.space().free_bytes)
    metrics.provide(catalogue.DISK_SIZE, lambda: disk.space().total_bytes)
    metrics.provide(catalogue.DISK_SYNC, lambda: disk.usual_sync_s)
    metrics.provide(
        catalogue.DISK_SICK, lambda: {(disk.folder, disk.fault.call if disk.fault else ""): int(bool(disk.fault))}
    )


def provide_tls_metrics(metrics: Metrics, encryption: Encryption) -> None:
    """Register the metrics of the TLS files."""
    metrics.provide(catalogue.CERTIFICATE_EXPIRY, lambda: {(path,): at for path, at in encryption.expiries_s.items()})
    metrics.provide(catalogue.TLS_FILES_REFUSED, lambda: int(encryption.has_bad_files))


def provide_cluster_metrics(metrics: Metrics, node: Services) -> None:
    """Register the cluster metrics."""
    metrics.provide(catalogue.PARTITIONS_LED, lambda: node.image.led_counts[node.me.node_id])
    metrics.provide(catalogue.NODE_INFO, lambda: {(str(node.me.node_id), node.me.cluster_id): 1})
    metrics.provide(catalogue.NODE_UP, lambda: _nodes_up(node))
    metrics.provide(catalogue.LINK_BROKEN, lambda: _links(node))
    metrics.provide(catalogue.NODES_DIFFER, lambda: _differences(node))
    metrics.provide(catalogue.GROUPS, lambda: present.group_count if (present := node.groups.started) else 0)
    metrics.provide(catalogue.GROUP_REBALANCES, lambda: present.rebalances if (present := node.groups.started) else 0)

    metrics.provide(
        catalogue.RAFT_ROLE, lambda: {(role.value,): int(role is node.proposer.log.core.role) for role in Role}
    )
    metrics.provide(catalogue.RAFT_ELECTIONS, lambda: node.proposer.log.core.elections)
    metrics.provide(catalogue.RAFT_TERM, lambda: node.proposer.log.term)
    metrics.provide(catalogue.RAFT_LEADER, lambda: int(node.proposer.log.leader == node.me.node_id))
    metrics.provide(catalogue.RAFT_COMMIT, lambda: node.proposer.log.core.commit)
    metrics.provide(catalogue.RAFT_APPLIED, lambda: node.proposer.log.applied_index)


def _nodes_up(node: Services) -> dict[tuple[str, ...], float]:
    # Without a majority, no controller declares a node dead. Only the lost connection shows it then.
    unreachable = node.cluster.unreachable_nodes()
    return {(str(each.id),): int(each.is_live and each.id not in unreachable) for each in node.image.nodes.values()}


def _differences(node: Services) -> dict[tuple[str, ...], float]:
    from walrusmq.broker.metadata.differences import compare_capabilities, compare_values

    compared = compare_capabilities(node.image) | compare_values(node.image)
    return {(name,): int(len(set(by_node.values())) > 1) for name, by_node in compared.items()}


def _links(node: Services) -> dict[tuple[str, ...], float]:
    own_id = node.me.node_id
    unreachable = node.cluster.unreachable_nodes()
    return {
        (str(own_id), str(peer.id)): int(peer.is_live and peer.id in unreachable)
        for peer in node.image.nodes.values()
        if peer.id != own_id
    }


def provide_gateway_metrics(metrics: Metrics, gateway: Callable[[], Gateway | None]) -> None:
    """Register the gateway's metrics. They have no series on a node without one."""

    def read(metric: Metric) -> Reading:
        present = gateway()
        return {} if present is None else present.readings()[metric]

    for metric in metrics.missing():
        if metric.name.startswith("walrus_gateway_"):
            metrics.provide(metric, partial(read, metric))


def provide_follower_metrics(metrics: Metrics, backlogs: Callable[[], dict[int, tuple[int, float]]]) -> None:
    """Register how far each follower is behind. ``backlogs`` returns bytes and seconds by node id."""
    metrics.provide(
        catalogue.FOLLOWER_BACKLOG, lambda: {(str(node_id),): size for node_id, (size, _) in backlogs().items()}
    )
    metrics.provide(
        catalogue.FOLLOWER_LAG, lambda: {(str(node_id),): lag_s for node_id, (_, lag_s) in backlogs().items()}
    )


def provide_transport_metrics(metrics: Metrics, counters: TransportCounters) -> None:
    """Register the counters that all of a node's transports share."""
    metrics.provide(catalogue.INTERNAL_BYTES_RECEIVED, lambda: counters.bytes_received)
    metrics.provide(catalogue.INTERNAL_BYTES_SENT, lambda: counters.bytes_sent)
    metrics.provide(
        catalogue.INTERNAL_CONNECTIONS,
        lambda: {("dialed",): counters.connections_dialed, ("accepted",): counters.connections_accepted},
    )
    metrics.provide(catalogue.INTERNAL_CONNECTIONS_LOST, lambda: by_one_label(counters.connections_lost))
    metrics.provide(catalogue.INTERNAL_CONNECTIONS_REFUSED, lambda: by_one_label(counters.connections_refused))
    metrics.provide(catalogue.RAFT_MESSAGES_SENT, lambda: counters.raft_messages_sent)
    metrics.provide(catalogue.RAFT_MESSAGES_RECEIVED, lambda: counters.raft_messages_received)
    metrics.provide(catalogue.RAFT_MESSAGES_DROPPED, lambda: by_one_label(counters.raft_messages_dropped))


class ScrapeTotals:
    """The metrics that need a pass over all segments or groups. They are collected in slices before each scrape."""

    def __init__(self, node: Services) -> None:
        self._node = node
        self._open_transactions = 0
        self._oldest_open_s = 0.0
        self._held_back = 0
        self._in_cluster: dict[str, int] = {}
        self._segments: dict[str, int] = {}
        self._entries: dict[str, int] = {}
        self._bytes: dict[str, int] = {}
        self._replicas = ReplicaCounts()
        self._members = 0
        self._syncs = node.store.counters.recent_syncs = RecentSyncs(node.metrics.count_syncs)

        provide = node.metrics.provide
        topics = node.led.traffic.by_topic
        provide(catalogue.SEGMENTS, lambda: by_one_label(self._in_cluster))
        provide(catalogue.HELD_SEGMENTS, lambda: by_one_label(self._segments))
        provide(catalogue.HELD_ENTRIES, lambda: by_one_label(self._entries))
        provide(catalogue.HELD_BYTES, lambda: by_one_label(self._bytes))

        provide(catalogue.PARTITIONS_WITHOUT_LEADER, lambda: self._replicas.partitions_without_leader)
        provide(catalogue.PARTITIONS_UNDER_MIN_ISR, lambda: self._replicas.partitions_under_min_insync)
        provide(catalogue.PARTITIONS_UNDER_REPLICATED, lambda: self._replicas.under_replicated_partitions)
        provide(catalogue.SEALED_UNDER_REPLICATED, lambda: self._replicas.under_replicated_segments)
        provide(catalogue.SEALED_UNREADABLE, lambda: self._replicas.unreadable_segments)
        provide(catalogue.REPAIR_BACKLOG, lambda: self._replicas.repair_bytes)

        provide(catalogue.STORED_SEGMENTS, lambda: self._replicas.stored_segments)
        provide(catalogue.STORED_BYTES, lambda: self._replicas.stored_bytes)
        provide(catalogue.STORE_BACKLOG, lambda: self._replicas.upload_bytes)

        provide(catalogue.GROUP_MEMBERS, lambda: self._members)
        provide(catalogue.OPEN_TRANSACTIONS, lambda: self._open_transactions)
        provide(catalogue.OLDEST_TRANSACTION, lambda: self._oldest_open_s)
        provide(catalogue.ENDED_TRANSACTIONS, self._ended_transactions)
        provide(catalogue.HELD_BACK, lambda: self._held_back)

        provide(
            catalogue.TOPIC_ENTRIES_APPENDED, lambda: {(name,): traffic.entries for name, traffic in topics.items()}
        )
        provide(
            catalogue.TOPIC_BYTES_APPENDED, lambda: {(name,): traffic.size_bytes for name, traffic in topics.items()}
        )

    def refresh(self) -> Steps[None]:
        """Bring the numbers up to date."""
        self._syncs.flush()
        yield from self._count_segments()
        coordinator = self._node.groups.started
        if coordinator is not None and not coordinator.is_loading:
            members = 0
            for group in coordinator.groups():
                members += len(group.members)
                yield
            self._members = members
        if (transactions := self._node.transactions.started) is not None:
            opened = yield from transactions.open_transactions()
            now_ms = transactions.shards.now_ms()
            self._open_transactions = len(opened)
            self._oldest_open_s = max((transaction.open_ms(now_ms) for _, transaction in opened), default=0) / 1000

    def _ended_transactions(self) -> Reading:
        present = self._node.transactions.started
        return {
            (outcome,): present.counts[outcome] if present else 0 for outcome in ("committed", "aborted", "timed_out")
        }

    def _count_segments(self) -> Steps[None]:
        image = self._node.image
        led = self._node.led
        me = self._node.me.node_id

        counts = yield from count_replicas(image, led.log_config)
        in_cluster = {
            "open": max(0, image.partition_count - counts.partitions_without_leader),
            "sealed": max(0, image.sealed_segment_count - counts.unreadable_segments),
            "unavailable": counts.partitions_without_leader + counts.unreadable_segments,
        }

        segments = {"open": 0, "sealed": 0}
        entries = {"open": 0, "sealed": 0}
        size_bytes = {"open": 0, "sealed": 0}
        for chain in (chain for topic in list(image.topics.values()) for chain in topic.partitions):
            if me in chain.open.members:
                segments["open"] += 1
            for tally in chain.summary.tallies:
                if me in tally.holders:
                    segments["sealed"] += tally.segments
                    entries["sealed"] += tally.entries
                    size_bytes["sealed"] += tally.size_bytes
            yield

        for _, follower in self._node.store.followed:
            entries["open"] += follower.log.end_offset - follower.log.segment.first_offset
            size_bytes["open"] += follower.log.position
            yield

        held_back = 0
        for partition in led:
            led.traffic.count(partition)
            held_back += partition.high_watermark - partition.last_stable_offset
            entries["open"] += partition.high_watermark - partition.log.segment.first_offset
            size_bytes["open"] += partition.log.position
            yield

        self._replicas = counts
        self._held_back = held_back
        self._in_cluster = in_cluster
        self._segments = segments
        self._entries = entries
        self._bytes = size_bytes

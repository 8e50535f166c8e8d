"""A cluster's report as plain values, which ``walrusmq nodes`` shows. What a broker doesn't tell is None."""

from typing import Any

from walrusmq.findings.placement import shares, to_move
from walrusmq.protocol.messages.describe_cluster import UNKNOWN, DescribeClusterResponse, NodeDetails, ReplicaDetails
from walrusmq.runtime.network.address import address_text


def summarize(cluster: DescribeClusterResponse) -> dict[str, Any]:
    """The object that ``--json`` prints."""
    partitions, size_bytes = to_move(cluster)
    return {
        "cluster_id": cluster.cluster_id,
        "controller_id": _drop_unknown(cluster.controller_id),
        "nodes": [_node_as_json(node, cluster) for node in cluster.details],
        "problems": cluster.problems,
        "feature_level": _drop_unknown(cluster.copies.feature_level),
        "copies": None if cluster.copies.feature_level == UNKNOWN else _replicas_as_json(cluster.copies),
        "to_move": {"partitions": partitions, "bytes": size_bytes},
    }


def _replicas_as_json(counts: ReplicaDetails) -> dict[str, int]:
    return {
        "partitions_without_leader": counts.partitions_without_leader,
        "partitions_under_min_isr": counts.partitions_under_min_insync,
        "under_replicated_partitions": counts.under_replicated_partitions,
        "unreadable_segments": counts.unreadable_segments,
        "under_replicated_segments": counts.under_replicated_segments,
        "repair_bytes": counts.repair_bytes,
    }


def _node_as_json(node: NodeDetails, cluster: DescribeClusterResponse) -> dict[str, Any]:
    return {
        "node_id": node.node_id,
        "listen": _address(node.host, node.port),
        "internal_listen": _address(node.internal_host, node.internal_port),
        "is_voter": node.is_voter,
        "is_controller": node.node_id == cluster.controller_id,
        "state": node.state,
        "session_age_ms": _drop_unknown(node.session_age_ms),
        "version": node.version or None,
        "segments_led": _drop_unknown(node.segments_led),
        "entries": _drop_unknown(node.entries),
        "disk_bytes": _drop_unknown(node.size_bytes),
        "copies": _drop_unknown(node.copies),
        "rack": node.rack or None,
        "share": shares(cluster).get(node.node_id),
    }


def _drop_unknown(number: int) -> int | None:
    return None if number == UNKNOWN else number


def _address(host: str, port: int) -> str | None:
    return address_text(host, port) if host else None

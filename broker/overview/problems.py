"""Describes the cluster's health: what is wrong, and what to do."""

from __future__ import annotations

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.topics import is_internal
from walrusmq.broker.overview.cluster_activity import ClusterActivity
from walrusmq.broker.overview.lag import BEHIND_S, Lag
from walrusmq.consensus.raft.types import NOBODY

LITTLE_FREE_BYTES = 1 << 30
"""A disk with less free space gets a warning."""
FULL_BYTES = 4 << 20
"""With less room, a full disk is the reason why a node refuses writes."""
MAX_SIMILAR_LINES = 3


def problems(image: ClusterImage, activity: ClusterActivity, controller: int) -> list[str]:
    """Problems that affect clients, worst first. Empty if the cluster is healthy."""
    found = []
    if controller == NOBODY:
        found.append("There is no controller. Start the nodes that are down: the cluster needs a majority.")
    for node in image.nodes.values():
        if not node.is_live:
            found.append(f"Node {node.id} is down: {_what_waits_for(image, node.id)}. Start it again.")
    found += [f"Node {node_id} doesn't answer: {why}." for node_id, why in activity.silent.items()]
    for node_id, reported in activity.nodes.items():
        if reported.problems and reported.free_disk_bytes < FULL_BYTES:
            found.append(f"The disk of node {node_id} is full. Make room, and writes resume by themselves.")
        found += _first_few([f"Node {node_id}: {each}" for each in reported.problems])
    return found


def warnings(activity: ClusterActivity, lags: list[Lag]) -> list[str]:
    """Problems that need attention, but don't affect clients."""
    found = []
    for node_id, reported in activity.nodes.items():
        if reported.free_disk_bytes < LITTLE_FREE_BYTES:
            found.append(f"Node {node_id} has only {reported.free_disk_bytes >> 20} MB of free disk left.")
        found += [f"Node {node_id}: {each}" for each in reported.warnings]
    behind = sorted((lag for lag in lags if lag.seconds >= BEHIND_S), key=lambda lag: (not lag.members, -lag.seconds))
    return found + _first_few([f"Group {lag}" for lag in behind])


def _first_few(lines: list[str]) -> list[str]:
    rest = len(lines) - MAX_SIMILAR_LINES
    return [*lines[:MAX_SIMILAR_LINES], f"And {rest} more like this."] if rest > 1 else lines


def _what_waits_for(image: ClusterImage, node_id: int) -> str:
    """What clients can't do until a node is back."""
    led = [topic for topic, _, _ in image.partitions_led_by(node_id)]
    count = sum(not is_internal(topic.name) for topic in led)
    stuck = [f"{count} partition{'s' if count > 1 else ''} can't be written"] if count else []
    if len(led) > count:
        stuck.append("some consumer groups are unavailable")
    return ", ".join(stuck) + (", and " if stuck else "") + "its records can't be read"

"""Describes the cluster's health for the overview page: what is wrong, and what to do about it."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from copy import copy
from dataclasses import replace

from walrusmq.broker.handlers.cluster_view.replica_counts import ReplicaCounts
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.overview.cluster_activity import ClusterActivity
from walrusmq.broker.overview.lag import Lag, roughly
from walrusmq.client.gaps import BEHIND_S
from walrusmq.consensus.raft.types import NOBODY
from walrusmq.protocol.messages.internal.describe_activity import LongTransaction
from walrusmq.runtime.disk_space import DiskSpace

MAX_SIMILAR_LINES = 3
ROUTINE = ("starting", "stopping")
"""The reasons for not serving that are a normal part of any restart."""
FAILOVER_S = 3.0
"""A missing controller or leader is reported as a problem only once it has lasted this long."""


class Health:
    """Tracks the cluster's health over time, to distinguish a brief failover from an outage."""

    def __init__(self, image: ClusterImage, activity: ClusterActivity) -> None:
        self._image = image
        self._activity = activity
        self._disturbed_since_s: float | None = None
        self._has_lasted = False
        self.problems: list[str] = []
        """The problems that affect clients, worst first. Empty if the cluster is healthy."""
        self.is_failing_over = False
        """Whether something is wrong that should pass by itself in a moment."""

    def reachable(self) -> ClusterImage:
        """Return the cluster's metadata, with nodes that have stopped answering marked as dead.

        Only a controller can record a node's death, so without one the real metadata still shows such nodes as live.
        """
        if not (self._has_lasted and self._activity.silent):
            return self._image
        image = copy(self._image)
        silent = self._activity.silent.keys() & image.nodes.keys()
        image.nodes = image.nodes | {node_id: replace(image.nodes[node_id], is_live=False) for node_id in silent}
        return image

    def update(self, counts: ReplicaCounts, controller: int, now_s: float) -> None:
        """Judge the latest reports, and the counts of the `reachable` image."""
        activity = self._activity
        if controller != NOBODY and not activity.silent and not counts.unwritable_partitions:
            self._disturbed_since_s = None
        elif self._disturbed_since_s is None:
            self._disturbed_since_s = now_s
        self._has_lasted = self._disturbed_since_s is not None and now_s - self._disturbed_since_s >= FAILOVER_S
        self.is_failing_over = self._disturbed_since_s is not None and not self._has_lasted
        found = []
        if counts.awaited_nodes or (self._has_lasted and counts.unwritable_partitions):
            found += _outage(self._image, counts, _aside(self._image, activity))
        if self._has_lasted:
            if controller == NOBODY:
                found.insert(1, "There is no controller. Start the nodes that are down: the cluster needs a majority.")
            found += [f"Node {node_id} doesn't answer: {why}." for node_id, why in activity.silent.items()]
        for node_id, reported in activity.nodes.items():
            reasons = [each for each in reported.problems if each not in ROUTINE]
            if reasons and DiskSpace(reported.free_disk_bytes, reported.total_disk_bytes).is_exhausted:
                found.append(f"The disk of node {node_id} is full. Make room, and writes resume by themselves.")
            found += _first_few([f"Node {node_id}: {each}" for each in reasons])
        self.problems = found

    def forget(self) -> None:
        """Reset the history, which is outdated after a time without viewers."""
        self._disturbed_since_s, self._has_lasted = None, False


def _outage(image: ClusterImage, counts: ReplicaCounts, aside: Collection[int]) -> list[str]:
    """Describe an outage: a headline, and then what to do."""
    internal = counts.unwritable_group_partitions + counts.unwritable_transaction_partitions
    unwritable = counts.unwritable_partitions - internal
    unreadable = counts.unreadable_segments + counts.partitions_without_leader
    parts = [f"{_counted(unwritable, 'partition')} can't be written"] if unwritable else []
    parts += [f"{_counted(unreadable, 'segment')} can't be read"] if unreadable else []
    parts += ["some consumer groups are unavailable"] if counts.unwritable_group_partitions else []
    parts += ["some transactions are unavailable"] if counts.unwritable_transaction_partitions else []
    headline = _listed(parts)
    lines = [f"{headline[0].upper()}{headline[1:]}."]
    for node_id in sorted(counts.awaited_nodes):
        if node_id in aside:
            lines.append(f"They wait for node {node_id}, whose disk is sick.")
        elif node_id in image.nodes and not image.is_live(node_id):
            command = f"walrusmq node remove {node_id}"
            lines.append(f"Node {node_id} is down. Start it again. If it is gone for good, run `{command}`.")
    if short := counts.unwritable_partitions - counts.partitions_without_leader:
        lines.append(f"There are fewer in-sync replicas than min.insync.replicas in {_counted(short, 'partition')}.")
    if not counts.awaited_nodes:
        lines.append("The nodes that they need are live. Their logs say why this takes so long.")
    return lines


def warnings(image: ClusterImage, activity: ClusterActivity, counts: ReplicaCounts, lags: list[Lag]) -> list[str]:
    """Problems that need attention, but don't affect clients."""
    aside = _aside(image, activity)
    found = [f"Node {node_id} has stepped aside: {why}. It comes back by itself." for node_id, why in aside.items()]
    found += [
        f"Node {node.id} is down. Start it again, or remove it with `walrusmq node remove {node.id}`."
        for node in image.nodes.values()
        if not node.is_live and node.id not in counts.awaited_nodes and node.id not in aside
    ]
    found += _shortage(activity, counts)
    for node_id, reported in activity.nodes.items():
        found += [f"Node {node_id} is {each}." for each in reported.problems if each in ROUTINE]
        if reported.is_catching_up:
            found.append(f"Node {node_id} is catching up. Wait for that before you stop another node.")
        if DiskSpace(reported.free_disk_bytes, reported.total_disk_bytes).is_low:
            found.append(f"Node {node_id} has only {reported.free_disk_bytes >> 20} MB of free disk left.")
        found += _first_few([f"Node {node_id}: {each}" for each in reported.warnings])
    return found + lag_warnings(lags)


def _aside(image: ClusterImage, activity: ClusterActivity) -> dict[int, str]:
    """Return the nodes that have taken themselves out of service, each with its disk's problem."""
    sick = (each for reported in activity.nodes.values() for each in reported.sick_nodes)
    return {each.node_id: each.problem for each in sick if not image.is_live(each.node_id)}


def lag_warnings(lags: list[Lag]) -> list[str]:
    """The groups that are furthest behind."""
    behind = sorted((lag for lag in lags if lag.seconds >= BEHIND_S), key=lambda lag: (not lag.members, -lag.seconds))
    return _first_few([f"Group {lag}" for lag in behind])


def transaction_warnings(transactions: list[LongTransaction]) -> list[str]:
    """Warn of the open transactions that make read_committed consumers fall behind."""
    return _first_few(
        [
            f"Transaction {each.transactional_id} has been open for {roughly(each.open_ms / 1000)}, and holds back the "
            f"readers of {_listed(sorted(it.topic for it in each.topics) or ['what it writes'])}."
            for each in transactions
            if each.open_ms >= BEHIND_S * 1000
        ]
    )


def _shortage(activity: ClusterActivity, counts: ReplicaCounts) -> list[str]:
    """Describe the under-replicated partitions and segments, and the progress of their repair."""
    internal, segments = counts.short_internal_partitions, counts.under_replicated_segments
    partitions = counts.under_replicated_partitions - counts.unwritable_partitions - internal
    parts = [_counted(partitions, "partition")] if partitions > 0 else []
    parts += [_counted(internal, "internal partition")] if internal else []
    parts += [f"{_counted(segments, 'sealed segment')} ({_size(counts.repair_bytes)} to copy)"] if segments else []
    if not parts:
        return []
    copying = [node_id for node_id, reported in activity.nodes.items() if reported.repairs]
    line = f"Too few copies: {_listed(parts)}." + (f" Repair is under way on {_nodes(copying)}." if copying else "")
    failures = [f"Node {node_id}: {why}" for node_id, each in activity.nodes.items() for why in each.repair_problems]
    return [line, *_first_few(failures)]


def _first_few(lines: list[str]) -> list[str]:
    rest = len(lines) - MAX_SIMILAR_LINES
    return [*lines[:MAX_SIMILAR_LINES], f"And {rest} more like this."] if rest > 1 else lines


def _counted(number: int, thing: str) -> str:
    return f"{number:,} {thing}{'' if number == 1 else 's'}"


def _listed(parts: Sequence[str]) -> str:
    return " and ".join(filter(None, [", ".join(parts[:-1]), parts[-1]]))


def _nodes(ids: Collection[int]) -> str:
    return f"node{'s' if len(ids) > 1 else ''} {_listed([str(each) for each in sorted(ids)])}"


def _size(size_bytes: int) -> str:
    for unit, unit_bytes in (("TB", 1e12), ("GB", 1e9), ("MB", 1e6), ("kB", 1e3)):
        if size_bytes >= unit_bytes:
            return f"{size_bytes / unit_bytes:.1f} {unit}"
    return f"{size_bytes} B"

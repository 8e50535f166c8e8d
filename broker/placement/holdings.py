"""Counts what each node holds, so that the data of a node that is gone goes to the emptiest."""

from collections import Counter
from collections.abc import Collection, Iterable

from walrusmq.broker.metadata.commands import AssignPartition
from walrusmq.broker.metadata.image import ClusterImage, PartitionImage
from walrusmq.broker.placement.disks import Disks
from walrusmq.broker.placement.layout import layout_of
from walrusmq.broker.placement.leaders import willing_nodes
from walrusmq.broker.placement.pools import ROTATING, bytes_under_way, pool_of
from walrusmq.broker.settings import Settings
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.segments.segment import PartitionKey


class Holdings:
    """The bytes that each node holds, or is about to get."""

    def __init__(self, settings: Settings, disks: Disks) -> None:
        self._settings = settings
        self._disks = disks
        self._bytes: Counter[int] = Counter()
        self._partitions: Counter[int] = Counter()

    def count(self, image: ClusterImage) -> Steps[None]:
        """Count what the metadata says. Call this first."""
        willing = set(willing_nodes(image))
        for topic in list(image.topics.values()):
            pool = pool_of(topic, self._settings)
            for index, partition in enumerate(topic.partitions):
                yield
                self._partitions.update(partition.assigned)
                self._bytes.update(dict.fromkeys(partition.open.members, self._open_bytes((topic.id, index))))
                for tally in partition.summary.tallies:
                    self._bytes.update(dict.fromkeys(tally.holders, tally.size_bytes))

                if pool not in (None, ROTATING):
                    for lacking, _, size_bytes in bytes_under_way(partition, willing):
                        self.add(lacking, size_bytes)

    def emptiest_first(self, node_ids: Iterable[int], size_bytes: int) -> list[int]:
        """Order the nodes that could take so many bytes. Those with room come first."""

        def rank(node_id: int) -> tuple[float, ...]:
            if not self._disks.has_room(node_id, size_bytes):
                return 1, self._disks.by_node[node_id].peak_share(size_bytes)
            return 0, self._bytes[node_id] if size_bytes else 0, self._partitions[node_id]

        return sorted(node_ids, key=rank)

    def add(self, node_ids: Collection[int], size_bytes: int) -> None:
        """Count that each of these nodes gets so many bytes."""
        self._bytes.update(dict.fromkeys(node_ids, size_bytes))
        self._disks.move([], node_ids, size_bytes)

    def hand_over(self, image: ClusterImage, key: PartitionKey, leaving: int) -> AssignPartition | None:
        """Give a leaving node's place in a partition to another node. Returns None if the right one isn't up.

        A stand-in that has most of the records comes first. An operator's reassignment is left to finish.
        """
        partition = image.partition(*key) if key[0] in image.topics else None
        if partition is None or partition.former_assigned or leaving not in partition.assigned:
            return None

        layout = layout_of(image)
        staying = [node_id for node_id in partition.assigned if node_id != leaving]
        sealed_bytes = sum(tally.size_bytes for tally in partition.summary.tallies if tally.holders)
        size_bytes = sealed_bytes + self._open_bytes(key)

        candidates = self.emptiest_first(set(willing_nodes(image)) - {leaving}, size_bytes)
        candidates.sort(key=lambda node_id: 2 * _held_bytes(partition, node_id) <= sealed_bytes)
        nodes = layout.extend(staying, candidates, len(partition.assigned))
        best = layout.extend(staying, set(layout.nodes) - {leaving}, len(partition.assigned))
        if len(nodes) < len(partition.assigned) or not layout.keeps_racks(best, nodes):
            return None

        heir = nodes[-1]
        self.add([heir], size_bytes - _held_bytes(partition, heir))
        self._partitions[heir] += 1

        # A follower has the records, so it leads next. But no balancing would give the heir a pinned partition to lead.
        if pool_of(image.topics[key[0]], self._settings) is None:
            nodes = [heir if node_id == leaving else node_id for node_id in partition.assigned]
        return AssignPartition(topic_id=key[0], partition=key[1], copies=partition.copies, assigned=nodes)

    def _open_bytes(self, key: PartitionKey) -> int:
        return (self._disks.open_bytes or {}).get(key, 0)


def _held_bytes(partition: PartitionImage, node_id: int) -> int:
    return sum(tally.size_bytes for tally in partition.summary.tallies if node_id in tally.holders)


def fixed_partitions(image: ClusterImage, settings: Settings, node_id: int) -> Steps[list[PartitionKey]]:
    """The partitions that are assigned to a node, and don't rotate."""
    keys = []
    for topic in list(image.topics.values()):
        yield
        for index, partition in enumerate(topic.partitions if pool_of(topic, settings) != ROTATING else ()):
            if node_id in partition.assigned:
                keys.append((topic.id, index))
            yield
    return keys

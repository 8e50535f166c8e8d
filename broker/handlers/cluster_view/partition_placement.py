"""Partition placement as reported to clients: leader, replicas and offline replicas."""

from typing import NamedTuple

from walrusmq.broker.handlers.context import NodeAddress
from walrusmq.broker.metadata.holders import has_unreadable_segment, in_sync_nodes
from walrusmq.broker.metadata.image import ClusterImage, PartitionImage
from walrusmq.broker.metadata.members import possible_replicas
from walrusmq.protocol.errors import ErrorCode

NO_LEADER = -1
NO_EPOCH = -1


class Placement(NamedTuple):
    """One partition's leader and replicas. Responses share these objects, so never modify one."""

    error_code: ErrorCode
    leader_id: int
    replica_nodes: list[int]
    isr_nodes: list[int]
    offline_replicas: list[int]
    writing_nodes: list[int]
    """The live nodes that write the open segment. Nodes that still lack sealed segments aren't in the ISR."""


class Placements:
    """The placements in the current image. Partitions on the same nodes share one object."""

    __slots__ = ("_by_nodes", "_image", "_only_broker")

    def __init__(self, image: ClusterImage, only_broker: NodeAddress | None = None) -> None:
        """With ``only_broker``, all partitions are reported on that broker."""
        self._image = image
        self._only_broker = only_broker
        self._by_nodes: dict[object, Placement] = {}

    def of(self, partition: PartitionImage) -> Placement:
        """A partition's placement. If its leader is down or fenced, it has an error and no leader."""
        holders = partition.summary.holder_sets if len(self._image.nodes) > 1 else None
        key = (partition.assigned, partition.open.members, partition.member_incarnations, partition.copies, holders)
        placement = self._by_nodes.get(key)
        if placement is None:
            placement = self._by_nodes[key] = self._place(partition)
        return placement

    def leader_epoch(self, partition: PartitionImage) -> int:
        """The epoch reported to clients. A gateway reports none, because it hides leader changes.

        A new epoch makes librdkafka validate its position. If a fetch advances the position meanwhile, librdkafka
        wrongly concludes that the log was truncated.
        """
        return partition.open.leader_epoch if self._only_broker is None else NO_EPOCH

    def _place(self, partition: PartitionImage) -> Placement:
        image = self._image
        is_led = image.has_leader(partition)
        nodes = _in_reported_order(image, partition)
        members = image.current_members(partition) if partition.open.is_replicated else []

        if self._only_broker is None:
            leader = partition.open.leader
            replicas = _choose_replicas(image, partition, nodes)
            complete = in_sync_nodes(image, partition) if members else []
            in_sync = [node for node in replicas if node in complete]
            offline = [node for node in replicas if not image.is_live(node)]
        else:
            leader = self._only_broker.node_id
            replicas = [leader]
            in_sync = []
            offline = [] if is_led else [leader]

        # With one replica, only an empty ISR can show that records are out of reach. The leader still takes new ones.
        may_show_outage = is_led and len(replicas) == 1 and len(image.nodes) > 1
        shows_outage = may_show_outage and has_unreadable_segment(image, partition)
        if not in_sync and not shows_outage:
            in_sync = [leader]

        writing = members or [leader]
        return Placement(
            error_code=ErrorCode.NONE if is_led else ErrorCode.LEADER_NOT_AVAILABLE,
            leader_id=leader if is_led else NO_LEADER,
            replica_nodes=replicas,
            isr_nodes=in_sync,
            offline_replicas=offline,
            writing_nodes=[node for node in nodes if node in writing and image.is_live(node)],
        )


def _in_reported_order(image: ClusterImage, partition: PartitionImage) -> list[int]:
    """All nodes: the leader, and then the assigned ones. Kafka's tools compare this order with their reassignment."""
    open_segment = partition.open
    return list(dict.fromkeys((open_segment.leader, *partition.assigned, *open_segment.members, *sorted(image.nodes))))


def _choose_replicas(image: ClusterImage, partition: PartitionImage, nodes: list[int]) -> list[int]:
    """The open segment's members. If they are too few, the first other nodes fill up, and appear as out of sync."""
    members = partition.open.members
    missing_count = max(0, possible_replicas(image, partition.copies) - len(members))
    fillers = [node for node in nodes if node not in members][:missing_count]
    return [node for node in nodes if node in members or node in fillers]

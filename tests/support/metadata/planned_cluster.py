"""A cluster that consists only of its metadata and the controller's plans. Moves and copies happen on request."""

from collections import Counter
from pathlib import Path

from support.metadata.image_commands import Applied, register, roll
from support.nodes.embedded import settings

from walrusmq.broker.metadata.commands import (
    FEATURE_LEVEL,
    EndSession,
    MarkBalanced,
    RemoveNode,
    SetFeatureLevel,
    SetHolders,
)
from walrusmq.broker.metadata.members import confirmations
from walrusmq.broker.placement.balance import Balance, Plan
from walrusmq.broker.placement.disks import Disk, Disks
from walrusmq.broker.placement.holders import wanted_holders
from walrusmq.broker.placement.holdings import Holdings, fixed_partitions
from walrusmq.broker.placement.layout import layout_of
from walrusmq.broker.placement.topic_planner import TopicPlanner
from walrusmq.protocol.messages.create_topics import CreatableTopic, CreatableTopicConfig
from walrusmq.runtime.disk.disk_space import DiskSpace
from walrusmq.runtime.timing.time_slicer import run_to_end
from walrusmq.segments.log_config import Compaction, LogConfig
from walrusmq.segments.rollover_reason import RolloverReason

SETTINGS = settings(Path("unused"))
HUGE_BYTES = 1 << 50


class PlannedCluster(Applied):
    """``racks`` has a letter for each node. A "-" is no rack."""

    def __init__(self, racks: str) -> None:
        super().__init__(register(1, rack=racks[0].strip("-") or None), SetFeatureLevel(level=FEATURE_LEVEL))
        self.balance = Balance()
        self.open_bytes: Counter[tuple[bytes, int]] = Counter()
        self.silent: set[int] = set()
        """The nodes that have never reported their disks."""
        self.shared: set[tuple[bytes, int]] = set()
        self.disk_bytes: dict[int, int] = {}
        self.copied: Counter[str] = Counter()
        """The bytes that were copied, by topic."""
        self._copied_index = 0
        self.join(racks[1:])

    def join(self, racks: str) -> int:
        """Returns the last id."""
        node_id = max([*self.image.nodes, *self.image.removed_nodes])
        for rack in racks:
            node_id += 1
            self.apply(register(node_id, rack=rack.strip("-") or None))
        return node_id

    def kill(self, node_id: int) -> None:
        self.apply(EndSession(node_id=node_id, incarnation=self.image.nodes[node_id].incarnation))

    def remove(self, node_id: int) -> None:
        """Remove a dead node, and repair what it had."""
        holdings = self._holdings()
        for key in run_to_end(fixed_partitions(self.image, SETTINGS, node_id)):
            if command := holdings.hand_over(self.image, key, node_id):
                self.apply(command)
        self.fail_over()

        heirs = [node.id for node in self.image.live_nodes]
        self.apply(RemoveNode(node_id=node_id, incarnation=self.image.nodes[node_id].incarnation, heirs=heirs))
        self.copy()

    def fail_over(self) -> None:
        """Give the partitions of dead nodes other members."""
        live = [node.id for node in self.image.live_nodes]
        for topic, index, partition in self.image.partitions():
            if set(partition.open.members) - set(live):
                kept = [node_id for node_id in partition.assigned if node_id in live]
                self.roll((topic.id, index), layout_of(self.image).extend(kept, live, len(partition.assigned)))

    def create(self, name: str, partitions: int, *, replicas: int = 3, sealed_bytes=0, open_bytes=0, **configs: str):
        """Each partition gets four sealed segments with ``sealed_bytes`` in all. Returns the partitions."""
        given = [CreatableTopicConfig(name=key.replace("_", "."), value=value) for key, value in configs.items()]
        wanted = CreatableTopic(name=name, num_partitions=partitions, replication_factor=replicas, configs=given)
        topic_id = (self.image.applied_index + 1).to_bytes(16)
        topic = self.apply(TopicPlanner(self.image, SETTINGS).plan(wanted, topic_id))

        for index, partition in enumerate(topic.partitions):
            for _ in range(4 if sealed_bytes else 0):
                self.open_bytes[topic_id, index] = sealed_bytes // 4
                self.roll((topic_id, index), partition.assigned)
            self.open_bytes[topic_id, index] = open_bytes
        return topic.partitions

    def roll(self, key: tuple[bytes, int], nodes) -> None:
        """Seal the open segment, and assign the partition to these nodes."""
        partition = self.image.partition(*key)
        size_bytes = self.open_bytes.pop(key, 0)
        command = roll(self.image, int.from_bytes(key[0]), key[1], min(size_bytes, 1), size_bytes=size_bytes)
        command.members = self.image.current_members(partition)
        command.confirmed_by = list(confirmations(self.image).values())
        command.next_leader = nodes[0]
        command.next_members = command.next_assigned = list(nodes)
        if self.image.is_fenced(partition):
            command.reason = RolloverReason.LEADER_LOST
        self.apply(command)

    def held(self) -> Counter[int]:
        """The bytes on each node."""
        held = Counter(dict.fromkeys(self.image.nodes, 0))
        for topic, index, partition in self.image.partitions():
            held.update(dict.fromkeys(partition.open.members, self.open_bytes[topic.id, index]))
            for segment in partition.sealed:
                held.update(dict.fromkeys(segment.holders, segment.size_bytes))
        return held

    def check(self) -> Plan:
        """One check of the controller. Partitions move at once, and their data follows in `copy`."""
        plan = run_to_end(self.balance.plan(self.image, SETTINGS, self._disks()))
        if plan.done_since_index:
            self.apply(MarkBalanced(since_index=plan.done_since_index))

        for move in plan.moves:
            key = move.topic_id, move.partition
            if key in self.shared and move.next_leader != self.image.partition(*key).open.leader:
                self.balance.keep_leader(*key)
            else:
                self.roll(key, move.assigned)

        for move in plan.replica_moves:
            topic = self.image.topics[move.topic_id]
            (segment,) = (each for each in topic.partitions[move.partition].sealed if each.id == move.segment_id)
            self._set_holders(topic, move.partition, segment, {*segment.holders, move.target} - {move.source})
        return plan

    def copy(self) -> None:
        """Do the leaders' repairs. They have given up on dead nodes."""
        if self._copied_index == self.image.applied_index:
            return
        self._copied_index = self.image.applied_index

        holdings = self._holdings()
        layout = layout_of(self.image)
        dead = [node.id for node in self.image.nodes.values() if not node.is_live]

        for topic, index, partition in self.image.partitions():
            config = self.config_of(topic)
            for segment in list(partition.sealed):
                emptiest = holdings.emptiest_first(layout.nodes, segment.size_bytes)
                wanted = set(wanted_holders(self.image, partition, segment, config, dead, emptiest=emptiest))
                if wanted != set(segment.holders):
                    holdings.add(wanted - set(segment.holders) if config.rotates_leader else (), segment.size_bytes)
                    self._set_holders(topic, index, segment, wanted)

    def settle(self, after_check=lambda: None) -> None:
        """Check and copy until nothing has moved three times in a row."""
        quiet = 0
        for _ in range(200):
            plan = self.check()
            after_check()
            self.copy()
            quiet = 0 if plan.moves or plan.replica_moves or plan.later_moves else quiet + 1
            if quiet == 3:
                return
        raise AssertionError("it doesn't settle")

    @staticmethod
    def config_of(topic) -> LogConfig:
        compaction = Compaction() if topic.configs.get("cleanup.policy") == "compact" else None
        return LogConfig(compaction=compaction, rotates=topic.configs.get("walrus.rotation") != "off")

    def _set_holders(self, topic, index: int, segment, holders: set[int]) -> None:
        self.copied[topic.name] += segment.size_bytes * len(holders - set(segment.holders))
        command = SetHolders(topic_id=topic.id, partition=index, segment_id=segment.id, version=segment.version)
        command.holders = sorted(holders)
        command.confirmed_by = list(confirmations(self.image).values())
        self.apply(command)

    def _disks(self) -> Disks:
        by_node = {}
        for node_id, held_bytes in self.held().items():
            total_bytes = self.disk_bytes.get(node_id, HUGE_BYTES)
            by_node[node_id] = Disk(DiskSpace(total_bytes - held_bytes, total_bytes), held_bytes)

        for node_id in self.silent:
            del by_node[node_id]
        unreported = {
            (topic.id, index) for topic, index, each in self.image.partitions() if each.open.leader in self.silent
        }
        open_bytes = {key: size for key, size in self.open_bytes.items() if key not in unreported}
        return Disks(by_node, open_bytes, set(self.shared))

    def _holdings(self) -> Holdings:
        holdings = Holdings(SETTINGS, self._disks())
        run_to_end(holdings.count(self.image))
        return holdings

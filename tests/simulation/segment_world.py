"""A cluster with partitions whose segments travel, on top of the real Raft and sessions."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

from simulation.disk import Disk
from simulation.events import US_PER_MS, US_PER_S
from simulation.node import Part, SimulatedNode
from simulation.plan import draw_plan
from simulation.raft_member import RaftMember
from simulation.segment_checks import SegmentChecks
from simulation.segment_clients import POLL_US, Connection, Consumer, Producer
from simulation.segment_image import ImageWithSegments
from simulation.segment_member import PARTITIONS, TOPIC_ID, SegmentMember
from simulation.segment_store import DiskWithSegments, SegmentFile
from simulation.session_member import SessionMember
from simulation.statistics import Statistics
from simulation.world import CONVERGENCE_US, SESSIONS_BEGIN, Build, World

ROLLS_OVER = "once the faults end, every full segment rolls over"
READ_TO_END = "once the faults end, every consumer reaches the end"
ALL_ACKNOWLEDGED = "once the faults end, every record is acknowledged"

FOUNDERS = (3, 3, 4, 5)
MAX_ENTRIES = (6, 12, 12, 400)
"""Segment sizes. Large ones stay where they are while their leader is cut off."""
CALM_US = 20 * US_PER_S
GIVEN_UP_US = 5 * US_PER_S
"""An election, and then a whole session and its margin."""
NEVER_US = 10**12


class MemberWithSegments(RaftMember):
    """Applies commands to the cluster image, too."""

    image_type = ImageWithSegments


@dataclass(frozen=True, slots=True)
class SegmentBuild(Build):
    """What the nodes are made of."""

    member: type[RaftMember] = MemberWithSegments
    disk: type[Disk] = DiskWithSegments
    segments: type[SegmentMember] = SegmentMember


class SegmentWorld(World):
    """The membership never changes, because every member holds segments."""

    option = " --segments"

    def __init__(
        self,
        seed: int,
        *,
        build: SegmentBuild | None = None,
        minutes: int | None = None,
        show: Callable[[str], None] | None = None,
    ) -> None:
        self._segment_build = build or SegmentBuild()
        self.segment_checks = SegmentChecks(self._file_of)
        self.seed = seed
        random = self._random("segments")
        self._max_entries = random.choice(MAX_ENTRIES)
        plan = replace(
            draw_plan(self._random("plan")),
            founders=random.choice(FOUNDERS),
            clients=1,
            change_gap_us=NEVER_US,
        )
        super().__init__(seed, build=self._segment_build, plan=plan, minutes=minutes, show=show)
        self.checks.make_image = self._segment_build.member.image_type
        sessions_committed = self.checks.on_committed
        segments_committed = self.segment_checks.committed

        def committed(entry: object) -> None:
            sessions_committed(entry)  # type: ignore[arg-type]
            segments_committed(entry)  # type: ignore[arg-type]

        self.checks.on_committed = committed
        think_us = random.choice((10, 30, 60)) * US_PER_MS
        self._producers = [
            Producer(Connection(self, index, self._random(f"producer {index} {kind}")), producer_id, think_us)
            for index in range(PARTITIONS)
            for kind, producer_id in (("plain", -1), ("idempotent", index))
        ]
        self._consumers = [
            Consumer(Connection(self, index, self._random(f"consumer {index}"))) for index in range(PARTITIONS)
        ]

    def segments(self, node_id: int) -> SegmentMember | None:
        """The partitions of a node that is up."""
        return next((part for part in self.nodes[node_id].parts if isinstance(part, SegmentMember)), None)

    def _prove_calm(self) -> None:
        """Check that every record is stored and read, and every full segment is sealed."""
        self._wait_for(lambda: bool(self.segment_checks.image.topics), CONVERGENCE_US, SESSIONS_BEGIN)
        self._cut_off_who_leads()
        self._wait_for(self._are_all_live, CONVERGENCE_US, SESSIONS_BEGIN)
        for producer in self._producers:
            producer.stop()
        self._wait_for(lambda: not any(each.waiting for each in self._producers), CALM_US, ALL_ACKNOWLEDGED)
        self._wait_for(lambda: not any(self._open_records()), CALM_US, ROLLS_OVER)
        self._wait_for(self._are_at_end, CALM_US + self._unread() * POLL_US, READ_TO_END)
        self.segment_checks.check_end({place: at for each in self._consumers for place, at in each.places.items()})

    def _cut_off_who_leads(self) -> None:
        """Cut off a partition's leader until it is declared dead. Clients can still reach it."""
        leader = self.segment_checks.image.partition(TOPIC_ID, 0).open.leader
        self.trace.note("world", f"cuts off node {leader}, which leads a partition")
        self._isolate(leader)
        self._run_for(GIVEN_UP_US)
        self.network.heal()
        self.trace.note("world", f"node {leader} is back")

    def _open_files(self) -> list[tuple[int, SegmentFile]]:
        """The first offset and the batches of each partition's open segment."""
        files = []
        for _, index, partition in self.segment_checks.image.partitions():
            facts = partition.open
            disk = self.nodes[facts.leader].disk
            assert isinstance(disk, DiskWithSegments)
            files.append((facts.first_offset, disk.segments.get((index, facts.id), SegmentFile(b""))))
        return files

    def _open_records(self) -> list[bool]:
        """Whether each partition's open segment is full."""
        return [len(file.batches) >= self._max_entries for _, file in self._open_files()]

    def _ends(self) -> list[int]:
        return [first_offset + len(file.batches) for first_offset, file in self._open_files()]

    def _unread(self) -> int:
        """How many records the consumers still have to read: each request may bring only one."""
        return sum(self._ends()) - sum(consumer.next_offset for consumer in self._consumers)

    def _are_at_end(self) -> bool:
        return [consumer.next_offset for consumer in self._consumers] == self._ends()

    def _file_of(self, node_id: int, index: int, segment_id: int) -> SegmentFile:
        disk = self.nodes[node_id].disk
        assert isinstance(disk, DiskWithSegments)
        return disk.segments.get((index, segment_id)) or SegmentFile(b"")

    def _make_parts(self, node: SimulatedNode) -> list[Part]:
        raft, sessions = super()._make_parts(node)
        assert isinstance(raft, RaftMember)
        assert isinstance(sessions, SessionMember)
        return [
            raft,
            sessions,
            self._segment_build.segments(node, raft, sessions, self.events, self.segment_checks, self._max_entries),
        ]

    def _sum_up(self) -> Statistics:
        figures = super()._sum_up()
        figures.rollovers = self.segment_checks.rollovers
        figures.moves = self.segment_checks.moves
        figures.handed_over = self.segment_checks.handed_over
        figures.records_read = sum(len(consumer.places) for consumer in self._consumers)
        return figures

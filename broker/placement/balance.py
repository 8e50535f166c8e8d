"""Plans the moves with which the controller gives each node its share.

Partitions are balanced in *pools*, so that one kind can't make up for another:

- Rotating partitions move by a rollover, which copies nothing. Busy ones spread by themselves, so this pool is
  balanced only for a few checks after the nodes have changed. Otherwise the balancer would chase the rotation.
- Compacted partitions take their data along. They are evened out after a node has joined or left for good, or if they
  are clearly uneven. A restart changes no assignment, so it moves none of them.
- Each internal topic is a pool of the second kind, or the cluster's first node would coordinate all groups.

Pinned partitions, and compacted ones that were assigned by hand, only return to their preferred leader.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from walrusmq.broker.metadata.features import Feature
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.placement.disks import Disks
from walrusmq.broker.placement.layout import layout_of
from walrusmq.broker.placement.leaders import can_lead_again, willing_nodes
from walrusmq.broker.placement.pools import ROTATING, Pools, collect_pools, pool_of
from walrusmq.broker.placement.relief import ReplicaMove, plan_relief
from walrusmq.broker.placement.replica_loads import Assignment, ReplicaLoads
from walrusmq.broker.settings import Settings
from walrusmq.runtime.time_slicer import Steps
from walrusmq.segments.segment import PartitionKey

MOVES_AT_ONCE = 100
"""How many partitions move per check. Each move takes about 10 ms, during which its producers wait."""
MAX_MOVING_BYTES = 1 << 30
"""No further partition begins to move its data while this much is still to be copied."""
SPARE_CHECKS = 3
"""Extra checks beyond the minimum, because partitions also roll over by themselves, and a node may refuse some."""


class Move(NamedTuple):
    """A partition whose next segment should open on other nodes."""

    topic_id: bytes
    partition: int
    next_leader: int
    assigned: tuple[int, ...] = ()
    """Its new nodes, the leader first. If this is empty, only the leader changes."""


@dataclass(slots=True)
class Plan:
    """What to do until the next check."""

    moves: list[Move] = field(default_factory=list)
    replica_moves: list[ReplicaMove] = field(default_factory=list)
    later_moves: int = 0
    """How many more partitions wait for their turn."""
    has_data_moved: bool = False
    """Whether segments have followed their partitions since the last check."""


class Balance:
    """Plans moves until the cluster is balanced.

    Nothing moves until two checks have found the same nodes, so that a rolling restart is over first.
    """

    def __init__(self, *, has_new_layout: bool = False) -> None:
        """``has_new_layout`` says that a node has left for good before the first check."""
        self._state: object = None
        """The feature level, and the nodes that accept segments with their incarnations, as of the last check."""
        self._staying: list[int] = []
        self._has_new_layout = has_new_layout
        self._refused: set[int] = set()
        self._kept_leaders: set[PartitionKey] = set()
        self._checks_left: int | None = 0
        """For the rotating pool. None until the number of checks has been calculated."""
        self._uneven_pools: set[str] = set()
        """The other pools that are being evened out."""
        self._roomy: set[int] = set()
        self._filling: set[int] = set()
        self._moving_bytes = 0
        self._balanced_index: int | None = None
        """The index of the metadata log at which a check has found nothing to do."""

    def plan(self, image: ClusterImage, settings: Settings, disks: Disks, *, may_relieve: bool = True) -> Steps[Plan]:
        """Plan the next moves: for racks and filling disks first, and then for even loads."""
        if self._have_nodes_changed(image):
            return Plan()

        roomy = set(filter(disks.has_room, image.nodes))
        if roomy - self._roomy:
            self.start_over()
        self._roomy = roomy

        index = image.applied_index
        if index == self._balanced_index and not disks.filling(self._filling):
            return Plan()

        takers = set(willing_nodes(image)) - self._refused
        pools = yield from collect_pools(image, settings, disks, self._kept_leaders)
        plan = Plan(moves=(yield from self._returns(image, settings)))
        plan.has_data_moved = pools.moving_bytes < self._moving_bytes

        if may_relieve and not plan.has_data_moved:
            self._filling = disks.filling(self._filling)
            plan.replica_moves = yield from plan_relief(image, pools, disks, self._filling, takers)

        for name, partitions in pools.by_name.items():
            loads = ReplicaLoads(pools.layout, partitions, takers, disks)
            yield from self._balance_pool(image, name, loads)
            self._note_progress(name, partitions)
        self._has_new_layout = False

        self._moving_bytes = yield from _add_moves(plan, image, pools)
        self._balanced_index = index if plan == Plan() else None
        return plan

    def refused(self, node_id: int) -> None:
        """Record that a node refused a segment. It gets no more until `start_over`, or until the nodes change."""
        self._refused.add(node_id)

    def keep_leader(self, topic_id: bytes, index: int) -> None:
        """Record that a partition won't change its leader, as while a share group reads it. Its followers may move."""
        if (topic_id, index) not in self._kept_leaders:
            self._kept_leaders.add((topic_id, index))
            self._checks_left = None

    def start_over(self) -> None:
        """Balance again at the next check, and include the nodes that have refused."""
        self._refused.clear()
        self._checks_left = None
        self._balanced_index = None

    def _have_nodes_changed(self, image: ClusterImage) -> bool:
        staying = layout_of(image).nodes
        incarnations = [image.nodes[node_id].incarnation for node_id in willing_nodes(image)]
        state = image.feature_level, list(image.nodes), incarnations
        if state == self._state:
            return False

        self._has_new_layout |= bool(self._staying) and staying != self._staying
        self._state = state
        self._staying = staying
        self._kept_leaders.clear()
        self.start_over()
        return True

    def _returns(self, image: ClusterImage, settings: Settings) -> Steps[list[Move]]:
        """The moves back to each partition's preferred leader, which may come back in sync at any time."""
        moves: list[Move] = []
        for topic in list(image.topics.values()):
            yield
            if pool_of(topic, settings) == ROTATING:
                continue

            for index, partition in enumerate(topic.partitions):
                preferred = partition.assigned[0]
                if preferred not in self._refused and can_lead_again(image, partition):
                    moves.append(Move(topic.id, index, preferred))
                if len(moves) == MOVES_AT_ONCE:
                    return moves
                yield
        return moves

    def _balance_pool(self, image: ClusterImage, name: str, loads: ReplicaLoads) -> Steps[None]:
        if name == ROTATING and self._checks_left == 0:
            return
        yield from loads.count()
        if name != ROTATING and (self._has_new_layout or loads.is_clearly_uneven()):
            self._uneven_pools.add(name)

        is_evened = name == ROTATING or name in self._uneven_pools
        if is_evened:
            yield from loads.even_leaders()
        if image.supports(Feature.BALANCED_PLACEMENT):
            yield from loads.spread_over_racks()
            if is_evened:
                yield from loads.even_followers()

    def _note_progress(self, name: str, partitions: Sequence[Assignment]) -> None:
        """End a pool's balancing if it needs no more moves."""
        moves = sum(partition.moves for partition in partitions)
        is_done = not moves and not any(partition.is_stuck for partition in partitions)
        if name != ROTATING:
            if is_done:
                self._uneven_pools.discard(name)
            return

        if self._checks_left is None:
            self._checks_left = moves // MOVES_AT_ONCE + SPARE_CHECKS
        self._checks_left = 0 if is_done else max(0, self._checks_left - 1)


def _add_moves(plan: Plan, image: ClusterImage, pools: Pools) -> Steps[int]:
    """Add as many of the changed assignments as the pace allows. Returns the bytes that are then to be copied."""
    names_followers = image.supports(Feature.BALANCED_PLACEMENT)
    limit = len(plan.moves) + MOVES_AT_ONCE
    moving_bytes = pools.moving_bytes
    for partition in pools:
        yield
        if not partition.moves:
            continue

        copied_bytes = partition.size_bytes * len(set(partition.planned) - set(partition.present))
        if len(plan.moves) == limit or (copied_bytes and moving_bytes >= MAX_MOVING_BYTES):
            plan.later_moves += 1
            continue

        moving_bytes += copied_bytes
        assigned = partition.planned if names_followers else ()
        plan.moves.append(Move(partition.topic_id, partition.index, partition.planned[0], assigned))
    return moving_bytes

"""Plans the moves with which the controller gives each node its share.

Partitions are balanced in *pools*, so that one kind can't make up for another:

- Rotating partitions move by a rollover, which copies nothing. Busy ones spread by themselves, so this pool is
  balanced only for a few checks after the nodes have changed. Otherwise the balancer would chase the rotation.
- Compacted partitions take their data along. They are evened out after a node has joined or left for good, or if they
  are clearly uneven. A restart changes no assignment, so it moves none of them.
- Each internal topic is a pool of the second kind, or the cluster's first node would coordinate all groups.

A partition is never copied for the sake of much smaller ones. After a change of the nodes, the largest are evened out
among themselves, and each smaller size class fills the gaps. At other times, the smallest move first, and larger ones
only if they are uneven themselves.

Pinned partitions, and compacted ones that were assigned by hand, only return to their preferred leader.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.placement.disks import Disks
from walrusmq.broker.placement.layout import layout_of
from walrusmq.broker.placement.leaders import can_lead_again, willing_nodes
from walrusmq.broker.placement.newcomers import LISTED_TOPICS
from walrusmq.broker.placement.pools import ROTATING, Pools, collect_pools, pool_of
from walrusmq.broker.placement.relief import ReplicaMove, plan_inheritance, plan_relief
from walrusmq.broker.placement.replica_loads import SMALL_BYTES, Assignment, ReplicaLoads, size_classes
from walrusmq.broker.settings import Settings
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.segments.segment import PartitionKey

MOVES_AT_ONCE = 100
"""How many partitions move per check. Each move takes about 10 ms, during which its producers wait."""
MAX_MOVING_BYTES = 1 << 30
"""The limit on what moving partitions have yet to copy. A larger partition moves alone."""
NEARLY_DONE_BYTES = 16 << 20
"""So little doesn't keep a large partition waiting."""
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
    later_bytes: int = 0
    """What those will copy."""
    has_data_moved: bool = False
    """Whether segments have followed their partitions since the last check."""
    done_since_index: int = 0
    """If the balancing that the metadata calls for is done, its `PendingBalance.since_index`."""


class Balance:
    """Plans moves until the cluster is balanced.

    Nothing moves until two checks have found the same nodes, so that a rolling restart is over first.
    """

    def __init__(self) -> None:
        self._state: object = None
        """The nodes, and those that accept segments with their incarnations, as of the last check."""
        self._staying: list[int] = []
        """The nodes of the layout at that check."""
        self._pending_index = 0
        self._balanced_index: int | None = None
        """The index of the metadata log at which a check has found nothing to do."""

        self._checks_left: int | None = 0
        """For the rotating pool. None until the number of checks has been calculated."""
        self._uneven_pools: set[str] = set()
        """The other pools that are being evened out."""
        self._has_new_layout = False
        """Whether the pools that take their data along are being evened out thoroughly."""
        self._moving_bytes = 0

        self._refused: set[int] = set()
        """The nodes that have refused a segment."""
        self._newcomers: frozenset[int] = frozenset()
        self._returners: frozenset[int] = frozenset()
        self.has_delayed_returns = False
        """Whether the last plan has left out a coordinator's return, because clients may not know its node yet."""
        self._kept_leaders: set[PartitionKey] = set()
        """The partitions that won't change their leader for now."""

        self._roomy: set[tuple[int, int]] = set()
        """The nodes with room for a move, with the least that such a move brings."""
        self._reporting: set[int] = set()
        self._filling: set[int] = set()
        self._shedding: set[int] = set()
        """The filling nodes that have given up whole partitions. They would otherwise get them back."""

    def plan(self, image: ClusterImage, settings: Settings, disks: Disks, *, may_relieve: bool = True) -> Steps[Plan]:
        """Plan the next moves: for racks and filling disks first, and then for even loads."""
        if self._have_nodes_changed(image):
            return Plan()

        self._follow_reports(image, disks)
        index = image.applied_index
        if index == self._balanced_index and not disks.filling(self._filling):
            return Plan()

        pending = image.pending_balance
        if pending.since_index != self._pending_index:
            self._pending_index = pending.since_index
            self._has_new_layout |= bool(pending.since_index)

        takers = set(willing_nodes(image)) - self._refused
        pools = yield from collect_pools(image, settings, disks, self._kept_leaders)
        plan = Plan(moves=(yield from self._returns(image, settings)))
        plan.has_data_moved = pools.moving_bytes < self._moving_bytes

        may_relieve &= not plan.has_data_moved
        if may_relieve:
            yield from self._relieve(plan, image, pools, disks, takers)

        for name, partitions in pools.by_name.items():
            pool_takers = takers - self._newcomers if name in LISTED_TOPICS else takers
            new_loads = partial(ReplicaLoads, pools.layout, pool_takers, disks, self._shedding)
            yield from self._balance_pool(image, name, partitions, new_loads)
            self._note_progress(name, partitions)
        self._uneven_pools.intersection_update(pools.by_name)

        self._moving_bytes = yield from _add_moves(plan, image, pools)
        self._has_new_layout &= bool(self._uneven_pools or self._moving_bytes)

        has_inherited = not pending.heirs(image.removed_nodes)
        if not has_inherited and may_relieve and not plan.replica_moves:
            has_inherited = yield from _add_inheritance(plan, image, pools, disks, takers)

        if has_inherited and not (self._has_new_layout or self._is_held_up(image, settings, pools)):
            plan.done_since_index = pending.since_index
        self._balanced_index = index if plan == Plan() and has_inherited else None
        return plan

    @property
    def has_kept_leaders(self) -> bool:
        """Whether some leaders wait for share groups to leave."""
        return bool(self._kept_leaders)

    def hold_back(self, newcomers: frozenset[int]) -> None:
        """Give these nodes no coordinators. The nodes that are no longer among them get their shares now."""
        if self._newcomers - newcomers:
            self._has_new_layout = True
            self.start_over()
        self._newcomers = newcomers

    def delay_returns(self, returners: frozenset[int]) -> None:
        """Don't give these nodes their coordinators back yet. Unlike with new nodes, no assignment waits for them."""
        if returners != self._returners:
            self._balanced_index = None
        self._returners = returners

    def record_refusal(self, node_id: int) -> None:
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
        self._pending_index = 0

    def _follow_reports(self, image: ClusterImage, disks: Disks) -> None:
        """Start over if a disk is first reported or has gained room, or the share groups have left a partition."""
        roomy = {(node_id, least) for node_id in image.nodes for least in (0, 1) if disks.has_room(node_id, least)}
        if roomy - self._roomy or disks.by_node.keys() - self._reporting:
            self.start_over()
        self._roomy = roomy
        self._reporting = set(disks.by_node)

        if disks.shared is not None and not self._kept_leaders <= disks.shared:
            self._kept_leaders.intersection_update(disks.shared)
            self.start_over()

    def _is_held_up(self, image: ClusterImage, settings: Settings, pools: Pools) -> bool:
        """Whether a node or a leader has been left out, so that balancing must be resumed later.

        The rotating pool needs no reminder: each controller begins with it.
        """
        if self._refused or self._newcomers or willing_nodes(image) != pools.layout.nodes:
            return True
        kept_topics = {topic_id for topic_id, _ in self._kept_leaders} & image.topics.keys()
        return any(pool_of(image.topics[topic_id], settings) != ROTATING for topic_id in kept_topics)

    def _relieve(self, plan: Plan, image: ClusterImage, pools: Pools, disks: Disks, takers: set[int]) -> Steps[None]:
        self._filling = disks.filling(self._filling)
        self._shedding &= self._filling

        plan.replica_moves = yield from plan_relief(image, pools, disks, self._filling, takers)
        for partition in pools if self._filling else ():
            self._shedding |= set(partition.present) - set(partition.planned)
            yield

    def _have_nodes_changed(self, image: ClusterImage) -> bool:
        staying = layout_of(image).nodes
        incarnations = [image.nodes[node_id].incarnation for node_id in willing_nodes(image)]
        state = list(image.nodes), incarnations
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
        self.has_delayed_returns = False
        for topic in list(image.topics.values()):
            yield
            if pool_of(topic, settings) == ROTATING:
                continue

            unknown = self._returners if topic.name in LISTED_TOPICS else ()
            for index, partition in enumerate(topic.partitions):
                preferred = partition.assigned[0]
                can_return = preferred not in self._refused and can_lead_again(image, partition)
                if can_return and preferred in unknown:
                    self.has_delayed_returns = True
                elif can_return:
                    moves.append(Move(topic.id, index, preferred))
                if len(moves) == MOVES_AT_ONCE:
                    return moves
                yield
        return moves

    def _balance_pool(
        self, image: ClusterImage, name: str, partitions: Sequence[Assignment], new_loads: Callable[[], ReplicaLoads]
    ) -> Steps[None]:
        if name == ROTATING and self._checks_left == 0:
            return

        loads = new_loads()
        yield from loads.include(partitions)
        if name == ROTATING:
            yield from loads.even_leaders()
            yield from loads.spread_over_racks()
            yield from loads.even_followers()
            yield from loads.hand_over_leaders()
            return

        if self._has_new_layout or loads.is_clearly_uneven():
            self._uneven_pools.add(name)

        yield from loads.spread_over_racks()
        if name in self._uneven_pools:
            yield from self._even_out_by_size(partitions, new_loads)

    def _even_out_by_size(self, partitions: Sequence[Assignment], new_loads: Callable[[], ReplicaLoads]) -> Steps[None]:
        """Let the size classes from ``first`` on move, and include larger ones until the pool is about even."""
        classes = yield from size_classes(partitions)
        smallest = len(classes) - 1
        for first in [0] if self._has_new_layout else range(smallest, -1, -1):
            loads = new_loads()
            for size_class in classes[: first + 1]:
                yield from loads.include(size_class)
            if not (self._has_new_layout or first == smallest or loads.is_clearly_uneven()):
                continue

            yield from _even_out(loads)
            for size_class in classes[first + 1 :]:
                yield from loads.include(size_class)
                yield from _even_out(loads)
            if not loads.is_clearly_uneven():
                return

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


def _even_out(loads: ReplicaLoads) -> Steps[None]:
    """Hand-overs come first, since they are free. They also come last, since the replicas have moved by then."""
    yield from loads.hand_over_leaders()
    yield from loads.even_leaders()
    yield from loads.even_followers()
    yield from loads.hand_over_leaders()


def _add_inheritance(plan: Plan, image: ClusterImage, pools: Pools, disks: Disks, takers: set[int]) -> Steps[bool]:
    """Add the next moves to a replacement node. Returns whether all of them have their shares."""
    for heir in image.pending_balance.heirs(image.removed_nodes):
        if heir not in takers:
            return False

        moves = yield from plan_inheritance(image, pools, disks, heir)
        if moves != []:
            plan.replica_moves = moves or []
            return False
    return True


def _add_moves(plan: Plan, image: ClusterImage, pools: Pools) -> Steps[int]:
    """Add as many of the changed assignments as the pace allows. Returns the bytes that are then to be copied."""
    limit = len(plan.moves) + MOVES_AT_ONCE
    moving_bytes = pools.moving_bytes
    for partition in pools:
        yield
        if not partition.moves:
            continue

        copied_bytes = partition.copied_bytes
        is_small = copied_bytes <= SMALL_BYTES * len(partition.planned)
        is_too_much = moving_bytes + copied_bytes > MAX_MOVING_BYTES and moving_bytes > NEARLY_DONE_BYTES
        if len(plan.moves) == limit or (is_too_much and not is_small):
            plan.later_moves += 1
            plan.later_bytes += copied_bytes
            continue

        moving_bytes += copied_bytes
        plan.moves.append(Move(partition.topic_id, partition.index, partition.planned[0], partition.planned))
    return moving_bytes

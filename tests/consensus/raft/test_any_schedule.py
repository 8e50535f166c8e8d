"""A group agrees under any faults. When they end, it makes progress again and has every committed command."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.consensus.raft_world import World

from walrusmq.consensus.raft.errors import ChangeRefused, NotLeader, TooMuchUncommitted
from walrusmq.consensus.raft.types import Role

pytestmark = pytest.mark.slow

NODES = (1, 2, 3)
RECOVERY_MS = 10_000
KINDS = ("append", "answer", "vote", "pre-vote", "heartbeat", "piece", "piece-answer", "timeout-now")
node = st.sampled_from(NODES)
happening = st.one_of(
    st.tuples(st.just("wait"), st.integers(50, 1500)),
    st.tuples(st.just("lose patience"), node),
    st.tuples(st.just("suspect"), node),
    st.tuples(st.just("propose"), node),
    st.tuples(st.just("cut"), node, node),
    st.tuples(st.just("heal")),
    st.tuples(st.just("lose"), st.sampled_from(KINDS), st.integers(1, 3)),
    st.tuples(st.just("hold")),
    st.tuples(st.just("release"), st.booleans()),
    st.tuples(st.just("hold disk"), node),
    st.tuples(st.just("sync disk"), node),
    st.tuples(st.just("crash"), node),
    st.tuples(st.just("start"), node),
    st.tuples(st.just("compact"), node, st.integers(0, 3)),
    st.tuples(st.just("transfer"), node, node),
)


class Schedule:
    """Applies events to a group, and skips those that aren't possible."""

    def __init__(self) -> None:
        self.world = World(list(NODES), [], {})
        self.count = 0

    def befall(self, what: str, *details: int) -> None:
        world = self.world
        running = not details or details[0] not in world.machines or world.machines[details[0]].core is not None
        match what, details:
            case "wait", (milliseconds,):
                world.wait(milliseconds)
            case "cut", (sender, receiver):
                world.cuts.add((sender, receiver))
            case "heal", ():
                world.cuts.clear()
            case "lose", (kind, count):
                world.to_lose[str(kind)] = count
            case "hold", ():
                world.is_held = True
            case "release", (is_backwards,):
                world.release(is_backwards=bool(is_backwards))
            case "start", (node_id,) if not running:
                world.start(node_id)
            case _ if running:
                self._befall_node(what, *details)
        world.settle()

    def _befall_node(self, what: str, node_id: int, detail: int = 0) -> None:
        world, core = self.world, self.world.core(node_id)
        try:
            match what:
                case "lose patience":
                    world.lose_patience(node_id)
                case "suspect":
                    core.leader_has_crashed(core.leader, world.now_s)
                case "propose":
                    self.count += 1
                    core.propose(f"c{self.count}".encode())
                case "hold disk":
                    world.machines[node_id].is_disk_held = True
                case "sync disk":
                    world.machines[node_id].is_disk_held = False
                    world.sync(node_id)
                case "crash":
                    world.crash(node_id)
                case "compact" if not world.machines[node_id].is_disk_held:
                    world.compact(node_id, detail)
                case "transfer":
                    core.transfer_leadership(detail, world.now_s)
        except ChangeRefused, NotLeader, TooMuchUncommitted:
            return

    def recover(self) -> None:
        """End all faults and let the group recover."""
        world = self.world
        world.cuts.clear()
        world.to_lose.clear()
        world.release(is_backwards=False)
        for node_id, machine in world.machines.items():
            if machine.core is None:
                world.start(node_id)
            elif machine.is_disk_held:
                machine.is_disk_held = False
                world.sync(node_id)
        world.settle()
        world.wait(RECOVERY_MS)


@settings(max_examples=150, deadline=None)
@given(st.lists(happening, max_size=40))
def test_a_group_agrees_under_any_faults_and_recovers_afterwards(happenings: list[tuple[str, int]]) -> None:
    schedule = Schedule()
    for each in happenings:
        schedule.befall(*each)
    schedule.recover()
    world = schedule.world
    leaders = [core for node_id in NODES if (core := world.core(node_id)).role is Role.LEADER]
    assert len(leaders) == 1
    leaders[0].propose(b"last")
    world.settle()
    world.wait(1000)
    states = [world.machines[node_id].state for node_id in NODES]
    assert states[0][-1] == "last"
    assert states == [states[0]] * len(NODES)
    assert set(world.acknowledged) <= set(states[0])

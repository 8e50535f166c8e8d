"""The group's users: clients that run one operation at a time, and an administrator who changes the membership.

They can reach every node, even one that is cut off from the others. A deposed leader must not answer them.
"""

from collections.abc import Callable
from random import Random
from typing import Any, Protocol

from simulation.checks import Checks
from simulation.events import US_PER_MS, US_PER_S, EventQueue
from simulation.image import Command
from simulation.node import SimulatedNode
from simulation.raft_member import Acknowledged, Answer, RaftMember, ReadAnswer, Refused
from simulation.statistics import Statistics
from simulation.trace import Trace

from walrusmq.consensus.raft.configuration import (
    AddLearner,
    Change,
    Configuration,
    DemoteVoter,
    MoveMember,
    PromoteLearners,
    RemoveMember,
)
from walrusmq.consensus.raft.types import NOBODY, Role

KEYS = 6
READS = 0.35
"""The share of reads among a client's operations."""
ASK_US = (100, 3_000)
"""The one-way latency between a client and a node."""
PATIENCE_US = (150 * US_PER_MS, 1_500 * US_PER_MS)
"""After this timeout, a client treats the outcome as unknown and moves on."""
WANDERING = 0.2
"""The share of operations that go to a random node instead of the known leader."""
MAX_NODES = 8
MAX_VOTERS = 5


class Group(Protocol):
    """What clients know of the world."""

    events: EventQueue
    trace: Trace
    checks: Checks
    statistics: Statistics
    nodes: dict[int, SimulatedNode]

    def member(self, node_id: int) -> RaftMember | None:
        """The Raft member of a node that is up."""

    def add_node(self) -> int:
        """Start another node with an empty disk."""

    def retire(self, node_id: int) -> None:
        """Report that a node was definitely removed, so it may be shut down."""


type Question = Callable[[RaftMember, Answer], None]


def ask(group: Group, random: Random, node_id: int, question: Question, answer: Answer) -> None:
    """Send a request to a node's member and deliver the response. Each is delayed, and may never arrive."""

    def arrive() -> None:
        member = group.member(node_id)
        if member is not None:
            member.node.run(lambda: question(member, come_back))

    def come_back(outcome: Any) -> None:
        group.events.after(random.randint(*ASK_US), lambda: answer(outcome))

    group.events.after(random.randint(*ASK_US), arrive)


class Client:
    """Sets and reads keys, one operation after the other."""

    def __init__(self, group: Group, name: str, random: Random, think_us: int) -> None:
        self._group = group
        self._name = name
        self._random = random
        self._think_us = think_us
        self._hint = 1
        self._operation = 0
        self._plan_next()

    def _plan_next(self) -> None:
        delay_us = int(self._random.expovariate(1 / self._think_us))
        self._group.events.after(delay_us, self._begin)

    def _begin(self) -> None:
        self._operation += 1
        operation = self._operation
        key = f"k{self._random.randrange(KEYS)}"
        if self._random.random() < WANDERING:
            self._look_elsewhere(NOBODY)
        if self._random.random() < READS:
            self._read(operation, key)
        else:
            self._set(operation, key)
        self._group.events.after(self._random.randint(*PATIENCE_US), lambda: self._give_up(operation))

    def _set(self, operation: int, key: str) -> None:
        checks = self._group.checks
        asked_at = checks.begin_operation()
        command = Command(f"{self._name}-{operation}", key, str(operation))

        def decided(outcome: Any) -> None:
            """Runs immediately at the node: its decision counts even if the response is lost."""
            if isinstance(outcome, Acknowledged):
                checks.command_acknowledged(command.command_id, outcome.index, asked_at)
                self._group.statistics.acknowledged += 1
            else:
                checks.command_refused(command.command_id)
                self._group.statistics.refused += 1

        self._ask(operation, lambda member, answer: member.propose(command, answer), decided)

    def _read(self, operation: int, key: str) -> None:
        checks = self._group.checks
        asked_at = checks.begin_operation()

        def decided(outcome: Any) -> None:
            if isinstance(outcome, ReadAnswer):
                checks.read_answered(key, outcome.value, outcome.index, asked_at)
                self._group.statistics.reads += 1

        self._ask(operation, lambda member, answer: member.read(key, answer), decided)

    def _ask(self, operation: int, question: Question, decided: Answer) -> None:
        node_id = self._hint

        def put(member: RaftMember, answer: Answer) -> None:
            def both(outcome: Any) -> None:
                decided(outcome)
                answer(outcome)

            question(member, both)

        ask(self._group, self._random, node_id, put, lambda outcome: self._answered(operation, outcome))

    def _answered(self, operation: int, outcome: Any) -> None:
        if operation != self._operation:
            return
        self._group.trace.note(self._name, f"operation {operation} at node {self._hint}: {outcome}")
        if isinstance(outcome, Refused):
            self._look_elsewhere(outcome.leader)
        self._operation += 1
        self._plan_next()

    def _give_up(self, operation: int) -> None:
        if operation != self._operation:
            return
        self._group.trace.note(self._name, f"operation {operation} at node {self._hint}: unknown")
        self._group.statistics.unknown += 1
        self._look_elsewhere(NOBODY)
        self._operation += 1
        self._plan_next()

    def _look_elsewhere(self, leader: int) -> None:
        nodes = self._group.nodes
        self._hint = leader if leader in nodes else self._random.choice(list(nodes))


class Administrator:
    """Occasionally asks a node that claims to lead for a membership change or a leadership transfer."""

    def __init__(self, group: Group, random: Random, gap_us: int) -> None:
        self._group = group
        self._random = random
        self._gap_us = gap_us
        self._is_at_work = True
        self._plan_next()

    def stop(self) -> None:
        """Stop making requests."""
        self._is_at_work = False

    def _plan_next(self) -> None:
        delay_us = int(self._random.expovariate(1 / self._gap_us))
        self._group.events.after(delay_us, self._wish)

    def _wish(self) -> None:
        if not self._is_at_work:
            return
        self._plan_next()
        leaders = [
            member
            for node_id in self._group.nodes
            if (member := self._group.member(node_id)) is not None and member.core.role is Role.LEADER
        ]
        if not leaders:
            return
        member = self._random.choice(leaders)
        if self._random.random() < 0.25:
            others = sorted(member.core.configuration.voters - {member.node_id})
            if others:
                self._transfer(member.node_id, self._random.choice(others))
            return
        # two at a time now and then: the second must wait, or be refused
        for _ in range(self._random.choice((1, 1, 2))):
            change = self._draw_change(member.core.configuration)
            if change is not None:
                self._change(member.node_id, change)

    def _draw_change(self, members: Configuration) -> Change | None:
        draw = self._random
        voters, learners = sorted(members.voters), sorted(members.learners)
        wishes: list[Callable[[], Change]] = []
        if len(self._group.nodes) < MAX_NODES and len(learners) < 2:
            wishes.append(lambda: AddLearner(self._group.add_node(), "host", 1))
        if learners and len(voters) < MAX_VOTERS:
            wishes += [lambda: PromoteLearners((draw.choice(learners),))] * 3
        if len(voters) == 1 and len(learners) > 1:
            wishes += [lambda: PromoteLearners(tuple(learners))] * 6
        if len(voters) > 1:
            wishes.append(lambda: DemoteVoter(draw.choice(voters)))
        if len(voters) > 2:
            wishes.append(lambda: RemoveMember(draw.choice(voters)))
        if learners:
            wishes.append(lambda: RemoveMember(draw.choice(learners)))
        wishes.append(lambda: MoveMember(draw.choice(voters), "host", draw.randrange(2, 60_000)))
        return draw.choice(wishes)()

    def _change(self, node_id: int, change: Change) -> None:
        self._group.trace.note("admin", f"asks node {node_id} for {change}")

        def changed(outcome: Any) -> None:
            self._group.trace.note("admin", f"{change}: {outcome}")
            if isinstance(outcome, Acknowledged) and isinstance(change, RemoveMember):
                # it runs for a while longer, perhaps unaware of its removal, and must not disrupt the others
                self._group.events.after(
                    self._random.randrange(5 * US_PER_S), lambda: self._group.retire(change.node_id)
                )

        ask(self._group, self._random, node_id, lambda member, answer: member.change_members(change, answer), changed)

    def _transfer(self, node_id: int, target: int) -> None:
        self._group.trace.note("admin", f"asks node {node_id} to hand over to {target}")
        ask(
            self._group, self._random, node_id,
            lambda member, answer: member.transfer_leadership(target, answer),
            lambda outcome: self._group.trace.note("admin", f"hand over to {target}: {outcome}"),
        )  # fmt: skip

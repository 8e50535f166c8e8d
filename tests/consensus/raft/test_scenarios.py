"""Runs the scenarios in scenarios/*.txt on a group of Raft cores.

A scenario begins with a description in `#` lines. Each block then has commands, four dashes, and the expected output:

    propose 1 x
    ----
    1 takes 3.1:x
    1 applies 3.1:x

An entry is written index.term:content. `RAFT_STORIES=rewrite` regenerates the expected output. Review it before you
commit. The methods of `Story` document the commands, and the engine is tests/support/consensus/raft_world.py.
"""

import copy
import os
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from support.consensus.raft_world import World, told_entry

from walrusmq.consensus.raft.configuration import (
    AddLearner,
    Change,
    DemoteVoter,
    MoveMember,
    PromoteLearners,
    RemoveMember,
)
from walrusmq.consensus.raft.errors import ChangeRefused, NotLeader, RaftViolation, TooMuchUncommitted

SCENARIOS = sorted((Path(__file__).parent / "scenarios").glob("*.txt"))
FEWEST_SCENARIOS = 40
DASHES = "----"
REFUSALS = (ChangeRefused, NotLeader, RaftViolation, TooMuchUncommitted)


class Story:
    """Runs a scenario. Each command is the method of the same name."""

    def __init__(self) -> None:
        self._world: World | None = None

    @property
    def world(self) -> World:
        assert self._world is not None, "a story begins with `group` or `alone`"
        return self._world

    def run(self, line: str) -> None:
        name, *words = line.split()
        command: Callable[..., None] = getattr(self, name.replace("-", "_"))
        try:
            command(*words)
        except REFUSALS as error:
            self.world.events.append(f"refused: {error}")
        self.world.settle()

    def group(self, *words: str) -> None:
        """`group 1 2 3 learner=4 led-by=1 uncommitted_bytes=20`: with `led-by`, it starts after the leader's no-op."""
        voters = [int(word) for word in words if "=" not in word]
        options = dict(word.split("=") for word in words if "=" in word)
        learners = [int(each) for each in options.pop("learner", "").split(",") if each]
        leader = options.pop("led-by", None)
        self._world = World(voters, learners, {name: int(value) for name, value in options.items()})
        if leader is not None:
            self.world.lose_patience(int(leader))
            self.world.settle()
            self.world.events.clear()

    def alone(self, entries: str, *options: str) -> None:
        """`alone 3`: node 1 with a log of three commands of term 1 and no configuration."""
        limits = {name: int(value) for name, value in (word.split("=") for word in options)}
        self._world = World.alone(limits, int(entries))

    def newcomer(self, node: str) -> None:
        """A node with an empty folder, which isn't a member yet."""
        self.world.newcomer(int(node))

    def notices_crash(self, node: str, leader: str) -> None:
        """`notices-crash 2 1`: node 2 finds that the process of node 1 is gone."""
        self.world.core(int(node)).leader_has_crashed(int(leader), self.world.now_s)

    def back_up(self, node: str) -> None:
        self._backup = copy.deepcopy(self.world.machines[int(node)].disk)

    def put_back(self, node: str) -> None:
        """Replace the disk of a node that is down with its backup."""
        self.world.machines[int(node)].disk = self._backup

    def crash(self, *nodes: str) -> None:
        """What a node hasn't synced is lost."""
        for node in nodes:
            self.world.crash(int(node))

    def start(self, *nodes: str) -> None:
        for node in nodes:
            self.world.start(int(node))

    def wait(self, milliseconds: str) -> None:
        self.world.wait(int(milliseconds.removesuffix("ms")))

    def patience(self, node: str, milliseconds: str) -> None:
        """Set a node's election timeout, within the default range of 600 to 1,200 ms."""
        self.world.set_patience(int(node), (int(milliseconds.removesuffix("ms")) - 600) / 600)

    def lose_patience(self, *nodes: str) -> None:
        """Fire the nodes' election timeouts, one right after the other."""
        for node in nodes:
            self.world.lose_patience(int(node))

    def propose(self, node: str, *commands: str) -> None:
        core = self.world.core(int(node))
        for command in commands:
            index, term = core.propose(command.encode())
            self.world.events.append(f"{node} takes {index}.{term}:{command}")

    def read(self, node: str, read_id: str) -> None:
        self.world.core(int(node)).read_index(int(read_id))

    def transfer(self, node: str, _to: str, target: str) -> None:
        self.world.core(int(node)).transfer_leadership(int(target), self.world.now_s)

    def add(self, node: str, learner: str) -> None:
        self._change(node, AddLearner(int(learner), f"host{learner}", 9093))

    def promote(self, node: str, *learners: str) -> None:
        self._change(node, PromoteLearners(tuple(map(int, learners))))

    def demote(self, node: str, voter: str) -> None:
        self._change(node, DemoteVoter(int(voter)))

    def remove(self, node: str, member: str) -> None:
        self._change(node, RemoveMember(int(member)))

    def move(self, node: str, member: str, host: str) -> None:
        self._change(node, MoveMember(int(member), host, 9093))

    def _change(self, node: str, change: Change) -> None:
        index, term = self.world.core(int(node)).change_members(change)
        self.world.events.append(f"{node} takes {index}.{term}:members")

    def compact(self, node: str, _keeping: str, entries: str) -> None:
        """`compact 1 keeping 2`: snapshot everything that is committed, and keep the last two entries."""
        self.world.compact(int(node), int(entries))

    def cut(self, sender: str, direction: str, *receivers: str) -> None:
        """`cut 1 -> 2 3` one way, `cut 1 <-> 2 3` both."""
        for receiver in receivers:
            self.world.cuts.add((int(sender), int(receiver)))
            if direction == "<->":
                self.world.cuts.add((int(receiver), int(sender)))

    def heal(self) -> None:
        """End all cuts, losses and duplication."""
        self.world.cuts.clear()
        self.world.to_lose.clear()
        self.world.to_spare.clear()
        self.world.is_doubling = False

    def lose(self, count: str, kind: str, _after: str = "after", spared: str = "0") -> None:
        """`lose 2 vote after 1`: deliver the next message of that kind, then drop two."""
        self.world.to_lose[kind], self.world.to_spare[kind] = int(count), int(spared)

    def double(self) -> None:
        """Deliver every message twice."""
        self.world.is_doubling = True

    def hold(self) -> None:
        """Hold back all messages."""
        self.world.is_held = True

    def release(self, order: str = "forwards") -> None:
        self.world.release(is_backwards=order == "backwards")

    def drop(self) -> None:
        """Drop the held messages."""
        self.world.network.clear()
        self.world.is_held = False

    def hold_disk(self, node: str) -> None:
        """Stall the node's syncs."""
        self.world.machines[int(node)].is_disk_held = True

    def sync_disk(self, node: str) -> None:
        self.world.machines[int(node)].is_disk_held = False
        self.world.sync(int(node))

    def tell_messages(self) -> None:
        self.world.tells_messages = True

    def status(self) -> None:
        for node_id, machine in self.world.machines.items():
            core = machine.core
            if core is None:
                self.world.events.append(f"{node_id} is down")
                continue
            what = (
                f"{node_id} {core.role.value}, term {core.term}, log {core.log.prev_index + 1}..{core.log.last_index}"
            )
            self.world.events.append(f"{what}, commit {core.commit}, state {','.join(machine.state) or 'empty'}")

    def log(self, *nodes: str) -> None:
        for node in nodes:
            log = self.world.core(int(node)).log
            entries = " ".join(told_entry(each) for each in log.entries(log.prev_index + 1, log.last_index))
            self.world.events.append(f"{node} has {entries or 'nothing'}")

    def members(self, *nodes: str) -> None:
        for node in nodes:
            configuration = self.world.core(int(node)).configuration
            voters = " ".join(map(str, sorted(configuration.voters))) or "none"
            learners = " ".join(map(str, sorted(configuration.learners))) or "none"
            self.world.events.append(f"{node} knows voters {voters}, learners {learners}")

    def stage(self, leader: str, member: str) -> None:
        """Show the leader's replication state for a member."""
        leadership = self.world.core(int(leader)).leadership
        assert leadership is not None, f"node {leader} doesn't lead"
        progress = leadership._progress[int(member)]
        self.world.events.append(f"{member}: {progress.stage.value}, matches up to {progress.match_index}")

    def confirmed(self, node: str) -> None:
        """Show the age of the last round that a majority answered."""
        age_s = self.world.now_s - self.world.core(int(node)).quorum_confirmed_s
        told_age = "never" if age_s == float("inf") else f"{age_s * 1000:.0f} ms ago"
        self.world.events.append(f"{node} was confirmed {told_age}")

    def serves(self, node: str) -> None:
        """Show whether the node's state is current enough to serve."""
        self.world.events.append(f"{node} {'may serve' if self.world.core(int(node)).may_serve else 'may not serve'}")


def blocks(text: str) -> Iterator[tuple[list[str], list[str]]]:
    """Each block's commands and expected output."""
    for block in text.strip().split("\n\n"):
        lines = [line for line in block.splitlines() if not line.startswith("#")]
        if lines:
            dashes = lines.index(DASHES)
            yield lines[:dashes], lines[dashes + 1 :]


def outcomes(text: str) -> Iterator[tuple[list[str], list[str], list[str]]]:
    """Each block's commands, expected output and actual output."""
    story = Story()
    for commands, expected in blocks(text):
        for command in commands:
            story.run(command)
        happened, story.world.events = story.world.events, []
        yield commands, expected, happened


def rewritten(text: str) -> str:
    """The scenario with its expected output replaced by the actual output."""
    comments = [line for line in text.splitlines() if line.startswith("#")]
    parts = ["\n".join(comments)]
    parts += ["\n".join([*commands, DASHES, *happened]) for commands, _, happened in outcomes(text)]
    return "\n\n".join(parts) + "\n"


@pytest.mark.parametrize("path", SCENARIOS, ids=lambda path: path.stem)
def test_a_scenario_produces_its_expected_output(path: Path) -> None:
    text = path.read_text()
    if os.environ.get("RAFT_STORIES") == "rewrite":
        path.write_text(rewritten(text))
        return
    for commands, expected, happened in outcomes(text):
        assert happened == expected, f"{path.name}, after {'; '.join(commands)}"


def test_the_scenario_files_are_found() -> None:
    assert len(SCENARIOS) >= FEWEST_SCENARIOS


def test_every_scenario_begins_with_a_description() -> None:
    assert [path.name for path in SCENARIOS if not path.read_text().startswith("# ")] == []

"""Stories about a group of Raft cores, told in scenarios/*.txt.

A story begins with `#` lines that say what it is about. Then come commands, a line of four dashes, and what happened:

    propose 1 x
    ----
    1 takes 3.1:x
    1 applies 3.1:x

An entry is written index.term:content. `RAFT_STORIES=rewrite` has the outcomes written anew, to be read before they are
kept. What a command does stands in its docstring below; the clockwork is tests/support/raft_world.py.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from support.raft_world import World, told_entry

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
    """Its commands are the methods that are named after them."""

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
        """`group 1 2 3 learner=4 led-by=1 uncommitted_bytes=20`: the led group is past its leader's no-op."""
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
        """`alone 3`: node 1 with a log of three commands of term 1 and no word of any members."""
        limits = {name: int(value) for name, value in (word.split("=") for word in options)}
        self._world = World.alone(limits, int(entries))

    def newcomer(self, node: str) -> None:
        """A node with an empty folder, which isn't a member yet."""
        self.world.newcomer(int(node))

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
        """How long a node waits from now on: from the 600 to the 1,200 ms of the defaults."""
        self.world.set_patience(int(node), (int(milliseconds.removesuffix("ms")) - 600) / 600)

    def lose_patience(self, *nodes: str) -> None:
        """The nodes' elections come, one right after the other."""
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
        """`compact 1 keeping 2`: a snapshot of all that is committed, and its last entries besides."""
        self.world.compact(int(node), int(entries))

    def cut(self, sender: str, direction: str, *receivers: str) -> None:
        """`cut 1 -> 2 3` one way, `cut 1 <-> 2 3` both."""
        for receiver in receivers:
            self.world.cuts.add((int(sender), int(receiver)))
            if direction == "<->":
                self.world.cuts.add((int(receiver), int(sender)))

    def heal(self) -> None:
        """No cuts, no losses, nothing doubled."""
        self.world.cuts.clear()
        self.world.to_lose.clear()
        self.world.to_spare.clear()
        self.world.is_doubling = False

    def lose(self, count: str, kind: str, _after: str = "after", spared: str = "0") -> None:
        """`lose 2 vote after 1`: of the next messages of that kind one arrives, then two don't."""
        self.world.to_lose[kind], self.world.to_spare[kind] = int(count), int(spared)

    def double(self) -> None:
        """Each message comes twice."""
        self.world.is_doubling = True

    def hold(self) -> None:
        """The network holds what is sent."""
        self.world.is_held = True

    def release(self, order: str = "forwards") -> None:
        self.world.release(is_backwards=order == "backwards")

    def drop(self) -> None:
        """What the network holds is lost."""
        self.world.network.clear()
        self.world.is_held = False

    def hold_disk(self, node: str) -> None:
        """The node's syncs don't end."""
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
        """How the leader sends to a member."""
        leadership = self.world.core(int(leader)).leadership
        assert leadership is not None, f"node {leader} doesn't lead"
        progress = leadership._progress[int(member)]
        self.world.events.append(f"{member}: {progress.stage.value}, matches up to {progress.match_index}")

    def confirmed(self, node: str) -> None:
        """How long ago the last round began that a majority has answered."""
        age_s = self.world.now_s - self.world.core(int(node)).quorum_confirmed_s
        told_age = "never" if age_s == float("inf") else f"{age_s * 1000:.0f} ms ago"
        self.world.events.append(f"{node} was confirmed {told_age}")

    def serves(self, node: str) -> None:
        """Whether its state is the group's."""
        self.world.events.append(f"{node} {'may serve' if self.world.core(int(node)).may_serve else 'may not serve'}")


def blocks(text: str) -> Iterator[tuple[list[str], list[str]]]:
    """The story's commands with what it says of their outcome."""
    for block in text.strip().split("\n\n"):
        lines = [line for line in block.splitlines() if not line.startswith("#")]
        if lines:
            dashes = lines.index(DASHES)
            yield lines[:dashes], lines[dashes + 1 :]


def outcomes(text: str) -> Iterator[tuple[list[str], list[str], list[str]]]:
    """Each block's commands, what should come of them, and what does."""
    story = Story()
    for commands, expected in blocks(text):
        for command in commands:
            story.run(command)
        happened, story.world.events = story.world.events, []
        yield commands, expected, happened


def rewritten(text: str) -> str:
    """The story with what does happen."""
    comments = [line for line in text.splitlines() if line.startswith("#")]
    parts = ["\n".join(comments)]
    parts += ["\n".join([*commands, DASHES, *happened]) for commands, _, happened in outcomes(text)]
    return "\n\n".join(parts) + "\n"


@pytest.mark.parametrize("path", SCENARIOS, ids=lambda path: path.stem)
def test_the_story_goes_as_it_is_told(path: Path) -> None:
    text = path.read_text()
    if os.environ.get("RAFT_STORIES") == "rewrite":
        path.write_text(rewritten(text))
        return
    for commands, expected, happened in outcomes(text):
        assert happened == expected, f"{path.name}, after {'; '.join(commands)}"


def test_there_are_as_many_stories_as_were_promised() -> None:
    assert len(SCENARIOS) >= FEWEST_SCENARIOS


def test_each_story_says_what_it_is_about() -> None:
    assert [path.name for path in SCENARIOS if not path.read_text().startswith("# ")] == []

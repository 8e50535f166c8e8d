"""What the recovery of a lost majority refuses, and what it writes. The test plays the data folder and its log."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id
from support.nodes.bench import untimed

from walrusmq.broker.cluster import lost_majority
from walrusmq.broker.cluster.errors import RemovedFromCluster
from walrusmq.broker.cluster.lost_majority import Loss, NotRecoverable, StoppedMember
from walrusmq.broker.data_folder import NodeIdentity
from walrusmq.broker.metadata.command_encoding import decode_command
from walrusmq.broker.metadata.commands import ForgetTails, MoveLogStart, MoveSegment
from walrusmq.broker.metadata.features import Feature
from walrusmq.broker.metadata.tails import Tail
from walrusmq.consensus.entry import KIND_CONFIGURATION, Entry
from walrusmq.consensus.raft.configuration import decode_configuration, encode_configuration
from walrusmq.consensus.raft.types import HardState


class Folder:
    """Node 1's folder, storage and files. Its log ends at entry 100 of term 4. Each log has `size_bytes`."""

    path = "/data"

    def __init__(self, bench, monkeypatch, voters=(1, 2, 3), learners=(), **options):
        self.bench = bench.build(max(*voters, *learners, 3), **options)
        bench.log.set_members(voters, learners)
        self.identity, self.term, self.size_bytes = NodeIdentity(1, "c", lost_nodes=(9,)), 3, None
        self.is_in_snapshot = False
        self.close, self.stamps = bench.noting("close"), SimpleNamespace(mark_as_restored=bench.noting("mark"))
        self.stamps.mark_as_moved = bench.noting("moved", None, "keeps")

        storage = SimpleNamespace(open=self.read, close=bench.noting("close log"), persist=self.persist)
        monkeypatch.setattr(lost_majority, "DataFolder", lambda *_: self)
        monkeypatch.setattr(lost_majority, "prepare_folder", lambda *_: None)
        monkeypatch.setattr(lost_majority, "GroupStorage", lambda *_: storage)
        monkeypatch.setattr(lost_majority, "stored_image", lambda *_, **__: bench.image)

    def exists(self, path):
        return path == self.path

    def size_of(self, path):
        return self.size_bytes

    def open(self, *_, may_found):
        assert not may_found
        return self.identity

    def keep(self, identity):
        self.bench.note(f"keep {identity.lost_nodes}")

    def read(self):
        members = encode_configuration(self.bench.log.configuration)
        if self.is_in_snapshot:
            snapshot, entries = SimpleNamespace(last_index=100, last_term=4, configuration=members), []
        else:
            snapshot = SimpleNamespace(last_index=98, last_term=1, configuration=b"")
            entries = [Entry(99, 2, members, KIND_CONFIGURATION), Entry(100, 4, b"command")]
        return SimpleNamespace(snapshot=snapshot, entries=entries, hard_state=HardState(self.term, 2))

    def persist(self, hard_state, snapshot, entries, previous_term):
        self.bench.note("persist")
        term = max(self.term, 4) + 1
        assert (hard_state, snapshot, previous_term, entries[0].kind) == (
            HardState(term, 1),
            None,
            4,
            KIND_CONFIGURATION,
        )
        assert [(entry.index, entry.term) for entry in entries] == [(101 + at, term) for at in range(len(entries))]
        self.members = decode_configuration(entries[0].payload)
        self.commands = [decode_command(entry.payload, self.bench.image.feature_level) for entry in entries[1:]]

    def member(self):
        return StoppedMember(self.path, self)

    def recover(self, *lost):
        member = self.member()
        loss = member.without(lost)
        member.recover(loss)
        return loss


@pytest.mark.parametrize(
    ("voters", "learners", "lost", "why"),
    [
        ([1], [2], [2], "node 1 is a majority by itself: start it with `walrusmq serve`"),
        ([2, 3], [], [2], "node 1 has none of the cluster's metadata yet: recover another node"),
        ([1, 2, 3], [], [2, 1], "node 1 is this one: it can't be lost"),
        ([1, 2], [3], [7, 2, 5], "node 5 isn't a member of the cluster: the members are 1, 2, 3"),
        ([1, 2, 3], [4], [2, 4], "2 of 3 voters are left (1, 3): a majority. Start them, and the cluster recovers by"),
        ([1, 2, 3, 4], [], [2], "3 of 4 voters are left (1, 3, 4): a majority."),
    ],
)
async def test_a_recovery_that_is_impossible_or_unnecessary(bench, monkeypatch, voters, learners, lost, why):
    folder = Folder(bench, monkeypatch, voters, learners)
    folder.identity.has_joined = True

    with pytest.raises(NotRecoverable) as raised:
        folder.recover(*lost)

    assert (str(raised.value)[: len(why)], bench.diary()) == (why, [])
    assert folder.member().confirm_move() == "keeps"
    assert bench.diary() == [f"0 moved has_other_voters={voters != [1]}"]


async def test_a_folder_that_cannot_be_used_is_unlocked(bench, monkeypatch):
    folder = Folder(bench, monkeypatch)
    with pytest.raises(NotRecoverable, match=r"^there is no data folder /other$"):
        StoppedMember("/other", folder)

    bench.kill(3)
    bench.remove(3)
    for folder.identity, error in [(None, NotRecoverable), (NodeIdentity(3, "c"), RemovedFromCluster)]:
        with pytest.raises(error):
            folder.member()
        assert untimed(bench.diary()) == ["close log", "close"]

    folder.identity = NodeIdentity(4, "c")
    with pytest.raises(NotRecoverable, match="node 4 has none of the cluster's metadata yet"):
        folder.recover(2)


@pytest.mark.parametrize(("term", "is_in_snapshot"), [(3, False), (7, True)])
async def test_the_node_becomes_the_only_voter_and_inherits_what_the_lost_ones_led(
    bench, monkeypatch, term, is_in_snapshot
):
    folder = Folder(bench, monkeypatch, [1, 2, 3, 4], [5])
    folder.term, folder.is_in_snapshot = term, is_in_snapshot
    bench.log.set_members([1, 2, 3, 4], [5, 6])
    bench.create("theirs", 2, partitions=2)
    bench.create("shared", 3, 4)
    bench.kill(3)

    loss = folder.recover(3, 6, 2)

    assert loss == Loss(frozenset({1, 2, 3, 4}), frozenset({2, 3, 6}), frozenset({4, 5}), {"theirs": 2})
    assert untimed(bench.diary()) == ["keep (2, 3, 6, 9)", "mark", "persist"]
    assert (folder.members.voters, set(folder.members.learners)) == ({1}, {4, 5})
    commands = [f"{type(command).__name__} {command.node_id}" for command in folder.commands]
    assert commands == ["EndSession 2", "RemoveNode 2", "RemoveNode 3", "RemoveNode 6"]
    assert (set(bench.image.nodes), bench.partition("theirs", 1).open.members) == ({1, 4, 5}, (1,))


async def test_an_old_cluster_empties_the_lost_nodes_before_it_unregisters_them(bench, monkeypatch):
    folder = Folder(bench, monkeypatch, level=Feature.REPLICATION.level - 1)
    bench.create("t", 1)
    bench.create("own", 1)
    for leader in (3, 1, 2):
        bench.roll("t", leader, confirmed_by=[])
    bench.apply(MoveLogStart(topic_id=topic_id(1), log_start_offset=5))

    folder.recover(2, 3)

    names = [type(command).__name__ for command in folder.commands]
    assert names == ["RolloverSegment", "CompactSegment", "UnregisterNode", "UnregisterNode"]
    partition = bench.partition("t")
    assert [segment.id for segment in partition.sealed] == [1, 3]
    assert (partition.open.leader, partition.open.first_offset, list(bench.image.nodes)) == (1, 300, [1])


@pytest.mark.parametrize(
    ("facts", "size_bytes", "is_held"),
    [
        ({}, 1, True),
        ({}, 0, False),
        ({}, None, False),
        ({"abort_count": 1}, 999, False),
        ({"abort_count": 1}, 1000, True),
        ({"absent_members": ()}, 1000, False),
        ({"stored_key": "key"}, 1000, False),
        ({"holders": (2, 4)}, 1000, False),
    ],
)
async def test_a_prefix_of_a_sealed_segment_is_kept_if_nothing_better_is_left(
    bench, monkeypatch, facts, size_bytes, is_held
):
    folder = Folder(bench, monkeypatch, learners=[4])
    folder.size_bytes, sealed = size_bytes, bench.create("t", 2, 3).partitions[0].sealed
    for _ in range(2):
        bench.roll("t")
    sealed[1] = replace(sealed[1], **{"absent_members": (1,)} | facts)

    folder.recover(2, 3)

    moves = [command for command in folder.commands if isinstance(command, MoveSegment)]
    assert [(move.segment_id, move.source, move.target) for move in moves] == [(2, 2, 1)] * is_held


@pytest.mark.parametrize(
    ("members", "dropped", "size_bytes", "is_preferred"),
    [
        ((2, 3), (1,), 201, True),
        ((2, 3), (1,), 200, False),
        ((2, 3), (1,), None, False),
        ((2, 3), (), 201, False),
        ((2, 4), (1,), 201, False),
    ],
)
async def test_a_prefix_of_an_open_segment_replaces_shorter_tails(
    bench, monkeypatch, members, dropped, size_bytes, is_preferred
):
    folder = Folder(bench, monkeypatch, learners=[4])
    folder.size_bytes, partition = size_bytes, bench.create("t", *members).partitions[0]
    partition.open = replace(partition.open, dropped_members=dropped)
    partition.tails = tuple(Tail(1, 0, 100 * at, 100, at, at + 1, 5, 0, 0, (), (), f"key-{at}") for at in (0, 1))

    folder.recover(2, 3)

    forgotten = [command for command in folder.commands if isinstance(command, ForgetTails)]
    assert forgotten == [ForgetTails(topic_id=topic_id(1), partition=0, lost_key="key-0")] * is_preferred

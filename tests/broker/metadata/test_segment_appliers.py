"""What the commands about replicated and sealed segments do to the image, and what they refuse."""

from dataclasses import replace

import pytest
from support.metadata.image_check import check_image
from support.metadata.image_commands import compact, move, roll, topic_id

from walrusmq.broker.metadata.chain_summary import summarize
from walrusmq.broker.metadata.command_checks import HIGHEST_NAMED_EPOCH
from walrusmq.broker.metadata.commands import (
    AssignPartition,
    Drop,
    DropFollowers,
    MarkCleaned,
    MergedPiece,
    MoveLogStart,
    SetHolders,
)
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.image_parts import Cleaned
from walrusmq.broker.metadata.members import confirmations
from walrusmq.broker.metadata.offset_gaps import gaps_of
from walrusmq.broker.metadata.refusals import StaleCompaction, StaleMove, StaleRollover
from walrusmq.broker.metadata.store_claim import ClaimStore, segment_key
from walrusmq.broker.metadata.transaction_facts import command_aborts, compaction_command
from walrusmq.protocol.errors import InvalidReplicaAssignment, InvalidRequest
from walrusmq.segments.rollover_reason import RolloverReason
from walrusmq.segments.segment import Abort, EpochSpan

T = topic_id(1)
KEY = segment_key("folder", T, 0, 2, 0, 5, "x")
#: The first ends in segment 2, and the second in segment 3.
ABORTS = Abort(7, 50, 199), Abort(8, 60, 200)


class Chain:
    """A partition on three of four nodes, with the sealed segments 1 to 3 of 100 offsets each."""

    def __init__(self, bench):
        self.bench, self.image = bench.build(4), bench.image
        self.partition = bench.create("t", 1, 2, 3).partitions[0]
        bench.apply(ClaimStore(folder="folder", floor=5))
        for aborts in ((), ABORTS, ()):
            bench.roll("t", crossing_aborts=command_aborts(aborts))

    def apply(self, command):
        """Also check that the cached totals follow, and that a snapshot has the result."""
        assert self.partition.summary
        result = self.bench.apply(command)
        check_image(self.image)
        assert self.partition.summary == summarize(self.partition.sealed, self.partition.open.first_offset)
        assert ClusterImage.restore(self.image.snapshot()).partition(T, 0) == self.partition
        return result

    def refuse(self, command, error, why):
        before = replace(self.partition, sealed=list(self.partition.sealed))
        with pytest.raises(error, match=why):
            self.bench.apply(command)
        assert self.partition == before

    def segment(self, segment_id):
        return next(each for each in self.partition.sealed if each.id == segment_id)

    def holders(self, *holders, segment_id=2, confirmed=(1, 2, 3, 4), **values):
        usual = {"version": self.segment(segment_id).version, "generation": self.segment(segment_id).generation}
        confirmed_by = [confirmations(self.image)[node_id] for node_id in confirmed]
        return SetHolders(
            topic_id=T, segment_id=segment_id, holders=list(holders), confirmed_by=confirmed_by, **usual | values
        )

    def rollover(self, **values):
        return roll(self.image, **{"confirmed_by": list(confirmations(self.image).values())} | values)


@pytest.fixture
def chain(bench):
    return Chain(bench)


async def test_only_new_holders_must_confirm_and_the_log_stays_as_it_is(chain):
    old = chain.segment(2)
    command = chain.holders(1, 4, confirmed=[4])

    assert chain.apply(command) == (old, replace(old, holders=(1, 4), version=1), ())
    assert chain.partition.cleaned == Cleaned()
    chain.refuse(command, StaleMove, "has changed since version 0")


@pytest.mark.parametrize(
    ("holders", "values", "error", "why"),
    [
        ((1, 4), {"confirmed": [1]}, InvalidRequest, r"nodes \[4\] haven't confirmed"),
        ((1, 2), {"confirmed": [1], "generation": 1}, InvalidRequest, r"nodes \[2\] haven't confirmed"),
        ((1, 1), {}, InvalidReplicaAssignment, "the holders must be"),
        ((1,), {"generation": -1}, InvalidRequest, "can't have generation -1"),
        ((1,), {"size_bytes": -1}, InvalidRequest, "of -1 bytes"),
        ((), {"stored_key": ""}, InvalidRequest, "can't leave the object store"),
        ((1,), {"stored_key": "other" + KEY}, InvalidRequest, "in another folder"),
        ((1,), {"stored_key": KEY.replace("-5-", "-4-")}, InvalidRequest, "may have been swept"),
        ((1,), {"merged": [MergedPiece(segment_id=1)]}, InvalidRequest, "needs a new generation"),
        ((), {"merged": [MergedPiece(segment_id=1)], "generation": 1}, InvalidRequest, "and holders"),
        ((1,), {"merged": [MergedPiece(segment_id=1, version=1)], "generation": 1}, StaleMove, "was merged"),
        ((1,), {"merged": [MergedPiece(), MergedPiece(segment_id=1)], "generation": 1}, StaleMove, "was merged"),
    ],
)
async def test_impossible_holders_change_nothing(chain, holders, values, error, why):
    chain.refuse(chain.holders(*holders, **values), error, why)


async def test_a_segment_keeps_its_object_until_it_is_told_otherwise_or_rewritten(chain):
    for holders, values, key in [
        ((1,), {"stored_key": KEY}, KEY),
        ((), {}, KEY),
        ((2,), {"stored_key": ""}, ""),
        ((), {"stored_key": KEY}, KEY),
        ((2,), {"generation": 1, "size_bytes": 5}, ""),
    ]:
        new = chain.apply(chain.holders(*holders, **values)).new
        assert (new.holders, new.stored_key) == (holders, key)
        assert ((2,) in chain.partition.summary.holder_sets) == (not key)

    chain.apply(chain.holders(1, stored_key=KEY))
    assert chain.apply(compact(2, generation=2)).stored_key == ""


@pytest.mark.parametrize("is_compaction", [False, True])
async def test_a_new_log_brings_its_facts_and_restarts_compaction_unless_that_wrote_it(chain, is_compaction):
    chain.apply(MarkCleaned(topic_id=T, offset=300, expiry_ms=9))
    facts = {"generation": 2, "size_bytes": 5, "max_timestamp": 6, "max_timestamp_offset": 107, "abort_count": 3}
    expected = replace(chain.segment(2), holders=(2,), version=1, crossing_aborts=ABORTS[1:], **facts)

    command = chain.holders(2, is_compaction=is_compaction, crossing_aborts=command_aborts(ABORTS[1:]), **facts)
    assert chain.apply(command).new == chain.segment(2) == expected
    restarted = Cleaned(erased_index=chain.image.applied_index)
    assert chain.partition.cleaned == (Cleaned(300, 9) if is_compaction else restarted)


@pytest.mark.parametrize(("written_by", "holder"), [(-1, 1), (2, 2)])
async def test_only_its_writer_holds_a_compacted_log_and_marks_from_before_it_are_refused(chain, written_by, holder):
    facts = {"size_bytes": 5, "max_timestamp": 6, "max_timestamp_offset": 107, "abort_count": 3}
    new = replace(chain.segment(2), generation=1, crossing_aborts=ABORTS[:1], **facts)
    command = compaction_command(T, 0, new)
    command.written_by = written_by
    assert chain.apply(command) == chain.segment(2) == replace(new, holders=(holder,), version=1)

    index = chain.image.applied_index
    chain.refuse(MarkCleaned(topic_id=T, offset=100), StaleCompaction, "a log was replaced")
    chain.refuse(MarkCleaned(topic_id=T, offset=301, erased_index=index), InvalidRequest, "301 isn't sealed")
    for expiry_ms in (5, 6):
        chain.apply(MarkCleaned(topic_id=T, offset=300, expiry_ms=expiry_ms, erased_index=index))
        assert chain.partition.cleaned == (300, expiry_ms, index)
    chain.refuse(MarkCleaned(topic_id=T, offset=299, erased_index=index), StaleCompaction, "a later round")


@pytest.mark.parametrize(("how", "passed_on"), [("lost", ABORTS), ("emptied", ABORTS[1:]), ("compacted", ABORTS[1:])])
async def test_a_removed_segment_leaves_a_gap_and_passes_on_the_aborts_that_still_matter(chain, how, passed_on):
    first, old = chain.segment(1), chain.segment(2)
    command = compact(2, size_bytes=0) if how == "compacted" else chain.holders(generation=int(how == "emptied"))

    assert chain.apply(command) == (None if how == "compacted" else (old, None, ()))
    assert chain.segment(1) == replace(first, crossing_aborts=passed_on, version=1)
    assert [gaps_of(chain.partition, offset) for offset in (0, 199, 200)] == [((100, 200),), ((100, 200),), ()]

    last = chain.segment(3)
    chain.apply(chain.holders(segment_id=1))
    assert (chain.partition.sealed, gaps_of(chain.partition)) == ([last], ((0, 200),))

    chain.apply(chain.holders(segment_id=3))
    assert gaps_of(chain.partition) == ((0, 300),)


@pytest.mark.parametrize("has_old_epoch", [False, True])
async def test_a_merge_replaces_the_segments_just_before_it(chain, has_old_epoch):
    chain.bench.roll("t", 2, 1, 3)
    chain.bench.roll("t")
    pieces, epoch = (chain.segment(3), chain.segment(4)), chain.segment(5).leader_epoch
    merged = [MergedPiece(segment_id=3), MergedPiece(segment_id=4)]

    command = chain.holders(
        2, segment_id=5, generation=1, size_bytes=9, merged=merged, merged_epochs=[0] * has_old_epoch
    )
    changed = chain.apply(command)
    assert (changed.merged, [each.id for each in chain.partition.sealed]) == (pieces, [1, 2, 5])
    assert (changed.new.first_offset, changed.new.end_offset, changed.new) == (200, 500, chain.segment(5))
    assert list(changed.new.epochs) == [EpochSpan(0, 200, 400)] * has_old_epoch + [EpochSpan(epoch, 400, 500)]


async def test_a_move_replaces_one_holder_and_never_doubles_another(chain):
    chain.refuse(move(chain.image, 2, source=2, target=3), StaleMove, "can't move from node 2 to node 3")

    moved = chain.apply(move(chain.image, 2, source=2, target=4))
    assert (moved.holders, moved.version) == ((1, 4, 3), 1)
    assert chain.partition.summary.tallies == (((1, 2, 3), False, 2, 200, 2000), ((1, 4, 3), False, 1, 100, 1000))


async def test_a_log_start_for_the_open_segment_is_refused_once_that_is_sealed(chain):
    chain.refuse(MoveLogStart(topic_id=T, log_start_offset=250, open_segment_id=3), StaleRollover, "3 isn't open")

    assert chain.apply(MoveLogStart(topic_id=T)) == ()
    assert len(chain.apply(MoveLogStart(topic_id=T, log_start_offset=250, open_segment_id=4))) == 2


@pytest.mark.parametrize(
    ("values", "members"),
    [
        ({}, (1, 3)),
        ({"followers": [2, 4], "min_members": 2}, (1, 3)),
        ({"followers": [4]}, None),
        ({"followers": [1]}, None),
        ({"followers": [2, 3]}, None),
        ({"min_members": 3}, None),
        ({"segment_id": 3}, None),
        ({"partition": 1}, None),
        ({"partition": -1}, None),
        ({"topic_id": topic_id(9)}, None),
    ],
)
async def test_a_follower_is_dropped_from_the_open_segment_if_enough_members_stay(chain, values, members):
    drop = Drop(**{"topic_id": T, "segment_id": 4, "followers": [2]} | values)
    assert chain.apply(DropFollowers(drops=[Drop(topic_id=topic_id(8)), drop])) == [(T, 0)] * bool(members)

    opened = chain.partition.open
    assert (opened.members, opened.dropped_members) == ((members, (2,)) if members else ((1, 2, 3), ()))
    assert chain.image.current_members(chain.partition) == list(opened.members)


async def test_dropped_members_count_as_absent_until_the_segment_has_its_replicas_again(chain):
    chain.bench.roll("t", 1, 2, 3, 4, next_assigned=[1, 2, 3])
    for follower in (2, 3):
        chain.apply(DropFollowers(drops=[Drop(topic_id=T, segment_id=5, followers=[follower])]))
    assert chain.bench.roll("t", 1, 2, 3).sealed.absent_members == (2, 3)

    assert chain.apply(chain.holders(1, 3, segment_id=5)).new.absent_members == (2,)
    assert chain.apply(chain.holders(1, 3, 4, segment_id=5)).new.absent_members == ()


@pytest.mark.parametrize("restarted", [(2,), (2, 3)])
async def test_a_failover_is_unwitnessed_if_all_who_confirm_it_have_restarted(chain, restarted):
    chain.bench.kill(1)
    for node_id in restarted:
        chain.bench.register(node_id)

    chain.apply(chain.rollover(reason=RolloverReason.LEADER_LOST, members=[2, 3], next_leader=2, next_members=[2, 3]))
    assert chain.partition.unwitnessed_id == (4 if 3 in restarted else 0)


@pytest.mark.parametrize(
    ("values", "error", "why"),
    [
        ({"members": []}, InvalidReplicaAssignment, "the holders must be"),
        ({"next_members": [1], "confirmed_by": []}, InvalidRequest, "haven't confirmed"),
        ({"next_leader": 2}, InvalidReplicaAssignment, "must be the first"),
        ({"next_assigned": [1, 9]}, InvalidReplicaAssignment, "the assigned nodes contain"),
        ({"next_leader_epoch": -2}, InvalidRequest, "isn't a valid leader epoch"),
        ({"next_leader_epoch": HIGHEST_NAMED_EPOCH + 1}, InvalidRequest, "isn't a valid leader epoch"),
    ],
)
async def test_an_impossible_rollover_of_a_replicated_segment_changes_nothing(chain, values, error, why):
    chain.refuse(chain.rollover(**values), error, why)


async def test_a_named_epoch_counts_only_upwards_and_a_named_offset_leaves_a_gap(chain):
    for named, epoch in ((9, 9), (0, 9), (HIGHEST_NAMED_EPOCH, HIGHEST_NAMED_EPOCH)):
        assert chain.apply(chain.rollover(next_leader_epoch=named)).open.leader_epoch == epoch

    assert chain.bench.roll("t", next_first_offset=1000).open.first_offset == 1000
    assert gaps_of(chain.partition) == ((700, 1000),)


@pytest.mark.parametrize(
    ("next_members", "next_assigned", "assigned"),
    [
        ([1, 2], None, (1, 2, 3)),
        ([1, 3, 2], None, (1, 2, 3)),
        ([1, 4], None, (1, 4)),
        ([1, 4], [], (1, 2, 3)),
        ([1, 4, 2, 3], [], (1, 2, 3, 4)),
        ([1, 4], [4, 2], (4, 2)),
    ],
)
async def test_the_assigned_nodes_follow_a_rollover(chain, next_members, next_assigned, assigned):
    chain.apply(chain.rollover(entries=0, next_members=next_members, next_assigned=next_assigned))

    assert chain.partition.assigned == assigned
    assert chain.partition.sealed_count == 3 + (next_assigned is None), "an idle partition gains no empty segments"


@pytest.mark.parametrize("last_step", ["leader", "holders", "extra holder", "extra member"])
async def test_a_reassignment_lasts_until_leader_members_and_holders_have_all_moved(chain, last_step):
    partition = chain.partition
    partition.is_automatic = True
    for assigned in ([3, 4], [4, 2]):
        chain.apply(AssignPartition(topic_id=T, copies=2, assigned=assigned, is_reassignment=True))
    assert (partition.former_assigned, partition.former_copies, partition.is_automatic) == ((1, 2, 3), 3, False)

    members = {"leader": [2, 4], "extra member": [4, 2, 1]}.get(last_step, [4, 2])
    chain.bench.roll("t", *members, entries=0, next_assigned=[1])
    chain.apply(chain.holders(1, stored_key=KEY))
    chain.apply(chain.holders(*{"holders": (1, 4), "extra holder": (1, 2, 4)}.get(last_step, (2, 4)), segment_id=3))
    chain.apply(chain.holders(2, 4, segment_id=1))
    assert (partition.is_reassigning, partition.former_assigned) == (True, (1, 2, 3))

    if last_step == "leader":
        chain.bench.roll("t", 4, 2)
    elif last_step == "extra member":
        chain.apply(DropFollowers(drops=[Drop(topic_id=T, segment_id=5, followers=[1])]))
    else:
        chain.apply(chain.holders(2, 4, segment_id=3))
    assert (partition.is_reassigning, partition.former_assigned, partition.assigned) == (False, (), (4, 2))


async def test_a_plain_assignment_ends_a_reassignment_and_may_keep_the_nodes(chain):
    chain.apply(AssignPartition(topic_id=T, copies=1, assigned=[4], is_reassignment=True))
    chain.refuse(AssignPartition(topic_id=T, copies=-1), InvalidReplicaAssignment, "can't have -1 copies")

    chain.apply(AssignPartition(topic_id=T, copies=0))
    assert (chain.partition.assigned, chain.partition.copies, chain.partition.is_reassigning) == ((4,), 0, False)

"""A restore reads each offset from its segment's object, or else from a tail, and reports the rest as lost."""

from dataclasses import replace
from itertools import pairwise
from random import Random

import pytest

from walrusmq.broker.metadata.image import PartitionImage
from walrusmq.broker.metadata.tails import Tail
from walrusmq.broker.object_store.lineage import StalePartition
from walrusmq.broker.restore.from_tails import use_tails
from walrusmq.broker.restore.survey import _is_gap_recovered
from walrusmq.segments.segment import Abort, OpenSegment, OpenTransaction, SealedSegment

#: Each segment has this many offsets, and each offset takes one byte.
LENGTH = 10
UNREADABLE = {"damaged"}


def sealed(number, key, **more):
    first_offset = (number - 1) * LENGTH
    return SealedSegment(number, 1, 0, first_offset, first_offset + LENGTH, LENGTH, 5, 0, (), stored_key=key, **more)


def tail(number, start, end, transactions=()):
    """The bytes of a segment between two positions."""
    base = (number - 1) * LENGTH
    return Tail(
        number, 0, start, end - start, base + start, base + end, 5, 0, 0, (), transactions, f"tail {base + start}"
    )


def partition(segments, tails=(), log_start_offset=0):
    number = segments[-1].id + 1
    opened = OpenSegment(number, 1, 0, (number - 1) * LENGTH, (1,))
    return PartitionImage(
        assigned=(1,),
        log_start_offset=log_start_offset,
        sealed=segments,
        open=opened,
        member_incarnations=(1,),
        tails=tuple(tails),
    )


def keys_by_offset(pieces):
    return {offset: each.stored_key for each in pieces for offset in range(each.first_offset, each.end_offset)}


def test_each_offset_comes_from_the_best_object_that_has_it():
    for seed in range(300):
        chance = Random(seed)
        segments = [sealed(number, chance.choice(["", "damaged", "whole"])) for number in range(1, 4)]
        tails = []
        for number in range(1, 5):
            cuts = sorted(chance.sample(range(LENGTH + 1), chance.randint(0, 4)))
            cuts = [0, *cuts] if number == 4 and 0 not in cuts else cuts
            tails += [tail(number, start, end) for start, end in pairwise(cuts)]

        log_start = chance.randrange(LENGTH)
        whole = [each for each in segments if each.stored_key == "whole"]
        wanted = keys_by_offset(segments) | keys_by_offset(tails) | keys_by_offset(whole)
        chain = partition(segments, tails, log_start)
        used = use_tails(chain, UNREADABLE)

        found = keys_by_offset(chain.sealed)
        assert {at: found[at] for at in found if at >= log_start} == {
            at: wanted[at] for at in wanted if at >= log_start
        }, seed
        assert {each.stored_key for each in used} == {key for key in found.values() if key.startswith("tail")}
        assert all(each.end_offset > log_start and each.end_offset > each.first_offset for each in chain.sealed), seed
        assert all(
            one.id < other.id and one.end_offset == other.first_offset
            for one, other in pairwise([*chain.sealed, chain.open])
        ), seed
        assert chain.tails == ()


OPEN = (OpenTransaction(7, 0, 2),)
EARLY, LATE = Abort(8, -5, 1), Abort(7, 2, 25)


@pytest.mark.parametrize(
    ("segment", "tails", "aborts"),
    [
        pytest.param(sealed(1, ""), [tail(1, 0, 6, OPEN)], [(), (Abort(7, 2, 6),)], id="the rest is lost"),
        pytest.param(
            sealed(1, "", crossing_aborts=(EARLY, LATE)), [tail(1, 0, 10, OPEN)], [(LATE,)], id="nothing is lost"
        ),
        pytest.param(sealed(1, "", generation=1), [tail(1, 0, 10, OPEN)], [(Abort(7, 2, 10),)], id="it was compacted"),
        pytest.param(
            sealed(1, "", crossing_aborts=(EARLY, LATE)), [tail(1, 2, 10)], [(EARLY,), (LATE,)], id="the start is lost"
        ),
    ],
)
def test_a_transaction_is_aborted_if_its_end_may_be_lost(segment, tails, aborts):
    chain = partition([segment], tails)
    use_tails(chain, UNREADABLE)
    assert [each.crossing_aborts for each in chain.sealed] == aborts


def test_a_transaction_in_the_open_segment_stays_open():
    chain = partition([sealed(1, "whole")], [tail(2, 0, 4, OPEN)])
    use_tails(chain, UNREADABLE)
    assert (chain.open.transactions, chain.sealed[-1].crossing_aborts) == (OPEN, ())


@pytest.mark.parametrize(
    ("changes", "end_offset", "is_recovered"),
    [
        ({}, 30, True),
        ({}, 41, False),
        ({1: {"stored_key": ""}, 4: {"stored_key": ""}}, 30, True),
        ({2: {"stored_key": ""}}, 30, False),
        ({3: {"stored_key": "damaged"}}, 21, False),
        ({3: {"generation": 1}}, 30, False),
        ({3: {"first_offset": 21}}, 30, False),
    ],
)
def test_a_stale_partition_is_whole_only_with_unchanged_objects_for_its_gap(changes, end_offset, is_recovered):
    chain = partition([replace(sealed(number, "whole"), **changes.get(number, {})) for number in range(1, 5)])
    stale = StalePartition("t", 0, as_of_ms=0, first_offset=10, end_offset=end_offset)
    assert _is_gap_recovered(stale, chain, UNREADABLE) == is_recovered

"""The cases of a log that the metadata doesn't list for its node."""

from itertools import product

import pytest

from walrusmq.broker.metadata.image import PartitionImage
from walrusmq.broker.repair.removal_rule import (
    Evidence,
    Origin,
    UnlistedLog,
    Verdict,
    find_origin,
    judge,
    sharing_segments,
)
from walrusmq.segments.segment import EpochSpan, OpenSegment, SealedSegment


def segment(segment_id, first_offset, end_offset, **more):
    return SealedSegment(segment_id, 1, 0, first_offset, end_offset, 100, 0, first_offset, holders=(2,), **more)


# Retention has removed segment 1. The segments 4 and 8 were sealed empty, and 6 was merged into 7.
SEALED = {
    2: segment(2, 10, 20),
    3: segment(3, 20, 30),
    5: segment(5, 30, 40),
    7: segment(7, 40, 60, generation=1, epochs=(EpochSpan(0, 40, 60),)),
}
PARTITION = PartitionImage((1,), 10, list(SEALED.values()), OpenSegment(9, 1, 0, 60, (1,)), (1,))


def log(segment_id, *first_offsets, generation=0, compacted=False, restored=False):
    listed = SEALED.get(segment_id)
    return UnlistedLog(segment_id, generation, list(first_offsets), PARTITION, listed, compacted, restored)


ORIGINS = {
    "a replica that has moved away": (log(3, 20), Origin.OWN_SEGMENT),
    "a torn replica": (log(3), Origin.OWN_SEGMENT),
    "a replica whose first offset is damaged": (log(3, 999, 21), Origin.OWN_SEGMENT),
    "another generation": (log(3, 29, generation=1, compacted=True), Origin.OWN_SEGMENT),
    "later records under a known id": (log(3, 30), Origin.UNKNOWN),
    "deleted offsets under a known id": (log(3, 0), Origin.UNKNOWN),
    "a piece of a merged segment": (log(6, 40, compacted=True), Origin.MERGE),
    "a piece, after compaction was turned off": (log(6, 40), Origin.MERGE),
    "a torn piece": (log(6), Origin.MERGE),
    "other records under a piece's id": (log(6, 70), Origin.UNKNOWN),
    "a merge that wasn't recorded": (log(5, 10, generation=1, compacted=True), Origin.MERGE),
    "the same in a topic that never merges": (log(5, 10, generation=1), Origin.UNKNOWN),
    "earlier records in a log that was never rewritten": (log(5, 10, compacted=True), Origin.UNKNOWN),
    "removed by retention": (log(1, 9), Origin.REMOVED_SEGMENT),
    "removed by retention before a restore": (log(1, 0, restored=True), Origin.REMOVED_SEGMENT),
    "at the log's start after a restore": (log(1, 10, restored=True), Origin.UNKNOWN),
    "below the log's start only by a damaged offset": (log(4, 0, 35), Origin.UNKNOWN),
    "emptied by compaction": (log(4, 29, compacted=True), Origin.REMOVED_SEGMENT),
    "emptied by compaction, or newer than the backup": (log(4, 29, compacted=True, restored=True), Origin.UNKNOWN),
    "sealed empty": (log(4, 30), Origin.REMOVED_SEGMENT),
    "sealed empty before the open segment": (log(8, 60), Origin.REMOVED_SEGMENT),
    "sealed empty, or newer than the backup": (log(4, 30, restored=True), Origin.UNKNOWN),
    "the open segment": (log(9, 60), Origin.UNKNOWN),
    "gone for no known reason": (log(4, 29), Origin.UNKNOWN),
    "gone, and unreadable": (log(4, compacted=True), Origin.UNKNOWN),
}

OWN = Origin.OWN_SEGMENT
VERDICTS = {
    "empty": (Evidence(Origin.NO_RECORDS), Verdict.REMOVE),
    "unknown": (Evidence(Origin.UNKNOWN), Verdict.SET_ASIDE),
    "just found": (Evidence(OWN), Verdict.ASK_HOLDERS),
    "needed": (Evidence(OWN, is_needed=True), Verdict.KEEP),
    "a backup may be reading it": (Evidence(OWN, is_needed=False, delay_left_s=0.1), Verdict.WAIT),
    "due": (Evidence(OWN, is_needed=False), Verdict.ASK_STORE),
    "its object is harmed": (Evidence(OWN, is_needed=False, is_last_replica=True), Verdict.KEEP),
    "safe elsewhere": (Evidence(OWN, is_needed=False, is_last_replica=False), Verdict.REMOVE),
}


def test_the_origin_of_each_kind_of_log():
    for case, (found, origin) in ORIGINS.items():
        assert find_origin(found) is origin, case


def test_the_verdict_on_each_kind_of_evidence():
    for case, (found, verdict) in VERDICTS.items():
        assert judge(found) is verdict, case


@pytest.mark.parametrize(
    ("found", "ids"),
    [
        (log(6, 40), [7]),
        (log(5, 19, generation=1), [2, 3]),
        (log(5, 20, generation=1), [3]),
        (log(5, 30, generation=1), []),
        (log(5, generation=1), []),
    ],
)
def test_a_log_shares_its_records_with_the_other_side_of_its_merge(found, ids):
    assert [each.id for each in sharing_segments(found)] == ids


def test_records_are_removed_only_if_they_are_known_and_due_and_both_questions_were_answered_with_no():
    answers = None, False, True
    with_records = set(Origin) - {Origin.NO_RECORDS}
    cases = map(Evidence._make, product(with_records, answers, (0, 1), answers))

    removed = {found for found in cases if judge(found) is Verdict.REMOVE}

    assert removed == {Evidence(origin, False, 0, False) for origin in with_records - {Origin.UNKNOWN}}

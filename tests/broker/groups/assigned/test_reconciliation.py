"""A member's next step towards its target, by what it says that it owns (KIP-848)."""

from dataclasses import replace

import pytest

from walrusmq.broker.groups.assigned.consumer_members import Classic, ConsumerMember, MemberProgress
from walrusmq.broker.groups.assigned.reconciliation import reconcile_member
from walrusmq.broker.groups.assigned.targets import Target

A, B, C = ((b"topic", index) for index in range(3))
MEMBER = ConsumerMember("m", epoch=4, previous_epoch=3, assigned={A: 2, B: 4})


def step(member, known_epoch, owned, wanted, *, others=()):
    held = {*member.assigned, *member.revoking, *others}
    steps = reconcile_member(member, known_epoch, owned, Target(5, {member.seat: frozenset(wanted)}), held)
    while True:
        try:
            next(steps)
        except StopIteration as end:
            return end.value


@pytest.mark.parametrize(
    ("classic", "known_epoch", "owned", "must_revoke"),
    [
        (None, 4, None, True),
        (None, 4, {A, B}, True),
        (None, 4, {A}, False),
        (None, 4, set(), True),  # It hasn't applied its last assignment, and will yet start on B.
        (None, 0, set(), False),  # It joins again, so it has given up everything.
        (Classic(1, []), 4, set(), False),  # An eager member gives up everything before it joins.
        (Classic(1, []), 4, {B}, True),
    ],
)
def test_the_epoch_rises_only_once_a_lost_partition_is_surely_given_up(classic, known_epoch, owned, must_revoke):
    member = replace(MEMBER, classic=classic)
    revoking = replace(member, progress=MemberProgress.REVOKING, assigned={A: 2}, revoking={B: 4})
    arrived = replace(member, epoch=5, previous_epoch=known_epoch, assigned={A: 2, C: 5})

    assert step(member, known_epoch, owned, {A, C}) == (revoking if must_revoke else arrived)


def test_a_member_waits_unchanged_until_another_has_given_its_partition_up():
    waiting = step(MEMBER, 4, {A, B}, {A, B, C}, others={C})
    assert waiting == replace(MEMBER, epoch=5, previous_epoch=4, progress=MemberProgress.WAITING)

    assert step(waiting, 5, {A, B}, {A, B, C}, others={C}) is waiting

    arrived = step(waiting, 5, {A, B}, {A, B, C})
    assert arrived == replace(waiting, progress=MemberProgress.STABLE, assigned={A: 2, B: 4, C: 5})


def test_a_partition_that_comes_back_during_its_revocation_counts_from_the_new_epoch():
    revoking = replace(MEMBER, progress=MemberProgress.REVOKING, assigned={A: 2}, revoking={B: 4})

    assert step(revoking, 4, {A, B}, {A, B}) is revoking
    assert step(revoking, 4, {A}, {A, B}) == replace(MEMBER, epoch=5, previous_epoch=4, assigned={A: 2, B: 5})

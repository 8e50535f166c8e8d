"""Chooses the voters: decides which membership change the controller should make next, if any.

An even number of voters is never better than one fewer. Four tolerate one failure, just like three. Two tolerate none,
just like one, and are twice as likely to have a failure. So the number is kept odd: a second node stays a learner until
a third one joins.
"""

from __future__ import annotations

from collections.abc import Set

from walrusmq.consensus.raft.configuration import Change, Configuration, DemoteVoter, PromoteLearners

MAX_VOTERS = 7
"""Seven voters tolerate three failures. More would be slower and hardly safer: each command waits for a majority."""


def next_change(
    members: Configuration, controller: int, *, leaving: Set[int], able: Set[int], silent: Set[int], lost: Set[int]
) -> Change | None:
    """Choose one change. The next is chosen after this one is committed.

    ``leaving`` are members that have been removed from the cluster, and go as soon as they can. ``able`` are learners
    that could vote: they are live and caught up. ``silent`` are members that the controller can't hear from now,
    ``lost`` those that have been silent for so long that they count as gone.
    """
    voters = members.voters
    able = able & members.learners - leaving
    if leaving & {member.node_id for member in members.members}:
        # leaving voters go first, but only if another node can replace them
        return None if voters - leaving or not able else PromoteLearners((min(able),))
    others = voters - {controller}
    if lost & others:
        return DemoteVoter(max(lost & others))
    if len(voters) % 2 == 0:
        if able and len(voters) < MAX_VOTERS:
            return PromoteLearners((min(able),))
        return DemoteVoter(max(others & silent or others))
    if len(able) < 2 or len(voters) >= MAX_VOTERS:
        return None
    if len(voters) == 1:  # promote both at once, so that any two form a majority
        return PromoteLearners(tuple(sorted(able)[:2]))
    return PromoteLearners((min(able),))

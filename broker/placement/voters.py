"""Chooses the voters: decides which membership change the controller should make next, if any.

An even number of voters is never better than one fewer. Four tolerate one failure, just like three. Two tolerate none,
just like one, and are twice as likely to have a failure. So the number is kept odd: a second node stays a learner until
a third one joins. Among the sets of that size, one that keeps a majority without any single rack is preferred.

Voters shrink only if those that are left then survive more failures. Two nodes that run don't, with one voter. Nor do
four with three voters, unless that lets them survive the loss of any rack. So if an even number of nodes is present, a
missing voter keeps the odd vote, as a *reserve*: once it returns, it counts towards the majority at once.
"""

from collections import Counter
from collections.abc import Iterable, Set

from walrusmq.broker.placement.layout import Layout
from walrusmq.consensus.raft.configuration import Change, Configuration, DemoteVoter, PromoteLearners

MAX_VOTERS = 7
"""Seven voters tolerate three failures. More would be slower and hardly safer: each command waits for a majority."""
NO_RACKS = Layout(())


def next_change(
    members: Configuration,
    controller: int,
    *,
    leaving: Set[int],
    able: Set[int],
    silent: Set[int],
    lost: Set[int],
    absent: Set[int] = frozenset(),
    layout: Layout = NO_RACKS,
) -> Change | None:
    """Choose one change. The next is chosen after this one is committed.

    ``leaving`` are members that have been removed from the cluster, and go as soon as they can. ``able`` are learners
    that could vote: they are live and caught up. ``absent`` are learners that can't vote now, but may return.
    ``silent`` are members that the controller can't hear from now, ``lost`` those that have been silent for long.
    """
    voters = members.voters
    able = able & members.learners - leaving
    if leaving & {member.node_id for member in members.members}:
        # leaving voters go first, but only if another node can replace them
        return None if voters - leaving or not able else PromoteLearners((min(able),))

    # Promotions and demotions aim at the same set. Otherwise one could undo the other.
    others = voters - {controller}
    present = [*sorted(others - lost), *sorted(able)]
    chosen = voters & {controller}
    target = layout.extend(chosen, present, _voter_count(len(chosen) + len(present)))

    # A vote for an absent node may not raise the majority. With a silent voter, it would put two votes out of reach.
    may_add_absent = len(voters) == 2 or not (len(voters) % 2 or (others - lost) & silent)
    reserves = [*sorted(others & lost), *sorted(absent & members.learners - able if may_add_absent else ())]
    target = _with_reserve(target, [*chosen, *present], reserves, layout)

    if unwanted := (others & lost).difference(target):
        return DemoteVoter(max(unwanted))
    if len(voters) > len(target):
        return DemoteVoter(max(others & silent or others - set(target)))

    newcomers = [node_id for node_id in target if node_id not in voters]
    if len(voters) == 1 and newcomers:  # promote two at once, so that any two of the three form a majority
        return PromoteLearners(tuple(sorted(newcomers[:2])))

    is_worth_a_swap = survives_any_rack(layout, target) and not survives_any_rack(layout, voters)
    if len(voters) < len(target) or (is_worth_a_swap and not others & silent):
        return PromoteLearners(tuple(newcomers[:1]))
    return None


def _with_reserve(target: list[int], present: list[int], reserves: list[int], layout: Layout) -> list[int]:
    """All ``present`` nodes and a missing one, unless ``target`` survives more. The missing one comes last."""
    if not reserves or len(present) % 2 or len(present) > MAX_VOTERS:
        return target
    if survives_any_rack(layout, target) and not survives_any_rack(layout, present):
        return target
    return [*present, reserves[0]]


def survives_any_rack(layout: Layout, voters: Iterable[int]) -> bool:
    """Whether a majority of these voters is left, whichever rack is lost."""
    votes = Counter(map(layout.rack_of, voters))
    return 2 * max(votes.values(), default=0) < votes.total()


def racks_to_grow(layout: Layout) -> list[str]:
    """The racks of the nodes to add, so that some choice of voters survives any rack. It needs three named racks."""
    sizes = {rack: len(nodes) for rack, nodes in layout.racks.items() if isinstance(rack, str)}
    added: list[str] = []
    while len(sizes) >= 3:
        count = _voter_count(sum(sizes.values()))
        if sum(min(size, count // 2) for size in sizes.values()) >= count:
            break
        added.append(min(sizes, key=sizes.__getitem__))
        sizes[added[-1]] += 1
    return added


def _voter_count(nodes: int) -> int:
    return min(nodes if nodes % 2 else nodes - 1, MAX_VOTERS)

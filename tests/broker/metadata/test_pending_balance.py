"""Which new node takes over the share of which dead or removed one."""

import pytest
from support.metadata.image_commands import Applied, register

from walrusmq.broker.metadata import pending_balance
from walrusmq.broker.metadata.commands import FEATURE_LEVEL, EndSession, MarkBalanced, SetFeatureLevel, UnregisterNode


def played(steps):
    """Nodes 1 and 2 are in rack a, 3 in b, and 4 in none.

    ``+5a`` starts node 5 in rack a, ``x5`` kills it, ``-5`` removes it, and ``=`` ends the balancing.
    """
    founders = [register(node_id, rack=rack) for node_id, rack in enumerate(["a", "a", "b", None], 1)]
    applied = Applied(*founders, SetFeatureLevel(level=FEATURE_LEVEL))
    image = applied.image

    for step in steps.split():
        if step == "=":
            applied.apply(MarkBalanced(since_index=image.pending_balance.since_index))
        elif step[0] == "+":
            applied.apply(register(int(step[1]), rack=step[2:] or None))
        else:
            node = image.nodes[int(step[1])]
            applied.apply(
                (EndSession if step[0] == "x" else UnregisterNode)(node_id=node.id, incarnation=node.incarnation)
            )
    return image


@pytest.mark.parametrize(
    ("steps", "predecessors", "vacancies", "heirs", "is_due"),
    [
        ("+5a", {}, [], [], True),
        ("-1 -4 +5b", {}, [(1, "a"), (4, "")], [], True),
        ("-1 -4 +5", {5: 4}, [(1, "a")], [5], True),
        ("-1 -2 = +5a", {5: 1}, [(2, "a")], [5], True),
        ("x1 -2 +5a", {5: 2}, [], [5], True),
        ("x3 x2 x1 +5a +6a +7a", {5: 1, 6: 2}, [], [], True),
        ("x1 +5a =", {5: 1}, [], [], False),
        ("x1 +5a = -1", {5: 1}, [], [5], True),
        ("x1 +5a -1 -3 =", {}, [(3, "b")], [], False),
        ("x1 +5a -5", {}, [(5, "a")], [], True),
        ("x1 +5a = +1a", {}, [], [], False),
        ("x1 x2 +5a = +1a", {5: 2}, [], [], True),
        ("x1 x2 +5a = +3b", {5: 1}, [], [], False),
        ("x1 +5a = x5 +1a", {}, [], [], False),
    ],
)
def test_a_new_node_succeeds_a_removed_or_else_a_dead_node_of_its_rack(steps, predecessors, vacancies, heirs, is_due):
    image = played(steps)
    pending = image.pending_balance

    assert (dict(pending.successions), list(pending.vacancies)) == (predecessors, vacancies)
    assert (pending.heirs(image.removed_nodes), pending.since_index) == (heirs, image.applied_index * is_due)


def test_the_oldest_vacancies_are_forgotten(monkeypatch):
    monkeypatch.setattr(pending_balance, "MAX_VACANCIES", 2)
    assert played("-3 -1 -2").pending_balance.vacancies == ((1, "a"), (2, "a"))

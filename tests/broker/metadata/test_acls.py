"""The indexes of the access rules follow every change, and their number is limited."""

import random
from itertools import product, starmap

import pytest

from walrusmq.broker.metadata import acls
from walrusmq.broker.metadata.acls import Acls, ChangeAcls, SavedAcl, change_acls, loaded_acls, saved_acl, saved_acls
from walrusmq.protocol.acls import Acl, AclFilter, Operation, PatternType, Permission, ResourceType
from walrusmq.protocol.errors import InvalidRequest, PolicyViolation
from walrusmq.runtime.timing.time_slicer import run_to_end

RULES = [
    Acl(ResourceType.TOPIC, name, pattern, principal, "*", operation, Permission.ALLOW)
    for name, pattern, principal, operation in product(
        ["a", "b", "ab", "*"],
        [PatternType.LITERAL, PatternType.PREFIXED],
        ["User:x", "User:y"],
        [Operation.READ, Operation.WRITE],
    )
]


def change(rules, removed=(), added=()):
    change_acls(rules, ChangeAcls(removed=list(map(saved_acl, removed)), added=list(map(saved_acl, added))))


def covers(rule, name):
    return name.startswith(rule.name) if rule.pattern_type is PatternType.PREFIXED else rule.name in (name, "*")


def test_lookups_agree_with_a_search_of_all_rules():
    chance, rules, model = random.Random(1), Acls(), []

    for _ in range(200):
        rule, version, before = chance.choice(RULES), rules.version, list(model)
        if chance.random() < 0.3:
            change(rules, added=[rule])
            model += [rule] * (rule not in model)
        else:
            change(rules, removed=[rule])
            model = [each for each in model if each != rule]

        assert (list(rules.rules), rules.version is version) == (model, model == before)
        assert {name: list(own) for name, own in rules.by_principal.items()} == {
            each.principal: [own for own in model if own.principal == each.principal] for each in model
        }
        for name in ("a", "abc", "c"):
            found = [rule for each in rules.covering(ResourceType.TOPIC, name) for own in each.values() for rule in own]
            assert sorted(found) == sorted(rule for rule in model if covers(rule, name))

    assert run_to_end(loaded_acls(run_to_end(saved_acls(rules)))).rules == rules.rules
    change(rules, removed=RULES)
    assert (rules._by_pattern, rules._prefix_lengths) == ({}, {}), "removed rules take no memory"


def test_a_filter_finds_all_its_rules_and_looks_at_none_of_other_names():
    rules = Acls()
    change(rules, added=[*RULES, Acl.allow("x", "read", group="a")])
    change(rules, added=[Acl.allow("x", "read", topic=f"other-{number}") for number in range(100)])

    kinds = [ResourceType.ANY, ResourceType.TOPIC, ResourceType.GROUP]
    for wanted in starmap(AclFilter, product(kinds, [None, "a", "abc", "*"], PatternType, [None, "User:x", "User:z"])):
        candidates = rules.candidates(wanted)
        assert sorted(filter(wanted.matches, candidates)) == sorted(filter(wanted.matches, rules.rules))
        assert wanted.name is None or not any(rule.name.startswith("other") for rule in candidates)


def test_a_change_is_refused_whole_if_it_adds_too_many_or_an_invalid_rule(monkeypatch):
    monkeypatch.setattr(acls, "MAX_ACLS", 2)
    rules = Acls()
    change(rules, added=RULES[:2] * 2)

    with pytest.raises(PolicyViolation, match="at most 2 ACLs"):
        change(rules, removed=RULES[:1], added=RULES[2:4])
    with pytest.raises(InvalidRequest):
        change_acls(rules, ChangeAcls(removed=[saved_acl(RULES[0])], added=[SavedAcl(resource_type=99)]))
    assert list(rules.rules) == RULES[:2]

    monkeypatch.setattr(acls, "MAX_ACLS", 1)
    change(rules, removed=RULES[:1], added=RULES[:2])
    assert list(rules.rules) == [RULES[1], RULES[0]]

"""Access rules, the usual sets of them, and the filters that select them."""

from itertools import product

import pytest

from walrusmq.protocol.acls import Acl, AclFilter, Operation, PatternType, Permission, ResourceType

RULE = Acl(ResourceType.TOPIC, "or", PatternType.PREFIXED, "User:ann", "::1", Operation.READ, Permission.DENY)
OTHER = Acl(ResourceType.GROUP, "g", PatternType.LITERAL, "User:bob", "*", Operation.WRITE, Permission.ALLOW)


@pytest.mark.parametrize(("make", "permission"), [(Acl.allow, Permission.ALLOW), (Acl.deny, Permission.DENY)])
def test_a_rule_is_about_one_resource_and_the_cluster_has_no_prefixes(make, permission):
    for name in ("topic", "group", "transactional_id"):
        rule = make("ann", "read", **{name: "or"}, prefixed=True, host="::1")
        assert rule == RULE._replace(resource_type=ResourceType[name.upper()], permission=permission)

    assert make("Team:a", 7, cluster=True, prefixed=True) == (4, "kafka-cluster", 3, "Team:a", "*", 7, permission)
    for resources in ({}, {"topic": "t", "group": "g"}):
        with pytest.raises(ValueError, match="exactly one"):
            make("ann", "read", **resources)


def test_an_operation_has_several_spellings_and_any_is_none():
    assert {Operation.parse(text) for text in ("describe-configs", "DescribeConfigs", "DESCRIBE_CONFIGS")} == {10}
    with pytest.raises(ValueError, match="use all, read, write"):
        Operation.parse("any")


def test_the_usual_sets_pass_the_prefix_and_the_host_to_each_rule():
    producer = Acl.producer("ann", topic="t", transactional_id="x", prefixed=True, host="::1")
    consumer = Acl.consumer("ann", topic="t", group="g", prefixed=True, host="::1")

    assert [f"{rule.operation.name} {rule.name}" for rule in producer + consumer] == [
        *("WRITE t", "DESCRIBE t", "CREATE t", "WRITE x", "DESCRIBE x"),
        *("READ t", "DESCRIBE t", "READ g"),
    ]
    assert {(rule.pattern_type, rule.host) for rule in producer + consumer} == {(PatternType.PREFIXED, "::1")}
    assert len(Acl.producer("ann", topic="t")) == 3


def test_a_filter_selects_a_rule_unless_one_of_its_fields_names_something_else():
    for fields in product(*zip(AclFilter(), RULE, OTHER, strict=True)):
        has_other = any(mine == other for mine, other in zip(fields, OTHER, strict=True))
        assert AclFilter(*fields).matches(RULE) != has_other, fields


def test_match_selects_the_rules_that_apply_to_a_name():
    rules = [RULE, Acl.allow("ann", "read", topic="or"), Acl.allow("ann", "read", topic="*")]
    selected = {
        name: [AclFilter(name=name, pattern_type=PatternType.MATCH).matches(rule) for rule in rules]
        for name in (None, "or", "orders", "o")
    }
    assert selected == {None: [True] * 3, "or": [True] * 3, "orders": [True, False, True], "o": [False, False, True]}

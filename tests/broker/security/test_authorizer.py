"""The authorizer's decisions, and the rules in the image."""

import random
from typing import Any

import pytest

from walrusmq import Acl
from walrusmq.broker.metadata import acls
from walrusmq.broker.metadata.acls import ChangeAcls, saved_acl
from walrusmq.broker.metadata.command_encoding import decode_command, encode_command
from walrusmq.broker.metadata.commands import RegisterNode, SetFeatureLevel
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.quotas import Entity, SetQuotas, saved_entity
from walrusmq.broker.security import authorizer
from walrusmq.broker.security.authorizer import Access, Authorizer
from walrusmq.broker.security.dead_letter_acls import refusal_of_topic, would_gain_copies
from walrusmq.protocol.acls import Operation, Permission, ResourceType
from walrusmq.protocol.errors import PolicyViolation, TopicAuthorizationFailed, UnsupportedVersion
from walrusmq.runtime.timing.time_slicer import run_to_end

READ, WRITE, TOPIC = Operation.READ, Operation.WRITE, ResourceType.TOPIC


class World:
    def __init__(self, *rules: Acl, allows_without_acl: bool = False) -> None:
        self.image = ClusterImage()
        self.denials: list[Any] = []
        self.authorizer = Authorizer(self.image, ["User:root"], allows_without_acl, lambda *it: self.denials.append(it))
        self.image.apply(1, RegisterNode(node_id=1))
        self.image.apply(2, SetFeatureLevel(level=4))
        self.change(added=rules)

    def apply(self, command: Any) -> None:
        self.image.apply(self.image.applied_index + 1, decode_command(encode_command(command, 4)))

    def change(self, added: Any = (), removed: Any = ()) -> None:
        self.apply(ChangeAcls(added=list(map(saved_acl, added)), removed=list(map(saved_acl, removed))))

    def of(self, name: str = "a", host: str = "10.0.0.1") -> Access:
        return self.authorizer.access(f"User:{name}", host)


def test_a_super_user_may_do_what_is_denied_to_everybody() -> None:
    world = World(Acl.deny("*", "all", topic="*"), allows_without_acl=True)
    assert [world.of(name).allows(READ, TOPIC, "t") for name in ("root", "a")] == [True, False]


def test_everybody_is_allowed_only_where_no_rule_is_about_the_resource() -> None:
    world = World(Acl.deny("b", "delete", topic="team", prefixed=True), allows_without_acl=True)
    assert [world.of().allows(READ, TOPIC, name) for name in ("tea", "team", "team-a")] == [True, False, False]
    assert world.of().allows(READ, ResourceType.GROUP, "team")


@pytest.mark.parametrize(
    ("pattern", "host", "matches"),
    [
        ("10.0.0.1", "10.0.0.1", True),
        ("10.0.0.1", "10.0.0.10", False),
        ("10.0.0.1", "::ffff:10.0.0.1", True),
        ("0:0:0:0:0:0:0:1", "::1", True),
        ("10.0.0.0/8", "10.9.9.9", True),
        ("10.0.0.0/8", "11.0.0.1", False),
        ("fe80::/10", "fe80::1%eth0", True),
        ("::/0", "10.0.0.1", False),
        ("localhost", "127.0.0.1", False),
    ],
)
def test_hosts_are_compared_as_addresses(pattern: str, host: str, matches: bool) -> None:
    assert World(Acl.allow("a", READ, topic="t", host=pattern)).of(host=host).allows(READ, TOPIC, "t") == matches


@pytest.mark.parametrize(
    ("allowed", "denied", "may_write"),
    [
        ("ab", None, True), ("ab", "ab", False), ("ab", "a+", False), ("ab", "*", False), ("ab", "a", True),
        ("ab+", "ab", True), ("ab+", "abc+", True), ("ab+", "ab+", False), ("*", "h+", True), ("*", "*", False),
    ],
)  # fmt: skip
def test_any_topic_is_writable_unless_each_allowed_one_is_denied(allowed: str, denied: Any, may_write: bool) -> None:
    def resource(text: str) -> dict[str, Any]:
        return {"topic": text.rstrip("+"), "prefixed": text.endswith("+")}

    world = World(Acl.allow("a", WRITE, **resource(allowed)), Acl.allow("b", READ, topic="*"))
    world.change(added=[Acl.deny("a", WRITE, **resource(denied))] if denied else [])
    assert [world.of(name).allows_any(WRITE, TOPIC) for name in "ab"] == [may_write, False]


def test_only_refusals_are_reported_and_their_text_has_no_name() -> None:
    world = World()
    assert not world.of().allows(READ, TOPIC, "secret")
    assert world.denials == []
    with pytest.raises(TopicAuthorizationFailed, match=r"^User:a lacks the right READ on this topic$"):
        world.of().require(READ, TOPIC, "secret")
    assert world.denials == [("User:a", "10.0.0.1", READ, TOPIC, "secret")]


def test_the_index_and_the_cache_agree_with_a_scan_of_all_rules(chance: random.Random) -> None:
    world, rules = World(), set[Acl]()
    names = ["a", "ab", "abc", "b", "*"]
    for _ in range(300):
        make = chance.choice([Acl.allow, Acl.allow, Acl.deny])
        who, what = chance.choice("ab*"), chance.choice([READ, WRITE, Operation.ALL])
        rule = make(who, what, topic=chance.choice(names), prefixed=chance.random() < 0.5)
        if len(rules) > 5:
            rule = chance.choice(sorted(rules))
        world.change(**{"removed" if rule in rules else "added": [rule]})
        rules ^= {rule}
        for name in names:
            verdicts = {
                each.permission
                for each in rules
                if each.covers(name) and each.principal != "User:b" and each.operation is not WRITE
            }
            assert world.of().allows(READ, TOPIC, name) == (verdicts == {Permission.ALLOW}), (name, rules)
    world.change(removed=rules)
    assert not any(value for name, value in vars(world.image.acls).items() if name != "version")


def test_cached_decisions_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(authorizer, "MAX_DECISIONS", 10)
    world = World(Acl.allow("a", READ, topic="t"))
    for number in range(25):
        world.of().allows(READ, TOPIC, str(number))
    world.of().allows(READ, TOPIC, "x" * 30_000)
    assert len(world.authorizer._decisions) == 5


def test_a_snapshot_has_the_rules_and_quotas_and_replaces_cached_decisions() -> None:
    source, follower = World(Acl.allow("a", READ, topic="t", prefixed=True)), World()
    source.apply(SetQuotas(quotas=saved_entity(Entity("", None), {"producer_byte_rate": 5.0})))
    assert not follower.of().allows(READ, TOPIC, "te")
    follower.image.load(source.image.snapshot())
    assert follower.of().allows(READ, TOPIC, "te")
    assert follower.image.quotas == {Entity("", None): {"producer_byte_rate": 5.0}}
    assert follower.image.snapshot() == source.image.snapshot()


def test_too_many_rules_are_refused_as_a_whole(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(acls, "MAX_ACLS", 2)
    world = World()
    with pytest.raises(PolicyViolation):
        world.change(added=Acl.producer("a", topic="t"))
    assert not world.image.acls.rules


def test_rules_need_feature_level_4() -> None:
    with pytest.raises(UnsupportedVersion, match="level 4"):
        encode_command(ChangeAcls(), 3)


def test_a_client_sees_only_what_it_may_describe() -> None:
    world = World(
        Acl.allow("a", READ, topic="t"), Acl.allow("a", READ, group="g"), Acl.allow("b", "describe", cluster=True)
    )
    asked = [{"topic": "t"}, {"group": "g"}, {"topic": "t", "group": "g"}, {"topic": "t", "group": "other"}, {}]
    assert [world.of("a").sees(**each) for each in asked] == [True, True, True, False, False]
    assert [world.of("b").sees(**each) for each in asked] == [False, False, False, False, True]
    assert all(world.of("root").sees(**each) for each in asked)


def test_a_rule_for_a_range_of_hosts_gives_no_way_to_copies_in_dead_letters() -> None:
    def who_gains() -> str | None:
        return run_to_end(would_gain_copies(world.authorizer, world.image.acls, "g", "source", "dead"))

    world = World(
        Acl.allow("a", "alter-configs", group="g", host="10.0.0.0/8"),
        Acl.allow("a", READ, topic="dead", host="10.1.0.0/16"),
    )
    assert who_gains() == "User:a"
    world.change(added=[Acl.allow("a", READ, topic="source")])
    assert who_gains() is None


def test_users_whom_no_rule_names_get_no_way_to_copies_in_dead_letters() -> None:
    def who_gains() -> str | None:
        return run_to_end(would_gain_copies(world.authorizer, world.image.acls, "g", "source", "dead"))

    world = World(Acl.allow("a", READ, topic="source"), allows_without_acl=True)
    assert who_gains() == "User:"

    world.change(added=[Acl.allow("a", READ, topic="dead")])
    assert who_gains() is None


def test_a_decision_holds_only_for_its_own_user_host_operation_and_resource() -> None:
    world = World(Acl.allow("a", READ, topic="t", host="10.0.0.1"))
    assert world.of().allows(READ, TOPIC, "t")

    assert not world.of("b").allows(READ, TOPIC, "t")
    assert not world.of(host="10.0.0.2").allows(READ, TOPIC, "t")
    assert not world.of(host="").allows(READ, TOPIC, "t")
    assert not world.of().allows(WRITE, TOPIC, "t")
    assert not world.of().allows(READ, ResourceType.GROUP, "t")
    assert not world.of().allows(READ, TOPIC, "u")


def test_a_range_may_be_given_by_any_address_in_it() -> None:
    assert World(Acl.allow("a", READ, topic="t", host="10.9.9.9/8")).of().allows(READ, TOPIC, "t")


@pytest.mark.parametrize(
    ("rules", "may_write"),
    [
        ([Acl.allow("a", "all", topic="t")], True),
        ([Acl.allow("*", WRITE, topic="t")], True),
        ([Acl.allow("a", WRITE, topic="t", host="10.0.0.2")], False),
        ([Acl.allow("a", WRITE, transactional_id="t")], False),
        ([Acl.allow("a", READ, topic="t")], False),
        ([Acl.deny("a", WRITE, topic="t")], False),
        ([Acl.allow("a", WRITE, topic="t"), Acl.deny("*", "all", topic="t")], False),
        ([Acl.allow("a", WRITE, topic="t"), Acl.deny("a", READ, topic="t")], True),
        ([Acl.allow("a", WRITE, topic="t", prefixed=True), Acl.deny("a", WRITE, topic="*")], False),
        ([Acl.allow("a", WRITE, topic="t"), Acl.deny("a", WRITE, topic="t"), Acl.allow("a", WRITE, topic="u")], True),
    ],
)
def test_only_the_clients_own_rules_for_writing_make_any_topic_writable(rules: list[Acl], may_write: bool) -> None:
    assert World(*rules).of().allows_any(WRITE, TOPIC) == may_write


def test_some_topic_is_writable_for_a_super_user_and_where_no_rule_is_needed() -> None:
    assert World().of("root").allows_any(WRITE, TOPIC)
    assert World(Acl.deny("a", WRITE, topic="t"), allows_without_acl=True).of().allows_any(WRITE, TOPIC)


def test_a_right_implies_only_the_description_that_it_needs() -> None:
    def implied_by(operation: Operation) -> set[str]:
        bits = World(Acl.allow("a", operation, topic="t")).of().operations(TOPIC, "t")
        return {each.name for each in Operation if bits >> each & 1 and each is not operation}

    for operation in (READ, WRITE, Operation.DELETE, Operation.ALTER):
        assert implied_by(operation) == {"DESCRIBE"}
    assert implied_by(Operation.ALTER_CONFIGS) == {"DESCRIBE_CONFIGS"}
    assert implied_by(Operation.CREATE) == implied_by(Operation.DESCRIBE_CONFIGS) == set()


@pytest.mark.parametrize(
    ("kind", "names"),
    [
        (TOPIC, "READ WRITE CREATE DELETE ALTER DESCRIBE DESCRIBE_CONFIGS ALTER_CONFIGS"),
        (ResourceType.GROUP, "READ DELETE DESCRIBE DESCRIBE_CONFIGS ALTER_CONFIGS"),
        (ResourceType.CLUSTER, "CREATE ALTER DESCRIBE CLUSTER_ACTION DESCRIBE_CONFIGS ALTER_CONFIGS IDEMPOTENT_WRITE"),
        (ResourceType.TRANSACTIONAL_ID, "WRITE DESCRIBE TWO_PHASE_COMMIT"),
    ],
)
def test_a_super_user_has_each_operation_of_a_resource(kind: ResourceType, names: str) -> None:
    assert World().of("root").operations(kind, "x") == sum(1 << Operation[name] for name in names.split())


@pytest.mark.parametrize("operation", ["read", "write", "alter-configs", "describe", "delete"])
def test_a_dead_letter_topic_is_for_those_who_may_read_write_or_configure_it(operation: str) -> None:
    refusal = refusal_of_topic(World(Acl.allow("a", operation, topic="dead")).of(), "dead")
    assert (refusal is None) == (operation in ("read", "write", "alter-configs"))


CONFIGURES, READS_DEAD, READS_SOURCE = (
    {"operation": "alter-configs", "group": "g"},
    {"operation": READ, "topic": "dead"},
    {"operation": READ, "topic": "source"},
)


@pytest.mark.parametrize(
    ("rules", "gainer"),
    [
        ([Acl.allow("a", **CONFIGURES), Acl.allow("*", **READS_DEAD)], "User:a"),
        ([Acl.allow("*", **CONFIGURES), Acl.allow("a", **READS_DEAD)], "User:a"),
        (
            [
                *(Acl.allow("*", **each) for each in (CONFIGURES, READS_DEAD, READS_SOURCE)),
                Acl.deny("a", **READS_SOURCE),
            ],
            "User:a",
        ),
        ([Acl.allow("a", **CONFIGURES), Acl.allow("a", **READS_DEAD, host="10.0.0.1")], "User:a"),
        ([Acl.allow("a", **CONFIGURES), Acl.allow("b", **READS_DEAD)], None),
        ([Acl.allow("a", READ, group="g"), Acl.allow("a", **READS_DEAD)], None),
        ([Acl.allow("root", **CONFIGURES), Acl.allow("root", **READS_DEAD)], None),
    ],
)
def test_any_one_rule_can_name_who_would_gain_copies_in_dead_letters(rules: list[Acl], gainer: str | None) -> None:
    world = World(*rules)
    assert run_to_end(would_gain_copies(world.authorizer, world.image.acls, "g", "source", "dead")) == gainer

"""The cluster's value of a setting follows what its members state, and a forgotten setting deletes nothing."""

from itertools import permutations

import pytest

from walrusmq.broker.assembly.cluster_settings import adopt_settings
from walrusmq.broker.metadata import differences
from walrusmq.broker.metadata.capabilities import CODECS_EXTRA, SCHEMAS_EXTRA
from walrusmq.broker.metadata.command_encoding import encode_command
from walrusmq.broker.metadata.commands import (
    CreateTopic,
    EndSession,
    NamedValue,
    NewPartition,
    RegisterNode,
    ResourceType,
    SetConfigs,
    SetFeatureLevel,
    UnregisterNode,
)
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.own_profile import profile_of
from walrusmq.broker.metadata.profiles import SetProfile
from walrusmq.broker.metadata.refusals import ProtectionMissing
from walrusmq.broker.placement.leaders import willing_nodes
from walrusmq.broker.settings import SETTINGS, Settings
from walrusmq.broker.settings.config_rows import describe_node, select
from walrusmq.broker.settings.scopes import Scope

RETENTION = "log.retention.ms"
OFFSETS_RETENTION = "offsets.retention.minutes"
FOREVER = {RETENTION: "-1"}
HOUR = {RETENTION: "3600000"}
WEEK = {RETENTION: "604800000"}
#: For each setting that deletes or guards data: a value that keeps less, and one that keeps more.
LESS_AND_MORE = {
    RETENTION: ("1000", "-1"),
    "log.retention.bytes": ("1000", "-1"),
    "topic.restore.ms": ("0", "999999999"),
    "log.local.retention.ms": ("0", "-2"),
    "log.local.retention.bytes": ("0", "-2"),
    "log.cleanup.policy": ("compact,delete", "compact"),
    "log.cleaner.delete.retention.ms": ("1", "999999999"),
    "log.cleaner.min.compaction.lag.ms": ("0", "1000"),
    "log.cleaner.max.compaction.lag.ms": ("1", str(2**63 - 1)),
    "log.remote.storage.enable": ("false", "true"),
    "producer.id.expiration.ms": ("1", "999999999"),
    "transactional.id.expiration.ms": ("1", "999999999"),
    "remote.storage.delete.delay.ms": ("0", "999999999"),
    "remote.snapshot.count": ("1", "100"),
    "topic.deletion.protection": ("false", "true"),
    "delete.topic.enable": ("true", "false"),
    "unclean.leader.election.enable": ("true", "false"),
}


class Members:
    """An image with each member's settings. Every command is encoded, and followed by a snapshot."""

    def __init__(self, *given):
        self.image = ClusterImage()
        self.settings = {}
        for node_id, each in enumerate(given, 1):
            self.start(node_id, each)

    def apply(self, command):
        self.image.apply_entry(self.image.applied_index + 1, 1, encode_command(command, self.image.feature_level))
        self.image.load(self.image.snapshot())
        for node_id in self.image.nodes:
            adopt_settings(self.settings[node_id], self.image, node_id)

    def start(self, node_id, given, without=None):
        self.settings[node_id] = Settings.load(given)
        profile = profile_of(self.settings[node_id])
        profile.capabilities = [each for each in profile.capabilities if each.name != without]
        self.apply(RegisterNode(node_id=node_id, profile=profile))

    def upgrade(self, order, level=10):
        self.apply(SetFeatureLevel(level=level))
        for node_id in order:
            self.about(SetProfile, node_id, profile=profile_of(self.settings[node_id]))

    def about(self, kind, node_id, **fields):
        self.apply(kind(node_id=node_id, incarnation=self.image.nodes[node_id].incarnation, **fields))

    def texts(self, name):
        return [self.settings[node_id].text(name) for node_id in self.image.nodes]

    def all_use(self, given):
        return all(set(self.texts(name)) == {text} for name, text in given.items())

    def advice(self, node_id):
        settings = self.settings[node_id]
        found = (
            *differences.of_node(node_id, self.image, settings),
            *differences.unstated_values(node_id, self.image, settings),
        )
        return " ".join(finding.advice for finding in found)


def founded(founder, *others, level=10):
    members = Members(founder)
    members.upgrade([1], level)
    for node_id, given in enumerate(others, 2):
        members.start(node_id, given)
    return members


def test_the_founders_forever_stays_after_its_removal():
    members = founded(FOREVER, {}, {})
    assert members.all_use(FOREVER)
    members.about(UnregisterNode, 1)
    assert members.all_use(FOREVER)


def test_the_founders_hour_applies_to_nodes_that_state_nothing():
    members = founded(HOUR, {}, {})
    assert members.all_use(HOUR)
    assert not members.advice(2)


def test_a_new_nodes_hour_gets_only_a_warning():
    members = founded({}, {}, HOUR)
    assert members.all_use(WEEK)
    assert "start all nodes with log.retention.ms=3600000" in members.advice(3)


def test_a_single_node_keeps_the_forever_that_it_has_forgotten_and_warns_at_each_start():
    members = founded(FOREVER)
    for _ in range(2):
        members.start(1, {})
        assert members.all_use(FOREVER)
        assert "start all nodes with log.retention.ms=604800000" in members.advice(1)


def test_a_single_node_without_its_hour_returns_to_the_default():
    members = founded(HOUR)
    members.start(1, {})
    assert members.all_use(WEEK)
    assert not members.advice(1)


@pytest.mark.parametrize("level", [9, 10])
@pytest.mark.parametrize("order", list(permutations([1, 2, 3])))
@pytest.mark.parametrize(
    ("name", "texts", "expected"),
    [
        (RETENTION, ("1h", "-1", None), "-1"),
        (RETENTION, ("1h", "2h", None), "604800000"),
        (RETENTION, ("1h", "2h", "1h"), "7200000"),
        ("log.cleanup.policy", ("compact,delete", "compact", "compact"), "compact"),
        ("log.cleanup.policy", (None, "compact", None), ""),
        ("num.partitions", ("2", "5", "5"), "2"),
        ("num.partitions", (None, "5", "5"), "1"),
    ],
)
def test_an_upgrade_takes_the_value_that_keeps_most_or_else_the_oldest_members(level, order, name, texts, expected):
    members = Members(*({name: text} if text else {} for text in texts))
    members.upgrade(order, level)
    members.start(4, {})
    assert members.texts(name)[-1] == expected


def test_nodes_keep_their_own_values_at_an_older_level():
    members = Members(FOREVER | {"authorizer": "standard"})
    members.apply(SetFeatureLevel(level=8))
    members.start(2, HOUR)
    assert members.texts(RETENTION) == ["-1", "3600000"]
    assert b"retention" not in members.image.snapshot()


def test_offsets_expire_only_while_a_member_states_a_limit():
    day, week = ({OFFSETS_RETENTION: text} for text in ("1440", "10080"))
    members = founded(day, day, week)
    assert members.all_use(week)

    for node_id in (1, 2, 3):
        members.start(node_id, {})
    assert members.texts(OFFSETS_RETENTION) == [None] * 3


@pytest.mark.parametrize(
    "name", [name for name, setting in SETTINGS.items() if setting.scope is Scope.DATA and name != OFFSETS_RETENTION]
)
@pytest.mark.parametrize("level", [9, 10])
def test_one_member_can_keep_more_but_only_all_can_keep_less(level, name):
    less, more = ({name: text} for text in LESS_AND_MORE[name])
    members = founded(less, less, more, level=level)
    assert members.all_use(more)

    members.about(EndSession, 3)
    members.start(1, less)
    assert members.all_use(more)

    for node_id in (3, 2, 1):
        members.start(node_id, {})
        assert members.all_use(more)

    for node_id in (1, 2, 3):
        assert members.all_use(more)
        members.start(node_id, less)
    assert members.all_use(less)


def test_a_nodes_own_value_applies_if_it_deletes_nothing():
    members = founded({"num.partitions": 3, "broker.rack": "a"}, {"num.partitions": 5}, {})
    assert members.texts("num.partitions") == ["3", "5", "3"]
    assert members.texts("broker.rack") == ["a", None, None]

    members.start(1, {})
    members.start(2, {})
    assert members.all_use({"num.partitions": "1"})


def test_a_value_from_run_time_wins_until_it_is_reset():
    members = founded(FOREVER, HOUR)
    for text, expected in (("3600000", HOUR), (None, FOREVER)):
        members.apply(SetConfigs(resource_type=ResourceType.BROKER, configs=[NamedValue(name=RETENTION, value=text)]))
        assert members.all_use(expected)
        assert bool(members.advice(2)) == (text is None)


def test_the_latest_edit_of_a_value_that_deletes_nothing_reaches_the_silent_nodes():
    members = founded({"num.partitions": 2}, {}, {})
    for node_id, count, expected in ((1, 8, "888"), (2, 5, "855"), (1, 8, "855"), (4, 3, "8553"), (2, None, "8883")):
        members.start(node_id, {"num.partitions": count} if count else {})
        assert members.texts("num.partitions") == list(expected)

        found = [finding.what for finding in differences.differing_values(members.image)]
        assert found == ([] if expected == "888" else ["nodes differ in num.partitions"])


@pytest.mark.parametrize(("name", "differs"), [("num.partitions", False), ("min.insync.replicas", True)])
def test_a_stated_default_is_a_difference_only_if_the_real_default_depends_on_the_cluster(name, differs):
    assert any(differences.differing_values(founded({}, {name: 1}).image)) == differs


def test_a_younger_members_edit_counts_if_the_founder_states_nothing():
    members = founded({}, FOREVER)
    members.start(2, HOUR)
    assert members.all_use(HOUR)


def test_a_node_follows_the_run_time_values_of_another_only_once_its_own_settings_count():
    members = Members({}, {RETENTION: "30d"})
    members.upgrade([1])
    configs = [NamedValue(name=name, value="-1") for name in ("log.retention.bytes", RETENTION)]
    members.apply(SetConfigs(resource_type=ResourceType.BROKER, name="1", configs=configs))
    assert members.texts(RETENTION) == ["-1", "2592000000"]

    members.upgrade([2])
    assert members.all_use(FOREVER)


def test_level_9_keeps_its_rule_which_takes_a_removal_for_an_agreement():
    for level, expected in ((9, HOUR), (10, FOREVER)):
        members = founded(FOREVER, HOUR, level=level)
        members.about(UnregisterNode, 1)
        assert members.all_use(expected)


def test_an_edit_that_level_9_has_ignored_applies_after_the_upgrade_unless_it_deletes():
    members = founded({"num.partitions": 2} | FOREVER, {}, level=9)
    members.start(1, {"num.partitions": 8} | HOUR)
    assert members.texts("num.partitions") == ["8", "2"]

    members.apply(SetFeatureLevel(level=10))
    assert members.all_use({"num.partitions": "8"} | FOREVER)


@pytest.mark.parametrize("name", ["message.max.bytes", "slow.request.ms"])
def test_a_value_for_one_node_that_deletes_nothing_stays_there_and_is_named(name):
    members = founded({name: 5000}, {name: 5000})
    members.apply(SetConfigs(resource_type=ResourceType.BROKER, name="2", configs=[NamedValue(name=name, value="7")]))
    assert members.texts(name) == ["5000", "7"]
    assert not members.advice(1)
    assert members.advice(2) == "to apply the node's value, delete that config of broker 2 with an admin client"


def test_an_overruled_value_is_listed_between_the_clusters_and_the_default():
    rows = describe_node(2, "", founded({}, HOUR).settings[2], ("localhost", 9092))
    (row,) = select(rows, [RETENTION])
    assert [synonym[1:] for synonym in row.synonyms] == [("604800000", 4), ("3600000", 4), ("604800000", 5)]
    assert (row.value, row.source) == ("604800000", 4)


def test_no_secret_reaches_the_metadata():
    secrets = {name: "a-long-made-up-secret" for name, setting in SETTINGS.items() if setting.is_secret}
    assert {SETTINGS[name].scope for name in secrets} == {Scope.NODE}
    assert b"made-up" not in founded(secrets).image.snapshot()


ACLS = {"authorizer": "standard"}
LOGINS = {"listeners": "SASL_PLAINTEXT://:9092"}
LOCAL_TOO = {"listeners": "SASL_PLAINTEXT://:9092,PLAINTEXT://localhost:9192"}
TLS = {"listeners": "SSL://:9092"}


@pytest.mark.parametrize(
    ("protected", "weaker", "named"),
    [
        (ACLS, {}, "authorizer"),
        (ACLS, ACLS | {"allow.everyone.if.no.acl.found": True}, "allow.everyone"),
        (LOGINS, {}, "listeners"),
        (LOGINS, LOCAL_TOO, "listeners"),
        (LOGINS, LOGINS | {"gateway.listen": "9099", "gateway.security.protocol": "PLAINTEXT"}, "listeners"),
        (LOCAL_TOO, {"listeners": "SASL_PLAINTEXT://:9092,PLAINTEXT://:9192"}, "loopback"),
        (TLS, {}, "TLS"),
        (TLS | {"ssl.client.auth": "required"}, TLS, "ssl.client.auth"),
    ],
)
def test_only_a_returning_member_may_lack_a_protection_that_all_have(protected, weaker, named):
    members = founded(protected, protected)
    assert not list(differences.differing_capabilities(members.image))
    with pytest.raises(ProtectionMissing, match=named):
        members.start(3, weaker)
    assert list(members.image.nodes) == [1, 2]

    members.start(2, weaker)
    assert willing_nodes(members.image) == [1, 2]
    assert any(named in finding.what for finding in differences.differing_capabilities(members.image))
    members.start(3, weaker)


@pytest.mark.parametrize(
    ("able", "unable"),
    [
        (LOCAL_TOO, LOGINS),
        (LOGINS, LOGINS | {"sasl.enabled.mechanisms": "PLAIN"}),
        ({"remote.storage.url": "file:///a"}, {}),
        ({"remote.storage.url": "file:///a"}, {"remote.storage.url": "file:///b"}),
    ],
)
def test_a_new_node_leads_only_once_it_has_what_the_cluster_uses(able, unable):
    members = founded(able, unable, unable)
    members.start(2, unable)
    assert willing_nodes(members.image) == [1]

    members.start(2, able)
    assert willing_nodes(members.image) == [1, 2]


@pytest.mark.parametrize(("extra", "topic"), [(CODECS_EXTRA, "table"), (SCHEMAS_EXTRA, "_schemas")])
def test_an_extra_is_needed_only_if_the_cluster_uses_it(extra, topic):
    members = founded({})
    members.start(2, {}, without=extra)
    assert willing_nodes(members.image) == [1, 2]
    members.about(UnregisterNode, 2)

    compacted = [NamedValue(name="cleanup.policy", value="compact")]
    members.apply(CreateTopic(name=topic, partitions=[NewPartition(assigned=[1])], configs=compacted))
    members.start(3, {}, without=extra)
    assert willing_nodes(members.image) == [1]


def test_a_withdrawn_value_that_deletes_nothing_gives_way_to_the_oldest_members():
    members = founded({"num.partitions": 2}, {"num.partitions": 3}, {}, {}, {"num.partitions": 5})
    members.start(3, {"num.partitions": 5})
    members.start(3, {})
    assert members.texts("num.partitions")[3] == "5", "node 5 still states it"

    members.about(UnregisterNode, 5)
    assert members.texts("num.partitions") == ["2", "3", "2", "2"]


def test_another_spelling_of_a_value_is_neither_an_edit_nor_overruled():
    members = founded({"log.cleanup.policy": "compact"}, {"log.cleanup.policy": "compact,delete"})
    members.about(UnregisterNode, 1)
    members.start(2, {"log.cleanup.policy": "delete,compact"})
    assert members.all_use({"log.cleanup.policy": "compact"})

    members = founded({"log.cleanup.policy": "compact,delete"}, {"log.cleanup.policy": "delete,compact"})
    assert not members.advice(1) + members.advice(2)


def test_only_the_step_to_level_10_prefers_the_oldest_member():
    members = founded({"num.partitions": 2}, {}, {})
    members.start(2, {"num.partitions": 5})
    members.apply(SetFeatureLevel(level=10))
    assert members.texts("num.partitions") == ["2", "5", "5"]


def test_a_value_for_all_nodes_ends_a_difference_and_one_for_a_single_node_makes_one():
    members = founded({"message.max.bytes": 5000}, {"message.max.bytes": 6000})
    for resource, text, differs in (("", "7000", False), ("2", "8000", True)):
        configs = [NamedValue(name="message.max.bytes", value=text)]
        members.apply(SetConfigs(resource_type=ResourceType.BROKER, name=resource, configs=configs))
        assert any(differences.differing_values(members.image)) == differs


def test_a_drain_concerns_no_other_node():
    members = founded({}, {})
    configs = [NamedValue(name="node.draining", value="true")]
    members.apply(SetConfigs(resource_type=ResourceType.BROKER, name="2", configs=configs))
    assert members.image.contenders == {}


def test_each_node_reports_a_retention_that_was_set_for_another():
    members = founded({}, {})
    configs = [NamedValue(name=RETENTION, value="-1")]
    members.apply(SetConfigs(resource_type=ResourceType.BROKER, name="2", configs=configs))
    assert members.advice(1) == "to undo that, delete that config of broker 2 with an admin client"
    assert not members.advice(2)


@pytest.mark.parametrize(
    ("former", "now", "is_reported"),
    [(FOREVER, {}, True), (FOREVER, FOREVER, False), ({}, {}, False), (FOREVER, {"log.retention.bytes": 9}, False)],
)
def test_a_lost_limit_is_reported_only_beside_a_value_that_has_stayed_unasked(former, now, is_reported):
    members = founded(former | {"log.retention.bytes": 5000, "num.partitions": 2})
    settings = Settings.load(now)
    for _ in range(2):  # a node registers again after each session
        registration = RegisterNode(node_id=1, run_id=b"2" * 16, profile=profile_of(settings))
        members.image.apply(members.image.applied_index + 1, registration)

    adopt_settings(settings, members.image, 1)
    assert len(list(differences.omissions(1, members.image, settings))) == is_reported


def test_a_value_that_no_live_node_states_is_reported_and_so_is_one_that_a_reset_would_bring_back():
    def reported():
        return [each.what for each in differences.values_without_live_node(2, members.image, members.settings[2])]

    def set_for_all(value):
        members.apply(SetConfigs(resource_type=ResourceType.BROKER, configs=[NamedValue(name=RETENTION, value=value)]))

    members = founded(FOREVER, {})
    assert reported() == []

    members.about(EndSession, 1)
    assert reported() == [f"the cluster has {RETENTION}=-1 only from a node that is down"]

    set_for_all("-1")
    assert reported() == []

    set_for_all("5000")
    assert reported() == [f"a reset of {RETENTION} brings back {RETENTION}=-1, which only a node that is down has (1)"]

    members.about(UnregisterNode, 1)
    assert reported() == [f"a reset of {RETENTION} brings back {RETENTION}=-1, which no node was started with"]


def test_a_node_and_its_cluster_report_the_capability_that_it_lacks():
    members = founded({})
    members.start(2, {}, without="the listener PLAINTEXT")

    (own,) = differences.of_node(2, members.image, members.settings[2])
    (common,) = differences.differing_capabilities(members.image)
    assert own.what == "node 2 gets no partitions to lead, because it lacks the listener PLAINTEXT"
    assert common.what == "nodes differ in the listener PLAINTEXT, which these lack: 2"

    members.start(2, {})
    assert members.advice(2) == ""
    assert list(differences.differing_capabilities(members.image)) == []

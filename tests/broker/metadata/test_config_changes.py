"""Planning config changes: the resulting commands, and Kafka's error codes for invalid ones."""

import pytest
from support.metadata.handler_fakes import FakeNode

from walrusmq.broker.metadata.commands import CreateTopic, NamedValue, NewPartition, ResourceType, SetConfigs
from walrusmq.broker.metadata.config_changes import Alteration, Change, ConfigPlanner, Operation, check_change_total
from walrusmq.broker.metadata.topics import MAX_RECORDS_PER_REQUEST
from walrusmq.broker.settings import SETTINGS, Settings
from walrusmq.protocol.errors import ErrorCode, KafkaError, PolicyViolation

TOPIC, NODE = ResourceType.TOPIC, ResourceType.BROKER
SET, DELETE, APPEND, SUBTRACT = Operation


class Planning:
    """Node 1, with a topic ``t`` that overrides retention.ms."""

    def __init__(self, **given: str) -> None:
        self.node = FakeNode()
        self.settings = Settings.load({name.replace("_", "."): text for name, text in given.items()})
        own = [NamedValue(name="retention.ms", value="5000")]
        self.node.apply(
            CreateTopic(topic_id=bytes(15) + b"t", name="t", partitions=[NewPartition(assigned=[1])], configs=own)
        )

    def apply(self, command: SetConfigs) -> None:
        """Apply a command as a node would."""
        self.node.apply(command)
        configs = self.node.image.node_configs
        self.settings.change(configs.get("", {}), configs.get("1", {}))

    def plan(self, kind: int, name: str, *changes: tuple[str, int, str | None], whole: bool = False) -> SetConfigs:
        planner = ConfigPlanner(self.node.image, self.settings, 1)
        return planner.plan(Alteration(kind, name, [Change(*change) for change in changes], whole))

    def changed(self, kind: int, name: str, *changes: tuple[str, int, str | None], whole: bool = False) -> dict:  # type: ignore[type-arg]
        return {each.name: each.value for each in self.plan(kind, name, *changes, whole=whole).configs}

    def code(self, kind: int, name: str, *changes: tuple[str, int, str | None]) -> tuple[ErrorCode, str]:
        with pytest.raises(KafkaError) as caught:
            self.plan(kind, name, *changes)
        return caught.value.code, str(caught.value)


def test_configs_are_set_and_deleted_in_one_command() -> None:
    command = Planning().plan(TOPIC, "t", ("segment.ms", SET, "70000"), ("retention.ms", DELETE, None))
    assert (command.resource_type, command.name) == (TOPIC, "t")
    assert [(each.name, each.value) for each in command.configs] == [("retention.ms", None), ("segment.ms", "70000")]


@pytest.mark.parametrize("name", ["segment.ms", "no.such.config"])
def test_deleting_an_unset_config_does_nothing(name: str) -> None:
    assert Planning().changed(TOPIC, "t", (name, DELETE, None)) == {}


def test_a_replacement_deletes_what_it_doesnt_name() -> None:
    planning = Planning()
    assert planning.changed(TOPIC, "t", ("segment.ms", SET, "70000"), whole=True) == {
        "segment.ms": "70000",
        "retention.ms": None,
    }
    assert planning.changed(TOPIC, "t", whole=True) == {"retention.ms": None}
    assert planning.changed(TOPIC, "t", ("retention.ms", SET, "6"), whole=True) == {"retention.ms": "6"}


@pytest.mark.parametrize(("kind", "name"), [(TOPIC, "cleanup.policy"), (NODE, "log.cleanup.policy")])
def test_append_and_subtract_edit_the_current_list_without_duplicates(kind: int, name: str) -> None:
    """The list may end up empty: a topic without a policy keeps all its records."""
    planning = Planning()
    resource = "t" if kind == TOPIC else "1"
    for operation, words, expected in (
        (APPEND, "delete", "delete"),
        (SUBTRACT, "compact", "delete"),
        (APPEND, "compact", "delete,compact"),
        (APPEND, " compact , delete ", "delete,compact"),
        (SUBTRACT, "delete", "compact"),
        (SUBTRACT, "compact", ""),
        (SUBTRACT, "delete", ""),
        (APPEND, "compact", "compact"),
    ):
        command = planning.plan(kind, resource, (name, operation, words))
        assert {each.name: each.value for each in command.configs} == {name: expected}
        planning.apply(command)


def test_appending_to_a_node_list_starts_from_its_current_value() -> None:
    planning = Planning(log_cleanup_policy="compact")
    assert planning.changed(NODE, "", ("log.cleanup.policy", APPEND, "delete")) == {
        "log.cleanup.policy": "compact,delete"
    }


@pytest.mark.parametrize(
    "given",
    [
        {},
        {"log_cleaner_max_compaction_lag_ms": "40"},
    ],
)
def test_topic_configs_are_validated_together_with_the_nodes_defaults(given: dict[str, str]) -> None:
    planning = Planning(**given)
    least, most = ("min.compaction.lag.ms", SET, "50"), ("max.compaction.lag.ms", SET, "40")
    assert planning.code(TOPIC, "t", least, most)[0] is ErrorCode.INVALID_CONFIG
    if given:
        assert planning.code(TOPIC, "t", least)[0] is ErrorCode.INVALID_CONFIG
        return
    planning.apply(planning.plan(TOPIC, "t", least))
    assert planning.code(TOPIC, "t", most)[0] is ErrorCode.INVALID_CONFIG
    assert planning.changed(TOPIC, "t", most, whole=True), "replaced values no longer count"


@pytest.mark.parametrize(
    ("topic", "change", "code"),
    [
        ("t", ("retention.ms", SET, "x"), ErrorCode.INVALID_CONFIG),
        ("t", ("retention", SET, "1"), ErrorCode.INVALID_CONFIG),
        ("t", ("remote.storage.enable", SET, "true"), ErrorCode.INVALID_CONFIG),
        ("t", ("retention.ms", APPEND, "5"), ErrorCode.INVALID_CONFIG),
        ("t", ("no.such", APPEND, "5"), ErrorCode.INVALID_CONFIG),
        ("t", ("cleanup.policy", APPEND, "nix"), ErrorCode.INVALID_CONFIG),
        ("t", ("cleanup.policy", APPEND, ""), ErrorCode.INVALID_CONFIG),
        ("t", ("retention.ms", SET, None), ErrorCode.INVALID_REQUEST),
        ("t", ("cleanup.policy", APPEND, None), ErrorCode.INVALID_REQUEST),
        ("t", ("retention.ms", 9, "5"), ErrorCode.INVALID_REQUEST),
        ("t", ("retention.ms", -1, "5"), ErrorCode.INVALID_REQUEST),
        ("none", ("retention.ms", SET, "5"), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        ("none", ("retention.ms", SET, "x"), ErrorCode.INVALID_CONFIG),
        ("a b", ("retention.ms", SET, "5"), ErrorCode.INVALID_TOPIC_EXCEPTION),
        ("", ("retention.ms", SET, "5"), ErrorCode.INVALID_REQUEST),
    ],
)
def test_an_invalid_topic_change_gets_kafkas_code_and_names_the_config(
    topic: str, change: tuple[str, int, str | None], code: ErrorCode
) -> None:
    got, message = Planning().code(TOPIC, topic, change)
    assert got is code
    if topic == "t":
        assert change[0] in message


def test_a_config_that_is_named_twice_is_refused() -> None:
    changes = (("retention.ms", DELETE, None), ("retention.ms", SET, "6"))
    assert Planning().code(TOPIC, "t", *changes)[0] is ErrorCode.INVALID_REQUEST


@pytest.mark.parametrize("kind", [0, 1, 3, 8, 77])
def test_resources_without_configs_are_refused(kind: int) -> None:
    assert Planning().code(kind, "1", ("a", SET, "1"))[0] is ErrorCode.INVALID_REQUEST


@pytest.mark.parametrize(("named", "stored"), [("1", "1"), ("01", "1"), ("", "")])
def test_node_changes_are_stored_by_id_and_cluster_changes_under_an_empty_name(named: str, stored: str) -> None:
    command = Planning().plan(NODE, named, ("log.retention.ms", SET, "600000"))
    assert (command.resource_type, command.name) == (NODE, stored)


@pytest.mark.parametrize("name", [name for name in sorted(SETTINGS) if not Settings.load({}).can_change(name, "1")])
def test_a_read_only_setting_cannot_be_set_and_deleting_it_does_nothing(name: str) -> None:
    code, message = Planning().code(NODE, "1", (name, SET, "1"))
    assert code is ErrorCode.INVALID_REQUEST
    assert name in message
    assert Planning().changed(NODE, "1", (name, DELETE, None)) == {}


@pytest.mark.parametrize(
    ("node", "change", "code"),
    [
        ("1", ("message.max.bytes", SET, "x"), ErrorCode.INVALID_REQUEST),
        ("", ("message.max.bytes", SET, "x"), ErrorCode.INVALID_REQUEST),
        ("1", ("message.max.bytes", SET, None), ErrorCode.INVALID_REQUEST),
        ("1", ("log.retention.ms", SET, "0"), ErrorCode.INVALID_REQUEST),
        ("1", ("message.max.bytes", APPEND, "5"), ErrorCode.INVALID_CONFIG),
        ("1", ("no.such", SET, "5"), ErrorCode.INVALID_REQUEST),
        ("1", ("log.cleanup.policy", SET, "compacted"), ErrorCode.INVALID_REQUEST),
        ("1", ("log.cleanup.policy", APPEND, "compacted"), ErrorCode.INVALID_REQUEST),
        ("1", ("log.cleanup.policy", SET, "delete,"), ErrorCode.INVALID_REQUEST),
        ("1", ("num.io.threads", SET, "0"), ErrorCode.INVALID_REQUEST),
        ("1", ("max.connections", SET, "0"), ErrorCode.INVALID_REQUEST),
        ("99", ("message.max.bytes", SET, "5"), ErrorCode.INVALID_REQUEST),
        ("abc", ("message.max.bytes", SET, "5"), ErrorCode.INVALID_REQUEST),
    ],
)
def test_an_invalid_node_change_gets_kafkas_code(
    node: str, change: tuple[str, int, str | None], code: ErrorCode
) -> None:
    assert Planning().code(NODE, node, change)[0] is code


def test_the_number_of_changes_per_request_is_limited() -> None:
    change = Change("retention.ms", SET, "1")
    check_change_total([Alteration(TOPIC, "t", [change] * (MAX_RECORDS_PER_REQUEST - 1))])
    with pytest.raises(PolicyViolation):
        check_change_total([Alteration(TOPIC, "t", [change] * MAX_RECORDS_PER_REQUEST)])

"""DeleteTopics: by name, by id, and what can't be deleted."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.metadata.handler_fakes import FakeNode, answer
from support.nodes.embedded import Wire, running_node
from support.wire.raw_client import RawClient

from walrusmq.broker.handlers.delete_topics import delete_topics
from walrusmq.broker.metadata.commands import CreateTopic, NewPartition
from walrusmq.broker.metadata.topics import SCHEMAS_TOPIC
from walrusmq.cli import main
from walrusmq.client import Admin, BrokerError
from walrusmq.protocol.errors import ErrorCode, UnknownTopicId
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest, DeleteTopicState
from walrusmq.protocol.primitives import ZERO_UUID
from walrusmq.testing import Broker

NOBODY = bytes(15) + b"\7"


def topic_id(name: str) -> bytes:
    return name.encode().rjust(16, b"_")


def with_topics(*names: str) -> FakeNode:
    node = FakeNode()
    for name in names:
        node.apply(CreateTopic(topic_id=topic_id(name), name=name, partitions=[NewPartition(assigned=[1])]))
    return node


def delete(node: FakeNode, *states: DeleteTopicState, timeout_ms: int = 5000) -> list[Any]:
    response = answer(delete_topics, DeleteTopicsRequest(topics=list(states), timeout_ms=timeout_ms), node, 6)
    return [(result.name, result.topic_id, result.error_code) for result in response.responses]


def by_name(name: str) -> DeleteTopicState:
    return DeleteTopicState(name=name)


def by_id(id_: bytes) -> DeleteTopicState:
    return DeleteTopicState(topic_id=id_)


@pytest.mark.parametrize("version", range(1, 6))
def test_topics_are_deleted_by_name_up_to_version_5(version: int) -> None:
    node = with_topics("a", "b")
    request = DeleteTopicsRequest(topic_names=["a", "none"], timeout_ms=5000)
    response = answer(delete_topics, request, node, version)
    assert [(result.name, result.error_code) for result in response.responses] == [("a", 0), ("none", 3)]
    assert list(node.image.topics_by_name) == ["b"]
    if version == 5:
        assert response.responses[0].error_message is None
        assert response.responses[1].error_message


def test_deleting_by_name_or_id_returns_both() -> None:
    node = with_topics("a", "b", "c")
    assert delete(node, by_name("a"), by_id(topic_id("c"))) == [
        ("a", topic_id("a"), 0),
        ("c", topic_id("c"), 0),
    ]
    assert list(node.image.topics_by_name) == ["b"]


def test_unknown_names_and_unknown_ids_get_different_errors() -> None:
    assert delete(FakeNode(), by_name("none"), by_name("a b"), by_name(""), by_id(NOBODY)) == [
        ("none", ZERO_UUID, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        ("a b", ZERO_UUID, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        ("", ZERO_UUID, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        (None, NOBODY, ErrorCode.UNKNOWN_TOPIC_ID),
    ]


def test_each_entry_needs_either_a_name_or_an_id() -> None:
    node = with_topics("a")
    both = DeleteTopicState(name="a", topic_id=topic_id("a"))
    assert delete(node, both, DeleteTopicState(), DeleteTopicState()) == [
        ("a", topic_id("a"), ErrorCode.INVALID_REQUEST),
        (None, ZERO_UUID, ErrorCode.INVALID_REQUEST),
        (None, ZERO_UUID, ErrorCode.INVALID_REQUEST),
    ]
    assert not node.proposed


def test_a_duplicate_topic_is_rejected_once() -> None:
    node = with_topics("a", "b", "c")
    assert delete(node, by_name("a"), by_id(topic_id("b")), by_name("a"), by_id(topic_id("b"))) == [
        ("a", ZERO_UUID, ErrorCode.INVALID_REQUEST),
        (None, topic_id("b"), ErrorCode.INVALID_REQUEST),
    ]
    assert delete(node, by_name("c"), by_id(topic_id("c"))) == [("c", topic_id("c"), ErrorCode.INVALID_REQUEST)]
    assert not node.proposed


def test_one_failing_topic_does_not_affect_the_others() -> None:
    node = with_topics("a", "b")
    node.refusals = [UnknownTopicId("somebody was faster")]
    assert delete(node, by_name("a"), by_name("none"), by_name("b")) == [
        ("a", topic_id("a"), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        ("none", ZERO_UUID, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        ("b", topic_id("b"), 0),
    ]


@pytest.mark.parametrize("timeout_ms", [0, -1])
def test_nothing_is_deleted_without_a_positive_timeout(timeout_ms: int) -> None:
    node = with_topics("a")
    assert delete(node, by_name("a"), timeout_ms=timeout_ms) == [("a", ZERO_UUID, ErrorCode.REQUEST_TIMED_OUT)]
    assert not node.proposed


def test_invalid_entries_are_rejected_even_without_a_positive_timeout() -> None:
    node = with_topics("a")
    assert delete(node, by_name("a"), by_name("a"), DeleteTopicState(), timeout_ms=0) == [
        (None, ZERO_UUID, ErrorCode.INVALID_REQUEST),
        ("a", ZERO_UUID, ErrorCode.INVALID_REQUEST),
    ]
    assert delete(node, by_name("a"), by_name("a"), by_name("none"), timeout_ms=0) == [
        ("a", ZERO_UUID, ErrorCode.REQUEST_TIMED_OUT),
        ("a", ZERO_UUID, ErrorCode.REQUEST_TIMED_OUT),
        ("none", ZERO_UUID, ErrorCode.REQUEST_TIMED_OUT),
    ]


def test_an_empty_request_gets_an_empty_response() -> None:
    assert delete(FakeNode()) == []


def test_no_topic_is_deleted_while_deletion_is_disabled(capsys: pytest.CaptureFixture[str]) -> None:
    with Broker(delete_topic_enable=False) as broker, RawClient(broker.bootstrap_servers) as client:
        broker.send("t", "x")
        for version, code in ((2, ErrorCode.INVALID_REQUEST), (3, ErrorCode.TOPIC_DELETION_DISABLED)):
            response = client.ask(DeleteTopicsRequest(topic_names=["t"], timeout_ms=5000), version)
            assert response.responses[0].error_code == code
        assert main(["topics", "delete", "t", "--yes", "-b", broker.bootstrap_servers]) == 1
        assert "delete.topic.enable=false" in capsys.readouterr().err
        assert len(broker.records("t")) == 1
        assert main(["bench", "--records", "10", "-b", broker.bootstrap_servers]) == 0
        assert "can't be deleted here" in capsys.readouterr().err


@pytest.mark.parametrize("is_default", [False, True])
async def test_a_protected_topic_is_deleted_only_after_its_protection_is_lifted(
    tmp_path: Path, is_default: bool
) -> None:
    async with (
        running_node(tmp_path, topic_deletion_protection=is_default) as node,
        Admin(node.bootstrap_servers) as admin,
    ):
        await admin.create_topic("t", configs={} if is_default else {"walrus.deletion.protection": "true"})
        with pytest.raises(BrokerError, match="t is protected"):
            await admin.delete_topic("t")
        async with await Wire.to(node) as wire:
            request = DeleteTopicsRequest(topics=[by_id(node.image.topics_by_name["t"].id)], timeout_ms=5000)
            assert (await wire.ask(request, 6)).responses[0].error_code == ErrorCode.TOPIC_DELETION_DISABLED
        await admin.alter_configs("t", {"walrus.deletion.protection": "false"})
        await admin.delete_topic("t")
        assert await admin.list_topics() == []


@pytest.mark.parametrize(
    ("partitions", "is_reserved", "code"), [(1, True, ErrorCode.INVALID_REQUEST), (2, True, 0), (1, False, 0)]
)
def test_the_registrys_topic_is_spared_unless_it_is_unusable(partitions: int, is_reserved: bool, code: int) -> None:
    node = with_topics("other")
    node.led = SimpleNamespace(is_reserved=lambda _: is_reserved)
    node.apply(CreateTopic(topic_id=NOBODY, name=SCHEMAS_TOPIC, partitions=[NewPartition(assigned=[1])] * partitions))

    assert [result[2] for result in delete(node, by_name("other"), by_id(NOBODY))] == [0, code]

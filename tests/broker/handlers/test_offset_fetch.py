"""No client may take a coordinator's error for a group without offsets: it would skip or repeat records."""

import pytest
from aiokafka import AIOKafkaConsumer, TopicPartition
from support.metadata.handler_fakes import FakeConnection, FakeContext
from support.nodes.embedded import Wire, batch_of, create_topic, produce, running_node
from support.wire.group_members import commit, loaded, make_coordinator

from walrusmq.broker.gateway import by_name
from walrusmq.broker.gateway.link import NoResponse
from walrusmq.broker.handlers.offset_fetch import response_or_close
from walrusmq.broker.server.handling import CLOSE_CONNECTION
from walrusmq.protocol.errors import CoordinatorLoadInProgress, ErrorCode, NotCoordinator
from walrusmq.protocol.messages.offset_fetch import (
    OffsetFetchRequest,
    OffsetFetchRequestTopic,
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
)

SETTINGS = {"offsets_topic_num_partitions": 1, "gateway_listen": "127.0.0.1:0"}


@pytest.mark.parametrize("address", ["listen_address", "gateway_address"])
@pytest.mark.parametrize("error", [CoordinatorLoadInProgress, NotCoordinator])
async def test_aiokafka_keeps_its_offset_while_the_coordinator_changes(tmp_path, monkeypatch, error, address) -> None:
    async with running_node(tmp_path, **SETTINGS) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", 1)
        await wire.ask(produce("t", batch_of(b"a", b"b", b"c")), 9)
        await make_coordinator(wire)
        await loaded(node)
        assert await commit(wire, "g", 1) == 0

        errors = [error("the coordinator is changing")]
        find_group = node.coordinator.group

        def fail_once(group_id: str):
            if errors:
                raise errors.pop()
            return find_group(group_id)

        monkeypatch.setattr(node.coordinator, "group", fail_once)
        bootstrap = "{}:{}".format(*getattr(node, address))
        async with AIOKafkaConsumer(bootstrap_servers=bootstrap, group_id="g", enable_auto_commit=False) as consumer:
            consumer.assign([TopicPartition("t", 0)])
            assert await consumer.position(TopicPartition("t", 0)) == 1
        assert not errors


@pytest.mark.parametrize("source", ["a node", "a node behind a gateway", "a gateway"])
async def test_versions_up_to_3_have_the_groups_error_in_each_partition(tmp_path, monkeypatch, source) -> None:
    async def lose(*_):
        return NoResponse("the node is down", was_sent=False)

    if source == "a gateway":
        monkeypatch.setattr(by_name, "ask_coordinator", lose)
    connect = Wire.to if source == "a node" else Wire.through
    request = OffsetFetchRequest(group_id="g", topics=[OffsetFetchRequestTopic(name="t", partition_indexes=[0, 1])])

    async with running_node(tmp_path, **SETTINGS) as node, await connect(node) as wire:
        for version in range(1, 8):
            response = await wire.ask(request, version)
            codes = [part.error_code for topic in response.topics for part in topic.partitions]
            assert codes == ([ErrorCode.NOT_COORDINATOR] * 2 if version <= 3 else [])
            assert response.error_code == (ErrorCode.NOT_COORDINATOR if version >= 2 else 0)


@pytest.mark.parametrize("has_groups", [False, True])
@pytest.mark.parametrize(
    ("code", "is_librdkafka", "sign_of_consumer", "closes"),
    [
        (ErrorCode.NOT_COORDINATOR, True, "require_stable", True),
        (ErrorCode.COORDINATOR_NOT_AVAILABLE, True, "membership", True),
        (ErrorCode.NOT_COORDINATOR, True, None, False),
        (ErrorCode.NOT_COORDINATOR, False, "membership", False),
        (ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, True, "membership", False),
    ],
)
def test_only_a_librdkafka_consumer_is_disconnected_in_place_of_being_sent_elsewhere(
    has_groups, code, is_librdkafka, sign_of_consumer, closes
) -> None:
    context = FakeContext(None, 7 + has_groups, FakeConnection(is_librdkafka=is_librdkafka))
    if sign_of_consumer == "membership":
        context.connection.activity.note_group("g")
    request = OffsetFetchRequest(require_stable=sign_of_consumer == "require_stable")
    fields = {"groups": [OffsetFetchResponseGroup(error_code=code)]} if has_groups else {"error_code": code}
    response = OffsetFetchResponse(**fields)

    assert response_or_close(request, response, context) is (CLOSE_CONNECTION if closes else response)

"""ListConfigResources: the topics and nodes, by type."""

import pytest
from support.metadata.handler_fakes import FakeNode, answer

from walrusmq.broker.handlers.list_config_resources import list_config_resources
from walrusmq.broker.metadata.commands import CreateTopic, NewPartition
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.list_config_resources import ListConfigResourcesRequest, ListConfigResourcesResponse

TOPIC, NODE, LOGGER, METRICS, GROUP = 2, 4, 8, 16, 32


def ask(types: list[int], version: int = 1) -> ListConfigResourcesResponse:
    node = FakeNode()
    node.apply(CreateTopic(topic_id=bytes(15) + b"t", name="t", partitions=[NewPartition(assigned=[1])]))
    response: ListConfigResourcesResponse = answer(
        list_config_resources, ListConfigResourcesRequest(resource_types=types), node, version
    )
    return response


@pytest.mark.parametrize(
    ("types", "listed"),
    [
        ([], [(NODE, "1"), (TOPIC, "t")]),
        ([TOPIC], [(TOPIC, "t")]),
        ([TOPIC, TOPIC], [(TOPIC, "t")]),
        ([NODE, TOPIC], [(NODE, "1"), (TOPIC, "t")]),
        ([LOGGER], []),
        ([METRICS], []),
        ([GROUP], []),
    ],
)
def test_resources_of_the_requested_types_are_listed(types: list[int], listed: list[tuple[int, str]]) -> None:
    response = ask(types)
    assert response.error_code == 0
    assert [(each.resource_type, each.resource_name) for each in response.config_resources] == listed


@pytest.mark.parametrize("types", [[0], [99], [TOPIC, 99]])
def test_an_unknown_type_is_rejected(types: list[int]) -> None:
    response = ask(types)
    assert (response.error_code, response.config_resources) == (ErrorCode.UNSUPPORTED_VERSION, [])


def test_version_0_lists_no_client_metrics_subscriptions() -> None:
    response = ask([], version=0)
    assert (response.error_code, response.config_resources) == (0, [])

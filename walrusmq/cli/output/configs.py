"""Asks for the settings of a topic or a node, and says where each value comes from."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin
    from walrusmq.protocol.messages.describe_configs import DescribeConfigsResourceResult

OF_TOPIC = "set for this topic"
SET_FOR_ALL = "node set"
OF_BROKER = "broker setting"
"""The node has started with the value, or takes it from its cluster."""
DEFAULT = "default"
SOURCES = {1: OF_TOPIC, 2: "set for this node", 3: SET_FOR_ALL, 4: OF_BROKER, 5: DEFAULT}
"""By Kafka's numbers (KIP-226)."""


def source_text(source: int) -> str:
    """A config's source in words."""
    return SOURCES.get(source, "unknown source")


async def described_configs(
    admin: Admin, kind: int, name: str, asked: int | None = None
) -> list[DescribeConfigsResourceResult]:
    """The configs of a resource with their sources, from the node ``asked`` or from any. Raises a ClientError."""
    from walrusmq.client.configs import describe_request
    from walrusmq.client.errors import check, the_one

    request = describe_request(kind, name)
    request.include_documentation = False
    request.include_synonyms = True

    what = f"the settings of {name}"
    result = the_one((await admin.ask(request, node=asked)).results, what)
    check(result.error_code, what, result.error_message)
    return list(result.configs)

"""Finds the topics that a group's members subscribe to. Assignments wouldn't do, since a rebalance withdraws them."""

from typing import Any

from walrusmq.client.admin.descriptions import CONSUMER_PROTOCOLS
from walrusmq.client.errors import check, the_one
from walrusmq.protocol.member_data import try_decode_common_fields
from walrusmq.protocol.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from walrusmq.protocol.messages.consumer_protocol import ConsumerProtocolSubscription
from walrusmq.protocol.messages.describe_groups import DescribeGroupsRequest


async def subscribed_topics(admin: Any, group: str, protocol: str | None) -> set[str] | None:
    """The topics of a group with this protocol, or None if its coordinator doesn't tell now. Raises a ClientError."""
    if protocol == "consumer":
        return _of_consumer_group(await _describe(admin, group, ConsumerGroupDescribeRequest(group_ids=[group])))

    if protocol in (None, "classic"):
        return _of_classic_group(await _describe(admin, group, DescribeGroupsRequest(groups=[group])))

    return None


async def _describe(admin: Any, group: str, request: Any) -> Any:
    response = await admin._cluster.ask_coordinator(
        group, request, lambda answer: [described.error_code for described in answer.groups]
    )
    described = the_one(response.groups, f"group {group}")
    check(described.error_code, f"group {group}", described.error_message)
    return described


def _of_consumer_group(described: Any) -> set[str] | None:
    topics: set[str] = set()
    for member in described.members:
        # What a pattern matches shows only in the assignment.
        if member.subscribed_topic_regex and described.group_state != "Stable":
            return None

        topics.update(member.subscribed_topic_names)
        topics.update(assigned.topic_name for assigned in member.target_assignment.topic_partitions)

    return topics


def _of_classic_group(described: Any) -> set[str] | None:
    topics: set[str] = set()
    if described.protocol_type not in CONSUMER_PROTOCOLS:
        return topics

    for member in described.members:
        subscription = try_decode_common_fields(ConsumerProtocolSubscription, member.member_metadata)
        if subscription is None:  # as during a rebalance
            return None
        topics.update(subscription.topics)

    return topics

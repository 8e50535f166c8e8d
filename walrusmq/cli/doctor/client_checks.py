"""Gathers the evidence about applications for ``walrusmq doctor`` from nodes of version 0.6, which make no findings."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from walrusmq.cli.output.explanations import explained
from walrusmq.client.errors import BrokerError, ClientError
from walrusmq.findings.applications import MAX_STUCK_GROUPS, StuckGroup, about_applications
from walrusmq.findings.finding import Finding, warning
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.clients import ClientQuery, ClientReport

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin
    from walrusmq.client.metadata import TopicPartition

TOPICS_AT_ONCE = 16


async def check_applications(admin: Admin) -> list[Finding]:
    """What is wrong with the cluster's producers and groups. Empty for a broker that can't tell."""
    from walrusmq.client.admin.activity import ask_about_clients, serving_nodes

    try:
        nodes = await serving_nodes(admin)
        reports = [await ask_about_clients(admin, ClientQuery(node_id=node, troubles=True)) for node in nodes]
        stuck = await _stuck_groups(admin, reports)
    except ClientError as error:
        if isinstance(error, BrokerError) and error.code is ErrorCode.UNSUPPORTED_VERSION:
            return []
        return [warning("producers and groups weren't checked", explained(error))]

    return about_applications(reports, stuck, lags=[])


async def _stuck_groups(admin: Admin, reports: list[ClientReport]) -> list[StuckGroup]:
    offsets: dict[str, dict[TopicPartition, int]] = {}
    for report in reports:
        offsets |= await _stuck_offsets(admin, report)

    clients = {name: await _owner(admin, name, min(offsets[name])) for name in sorted(offsets)[:MAX_STUCK_GROUPS]}
    return [StuckGroup(name, offsets[name], clients.get(name, ""), is_growing=True) for name in offsets]


async def _stuck_offsets(admin: Admin, report: ClientReport) -> dict[str, dict[TopicPartition, int]]:
    """The unmoved offsets, by group, that have had an unread record for all that time, and get more records."""
    from walrusmq.client.metadata import TopicPartition

    room = asyncio.Semaphore(TOPICS_AT_ONCE)

    async def ends_back_then(topic: str) -> dict[TopicPartition, int]:
        """Where the partitions that have grown since then ended."""
        async with room:
            try:
                then = await admin.find_offsets(topic, report.unmoved_since_ms, isolation_level="read_committed")
                now = await admin.find_offsets(topic, isolation_level="read_committed")
            except BrokerError as error:
                if error.code is not ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                    raise
                return {}  # it has just been deleted
        return {where: end for where, end in then.items() if end < now.get(where, end)}

    found = await asyncio.gather(*map(ends_back_then, {unmoved.topic for unmoved in report.unmoved}))
    ends = {where: end for of_topic in found for where, end in of_topic.items()}
    stuck: dict[str, dict[TopicPartition, int]] = {}
    for unmoved in report.unmoved:
        offsets = {
            TopicPartition(unmoved.topic, index): at for index, at in zip(unmoved.indexes, unmoved.offsets, strict=True)
        }
        if spans := {where: (at, ends[where]) for where, at in offsets.items() if at < ends.get(where, at)}:
            for where, records in (await admin.count_records(spans)).items():  # markers alone are no lag
                if records:
                    stuck.setdefault(unmoved.group_id, {})[where] = offsets[where]
    return stuck


async def _owner(admin: Admin, group: str, where: TopicPartition) -> str:
    members = (await admin.describe_group(group)).members
    if not members:
        return ""

    owner = next((member for member in members if where in member.partitions), members[0])
    return f"{owner.client_id} at {owner.host.removeprefix('/')}"

"""Gathers the evidence about applications for ``walrusmq doctor`` from nodes of version 0.6, which make no findings."""

from __future__ import annotations

import asyncio
from itertools import groupby
from typing import TYPE_CHECKING

from walrusmq.cli.output.explanations import explained
from walrusmq.client.errors import BrokerError, ClientError
from walrusmq.findings.applications import MAX_STUCK_GROUPS, about_applications
from walrusmq.findings.finding import Finding, warning
from walrusmq.findings.stuck_groups import Backlog, StuckGroup, find_stuck_groups, list_suspects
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
    backlogs = [backlog for report in reports for backlog in await _find_growing_backlogs(admin, report)]
    stuck = sorted(find_stuck_groups(backlogs), key=lambda found: found.group)

    for place, found in enumerate(stuck[:MAX_STUCK_GROUPS]):  # these nodes don't report the owners
        stuck[place] = found._replace(client=await _owner(admin, found.group, min(found.offsets)))
    return stuck


async def _find_growing_backlogs(admin: Admin, report: ClientReport) -> list[Backlog]:
    """The backlogs with records from before and after the time in the report. These nodes know only timestamps."""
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
    behind = (each for each in list_suspects([report]) if each.offset < ends.get(each.where, each.offset))

    backlogs = []
    for _, of_group in groupby(behind, key=lambda suspect: suspect.reported):
        suspects = list(of_group)
        counts = await admin.count_records({each.where: (each.offset, ends[each.where]) for each in suspects})
        backlogs += [
            Backlog(suspect, is_growing=True)
            for suspect in suspects
            if counts[suspect.where]  # markers alone are no lag
        ]
    return backlogs


async def _owner(admin: Admin, group: str, where: TopicPartition) -> str:
    members = (await admin.describe_group(group)).members
    if not members:
        return ""

    owner = next((member for member in members if where in member.partitions), members[0])
    return f"{owner.client_id} at {owner.host.removeprefix('/')}"

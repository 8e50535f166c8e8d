"""The checks of ``walrusmq doctor`` that are about applications. They warn only of what the requests prove."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.cli.commands import count
from walrusmq.cli.explanations import explained
from walrusmq.cli.moments import duration_text
from walrusmq.client.errors import BrokerError, ClientError
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.clients import ClientQuery, ClientReport

if TYPE_CHECKING:
    from walrusmq.client.admin import Admin
    from walrusmq.client.metadata import TopicPartition

MAX_STUCK_GROUPS = 20
"""How many stuck groups are named. The rest are counted."""
MAX_NAMED_PARTITIONS = 3
TOPICS_AT_ONCE = 16


class Concern(NamedTuple):
    """A warning."""

    what: str
    advice: str


async def client_concerns(admin: Admin) -> list[Concern]:
    """What is wrong with the cluster's producers and groups. Empty for a broker that can't tell."""
    from walrusmq.client.admin_clients import ask_about_clients, serving_nodes

    concerns: list[Concern] = []
    try:
        nodes = await serving_nodes(admin)
        reports = [await ask_about_clients(admin, ClientQuery(node_id=node, troubles=True)) for node in nodes]
        concerns += [*one_record_producers(reports), *_restless_groups(reports)]
        concerns += await _stuck_groups(admin, reports)
    except ClientError as error:
        if not (isinstance(error, BrokerError) and error.code is ErrorCode.UNSUPPORTED_VERSION):
            concerns.append(Concern("producers and groups weren't checked", explained(error)))
    return concerns


def one_record_producers(reports: list[ClientReport], topic: str | None = None) -> Iterator[Concern]:
    """The programs that make a new producer for each record, of all topics or of one."""
    found = {(each.principal, each.host, each.topic): each for it in reports for each in it.one_record_producers}
    for program, each in found.items():
        if topic not in (None, each.topic):
            continue
        total = sum(
            other.connections
            for report in reports
            for other in report.one_record_producers
            if (other.principal, other.host, other.topic) == program
        )
        yield Concern(
            f"client {each.client_id} of {each.principal} at {each.host} makes a new producer for each record: "
            f"{total:,} connections in the last minute wrote one record each to {each.topic}",
            "make one producer when the program starts, and share it. Each new one must connect and ask for metadata",
        )


def _restless_groups(reports: list[ClientReport]) -> Iterator[Concern]:
    for each in (group for report in reports for group in report.restless_groups):
        yield Concern(
            f"group {each.group_id} rebalances all the time: a member came and went {each.rounds:,} times in "
            f"{duration_text(each.during_ms / 1000)}. Last, {each.cause}",
            "a consumer may fail at the same record, or take too long between polls. `walrusmq groups describe` shows "
            "the causes, and each partition's offset",
        )


async def _stuck_groups(admin: Admin, reports: list[ClientReport]) -> list[Concern]:
    stuck: dict[str, dict[TopicPartition, int]] = {}
    for report in reports:
        stuck |= await _stuck_offsets(admin, report)
    concerns = [await _stuck_group(admin, name, stuck[name]) for name in sorted(stuck)[:MAX_STUCK_GROUPS]]
    if len(stuck) > MAX_STUCK_GROUPS:
        what = f"{count(len(stuck) - MAX_STUCK_GROUPS, 'more group')} haven't moved while their lag grows"
        concerns.append(Concern(what, "`walrusmq groups list` shows how far each is behind"))
    if left_out := sum(report.groups_left_out for report in reports):
        what = f"{count(left_out, 'group')} weren't checked for progress, because there are too many offsets"
        concerns.append(Concern(what, "`walrusmq groups list` shows how far each is behind"))
    return concerns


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

    found = await asyncio.gather(*map(ends_back_then, {each.topic for each in report.unmoved}))
    ends = {where: end for of_topic in found for where, end in of_topic.items()}
    stuck: dict[str, dict[TopicPartition, int]] = {}
    for each in report.unmoved:
        offsets = {TopicPartition(each.topic, index): at for index, at in zip(each.indexes, each.offsets, strict=True)}
        if spans := {where: (at, ends[where]) for where, at in offsets.items() if at < ends.get(where, at)}:
            for where, records in (await admin.count_records(spans)).items():  # markers alone are no lag
                if records:
                    stuck.setdefault(each.group_id, {})[where] = offsets[where]
    return stuck


async def _stuck_group(admin: Admin, name: str, offsets: dict[TopicPartition, int]) -> Concern:
    named = sorted(offsets)[:MAX_NAMED_PARTITIONS]
    places = ", ".join(f"{where} at offset {offsets[where]}" for where in named)
    more = f" and {len(offsets) - len(named):,} more" if len(offsets) > len(named) else ""
    members = (await admin.describe_group(name)).members
    owner = next((each for each in members if named[0] in each.partitions), members[0] if members else None)
    who = "" if owner is None else f". Its client is {owner.client_id} at {owner.host.removeprefix('/')}"
    return Concern(
        f"group {name} has members, but hasn't moved for a minute while its lag grows: {places}{more}{who}",
        stuck_advice(offsets),
    )


def stuck_advice(offsets: dict[TopicPartition, int]) -> str:
    """What to do about unmoved offsets. One bad record stops all of its consumer's partitions, so none is guessed."""
    (topic, index), offset = next(iter(offsets.items())) if len(offsets) == 1 else (("TOPIC", "N"), "OFFSET")
    return (
        "it may only be slow, so read its log first. If it fails at one record, "
        f"`walrusmq consume {topic} --partition {index} --offset {offset} --max 1` shows a partition's next, and "
        f"`walrusmq groups reset GROUP --topic {topic} --partition {index} --by 1 --live` skips that for good"
    )

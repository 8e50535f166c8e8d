"""``kafka-get-offsets``: prints where partitions begin or end, or were at a time."""

import re
from collections import defaultdict
from collections.abc import Container
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.cli.kafka_tools.clients import connect_admin
from walrusmq.cli.kafka_tools.flags import MAX_INT, Flags, Refused, parse_number, tool, warn
from walrusmq.cli.kafka_tools.java import ToolError, compile_topic_filter, explain, print_line
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.admin import kafka_details
from walrusmq.client.errors import BrokerError
from walrusmq.client.metadata import TopicPartition

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin

FLAGS = {
    "--topic REGEX": "The topics. Default: all.",
    "--partitions N,...": "The partitions. Default: all.",
    "--topic-partitions RULE,...": "Topics with partitions, such as orders:0,logs:2-5. A range excludes its end.",
    "--time TIME": "latest (-1, the default), earliest (-2), max-timestamp (-3), or ms since 1970.",
    "--offsets 1": "How many offsets to print for each partition. Old scripts give it.",
    "--exclude-internal-topics": "Leave out internal topics.",
}
TIMES = {
    "latest": -1,
    "earliest": -2,
    "max-timestamp": -3,
    "earliest-local": -4,
    "latest-tiered": -5,
    "earliest-pending-upload": -6,
}
ALL_PARTITIONS = range(MAX_INT)

_RULE = re.compile(r"([^:]*)(?::(?:([0-9]{1,9})?|([0-9]{1,9})?-([0-9]{1,9})?))?")


class Rule(NamedTuple):
    """Selects some partitions of some topics."""

    topics: re.Pattern[str]
    partitions: Container[int]


@tool("kafka-get-offsets", FLAGS, {"--broker-list": "--bootstrap-server"})
async def kafka_get_offsets(flags: Flags) -> None:
    """Print the offsets of partitions, as Kafka's tool does."""
    flags.require("--bootstrap-server")
    flags.forbid_with("--topic-partitions", "--topic", "--partitions")
    if flags.text("--offsets") not in (None, "1"):
        raise Refused("--offsets can only be 1")

    time = flags.text("--time") or "latest"
    if time not in TIMES and not re.fullmatch(r"-[1-6]|[0-9]{1,18}", time):
        raise Refused(f"--time takes ms since 1970, or one of {', '.join(TIMES)}, not {time!r}")

    timestamp = TIMES.get(time) or int(time)
    excludes_internal = flags.has("--exclude-internal-topics")
    try:
        rules = _parse_rules(flags)
    except ToolError as error:
        raise Refused(str(error)) from None

    async with connect_admin(flags) as admin:
        leaders = {
            TopicPartition(name, found.partition): found.leader
            for name, topic in (await kafka_details.list_all_topics(admin)).items()
            if not (excludes_internal and topic.is_internal)
            for found in topic.partitions
            if any(found.partition in rule.partitions and rule.topics.fullmatch(name) for rule in rules)
        }
        if not leaders:
            raise Failed("no partition matches")
        offsets = await _find_offsets(admin, leaders, timestamp)

    flags.has_failed = len(offsets) < len(leaders)
    for where in sorted(offsets, key=lambda where: f"{where.topic}-{where.partition}"):
        if offsets[where] >= 0:
            print_line(f"{where.topic}:{where.partition}:{offsets[where]}")


def _parse_rules(flags: Flags) -> list[Rule]:
    if (text := flags.text("--topic-partitions")) is not None:
        return [_parse_rule(part) for part in text.rstrip(",").split(",")]

    topics = flags.text("--topic")
    numbers = flags.text("--partitions")
    partitions = {parse_number("--partitions", part) for part in numbers.split(",")} if numbers else ALL_PARTITIONS
    return [Rule(compile_topic_filter(".*" if topics is None else topics), partitions)]


def _parse_rule(text: str) -> Rule:
    if (match := _RULE.fullmatch(text)) is None:
        raise Refused(f"--topic-partitions takes rules such as orders, orders:0 or orders:2-5, not {text!r}")

    topics, only, first, end = match.groups()
    partitions = {int(only)} if only else range(int(first or 0), int(end or MAX_INT))
    return Rule(compile_topic_filter(topics or ".*"), partitions)


async def _find_offsets(admin: Admin, leaders: dict[TopicPartition, int], timestamp: int) -> dict[TopicPartition, int]:
    """The answers of the leaders. -1 means that there is no such offset, where `Admin.find_offsets` gives the end."""
    by_leader = defaultdict(list)
    for where, leader in leaders.items():
        by_leader[leader].append(where)
    for where in by_leader.pop(-1, ()):
        warn(f"skipping {where}: it has no leader")

    offsets = {}
    for leader, partitions in by_leader.items():
        for where, answer in (await kafka_details.list_offsets(admin, partitions, timestamp, node=leader)).items():
            offset = await _ask_again(admin, where, timestamp) if isinstance(answer, BrokerError) else answer
            if isinstance(offset, BrokerError):
                warn(f"skipping {where}: {explain(offset)}")
            else:
                offsets[where] = offset
    return offsets


async def _ask_again(admin: Admin, where: TopicPartition, timestamp: int) -> int | BrokerError:
    """Ask for one partition, whose leader may be moving."""
    try:
        await admin.find_offsets(where.topic, partitions=[where.partition])  # this waits for a leader that answers
        return (await kafka_details.list_offsets(admin, [where], timestamp, leader=where))[where]
    except BrokerError as error:
        return error

"""``kafka-consumer-groups --reset-offsets``: works out a group's new offsets, commits them, and prints them."""

import csv
import datetime
import io
import re
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from walrusmq.cli.groups.reset_places import Offsets, Places
from walrusmq.cli.kafka_tools.flags import MAX_LONG, Flags, Refused, parse_number, warn
from walrusmq.cli.kafka_tools.java import ToolError, format_exception, in_map_order, print_line
from walrusmq.cli.parsing.commands import listed
from walrusmq.cli.parsing.doubts import Doubts
from walrusmq.client.admin import kafka_details
from walrusmq.client.errors import BrokerError
from walrusmq.client.metadata import TopicPartition
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.topic_partition import by_topic
from walrusmq.runtime.text.iso_durations import parse_iso_duration_ms
from walrusmq.runtime.text.saved_text import UnreadableText, expand_path, read_text
from walrusmq.runtime.timing import clocks

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin, GroupDescription

SCENARIOS = {
    "--to-earliest": "Reset to the first record.",
    "--to-latest": "Reset to the end.",
    "--to-current": "Keep the offsets. Where there is none, reset to the end.",
    "--to-offset N": "Reset to this offset.",
    "--shift-by N": "Move by this many offsets. It may be negative.",
    "--to-datetime TIME": "Reset to a time, such as 2025-01-31T08:00:00.000. Without a zone, it is UTC.",
    "--by-duration DURATION": "Reset to some time ago, such as PT1H30M.",
    "--from-file FILE": "Reset to the offsets in a CSV file.",
}

_DATETIME = re.compile(r"(?a)\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.(\d{1,3}))?(?:Z|[+-]\d\d(?::?\d\d)?)?")


def print_error(message: str) -> None:
    """Print an error where Kafka's tool does: on standard output."""
    print_line(f"\nError: {message}")


def width_of(cells: Iterable[str], least: int = 15) -> int:
    """The width of a column."""
    return max([least, *map(len, cells)])


def format_row(cells: Sequence[object], widths: Sequence[int]) -> str:
    """A line of a table."""
    return " ".join(str(cell).ljust(width) for cell, width in zip(cells, widths, strict=False))


def parse_partitions(text: str) -> list[TopicPartition]:
    """Read ``orders:0,1``."""
    topic, _, numbers = text.partition(":")
    return [TopicPartition(topic, parse_number(f"--topic {topic}:", number, 0)) for number in numbers.split(",")]


async def describe_consumer_group(admin: Admin, name: str) -> GroupDescription:
    """Describe a group. Raises BrokerError if there is none, and ToolError if it is a share group."""
    if not name:  # `Admin` would say that it doesn't exist, and a reset would then create it
        await kafka_details.fetch_full_description(admin, name)  # raises the broker's own error
        raise BrokerError(ErrorCode.INVALID_GROUP_ID, "describing a group")

    try:
        group = await admin.describe_group(name)
    except BrokerError as error:
        if error.code is not ErrorCode.GROUP_ID_NOT_FOUND:
            raise
        raise BrokerError(error.code, error.what, f"Group {name} not found.") from None

    if group.protocol == "share":
        raise ToolError(f"Group {name} is not a consumer group.")
    return group


async def reset_groups(admin: Admin, flags: Flags, groups: list[str]) -> None:
    """Reset those of the groups that have no members, and print the new offsets."""
    scenario = flags.choose(*(usage.split()[0] for usage in SCENARIOS))
    if scenario != "--from-file":
        flags.choose("--topic", "--all-topics")  # given both, Kafka would reset all topics
    is_executed = flags.has("--execute")
    if not is_executed and not flags.has("--dry-run"):
        warn("nothing is changed without --execute")

    doubts = Doubts(yes=flags.has("--yes"))
    plans: dict[str, Offsets] = {}
    for group in in_map_order(groups):
        is_inactive = await _is_inactive(admin, group)
        flags.has_failed |= not is_inactive
        plans[group] = await _plan(admin, flags, group, scenario, doubts) if is_inactive else {}

    if is_executed:
        doubts.settle("Reset the offsets anyway?")
        for group in filter(plans.get, plans):
            await admin.reset_group(group, plans[group])

    rows = [(group, *where, plan[where]) for group, plan in plans.items() for where in in_map_order(plan)]
    if flags.has("--export"):
        text = io.StringIO()
        has_one_group = len(flags.texts("--group")) == 1
        csv.writer(text, lineterminator="\n").writerows(row[1:] if has_one_group else row for row in rows)
        print_line(text.getvalue())
        return

    print_line()
    widths = (width_of(plans), width_of(row[1] for row in rows), 10, 0)
    for row in [("GROUP", "TOPIC", "PARTITION", "NEW-OFFSET"), *rows] if plans else ():
        print_line(format_row(row, widths))


async def _is_inactive(admin: Admin, group: str) -> bool:
    try:
        state = (await describe_consumer_group(admin, group)).state
    except BrokerError as error:
        if error.code is not ErrorCode.GROUP_ID_NOT_FOUND:
            raise ToolError(f"java.util.concurrent.ExecutionException: {format_exception(error)}") from None
        return True

    if state != "Empty":
        print_error(
            f"Assignments can only be reset if the group '{group}' is inactive, but the current state is {state}."
        )
    return state == "Empty"


async def _plan(admin: Admin, flags: Flags, group: str, scenario: str, doubts: Doubts) -> Offsets:
    """The new offsets of a group."""
    if scenario == "--from-file":
        wanted = _read_plan(flags, group)
        places = await Places.find(admin, by_topic(wanted))
        offsets = _keep_in_range(places, wanted)
        await _warn_of_skips(places, group, {where: at for where, at in offsets.items() if at < wanted[where]}, doubts)
        return offsets

    partitions = await _select_partitions(admin, flags, group)
    if scenario in ("--to-current", "--shift-by"):
        return await _plan_from_committed(admin, flags, group, scenario, partitions)

    places = await Places.find(admin, by_topic(partitions))
    is_beyond = False
    if scenario == "--to-offset":
        number = flags.number(scenario, -MAX_LONG, MAX_LONG) or 0
        offsets = _keep_in_range(places, dict.fromkeys(partitions, number))
        is_beyond = number > max(offsets.values(), default=0)
    elif scenario in ("--to-datetime", "--by-duration"):
        time_ms = _parse_time_ms(scenario, flags.text(scenario) or "")
        offsets = await places.at(max(time_ms, 0))
        is_beyond = time_ms >= clocks.wall_ms() + 1000
        for topic, index in in_map_order(where for where in partitions if offsets[where] >= places.ends[where]):
            print_line(f"\nWarn: Partition {index} from topic {topic} is empty. Falling back to latest known offset.")
    else:
        offsets = await places.at(scenario.removeprefix("--to-"))

    offsets = {where: offsets[where] for where in partitions}
    await _warn_of_skips(places, group, offsets if is_beyond else {}, doubts)
    return offsets


async def _plan_from_committed(
    admin: Admin, flags: Flags, group: str, scenario: str, partitions: list[TopicPartition]
) -> Offsets:
    committed = await admin.group_offsets(group)
    missing = [where for where in partitions if where not in committed]
    if scenario == "--to-current":
        committed |= (await Places.find(admin, by_topic(missing))).ends
        return {where: committed[where] for where in partitions}

    if missing:
        raise Refused(f"{missing[0]} can't be shifted, since group {group} has no offset for it")
    shift = flags.number(scenario, -MAX_LONG, MAX_LONG) or 0
    places = await Places.find(admin, by_topic(partitions))
    return _keep_in_range(places, {where: committed[where] + shift for where in partitions})


def _keep_in_range(places: Places, wanted: Offsets) -> Offsets:
    offsets = places.nearest(wanted)
    for where, offset in offsets.items():
        if offset != wanted[where]:
            warn(f"{where} has no offset {wanted[where]}, so it gets {offset}")
    return offsets


async def _warn_of_skips(places: Places, group: str, ends: Offsets, doubts: Doubts) -> None:
    """``ends`` has the partitions whose end stands in for a place beyond it."""
    if ends and (skipped := places.skipped(await places.admin.group_offsets(group), ends)):
        doubts.add(
            f"the place is beyond the end of {listed(skipped)}, so group {group} skips all unread records there: "
            "use --to-latest for that"
        )


async def _select_partitions(admin: Admin, flags: Flags, group: str) -> list[TopicPartition]:
    if flags.has("--all-topics"):
        return list(await admin.group_offsets(group))

    partitions = []
    missing = []
    for text in flags.texts("--topic"):
        (topic,) = await admin.describe_topics(text.partition(":")[0])
        present = [TopicPartition(topic.name, found.partition) for found in topic.partitions]
        named = parse_partitions(text) if ":" in text else present
        partitions += named
        missing += [f"{topic.name}-{where.partition}" for where in named if where.partition >= len(present)]

    if missing:
        raise ToolError(f'The partitions "{",".join(missing)}" do not exist')
    return partitions


def _parse_time_ms(flag: str, text: str) -> int:
    if flag == "--by-duration":
        if (duration_ms := parse_iso_duration_ms(text)) is None:
            raise ToolError("Text cannot be parsed to a Duration")
        return clocks.wall_ms() - duration_ms

    problem = ToolError(f"{flag} takes a time such as 2025-01-31T08:00:00.000, not {text!r}")
    if (match := _DATETIME.fullmatch(text)) is None:
        raise problem
    if match[1]:
        text = text.replace(f".{match[1]}", f".{match[1]:0>3}")  # Java reads .5 as 5 ms

    try:
        moment = datetime.datetime.fromisoformat(text)
    except ValueError:
        raise problem from None
    return round(moment.replace(tzinfo=moment.tzinfo or datetime.UTC).timestamp() * 1000)


def _read_plan(flags: Flags, group: str) -> Offsets:
    """A group's offsets in a file. A row is ``topic,partition,offset``, or has the group before that."""
    path = flags.text("--from-file") or ""
    try:
        rows = list(csv.reader(read_text(expand_path(path)).splitlines()))
    except (OSError, UnreadableText, csv.Error) as error:
        raise ToolError(f"can't read {path}: {error.strerror if isinstance(error, OSError) else error}") from None

    plan = {}
    for number, row in enumerate(rows, 1):
        cells = [cell.strip() for cell in row]
        if len(cells) == 3 and len(flags.texts("--group")) == 1:
            cells.insert(0, group)
        if cells and (len(cells) != 4 or not re.fullmatch(r"[0-9]{1,9},-?[0-9]{1,18}", ",".join(cells[2:]))):
            raise ToolError(f"line {number} of {path} isn't group,topic,partition,offset")
        if cells and cells[0] == group:
            plan[TopicPartition(cells[1], int(cells[2]))] = int(cells[3])

    if not plan:
        flags.has_failed = True
        print_error(f"No reset plan for group {group} found.")
    return plan

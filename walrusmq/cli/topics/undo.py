"""The work of ``walrusmq topics restore`` and ``erase``: choose among the restore points, and put them into words."""

from collections.abc import Iterator, Sequence
from copy import copy
from datetime import UTC, datetime
from operator import attrgetter
from typing import Any

from walrusmq.cli.output.tables import show_table
from walrusmq.cli.parsing.commands import Failed, in_brokers_words, show_result, tell
from walrusmq.client.admin import DeletedRecords, RestorableTopic, RestorePoints
from walrusmq.client.admin.admin import Admin
from walrusmq.client.errors import BrokerError, ClientError
from walrusmq.findings.wording import command
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.runtime.text.plurals import counted

SAME_PURGE_MS = 60_000
"""A purge asks one leader after another. The partitions' deletions within this time count as one."""
MAX_SHOWN_PARTITIONS = 10
LAST_SHOWN_MS = 253_370_764_800_000
"""The start of the year 9999."""


def _taken_name(topic: RestorableTopic, name: str) -> str:
    if name != topic.name:
        return f"there is a topic {name} already: choose another name"

    at = ("--at", _exactly(topic.deleted_ms))
    beside = command("topics restore", name, *at, "--as", f"{name}-restored")
    return (
        f"there is a new topic {name}, perhaps because a producer has created it. To keep both, run {beside}. "
        f"To get the name back, stop its clients, delete it, and run {command('topics restore', name, *at)}"
    )


async def find_points(admin: Admin, name: str) -> RestorePoints:
    """What can be restored under a name, or under any if that is empty. Raises Failed."""
    with in_brokers_words():
        return await admin.list_restore_points(name)


def choose(found: RestorePoints, name: str, at_ms: int | None) -> RestorableTopic:
    """The topic with the records that return: all deleted since ``at_ms``, or else the last deletion. Raises Failed."""
    if not found.topics:
        why = found.why_none or "`walrusmq topics restore` lists what can be restored"
        raise Failed(f"{name} has no restore point: {why}")

    if at_ms is None:
        topic = max(found.topics, key=_last_deletion_ms)
        return _with_only(topic, [] if topic.deleted_ms else _last_deletion(topic.records))

    # The topic that had the name at that time is the first that was deleted afterwards, or else the present one.
    later = [topic for topic in found.topics if not 0 < topic.deleted_ms < at_ms]
    for topic in sorted(later, key=lambda topic: (not topic.deleted_ms, topic.deleted_ms)):
        records = [deleted for deleted in topic.records if deleted.deleted_ms >= at_ms]
        if topic.deleted_ms or records:
            return _with_only(topic, records)
    last = _moment(max(map(_last_deletion_ms, found.topics)))
    raise Failed(f"{name} has no restore point since {_moment(at_ms)}: its last is from {last}")


def _with_only(topic: RestorableTopic, records: list[DeletedRecords]) -> RestorableTopic:
    chosen = copy(topic)
    chosen.records = records
    return chosen


def _last_deletion_ms(topic: RestorableTopic) -> int:
    return topic.deleted_ms or max(deleted.deleted_ms for deleted in topic.records)


def _last_deletion(records: Sequence[DeletedRecords]) -> list[DeletedRecords]:
    """All that one lowered retention has deleted, or each partition's part of the last purge."""
    last = max(records, key=attrgetter("deleted_ms"))
    alike = [deleted for deleted in records if deleted.cause == last.cause]
    if last.cause:
        return alike

    newest = {deleted.partition: deleted for deleted in alike}
    return [deleted for deleted in newest.values() if last.deleted_ms - deleted.deleted_ms <= SAME_PURGE_MS]


def _deletions(records: Sequence[DeletedRecords]) -> Iterator[list[DeletedRecords]]:
    """A topic's points by deletion, newest first."""
    while records:
        yield (last := _last_deletion(records))
        taken = set(map(id, last))
        records = [deleted for deleted in records if id(deleted) not in taken]


def show_points(found: RestorePoints, as_json: bool) -> None:
    """Print a line for each deletion, newest first."""
    points = [_with_only(topic, []) for topic in found.topics if topic.deleted_ms]
    points += [
        RestorableTopic(name=topic.name, records=some) for topic in found.topics for some in _deletions(topic.records)
    ]
    points.sort(key=_last_deletion_ms, reverse=True)

    if as_json:
        for point in points:
            show_result(
                as_json, as_object(point) | {"deleted_ms": _last_deletion_ms(point), "until_ms": _until_ms(point)}, ""
            )
    elif points:
        rows = [[each.name, _moment(_last_deletion_ms(each)), _moment(_until_ms(each)), _what(each)] for each in points]
        show_table(["TOPIC", "DELETED", "UNTIL", "WHAT"], rows)
    else:
        tell(f"Nothing can be restored{f': {found.why_none}' if found.why_none else ''}.", err=True)


def _until_ms(topic: RestorableTopic) -> int:
    return topic.until_ms if topic.deleted_ms else min(deleted.until_ms for deleted in topic.records)


def _what(topic: RestorableTopic) -> str:
    if topic.deleted_ms:
        return f"the topic, with {counted(topic.partition_count, 'partition')}"
    offsets = counted(sum(deleted.end_offset - deleted.first_offset for deleted in topic.records), "offset")
    return f"{offsets}, by {'a lowered retention' if topic.records[0].cause else 'a purge'}"


def _spans(topic: RestorableTopic) -> dict[int, tuple[int, int]]:
    """The first and the end offset of the topic's points, by partition."""
    spans: dict[int, tuple[int, int]] = {}
    for deleted in topic.records:
        first, end = spans.get(deleted.partition, (deleted.first_offset, deleted.end_offset))
        spans[deleted.partition] = min(first, deleted.first_offset), max(end, deleted.end_offset)
    return dict(sorted(spans.items()))


def as_object(topic: RestorableTopic) -> dict[str, Any]:
    """For ``--json``."""
    spans = [{"partition": at, "first_offset": first, "end_offset": end} for at, (first, end) in _spans(topic).items()]
    return {"topic": topic.name, "whole_topic": bool(topic.deleted_ms), "partitions": spans}


def plan_lines(topic: RestorableTopic, name: str) -> Iterator[str]:
    """What a restore would do."""
    if topic.deleted_ms:
        renamed = "" if name == topic.name else f" as {name}"
        yield (
            f"{topic.name}, deleted at {_moment(topic.deleted_ms)}, returns{renamed} with "
            f"{counted(topic.partition_count, 'partition')}, its settings and its groups' offsets."
        )

    spans = list(_spans(topic).items())
    for index, (first, end) in spans[:MAX_SHOWN_PARTITIONS]:
        yield f"{name}-{index} gets offsets {first} to {end - 1} back."
    if others := len(spans[MAX_SHOWN_PARTITIONS:]):
        yield f"The same goes for {counted(others, 'more partition')}."
    if spans:
        yield "Newer records stay. Groups keep their offsets: one that has skipped these records needs a reset."


def limit_lines(found: RestorePoints, chosen: RestorableTopic, name: str) -> Iterator[str]:
    """For a restore by time: the partitions whose oldest point returns, though records were deleted before it."""
    oldest = _spans(next(topic for topic in found.topics if topic.topic_id == chosen.topic_id))
    limits = [(index, first) for index, (first, _) in _spans(chosen).items() if 0 < first == oldest[index][0]]
    for index, first in limits[:MAX_SHOWN_PARTITIONS]:
        yield (
            f"{name}-{index} can only be restored from offset {first} on. "
            "What was deleted before that has no restore point."
        )
    if others := len(limits[MAX_SHOWN_PARTITIONS:]):
        yield f"There is such a limit in {counted(others, 'more partition')}."


async def restore(admin: Admin, topic: RestorableTopic, name: str, *, validate_only: bool) -> None:
    """Raises Failed."""
    with in_brokers_words():
        try:
            await admin.restore_topic(topic, name=name, validate_only=validate_only)
        except BrokerError as error:
            if error.code is ErrorCode.TOPIC_ALREADY_EXISTS:
                raise Failed(_taken_name(topic, name)) from None
            raise


async def erase(admin: Admin, name: str, *, validate_only: bool) -> list[RestorableTopic]:
    """End a name's restore points, and return them. Raises Failed."""
    with in_brokers_words():
        return await admin.erase_restore_points(name, validate_only=validate_only)


async def erase_if_kept(admin: Admin, name: str) -> None:
    """Like `erase`, on any broker."""
    with in_brokers_words():
        try:
            await admin.erase_restore_points(name)
        except BrokerError as error:
            if error.code is not ErrorCode.UNSUPPORTED_VERSION:
                raise


async def _find_if_told(admin: Admin, name: str) -> RestorePoints | None:
    """None if the broker has no restore points, or doesn't show them to this user. Raises a ClientError."""
    try:
        return await admin.list_restore_points(name)
    except BrokerError:
        return None


async def refuse_if_restorable(admin: Admin, name: str) -> None:
    """For a name without a topic, on any broker: raise Failed if a deleted topic of that name is still kept."""
    found = await _find_if_told(admin, name)
    if found is not None and any(topic.name == name for topic in found.topics):
        raise Failed(f"{name} is deleted already. To make that final, run {command('topics erase', name)}")


async def tell_how_to_undo(admin: Admin, topic_id: bytes, name: str, starts: dict[int, int] | None = None) -> None:
    """Say until when a topic's deletion can be undone, or a purge that has led to these first offsets."""
    try:
        found = await _find_if_told(admin, name)
    except ClientError as error:
        tell(f"It isn't known whether this can be undone: {error}", err=True)
        return
    if found is None:
        return

    own = [topic for topic in found.topics if topic.topic_id == topic_id]
    if starts is None:
        untils = [topic.until_ms for topic in own if topic.deleted_ms]
    else:
        untils = [
            each.until_ms for topic in own for each in topic.records if starts.get(each.partition) == each.end_offset
        ]

    if len(untils) == (1 if starts is None else len(starts)):
        tell(f"To undo this until {_moment(min(untils))}, run {command('topics restore', name)}.", err=True)
    else:
        why = found.why_none or f"{name} isn't stored, has walrus.restore.ms=0, or is on a full disk"
        tell(f"{'Part of this' if untils else 'This'} can't be undone: {why}.", err=True)


def _local(time_ms: int) -> datetime:
    return datetime.fromtimestamp(min(time_ms, LAST_SHOWN_MS) // 1000, UTC).astimezone()


def _moment(time_ms: int) -> str:
    return f"{_local(time_ms):%Y-%m-%d %H:%M:%S %z}"


def _exactly(time_ms: int) -> str:
    """For ``--at``."""
    return _local(time_ms).replace(microsecond=time_ms % 1000 * 1000).isoformat(timespec="milliseconds")

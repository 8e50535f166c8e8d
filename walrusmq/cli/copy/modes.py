"""Decides how a topic's records get their offsets, before ``walrusmq copy`` writes any of them."""

import re
from collections.abc import Collection, Mapping
from enum import Enum, auto

from walrusmq.cli.copy.job import Job
from walrusmq.cli.copy.sides import Log, Side, tolerating
from walrusmq.cli.copy.waypoints import Waypoint
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.admin.descriptions import TopicDescription
from walrusmq.client.metadata import TopicPartition
from walrusmq.protocol.error_codes import ErrorCode

FIRST_RELEASE = (0, 13)
"""The first release whose nodes take placed batches."""
MAX_GAP = 10**12
"""The most offsets without a record in a row. The target needs a rollover for every two billion."""
RENUMBER = (
    "Add --renumber to accept new offsets. Groups are then adjusted, but a program that stores its own offsets, as "
    "Spark and Flink do, must start afresh"
)

type Beginnings = Mapping[TopicPartition, tuple[int, int]]
"""For each partition, the source's offset at which its copy begins, and the target's end."""


class Mode(Enum):
    """A topic's copy keeps the mode in which it began. Only `EXACT` can become `RENUMBERED`."""

    PLACED = auto()
    """Each batch names its offsets. See ``kept_offsets``."""
    EXACT = auto()
    """Records are appended, as long as that gives them their offsets."""
    RENUMBERED = auto()

    @classmethod
    def of(cls, waypoint: Waypoint) -> Mode:
        """The mode of the copy that has written this waypoint."""
        return cls.PLACED if waypoint.keeps_offsets else cls.EXACT if waypoint.is_exact else cls.RENUMBERED


async def why_not_placed(target: Side) -> str:
    """Why some node of the target may not take placed batches. Empty if all do."""
    with tolerating(ErrorCode.CLUSTER_AUTHORIZATION_FAILED):
        versions = await target.call(target.node_versions())
        for node_id, version in versions.items():
            if tuple(map(int, re.findall("[0-9]+", version)[:2])) < FIRST_RELEASE:
                needed = ".".join(map(str, FIRST_RELEASE))
                return f"node {node_id} of the target has {version or 'an unknown version'}, and needs {needed}"
        return "" if versions else "only WalrusMQ can skip offsets, and the target is another broker, such as Kafka"

    return "to keep them, your user needs the right Describe on the target's cluster"


async def choose(job: Job, topic: TopicDescription, beginnings: Beginnings, skipped: Collection[int] | None) -> Mode:
    """The mode for a new copy of a topic. Raises Failed if offsets would change, and the user hasn't allowed that.

    On the way back, ``skipped`` has the producers whose records the target has already. It is None otherwise.
    """
    if job.options.renumbers:
        return Mode.RENUMBERED

    obstacle = job.why_not_placed if skipped is None else "the target has other records before them"
    obstacle = obstacle or await find_obstacle(job.source, beginnings)
    if not obstacle:
        return Mode.PLACED

    ends = await job.source.stable_ends(beginnings)

    async def check_partition(where: TopicPartition) -> None:
        start, target_end = beginnings[where]
        log = Log(job.source, where, topic.topic_id)
        if start != target_end or not await _is_dense(log, start, ends[where], skipped or ()):
            raise Failed(f"the records of {where} would get other offsets: {obstacle}. {RENUMBER}")

    await job.read_each(beginnings, check_partition)
    return Mode.EXACT


async def _is_dense(log: Log, start: int, end: int, skipped: Collection[int]) -> bool:
    """Whether each of these offsets has a record that is copied. This reads up to the first that hasn't."""
    async for header, batch in log.batches(start, end):
        is_full = header.record_count == header.last_offset_delta + 1
        if batch is None or header.base_offset > start or not is_full or header.producer_id in skipped:
            return False
        start = header.last_offset + 1
    return True


async def find_obstacle(source: Side, beginnings: Beginnings) -> str:
    """Why placed batches can't give these partitions' records their offsets. Empty if they can."""
    ends = await source.stable_ends(beginnings)
    far = {where.topic for where, (_, target_end) in beginnings.items() if ends[where] - target_end > MAX_GAP}
    gaps = await source.gaps(far)

    for where, (start, target_end) in beginnings.items():
        if target_end > start:
            return f"{where} on the target has had other records up to offset {target_end - 1}"

        inner = [(max(first, start), after) for first, after in gaps.get(where, ()) if after < ends[where]]
        for first, after in [(target_end, start), *inner]:
            if after - first > MAX_GAP:
                return jump_in_words(where, first, after)
    return ""


def jump_in_words(where: TopicPartition, first: int, end: int) -> str:
    """Why a gap of more than `MAX_GAP` offsets stops a copy."""
    return (
        f"{where} on the source jumps from offset {first} to {end}, as after a restore, and the target can skip at "
        f"most {MAX_GAP:,} offsets"
    )

"""The work of ``walrusmq topics purge``: find the records that would go, and delete exactly those."""

from datetime import datetime
from typing import NamedTuple

from walrusmq.cli.parsing.commands import Failed, tell
from walrusmq.cli.topics.old_records import find_end_of_old
from walrusmq.cli.topics.setting_effects import POLICY, PROTECTION, is_protected, readable_configs
from walrusmq.client.admin.admin import Admin, TopicDescription
from walrusmq.client.admin.offset_queries import Span, timestamp_of
from walrusmq.client.errors import ClientError
from walrusmq.client.metadata import TopicPartition
from walrusmq.findings.wording import command


class Purge(NamedTuple):
    """What would go from one topic."""

    topic: str
    topic_id: bytes
    starts: dict[int, int]
    """The new first offset of each partition that loses records."""
    counts: list[int]
    """What `Admin.count_records` has found for each of those partitions."""
    leaderless: list[TopicPartition]


async def plan_purge(admin: Admin, topic: TopicDescription, before: datetime | None) -> Purge:
    """Records that arrive after this call are kept. Raises Failed if the topic may not be purged."""
    name = topic.name
    await _refuse_kept_topic(admin, name)

    led = [part.partition for part in topic.partitions if part.leader >= 0]
    firsts = await admin.find_offsets(name, "earliest", partitions=led)
    ends = await admin.find_offsets(name, "latest", partitions=led)
    if before is not None:
        newer = await admin.find_offsets(name, before, partitions=led)
        for where, end in ends.items():
            span = Span(where, firsts[where], end)
            ends[where] = await find_end_of_old(admin, span, min(end, newer[where]), timestamp_of(before))

    spans = {where: (firsts[where], end) for where, end in ends.items() if end > firsts[where]}
    counts = await admin.count_records(spans, isolation_level="read_uncommitted")
    return Purge(
        topic=name,
        topic_id=topic.topic_id,
        starts={where.partition: ends[where] for where in spans},
        counts=list(counts.values()),
        leaderless=[TopicPartition(name, part.partition) for part in topic.partitions if part.leader < 0],
    )


async def _refuse_kept_topic(admin: Admin, name: str) -> None:
    """The broker allows DeleteRecords on a protected topic, so this is the only check."""
    configs = await readable_configs(admin, name)
    if not configs:
        problem = f"can't tell whether {name} is protected: that needs the right DESCRIBE_CONFIGS"
    elif name in ("__consumer_offsets", "__transaction_state", "__share_group_state"):
        problem = f"{name} belongs to the broker"
    elif name == "_schemas" and configs.get(POLICY, "").strip() == "compact":
        problem = f"{name} belongs to the schema registry"
    elif is_protected(configs):
        problem = f"{name} is protected: set its {PROTECTION} to false first"
    elif configs.get(POLICY, "").strip() == "compact":
        no_limits = ("--config", "retention.ms=-1", "--config", "retention.bytes=-1")
        allow = command("topics alter", name, "--config", f"{POLICY}=compact,delete", *no_limits)
        problem = f"only compaction may remove records from {name}: to allow a purge, run {allow}"
    else:
        return
    raise Failed(f"{problem}. Nothing was deleted")


async def delete_records(admin: Admin, purge: Purge) -> None:
    """Carry out the plan, and say if only a part of it has worked. Raises ClientError."""
    try:
        await admin.delete_records({TopicPartition(purge.topic, index): at for index, at in purge.starts.items()})
    except ClientError as error:
        for note in getattr(error, "__notes__", ()):
            tell(note, err=True)
        raise

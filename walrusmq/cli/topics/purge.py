"""The work of ``walrusmq topics purge``: find the records that would go, and delete exactly those."""

from collections import defaultdict
from datetime import datetime
from typing import NamedTuple

from walrusmq.cli.parsing.commands import Failed, tell
from walrusmq.cli.topics.old_records import find_end_of_old
from walrusmq.cli.topics.setting_effects import POLICY, PROTECTION, is_protected, readable_configs
from walrusmq.client.admin.admin import Admin, TopicDescription
from walrusmq.client.errors import BrokerError, ClientError
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.offsets.counting import Span
from walrusmq.client.offsets.lookups import timestamp_of
from walrusmq.findings.wording import command
from walrusmq.protocol.error_codes import RETRIABLE_CODES, ErrorCode
from walrusmq.protocol.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic

#: On a full disk, each partition may have to wait until those before it have freed some room.
DELETE_TIMEOUT_S = 60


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
            ends[where] = await find_end_of_old(admin._cluster, span, min(end, newer[where]), timestamp_of(before))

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
    """Ask each partition's leader, and follow leaders that move. Raises ClientError."""
    cluster = admin._cluster
    pending = dict(purge.starts)

    async def ask(leader: int, partitions: list[DeleteRecordsPartition]) -> None:
        topics = [DeleteRecordsTopic(name=purge.topic, partitions=partitions)]
        request = DeleteRecordsRequest(topics=topics, timeout_ms=DELETE_TIMEOUT_S * 1000)
        response = await cluster.ask_node(leader, request, wait_s=DELETE_TIMEOUT_S)

        codes = {result.partition_index: result.error_code for topic in response.topics for result in topic.partitions}
        for index in (partition.partition_index for partition in partitions):
            if code := codes.get(index, ErrorCode.UNKNOWN_SERVER_ERROR):
                raise BrokerError(code, f"purging {TopicPartition(purge.topic, index)}")
            del pending[index]

    async def attempt() -> None:
        await cluster.refresh({purge.topic})
        by_leader = defaultdict(list)
        for index, offset in pending.items():
            leader = await cluster.leader(purge.topic, index)
            by_leader[leader].append(DeleteRecordsPartition(partition_index=index, offset=offset))

        for leader, partitions in by_leader.items():
            await ask(leader, partitions)

    try:
        await cluster.retry(f"purging {purge.topic}", attempt, RETRIABLE_CODES)
    except ClientError:
        if len(pending) < len(purge.starts):
            tell(f"Only some partitions of {purge.topic} were purged.", err=True)
        raise

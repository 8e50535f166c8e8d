"""Checks records against the topic's settings: whether it would refuse a file halfway, or delete them soon."""

import asyncio
import math
import re
from collections.abc import Iterable
from typing import TYPE_CHECKING

from walrusmq.cli.parsing.doubts import Doubts
from walrusmq.cli.parsing.moments import duration_text
from walrusmq.cli.produce.record_dumps import InputRecord
from walrusmq.cli.produce.record_formats import BadInput
from walrusmq.cli.produce.record_steps import Step
from walrusmq.cli.topics.setting_effects import RETENTION_MS, Configs, is_compacted, readable_configs, retention_limit
from walrusmq.runtime.text.shell_commands import command
from walrusmq.runtime.timing import clocks

if TYPE_CHECKING:
    from walrusmq.client import Admin

LIMIT = "max.message.bytes"
LEVEL_OF_AGE_FROM_WRITING = 11
"""A cluster that is held below this feature level may go back to a release that counts age by timestamps alone."""
SMALL_BYTES = 512
"""A record up to this size isn't measured."""
LARGE_BYTES = 32 << 10
"""Below this size, only a record that is longer than all before it is measured. Limits are rarely so low."""
RECORD_OVERHEAD_BYTES = 84
"""The most that a batch of one record takes besides its key, value and headers."""
HEADER_OVERHEAD_BYTES = 10
"""The most that the lengths of a header's name and value take."""
USUAL_RETENTION_MS = 7 * 86_400_000
NEARLY_OVER = 0.9
"""A record that has used up this part of its retention gets a warning."""
FIRST_TO_COUNT_FROM_WRITING = (0, 14)
"""From this version on, retention doesn't delete a new record for its old timestamp."""
CONFIG_ATTEMPTS = 10
CONFIG_RETRY_S = 0.1


class TopicFit:
    """The records that a topic may refuse: the largest after compression, and the first without a key."""

    def __init__(self, compression: str, default_key: bytes | None) -> None:
        self._compression = compression
        self._default_key = default_key
        self._keyless_place = ""
        self._largest_place = ""
        self._batch_bytes = 0
        self._longest_bytes = 0

    def measure(self, unit: str, step: Step) -> None:
        """Consider some records. ``unit`` is what their numbers count, such as "line"."""
        if self._default_key is None and not self._keyless_place and None in step.keys:
            self._keyless_place = f"{unit} {step.numbers[step.keys.index(None)]}"

        most_bytes = max(_longest(step.keys), len(self._default_key or b"")) + _longest(step.values)
        if self._may_be_largest(most_bytes) or any(step.headers):
            for number, sent in step.records():
                self._measure_record(unit, number, sent)

    def _may_be_largest(self, size_bytes: int) -> bool:
        is_smaller = size_bytes + RECORD_OVERHEAD_BYTES <= self._batch_bytes
        return size_bytes > max(SMALL_BYTES, min(self._longest_bytes, LARGE_BYTES)) and not is_smaller

    def _measure_record(self, unit: str, number: int, sent: InputRecord) -> None:
        key = self._default_key if sent.key is None else sent.key
        size_bytes = len(key or b"") + len(sent.value or b"")
        for name, value in sent.headers:
            size_bytes += len(name.encode(errors="replace")) + len(value or b"") + HEADER_OVERHEAD_BYTES

        if not self._may_be_largest(size_bytes):
            return
        self._longest_bytes = max(self._longest_bytes, size_bytes)

        from walrusmq.protocol.records.batch import Record, encode_batch
        from walrusmq.protocol.records.compression import Codec

        record = Record(0, 0, key, sent.value, sent.headers)
        codecs = {Codec.NONE, Codec[self._compression.upper()]}
        batch_bytes = min(len(encode_batch([record], codec=codec)) for codec in codecs)
        if batch_bytes > self._batch_bytes:
            self._largest_place = f"{unit} {number}"
            self._batch_bytes = batch_bytes

    @property
    def needs_check(self) -> bool:
        """Whether any setting could refuse one of the records."""
        return bool(self._batch_bytes or self._keyless_place)

    def check(self, topic: str, configs: Configs) -> None:
        """Raise BadInput if the topic would refuse one. If the user may not read its settings, the broker decides."""
        if self._keyless_place and is_compacted(configs):
            raise BadInput(f"{self._keyless_place} has no key, but {topic} is compacted, so each record needs one")

        limit = configs.get(LIMIT)
        if limit is not None and self._batch_bytes > int(limit):
            raise BadInput(
                f"{self._largest_place} takes {self._batch_bytes:,} bytes, but {LIMIT} of {topic} is {int(limit):,}"
            )


def _longest(column: Iterable[bytes | None]) -> int:
    return max(map(len, filter(None, column)), default=0)


class RetentionWatch:
    """Warns once if records keep timestamps for which the topic's retention is about to delete them."""

    def __init__(self, admin: Admin, topic: str, doubts: Doubts) -> None:
        self._admin = admin
        self._topic = topic
        self._doubts = doubts
        self._oldest_ms = math.inf
        self._safe_from_ms = math.inf
        """A record from this time on needs no comparison."""

    def foresee(self, step: Step) -> None:
        """Note records that are to come."""
        known_ms = (each for each in set(step.timestamps_ms) if each is not None)
        self._oldest_ms = min(self._oldest_ms, min(known_ms, default=math.inf))

    @property
    def needs_comparison(self) -> bool:
        """Whether a record is older than all that are known to stay."""
        return self._oldest_ms < self._safe_from_ms

    async def compare(self, configs: Configs, *, exists: bool) -> None:
        """Compare the oldest record with the retention that the topic has, or will get."""
        retention_ms = retention_limit(configs, RETENTION_MS) if configs else USUAL_RETENTION_MS
        if configs.get("message.timestamp.type") == "LogAppendTime":
            retention_ms = math.inf

        now_ms = clocks.wall_s() * 1000
        self._safe_from_ms = now_ms - NEARLY_OVER * retention_ms
        if not self.needs_comparison:
            return

        self._safe_from_ms = -math.inf
        if await _counts_age_from_writing(self._admin):
            return

        age = duration_text((now_ms - self._oldest_ms) / 1000)
        fate = f"is {duration_text(retention_ms / 1000)}, so it will" if configs else "can't be read, and it may"
        forever = ("--config", f"{RETENTION_MS}=-1")
        keep = command("topics alter", self._topic, *forever)
        if not exists:
            keep = command("topics create", self._topic, *forever)

        self._doubts.add(
            f"a record is {age} old. The retention of {self._topic} {fate} soon delete such records. "
            f"To keep them, first run {keep}. --content-only sends records with new timestamps"
        )


async def _counts_age_from_writing(admin: Admin) -> bool:
    """False for Kafka, for a cluster that has an older node or holds its level back, and if it can't be asked."""
    from walrusmq.client import BrokerError
    from walrusmq.client.admin.node_reports import describe_walrusmq

    try:
        cluster = await describe_walrusmq(admin, with_copies=True)
    except BrokerError:  # another kind of broker, or the user may not ask
        return False

    return all(
        tuple(map(int, re.findall(r"[0-9]{1,9}", node.version))) >= FIRST_TO_COUNT_FROM_WRITING
        and min(node.highest_feature_level, LEVEL_OF_AGE_FROM_WRITING) <= cluster.copies.feature_level
        for node in cluster.details
    )


async def configs_of(admin: Admin, topic: str) -> dict[str, str]:
    """The settings of a topic that exists. Empty if they can't be read."""
    from walrusmq.client import BrokerError

    for _ in range(CONFIG_ATTEMPTS):
        try:
            return await readable_configs(admin, topic)
        except BrokerError as error:
            if not error.is_retriable:  # a node may not know a new topic yet
                raise
        await asyncio.sleep(CONFIG_RETRY_S)

    return {}

"""Checks records against the topic's settings: whether it would refuse a file halfway, or delete them soon."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterable
from typing import TYPE_CHECKING

from walrusmq.cli.parsing.moments import duration_text
from walrusmq.cli.produce.notices import Note, warning
from walrusmq.cli.produce.record_dumps import InputRecord
from walrusmq.cli.produce.record_formats import BadInput
from walrusmq.cli.produce.record_steps import Step
from walrusmq.runtime.text.shell_commands import command
from walrusmq.runtime.timing import clocks

if TYPE_CHECKING:
    from walrusmq.client import Admin

LIMIT = "max.message.bytes"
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

    async def check(self, admin: Admin, topic: str) -> None:
        """Raise BadInput if the topic would refuse one. If the user may not read its settings, the broker decides."""
        if not self._batch_bytes and not self._keyless_place:
            return

        from walrusmq.cli.topics.setting_effects import is_compacted

        configs = await _configs_of(admin, topic)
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
    """Warns once if records keep timestamps that the topic's retention is about to pass."""

    def __init__(self, admin: Admin, topic: str, note: Note) -> None:
        self._safe_from_ms = math.inf
        """A record from this time on needs no comparison."""
        self._admin = admin
        self._topic = topic
        self._note = note
        self._oldest_ms: int | None = None
        """Of the records that are still to come."""

    def foresee(self, step: Step) -> None:
        """Note records that come later, so that the first `check` covers them."""
        known_ms = (each for each in (self._oldest_ms, *step.timestamps_ms) if each is not None)
        self._oldest_ms = min(known_ms, default=None)

    async def check(self, step: Step) -> None:
        """Compare some records with the topic's retention."""
        foreseen_ms, self._oldest_ms = self._oldest_ms, None
        for timestamp_ms in dict.fromkeys((*step.timestamps_ms, foreseen_ms)):
            if timestamp_ms is not None and timestamp_ms < self._safe_from_ms:
                await self._compare(timestamp_ms)

    async def _compare(self, timestamp_ms: int) -> None:
        from walrusmq.cli.topics.setting_effects import RETENTION_MS, retention_limit

        configs = await _configs_of(self._admin, self._topic)
        retention_ms = retention_limit(configs, RETENTION_MS) if configs else USUAL_RETENTION_MS
        if configs.get("message.timestamp.type") == "LogAppendTime":
            retention_ms = math.inf

        now_ms = clocks.wall_s() * 1000
        self._safe_from_ms = now_ms - NEARLY_OVER * retention_ms
        if timestamp_ms >= self._safe_from_ms:
            return

        self._safe_from_ms = -math.inf
        age = duration_text((now_ms - timestamp_ms) / 1000)
        fate = f"is {duration_text(retention_ms / 1000)}, so it will" if configs else "can't be read, and it may"
        keep = command("topics alter", self._topic, "--config", f"{RETENTION_MS}=-1")
        self._note(
            warning(
                f"a record is {age} old. The retention of {self._topic} {fate} soon delete such records. "
                f"To keep them, run {keep} at once. --content-only sends records with new timestamps"
            )
        )


async def _configs_of(admin: Admin, topic: str) -> dict[str, str]:
    """Empty if they can't be read."""
    from walrusmq.cli.topics.setting_effects import readable_configs
    from walrusmq.client import BrokerError

    for _ in range(CONFIG_ATTEMPTS):
        try:
            return await readable_configs(admin, topic)
        except BrokerError as error:
            if not error.is_retriable:  # a node may not know a new topic yet
                raise
        await asyncio.sleep(CONFIG_RETRY_S)

    return {}

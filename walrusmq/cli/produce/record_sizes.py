"""Finds a file's largest record, so that a file which the topic would refuse halfway isn't begun."""

from __future__ import annotations

from typing import TYPE_CHECKING

from walrusmq.cli.produce.record_dumps import InputRecord
from walrusmq.cli.produce.record_formats import BadInput

if TYPE_CHECKING:
    from walrusmq.client import Admin

LIMIT = "max.message.bytes"
SMALL_BYTES = 512
"""A record up to this size isn't measured. Files of such records need no request for the limit."""
LARGE_BYTES = 32 << 10
"""Below this size, only a record that is longer than all before it is measured. Limits are rarely so low."""
RECORD_OVERHEAD_BYTES = 84
"""The most that a batch of one record takes besides its key, value and headers."""
HEADER_OVERHEAD_BYTES = 10
"""The most that the lengths of a header's name and value take."""


class LargestRecord:
    """The record that makes the largest batch by itself, after compression."""

    def __init__(self, compression: str) -> None:
        self._compression = compression
        self._place = ""
        self._batch_bytes = 0
        self._longest_bytes = 0

    def measure(self, unit: str, number: int, sent: InputRecord) -> None:
        """Consider a record, such as line 7."""
        size_bytes = len(sent.key or b"") + len(sent.value or b"")
        for name, value in sent.headers:
            size_bytes += len(name.encode(errors="replace")) + len(value or b"") + HEADER_OVERHEAD_BYTES

        cannot_be_largest = size_bytes + RECORD_OVERHEAD_BYTES <= self._batch_bytes
        if cannot_be_largest or size_bytes <= max(SMALL_BYTES, min(self._longest_bytes, LARGE_BYTES)):
            return
        self._longest_bytes = max(self._longest_bytes, size_bytes)

        from walrusmq.protocol.records.batch import Record, encode_batch
        from walrusmq.protocol.records.compression import Codec

        record = Record(0, 0, sent.key, sent.value, sent.headers)
        codecs = {Codec.NONE, Codec[self._compression.upper()]}
        batch_bytes = min(len(encode_batch([record], codec=codec)) for codec in codecs)
        if batch_bytes > self._batch_bytes:
            self._place = f"{unit} {number}"
            self._batch_bytes = batch_bytes

    async def check(self, admin: Admin, topic: str) -> None:
        """Raise BadInput if the topic would refuse it. If the user may not read the limit, the broker decides later."""
        if not self._batch_bytes:
            return

        from walrusmq.cli.topics.setting_effects import readable_configs
        from walrusmq.client import BrokerError

        try:
            limit = (await readable_configs(admin, topic)).get(LIMIT)
        except BrokerError as error:
            if not error.is_retriable:  # a node may not know a new topic yet
                raise
            return

        if limit is not None and self._batch_bytes > int(limit):
            raise BadInput(f"{self._place} takes {self._batch_bytes:,} bytes, but {LIMIT} of {topic} is {int(limit):,}")

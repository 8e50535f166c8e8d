"""Checks a file's records against the topic's settings, so that a file which it would refuse halfway isn't begun."""

from __future__ import annotations

from typing import TYPE_CHECKING

from walrusmq.cli.produce.record_dumps import InputRecord
from walrusmq.cli.produce.record_formats import BadInput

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


class TopicFit:
    """The records that a topic may refuse: the largest after compression, and the first without a key."""

    def __init__(self, compression: str, default_key: bytes | None) -> None:
        self._compression = compression
        self._default_key = default_key
        self._keyless_place = ""
        self._largest_place = ""
        self._batch_bytes = 0
        self._longest_bytes = 0

    def measure(self, unit: str, number: int, sent: InputRecord) -> None:
        """Consider a record, such as line 7."""
        key = self._default_key if sent.key is None else sent.key
        if key is None and not self._keyless_place:
            self._keyless_place = f"{unit} {number}"

        size_bytes = len(key or b"") + len(sent.value or b"")
        for name, value in sent.headers:
            size_bytes += len(name.encode(errors="replace")) + len(value or b"") + HEADER_OVERHEAD_BYTES

        cannot_be_largest = size_bytes + RECORD_OVERHEAD_BYTES <= self._batch_bytes
        if cannot_be_largest or size_bytes <= max(SMALL_BYTES, min(self._longest_bytes, LARGE_BYTES)):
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

        from walrusmq.cli.topics.setting_effects import is_compacted, readable_configs
        from walrusmq.client import BrokerError

        try:
            configs = await readable_configs(admin, topic)
        except BrokerError as error:
            if not error.is_retriable:  # a node may not know a new topic yet
                raise
            return

        if self._keyless_place and is_compacted(configs):
            raise BadInput(f"{self._keyless_place} has no key, but {topic} is compacted, so each record needs one")

        limit = configs.get(LIMIT)
        if limit is not None and self._batch_bytes > int(limit):
            raise BadInput(
                f"{self._largest_place} takes {self._batch_bytes:,} bytes, but {LIMIT} of {topic} is {int(limit):,}"
            )

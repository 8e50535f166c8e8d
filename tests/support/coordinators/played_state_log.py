"""A coordinator's topic on the bench. The image is real, and the test decides how each read and append ends."""

import asyncio
import logging
from collections import defaultdict
from types import SimpleNamespace

from walrusmq.broker.coordination.records import StateRecord, UnknownRecord
from walrusmq.broker.coordination.state_log import StateLog, StateTopic
from walrusmq.protocol.records.batch import NO_PRODUCER, Producer, Record, decode_batch, encode_batch
from walrusmq.protocol.records.header import TRANSACTIONAL
from walrusmq.protocol.records.markers import Marker, encode_marker

NAME = "state"


class RawRecords:
    """A table of records that decodes nothing. It doesn't know the key ``?``."""

    def decode(self, record):
        if record.key == b"?":
            raise UnknownRecord("a key of type 63")
        return StateRecord(record.key, record.value)


class PlayedPartition:
    """Its batches are in memory."""

    def __init__(self):
        self.batches = []
        self.log_start_offset = self.high_watermark = self.leader_epoch = 0
        self.may_be_deposed = self.may_have_moved = self.is_changing_leader = False
        self.log = SimpleNamespace(segment=SimpleNamespace(first_offset=0))
        self.config = SimpleNamespace(segment_bytes=1 << 20, max_message_bytes=1 << 20)

    def add(self, content, producer_id=None):
        """Append a marker, or pairs of key and value. Returns the batch."""
        offset = self.high_watermark
        if isinstance(content, Marker):
            data = offset.to_bytes(8) + encode_marker(content, 0)[8:]
        else:
            data = encode_batch(
                [Record(offset + at, 0, *pair) for at, pair in enumerate(content)],
                leader_epoch=self.leader_epoch,
                producer=NO_PRODUCER if producer_id is None else Producer(producer_id, 0, 0),
                flags=0 if producer_id is None else TRANSACTIONAL,
            )

        batch = decode_batch(data)
        self.batches.append(batch)
        self.high_watermark = batch.header.last_offset + 1
        return batch


class PlayedStateLog(StateLog):
    """The topic ``state``, as node 1 sees it. The test creates it on the bench."""

    def __init__(self, bench, *, has_snapshots):
        topic = StateTopic(NAME, RawRecords(), 1, 0, logging.getLogger("walrusmq.state"), has_snapshots=has_snapshots)
        self.partitions = defaultdict(PlayedPartition)
        super().__init__(topic, bench.parts, SimpleNamespace(leads=self._leads, by_name={NAME: self.partitions}))

        self.read_s = self.append_s = 0
        self.read_errors, self.append_errors = [], []
        """What the next reads and appends end with. None is a success."""
        self.offsets_read = []

    def _leads(self, partition):
        return partition.open.leader == 1 and not self._image.is_fenced(partition)

    def get_led_partition(self, index):
        return self.partitions[index] if index in self.led_segments else None

    def is_empty(self, index):
        return not self.partitions[index].batches

    def is_changing_leader(self, index):
        return self.partitions[index].is_changing_leader

    def put(self, content, producer_id=None, *, index=0, is_state=True):
        """Append at once, and return the first offset."""
        header = self.partitions[index].add(content, producer_id).header
        self.written_bytes[index] += header.size_bytes if is_state else 0
        return header.base_offset

    def append(self, index, write, settled):
        def end():
            self._unsettled[index] -= 1
            error = self.append_errors.pop(0) if self.append_errors else None
            settled(error or self.put(write.records, index=index, is_state=write.is_state))

        self._unsettled[index] += 1
        if self.append_s:
            asyncio.get_running_loop().call_later(self.append_s, end)
        else:
            end()

    async def read(self, index, offset, end_offset):
        await asyncio.sleep(self.read_s)
        if self.read_errors and (error := self.read_errors.pop(0)):
            raise error

        for batch in list(self.partitions[index].batches):
            header = batch.header
            if header.last_offset >= offset and (end_offset is None or header.base_offset < end_offset):
                self.offsets_read.append(header.base_offset)
                yield batch

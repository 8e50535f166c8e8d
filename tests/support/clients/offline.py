"""Parts of our clients without a broker, in virtual time, so that a quick test can check durations exactly."""

import asyncio
import functools
from contextlib import asynccontextmanager

from support.timing.virtual_time import START_S, block, with_skipped_waits

from walrusmq.client import Consumer, TopicPartition
from walrusmq.client.consumer.deserializers import LoadingDeserializer
from walrusmq.client.consumer.fetcher import Fetcher
from walrusmq.client.consumer.positions import Position
from walrusmq.client.consumer.reader import Reader
from walrusmq.client.network.client_clock import client_clock
from walrusmq.protocol.records.batch import Record, encode_batch

MAX_TEST_S = 400


def in_client_time(test):
    """Run an async test in which time passes only by waits and by `block`, and which `elapsed_s` times."""

    @with_skipped_waits
    @functools.wraps(test)
    async def run(**fixtures):
        block(START_S)
        async with asyncio.timeout(MAX_TEST_S):
            await test(**fixtures)

    return run


def elapsed_s():
    """The time since the test began."""
    return round(asyncio.get_running_loop().time() - START_S, 6)


@asynccontextmanager
async def busy_loop(turn_s):
    """Another task holds the event loop for this long in each turn."""

    async def work():
        while True:
            block(turn_s)
            await asyncio.sleep(0)

    task = asyncio.create_task(work())
    try:
        yield
    finally:
        task.cancel()


class IdleFetcher(Fetcher):
    def _place(self, position):
        """Leave it out of all requests."""


class OfflineConsumer(Consumer):
    """A running consumer of the topic ``t``, whose records come from `receive`."""

    def __init__(self, partitions=1, **options):
        super().__init__(**options)
        client_clock().add(self._cluster)
        self.fetcher = IdleFetcher(self._cluster, None, 0, None)
        self._reader = Reader(self._cluster, self.fetcher, self._subscription, 0)

        self.positions = [Position(TopicPartition("t", number), b"", 0, 0) for number in range(partitions)]
        for position in self.positions:
            self.fetcher.add(position)

    def receive(self, values, partition=0, **fields):
        """Let a batch arrive. Each of the texts in ``values`` is a record."""
        position = self.positions[partition]
        fields = {"timestamp": 0, "key": None} | fields
        encoded = [None if value is None else value.encode() for value in values]
        records = [Record(at, value=value, **fields) for at, value in enumerate(encoded, position.fetched)]

        position.buffer_batches(memoryview(encode_batch(records)), ())
        self.fetcher.recheck(position)

    def handled(self):
        """The offset that a commit would have for each partition."""
        return [position.committable for position in self.positions]


class SlowSchemas(LoadingDeserializer):
    """Each distinct value has a schema of its own, which takes a second to load."""

    def __init__(self):
        self._known = set()

    def missing(self, data, headers=(), *, is_key=False):
        return None if data in self._known else data

    async def load(self, missing):
        await asyncio.sleep(1)
        self._known.add(missing)

    def __call__(self, data, headers=(), *, is_key=False):
        assert data in self._known
        return data

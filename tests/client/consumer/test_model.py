"""A consumer in a group reads, seeks, pauses, commits and restarts, while records are written and deleted under it.

A model of three numbers says what it may return and commit. All runs in virtual time, against a real node.
"""

import asyncio
from random import Random

import pytest
from support.nodes.embedded import running_node
from support.seeds import seeds

from walrusmq import Admin, Consumer, Producer, TopicPartition
from walrusmq.protocol.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic

WHERE = TopicPartition("t", 0)
GROUP = "g"
STEPS = 60
COMMIT_INTERVAL_MS = 1_000
SETTLED_S = 3
"""Long enough for a heartbeat and an automatic commit."""


class Story:
    """One seed. Each record's value is its offset."""

    def __init__(self, seed, servers, admin, producer):
        self.chance = Random(seed)
        self.servers, self.admin, self.producer = servers, admin, producer
        self.protocol = self.chance.choice(["classic", "consumer"])
        self.reset = ["earliest", "latest"][seed % 2]
        """The log is empty when the group begins, so this must make no difference."""
        self.consumer = None

        self.starts = [0]
        """Each first offset that the log has had."""
        self.end = 0
        self.position = 0
        """The next offset that the program must get, unless that has been deleted."""
        self.handled = 0
        """No commit may pass this, except over deleted records while none is in progress."""
        self.is_paused = False

    @property
    def is_in_progress(self):
        return self.handled < self.position

    async def start(self):
        options = {"group": GROUP, "group_protocol": self.protocol, "auto_commit_interval_ms": COMMIT_INTERVAL_MS}
        self.consumer = Consumer(self.servers, "t", auto_offset_reset=self.reset, **options)
        await self.consumer.start()
        self.is_paused = False

    async def committed(self):
        return (await self.admin.group_offsets(GROUP)).get(WHERE, 0)

    async def write(self):
        count = self.chance.randint(1, 6)
        await asyncio.gather(*(self.producer.send("t", b"%d" % at) for at in range(self.end, self.end + count)))
        self.end += count

    async def delete(self, offset=None):
        offset = self.chance.randint(self.starts[-1], self.end) if offset is None else offset
        topic = DeleteRecordsTopic(name="t", partitions=[DeleteRecordsPartition(partition_index=0, offset=offset)])
        await self.admin.ask(DeleteRecordsRequest(topics=[topic], timeout_ms=5_000))
        self.starts.append(offset)

    async def read(self):
        most = self.chance.choice([1, 2, 100])
        records = (await self.consumer.getmany(timeout_ms=2_000, max_records=most)).get(WHERE, [])
        self.handled = self.position
        if not records:
            assert self.is_paused or max(self.position, self.starts[-1]) == self.end, "records are left"
            return

        assert not self.is_paused
        assert len(records) <= most
        offsets = [record.offset for record in records]
        assert offsets[0] in {max(self.position, start) for start in self.starts}, "a record is skipped or repeated"
        assert offsets == list(range(offsets[0], offsets[-1] + 1)) == [int(record.value) for record in records]
        self.handled, self.position = offsets[0], offsets[-1] + 1

    async def commit(self):
        await self.consumer.commit()
        self.handled = self.position
        if self.position >= self.starts[-1] and self.position > 0:
            assert await self.committed() == self.position

    async def seek(self):
        """The commit makes the seek count, also if it goes back."""
        self.position = self.chance.randint(self.starts[-1], self.end)
        self.consumer.seek(WHERE, self.position)
        await self.consumer.commit({WHERE: self.position})
        self.handled = self.position

    async def toggle_pause(self):
        (self.consumer.resume if self.is_paused else self.consumer.pause)(WHERE)
        self.is_paused = not self.is_paused

    async def work(self):
        """The program is busy with its records, while the consumer commits in the background."""
        await asyncio.sleep(SETTLED_S)

    async def fall_behind_retention(self):
        if not self.is_paused:
            await self.toggle_pause()
        await self.work()
        await self.write()
        await self.delete(self.end)
        await self.toggle_pause()
        await self.work()

    async def restart(self):
        """A consumer that has handled everything continues exactly where it was."""
        await self.commit()
        await self.consumer.close()
        await self.start()

    async def check_commit(self):
        limit = self.handled if self.is_in_progress else max(self.handled, self.starts[-1])
        assert await self.committed() <= limit, "a commit has passed a record that isn't handled"

    async def play(self):
        usual = [self.write, self.read, self.read, self.work] * 2
        rare = [self.delete, self.commit, self.seek, self.toggle_pause, self.fall_behind_retention, self.restart]
        for step in self.chance.choices(usual + rare, k=STEPS):
            print(step.__name__, self.handled, self.position, self.starts[-1], self.end)
            await step()
            await self.check_commit()


@pytest.mark.parametrize("seed", seeds(4, 200))
async def test_no_record_is_skipped_repeated_or_committed_too_soon(virtual_time, tmp_path, seed):
    async with running_node(tmp_path, fsync="never", offsets_topic_num_partitions=1) as node:
        servers = node.bootstrap_servers
        async with Admin(servers) as admin, Producer(servers) as producer:
            await admin.create_topic("t", partitions=1)
            story = Story(seed, servers, admin, producer)
            await story.start()
            try:
                await story.play()
            finally:
                await story.consumer.close()


async def test_latest_only_says_where_a_new_group_begins(virtual_time, tmp_path):
    async with running_node(tmp_path, fsync="never", offsets_topic_num_partitions=1) as node:
        servers = node.bootstrap_servers

        async def read(*, skips=False, group=GROUP):
            async with Consumer(servers, "t", group=group, auto_offset_reset="latest") as consumer:
                if skips:
                    await consumer.seek_to("latest")
                return sorted([record.value async for record in consumer.read(until="end")])

        async with Admin(servers) as admin, Producer(servers) as producer:
            await producer.send("t", b"before the group")
            assert await read() == []

            await admin.add_partitions("t", 2)
            await producer.send("t", b"deleted", partition=0)
            await Story(0, servers, admin, producer).delete(2)
            await producer.send("t", b"kept", partition=0)
            await producer.send("t", b"new partition", partition=1)
            assert await read(group="another") == []
            assert await read() == [b"kept", b"new partition"]

            await producer.send("t", b"skipped on request")
            assert await read(skips=True) == []

"""What one write of dead letters puts into their topic, and what it refuses."""

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, running_node
from support.segments.segment_stores import read_all
from support.wire.producing import put, put_batch

from walrusmq.broker.shares import dead_letters
from walrusmq.broker.shares.dead_letters import DeadLetters
from walrusmq.broker.shares.share_partition import Counts, Rules, State
from walrusmq.protocol.errors import (
    InvalidConfig,
    KafkaError,
    MessageTooLarge,
    RequestTimedOut,
    UnknownTopicOrPartition,
)
from walrusmq.protocol.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.protocol.records.compression import Codec

pytestmark = [pytest.mark.medium, pytest.mark.direct]

RULES = Rules(1000, 5, 100, dead_letter_topic="dlq.t", copies_dead_records=True)
TAKES_LETTERS = {"errors_deadletterqueue_group_enable": "true"}


class Letters:
    """The records are in partition 3 of ``t``."""

    def __init__(self, node, wire):
        self.node, self.wire, self.counts = node, wire, Counts()
        self.source = node.led.get("t", 3)
        self._writer = DeadLetters(node._parts, node.led, self.counts)

    async def write(self, *offsets, **rules):
        dead = [(offset, 2, State.REJECTED) for offset in offsets]
        return await self._writer.write("g", self.source, dead, RULES._replace(**rules), {})

    async def write_all(self, *offsets):
        """The offsets of each write."""
        writes, left = [], list(offsets)
        while left:
            writes.append(await self.write(*left))
            assert writes[-1] == left[: len(writes[-1])] != []
            del left[: len(writes[-1])]
        return writes

    def found(self, index=0):
        return read_all(self.node.led.get("dlq.t", index))


@pytest.fixture
async def letters(virtual_time, tmp_path, request):
    given = getattr(request, "param", {})
    async with running_node(tmp_path, fsync="never", **given) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", 4)
        yield Letters(node, wire)


async def test_a_letter_copies_its_own_record_into_the_matching_partition(letters):
    pairs = [(b"key", b"value"), (None, b""), (b"", None), (b"unwanted", b"")]
    await create_topic(letters.wire, "dlq.t", 2, **TAKES_LETTERS)
    for codec in (Codec.NONE, Codec.GZIP, Codec.NONE):
        records = [Record(at, 5, *pair) for at, pair in enumerate(pairs)]
        await put_batch(letters.wire, encode_batch(records, codec=codec), partition=3)

    assert await letters.write(3, 4, 9, 10) == [3, 4, 9, 10]
    assert await letters.write(0, 4, copies_dead_records=False) == [0, 4]
    assert await letters.write(0, 1, dead_letter_topic="") == [0, 1]

    found = letters.found(1)
    assert [(each.key, each.value) for each in found] == [pairs[3], *pairs[:3], (None, None), (None, None)]
    assert {each.timestamp for each in found} == {letters.node._parts.clock.now_ms()}
    assert dict(found[2].headers) == {
        "__dlq.errors.topic": b"t",
        "__dlq.errors.partition": b"3",
        "__dlq.errors.offset": b"9",
        "__dlq.errors.group": b"g",
        "__dlq.errors.delivery.count": b"2",
        "__dlq.errors.message": b"Offset rejected by client.",
        "__dlq.errors.topic.id": letters.source.topic_id.hex().encode(),
        "__dlq.errors.timestamp": b"5",
        "__dlq.errors.whole": b"true",
    }
    assert (letters.counts.dead_letters, letters.source.log.file.handle.is_pinned) == (6, False)


@pytest.mark.parametrize("limit", ["topic", "batch", "read"])
async def test_letters_that_do_not_fit_into_one_write_follow_in_the_next(letters, monkeypatch, limit):
    await create_topic(letters.wire, "dlq.t", max_message_bytes="3000" if limit == "topic" else "9000", **TAKES_LETTERS)
    if limit != "topic":
        monkeypatch.setattr(
            dead_letters, "READ_BYTES" if limit == "read" else "MAX_BATCH_BYTES", 2700 if limit == "read" else 3000
        )
    for _ in range(5):
        await put(letters.wire, bytes(500), key=bytes(500), partition=3)

    assert await letters.write_all(*range(5)) == [[0, 1], [2, 3], [4]]
    assert [(each.key, each.value) for each in letters.found()] == [(bytes(500), bytes(500))] * 5


@pytest.mark.parametrize("large", ["key", "value"])
async def test_a_record_that_is_too_large_for_the_topic_gets_a_letter_without_a_copy(letters, caplog, large):
    await create_topic(letters.wire, "dlq.t", max_message_bytes="1000", **TAKES_LETTERS)
    await put(letters.wire, b"small", partition=3)
    record = Record(0, 5, None, None)._replace(**{large: bytes(1000)})
    await put_batch(letters.wire, encode_batch([record]), partition=3)

    assert await letters.write_all(0, 1) == [[0], [1]]
    assert [(each.key, each.value) for each in letters.found()] == [(None, b"small"), (None, None)]
    assert f"offset 1 of {letters.source} is too large for dlq.t" in caplog.text


async def test_a_letter_has_its_records_headers_unless_they_are_too_many(letters, monkeypatch):
    monkeypatch.setattr(dead_letters, "MAX_COPIED_HEADERS", 3)
    await create_topic(letters.wire, "dlq.t", **TAKES_LETTERS)
    own = (("trace", b"1"), ("trace", None), ("\udcff", b""))
    records = [Record(0, 5, b"k", b"v", own), Record(1, 6, b"k", b"v", 2 * own)]
    await put_batch(letters.wire, encode_batch(records), partition=3)

    await letters.write_all(0, 1)
    whole, bare = letters.found()
    assert (whole.value, whole.headers[:4]) == (b"v", (*own, ("__dlq.errors.topic", b"t")))
    assert (bare.value, bare.headers[-2:]) == (
        None,
        (("__dlq.errors.timestamp", b"6"), ("__dlq.errors.whole", b"false")),
    )


async def test_a_deleted_record_gets_a_letter_without_a_copy(letters):
    await create_topic(letters.wire, "dlq.t", **TAKES_LETTERS)
    await put_batch(letters.wire, batch_of(b"0", b"1", b"2"), partition=3)
    topic = DeleteRecordsTopic(name="t", partitions=[DeleteRecordsPartition(partition_index=3, offset=2)])
    await letters.wire.ask(DeleteRecordsRequest(topics=[topic], timeout_ms=5000), 2)

    assert await letters.write_all(0, 1, 2) == [[0, 1], [2]]
    assert [each.value for each in letters.found()] == [None, None, b"2"]


async def test_nothing_is_done_if_the_topic_refuses_or_the_record_cannot_be_read(virtual_time, letters):
    await put(letters.wire, b"0", partition=3)
    await create_topic(letters.wire, "other", **TAKES_LETTERS)
    await create_topic(letters.wire, "dlq.closed")
    await create_topic(letters.wire, "dlq.tiny", max_message_bytes="100", **TAKES_LETTERS)

    for topic, error, why in [
        ("other", InvalidConfig, "'other' doesn't begin with"),
        ("dlq.closed", InvalidConfig, "needs errors.deadletterqueue.group.enable=true"),
        ("dlq.missing", UnknownTopicOrPartition, "create the topic 'dlq.missing'"),
        ("dlq.tiny", MessageTooLarge, "100"),
    ]:
        with pytest.raises(error, match=why):
            await letters.write(0, dead_letter_topic=topic)

    began_s = virtual_time.elapsed_s
    with pytest.raises(RequestTimedOut, match="can't be read at offset 1 now"):
        await letters.write(1, dead_letter_topic="dlq.tiny")
    assert virtual_time.elapsed_s - began_s == pytest.approx(10, abs=0.01)

    letters.node.store.release(letters.source.topic_id, 3)
    with pytest.raises(KafkaError, match="isn't led by this node any more"):
        await letters.write(0, dead_letter_topic="dlq.tiny")
    assert letters.counts.dead_letters == 0


@pytest.mark.parametrize("letters", [{"errors_deadletterqueue_auto_create_topics_enable": "true"}], indirect=True)
async def test_a_topic_is_created_for_the_first_letter_only(letters):
    await put(letters.wire, b"0", b"1", partition=3)

    assert [await letters.write(0), await letters.write(1)] == [[0], [1]]
    assert letters.node.image.topics_by_name["dlq.t"].configs == {
        "errors.deadletterqueue.group.enable": "true",
        "message.timestamp.type": "LogAppendTime",
    }

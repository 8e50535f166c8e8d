"""The object store's decisions that need no store: what fails, who uploads, what waits, and what is stale."""

import asyncio
from dataclasses import replace
from random import Random
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id

from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import DeleteTopic, SetHolders
from walrusmq.broker.metadata.image import ClusterImage, PartitionImage, TopicImage
from walrusmq.broker.object_store import uploads
from walrusmq.broker.object_store.availability import Availability
from walrusmq.broker.object_store.backlog import UploadLag
from walrusmq.broker.object_store.bucket import PartFeed, Rejected, StoreError, UnreadableCopy
from walrusmq.broker.object_store.health import Health
from walrusmq.broker.object_store.lineage import MAX_ORIGINS, Description, Origin, StalePartition
from walrusmq.broker.object_store.stale_partitions import PreviousSnapshot, last_stored_ms
from walrusmq.broker.object_store.upload_takeover import Rank, UploadTakeover
from walrusmq.runtime.timing.time_slicer import run_to_end
from walrusmq.segments.segment import OpenSegment, SealedSegment


@pytest.fixture
def health(bench):
    return Health(bench.build().parts.clock, bench.parts.metrics)


async def test_a_lasting_failure_is_logged_once_a_minute_and_its_end_once(bench, health):
    for _ in range(4):
        health.failed("read", StoreError("gone"), where="t-0")
        await asyncio.sleep(30)
    health.failed("write", StoreError("full"))
    assert health.problems() == ["the object store can't read: gone", "the object store can't write: full"]
    assert (health.failing_for_s("read"), bench.parts.metrics.store_failures) == (120, 5)

    for what in ("read", "read", "list"):
        health.worked(what)
    assert (health.failing_for_s("read"), health.problems()) == (0, ["the object store can't write: full"])
    assert bench.diary() == [
        *(f"{seconds} ERROR the object store can't read: gone (t-0)" for seconds in (0, 60)),
        *("120 ERROR the object store can't write: full", "120 INFO the object store can read again"),
    ]


@pytest.mark.parametrize("next_try_s", [0, 500])
async def test_a_failure_is_forgotten_two_minutes_after_its_next_try_was_due(health, next_try_s):
    health.failed("read", StoreError(), next_try_s)
    for seconds, count in ((next_try_s + 119.5, 1), (0.5, 0)):
        await asyncio.sleep(seconds)
        assert health.is_failing("read") == health.is_postponed("read") == len(health.problems()) == count

    health.failed("read", StoreError())
    assert health.failing_for_s("read") == 0


@pytest.mark.parametrize(
    ("events", "is_rejected", "is_postponed"),
    [
        ("RR", False, False),
        ("RRR", True, False),
        ("RUR", True, False),
        ("SRRR", True, False),
        ("RSR", False, False),
        ("RRRS", False, True),
        ("RRRW", False, False),
        ("RRRF", False, False),
        ("SU", False, True),
        ("SWU", False, False),
    ],
)
async def test_only_two_seconds_of_unbroken_rejections_count_as_final(health, events, is_rejected, is_postponed):
    """One event each second: Rejected, another StoreError, an UnreadableCopy, it Works, or rejections are Forgotten."""
    for event in events:
        await asyncio.sleep(1)
        if event == "W":
            health.worked("write")
        elif event == "F":
            health.forget_rejections()
        else:
            health.failed("write", {"R": Rejected, "S": StoreError, "U": UnreadableCopy}[event]())
    assert (health.is_rejected("write"), health.is_postponed("write")) == (is_rejected, is_postponed)


async def test_a_store_is_down_after_five_seconds_of_failures_and_up_soon_after_it_returns(bench, health):
    async def watch():
        if 5 < bench.time.elapsed_s < 21:
            raise StoreError("gone")

    availability = Availability(bench.parts.clock, SimpleNamespace(watch=watch), health)
    checking = asyncio.create_task(availability.keep_checking())
    for at_s, is_down in [(9.5, False), (20.5, True), (22.5, False)]:
        await asyncio.sleep(at_s - bench.time.elapsed_s)
        assert availability.is_down() == is_down
    checking.cancel()


@pytest.mark.parametrize(
    ("command", "upload_s", "down_from_s"),
    [
        (SetHolders(stored_key="key"), 5, 6),
        (SetHolders(stored_key="key"), 6, 66),
        (SetHolders(stored_key=""), 6, 7),
        (DeleteTopic(), 6, 7),
    ],
)
async def test_the_store_isnt_down_while_another_node_uploads(bench, health, command, upload_s, down_from_s):
    availability = Availability(bench.parts.clock, None, health)
    while bench.time.elapsed_s <= upload_s or not availability.is_down():
        health.failed(uploads.OPERATION, StoreError())
        if bench.time.elapsed_s == upload_s:
            availability.follow(MetadataChange(1, command))
        await asyncio.sleep(1)
    assert bench.time.elapsed_s == down_from_s


def test_each_earlier_holder_gets_its_time_and_more_after_each_sign_of_work():
    ranks = {"a": Rank((1,), 4 << 20), "b": Rank((1,), 0), "c": Rank((2, 3), 0), "d": Rank((4,), 0)}
    takeover = UploadTakeover()
    for now_s in (0, 5):
        for name, rank in ranks.items():
            takeover.watch(name, rank, now_s)

    def overdue(now_s):
        return "".join(run_to_end(takeover.overdue(ranks.get, now_s)))

    assert [overdue(now_s) for now_s in (19.9, 20, 21, 39.9, 40)] == ["", "bd", "abd", "abd", "abcd"]

    del ranks["a"]
    ranks["c"] = Rank((3,), 0)
    takeover.wait_again("d", 45)
    assert [overdue(now_s) for now_s in (50, 65, 69, 70)] == ["", "d", "d", "bcd"]

    takeover.take_over("b")
    ranks["c"] = Rank((), 0)
    assert (overdue(70), overdue(500), takeover.taken, takeover.check_s()) == ("d", "d", {"b"}, 5)


@pytest.mark.parametrize("seed", range(4))
def test_the_lag_is_never_shorter_than_the_age_of_the_oldest_record_that_a_restore_would_lose(seed):
    """Each second has one event, and a record has one byte. A tail has what was there when it was asked for."""
    chance, lag = Random(seed), UploadLag(1)
    written_s, tails = [], []
    asked = None
    snapshot_index = 0
    for now_s in range(1, 300):
        match chance.choice(["write", "write", "ask", "record", "snapshot"]):
            case "write":
                written_s.append(now_s - 1)
            case "ask" if lag.fresh_s is not None:
                lag.asked(now_s - 1)
                asked = asked or (len(written_s), now_s - 1)
            case "record" if asked:
                tails.append(SimpleNamespace(end_position=asked[0], asked_s=asked[1], recorded_at=now_s))
                asked = None
            case "snapshot":
                snapshot_index = now_s - 1
        lag.update(len(written_s), tails, snapshot_index, now_s - 1)

        named = [tail for tail in tails if tail.recorded_at <= snapshot_index]
        lost = written_s[named[-1].end_position if named else 0 :]
        if not lost:
            assert lag.oldest_s is None
        elif named and lost[0] < named[-1].recorded_at:
            assert lag.oldest_s == named[-1].asked_s <= lost[0]
        else:
            assert lag.oldest_s == lost[0]


def chain(text, log_start_offset=0):
    """Each letter is a segment of ten offsets: Stored, Unstored, Compacted and unstored, or "-" if it is gone."""
    sealed = [
        SealedSegment(
            at + 1, 1, 0, 10 * at, 10 * at + 10, 5, 100 * at, 0, (1,), int(kind == "C"), stored_key="k" * (kind == "S")
        )
        for at, kind in enumerate(text)
        if kind != "-"
    ]
    return PartitionImage((1,), log_start_offset, sealed, OpenSegment(len(text) + 1, 1, 0, 10 * len(text), (1,)), (1,))


def topic_with(*partitions):
    return TopicImage(topic_id(1), "t", {}, list(partitions))


def previous_with(partition, **facts):
    image = ClusterImage()
    image.topics[topic_id(1)] = topic_with(partition)
    return PreviousSnapshot(1000, image, **facts)


@pytest.mark.parametrize(
    ("present", "log_start_offset", "stand_in"),
    [
        ("SS", 0, None),
        ("SSUU", 0, None),
        ("SCU", 0, chain("SS")),
        ("SSC", 0, chain("SS")),
        ("SS-U", 0, chain("SS")),
        ("SSU-", 0, chain("SS")),
        ("-SU", 10, chain("-S", 10)),
        ("---U", 30, chain("--", 20)),
    ],
)
def test_the_previous_snapshot_stands_in_unless_the_partition_has_only_grown(present, log_start_offset, stand_in):
    previous = previous_with(chain("SS"))
    topic = topic_with(chain(present, log_start_offset), chain("C"))
    assert previous.stand_in(topic, 0) == (stand_in or topic.partitions[0])
    assert previous.partition(topic, 0) == chain("SS")
    assert previous.stand_in(topic, 1) is PreviousSnapshot(0).stand_in(topic, 1) is topic.partitions[1]


@pytest.mark.parametrize(
    ("stale_until", "as_of_ms"), [(None, 100), ({}, 1000), ({0: 21}, 7), ({0: 20}, 1000), ({1: 21}, 1000)]
)
def test_a_stale_partition_keeps_its_age_until_the_store_has_what_it_lacked(stale_until, as_of_ms):
    stale = stale_until and {("t", at): StalePartition("t", at, 7, 0, end) for at, end in stale_until.items()}
    previous, topic = previous_with(chain("S"), stale=stale), topic_with(chain("SSUU"))
    assert previous.describe(topic, 0, chain("SSUS")) == StalePartition("t", 0, as_of_ms, 20, 40)

    topic.partitions[0].tails = (SimpleNamespace(end_offset=45),)
    assert previous.describe(topic, 0, chain("SS")) == StalePartition("t", 0, as_of_ms, 20, 45)


@pytest.mark.parametrize(
    ("text", "latest_ms", "stored_ms"), [("", 900, 900), ("SU", 900, 0), ("-UU", 900, 100), ("SSS", 150, 150)]
)
def test_timestamps_tell_until_when_a_partition_is_stored(text, latest_ms, stored_ms):
    partition = chain(text)
    partition.sealed[1:1] = [replace(each, max_timestamp=-1) for each in partition.sealed[:1] if each.stored_key]
    assert last_stored_ms(partition, latest_ms) == stored_ms


def test_a_description_keeps_the_latest_origins_and_an_older_one_lacks_the_newer_fields():
    origins = [Origin("url", "", f"folder/{number}", "", True, number) for number in range(MAX_ORIGINS + 1)]
    full = Description("w", "p", "f", origins, {"a": "b"}, [StalePartition("t", 1, 2, 3, 4)], ("t-0",), True)
    assert Description.decode(full.encode().encode()) == full._replace(origins=origins[1:])

    line = b'{"writer": "w", "parent": "", "former_folder": "", "origins": "", "topic_defaults": {}, "new": 1}'
    assert Description.decode(line) == Description("w", "", "", [], {})


@pytest.mark.parametrize("ending", ["end", "error", "close"])
async def test_a_feed_never_lets_a_broken_upload_look_complete(ending):
    async def source():
        yield b"part"
        if ending == "error":
            raise OSError("unreadable")
        if ending == "close":
            await asyncio.Event().wait()

    counted = []
    feed = PartFeed(source(), lambda: counted.append(1))
    assert await anext(aiter(feed)) == b"part"

    reading = asyncio.ensure_future(anext(feed, None))
    await asyncio.sleep(0)
    await feed.aclose()
    assert (reading.done(), reading.cancelled(), counted) == (True, ending == "close", [1])
    if ending != "close":
        assert reading.exception() is feed.failure
        assert (feed.failure is None) == (ending == "end")
    with pytest.raises(asyncio.CancelledError):
        await anext(feed)

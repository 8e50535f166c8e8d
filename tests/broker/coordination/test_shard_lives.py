"""When shards are loaded and dropped, and how their effects are carried out. The test plays the shards and the log."""

from collections import deque
from types import SimpleNamespace

import pytest
from support.coordinators.played_state_log import NAME, PlayedStateLog
from support.metadata.image_commands import topic_id
from support.nodes.bench import untimed

from walrusmq.broker.coordination.effects import Alarm, Pause, Reply, Send, Work, Write
from walrusmq.broker.coordination.listing import ShardListing
from walrusmq.broker.coordination.shards import Shards
from walrusmq.broker.coordination.snapshots import MIN_REPLAY_BYTES, RECORD_TYPE
from walrusmq.broker.coordination.state_log import UnknownOutcome
from walrusmq.broker.metadata.changes import ImageReplaced, MetadataChange
from walrusmq.broker.metadata.commands import DeleteTopic
from walrusmq.protocol.errors import CoordinatorLoadInProgress, KafkaError, KafkaStorageError, NotCoordinator
from walrusmq.protocol.records.markers import Marker
from walrusmq.runtime.timing.clocks import AHEAD_MS
from walrusmq.runtime.timing.waits import DeadlineTimer

MARKER = Marker(7, 0, 1, is_commit=True)
#: With two partitions, these keys belong to the first and to the second.
EVEN, ODD = "b", "a"
LOADED = ["replay k=v at 0", "finish 0", "serve 0"]


class NotingShard:
    def __init__(self, bench, index):
        self.index = index
        self.effects = deque()
        self.first_effects = []
        self._note = bench.note

    def replay(self, record, offset, producer_id):
        pending = "" if producer_id < 0 else f" for {producer_id}"
        self._note(f"replay {record.key.decode()}={record.value and record.value[:5].decode()} at {offset}{pending}")

    def loaded(self, now_ms):
        self._note(f"finish {self.index}")
        self.loaded_ms = now_ms
        self.effects += self.first_effects
        yield

    def postpone(self, key, pause):
        self._note(f"postpone {key} by {pause.length_ms}")
        self.pause = pause

    def tick(self, key, now_ms):
        self._note(f"tick {key}")
        self.ticked_ms = now_ms

    def unload(self):
        self._note(f"unload {self.index}")
        yield


class Coordinator:
    """Node 1 of three. It leads both partitions of the topic, and the first has one record."""

    def __init__(self, bench, *, members=(1, 2), has_snapshots=True, **given):
        self.bench = bench.build(**given)
        if members:
            bench.create(NAME, *members, partitions=2)
        self.log = PlayedStateLog(bench, has_snapshots=has_snapshots)
        self.log.partitions[0].add([(b"k", b"v")])

        self.first_effects = []
        self.confirmations = []
        self.on_send = self.confirmations.append
        self._timer = DeadlineTimer(bench.parts.clock.monotonic)
        self.shards = Shards(self.log, self._new_shard, bench.parts, self._timer.deadlines, self._serve, self._send)
        self.sees_commands = True
        bench.image.subscribe(lambda change: self.sees_commands and self.shards.follow(change))

    def _new_shard(self, index):
        shard = NotingShard(self.bench, index)
        shard.first_effects = self.first_effects
        return shard

    def _serve(self, shard):
        self.bench.note(f"serve {shard.index}")

    def _send(self, marker, partitions, sent):
        self.bench.note(f"send {marker.producer_id} to {partitions}")
        self.on_send(sent)
        return SimpleNamespace(cancel=self.bench.noting("cancel"))

    async def start(self):
        self.shards.start()
        await self.bench.after(1)
        return self.shards.at(0)

    def do(self, shard, *effects):
        shard.effects += effects
        self.shards.run_effects(shard)

    def request(self, shard):
        to = self.shards.waiting(shard, "dropped")
        to.when_done(self.bench.noting("answer"))
        return to

    def write(self, shard, value=b"v", *, is_patient=False):
        """A write whose outcome is the answer to a request."""
        to = self.request(shard)

        def answer(outcome, now_ms):
            assert now_ms == self.shards.now_ms()
            self.bench.note(f"outcome {type(outcome).__name__ if isinstance(outcome, KafkaError) else outcome}")
            shard.effects.append(Reply(to, "refused" if isinstance(outcome, KafkaError) else "stored"))

        self.do(shard, Write([(b"k", value)], answer, None if is_patient else answer))

    def count_snapshot_parts(self):
        batches = self.log.partitions[0].batches
        return sum(batch.records[0].key[:2] == RECORD_TYPE.to_bytes(2) for batch in batches)

    async def stop(self):
        await self.shards.stop()
        self._timer.stop()


@pytest.fixture
async def build(bench):
    built = []
    yield lambda **given: built.append(Coordinator(bench, **given)) or built[-1]
    await built[0].stop()


async def test_a_request_waits_one_second_for_a_load_or_until_the_partition_has_moved_on(bench, build):
    node = build()
    node.log.read_s = 10
    node.shards.start()
    assert await bench.during(node.shards.wait_for_load(EVEN)) == ["1 done"]

    bench.at(0.25, bench.roll, NAME, 2)
    assert await bench.during(node.shards.wait_for_load(EVEN)) == ["0.25 done"]
    assert untimed(await bench.after(60)) == ["unload 0"], "the abandoned load replays nothing"
    assert node.shards.find(EVEN) is None


@pytest.mark.parametrize(
    ("has_snapshots", "replayed"),
    [(True, ["a=2 at 3", "b=3 at 6 for 8"]), (False, ["k=v at 0", "a=1 at 1", "k=None at 2", "a=2 at 3", "b=3 at 6"])],
)
async def test_a_load_replays_the_live_records_or_all_and_warns_of_unknown_ones(bench, build, has_snapshots, replayed):
    node = build(has_snapshots=has_snapshots)
    node.log.put([(b"a", b"1"), (b"k", None)])
    node.log.put([(b"a", b"2")], 7)
    node.log.put(MARKER)
    node.log.put([(b"?", b"")])
    node.log.put([(b"b", b"3")], 8)

    node.shards.start()
    lines = [f"replay {each}" for each in replayed]
    warning = "WARNING state/0 has an unknown record at offset 5: a key of type 63"
    assert untimed(await bench.after(1)) == [*lines[:-1], warning, lines[-1], "finish 0", "serve 0"]


async def test_a_partition_that_cannot_be_read_is_tried_ever_more_rarely(bench, build):
    node = build()
    node.log.read_errors = [KafkaStorageError("EIO")] * 7

    node.shards.start()
    lines = await bench.after(60)
    failure = "state/0 can't be read, so what it stores is unavailable (EIO): retrying"
    assert [line for line in untimed(lines) if failure in line][:2] == [f"INFO {failure}", f"ERROR {failure}"]
    assert 10 < float(lines[-1].split()[0]) < 30, "seven pauses add up"
    assert untimed(lines[-3:]) == LOADED


def replace_image(node, change):
    """Apply a change as a snapshot of the metadata does: without its commands."""
    node.sees_commands = False
    change()
    node.shards.follow(MetadataChange(0, ImageReplaced()))


def recreate(bench):
    bench.apply(DeleteTopic(topic_id=topic_id(1)))
    bench.create(NAME, 1, 2)


RELOADED = ["answer dropped", "unload 0", *LOADED]
CHANGES = {
    "a rollover": (lambda node, bench: bench.roll(NAME), []),
    "a move": (lambda node, bench: bench.roll(NAME, 2), ["answer dropped", "unload 0"]),
    "a move and back": (lambda node, bench: (bench.roll(NAME, 2), bench.roll(NAME, 1)), RELOADED),
    "another node's start": (lambda node, bench: bench.register(3), []),
    "another topic": (lambda node, bench: bench.roll(bench.create("other", 1).name, 2), []),
    "the session's end": (lambda node, bench: bench.kill(1), ["answer dropped", "unload 0", "unload 1"]),
    "a deletion": (
        lambda node, bench: bench.apply(DeleteTopic(topic_id=topic_id(1))),
        ["answer dropped", "unload 0", "unload 1"],
    ),
    "the same image": (lambda node, bench: replace_image(node, lambda: None), []),
    "an image with a rollover": (lambda node, bench: replace_image(node, lambda: bench.roll(NAME)), RELOADED),
    "an image with a new topic": (
        lambda node, bench: replace_image(node, lambda: recreate(bench)),
        ["answer dropped", "unload 0", "unload 1", *LOADED],
    ),
}


@pytest.mark.parametrize("what", CHANGES)
async def test_a_shard_is_kept_only_while_it_surely_matches_its_log(bench, build, what):
    change, expected = CHANGES[what]
    node = build()
    shard = await node.start()
    node.request(shard)

    change(node, bench)
    assert untimed(await bench.after(1)) == expected
    assert node.shards.is_current(shard) == node.shards.is_up_to_date(shard) == (not expected)


async def test_shards_begin_when_their_topic_is_created_and_follow_it_from_then_on(bench, build):
    node = build(members=())
    node.shards.start()
    with pytest.raises(NotCoordinator, match="there is no state yet"):
        node.shards.of(EVEN)

    bench.create(NAME, 1, partitions=2)
    assert untimed(await bench.after(1)) == LOADED

    bench.roll(NAME, 2, index=1)
    assert await bench.after(1) == ["0 unload 1"]
    with pytest.raises(NotCoordinator, match="another node leads state/1"):
        node.shards.of(ODD)


async def test_a_node_without_its_lease_gives_no_answer_from_its_shard(bench, build):
    node = build()
    shard = await node.start()
    to = node.request(shard)

    node.log.partitions[0].may_be_deposed = True
    node.do(shard, Reply(to, "stale"))
    assert bench.diary() == ["0 answer dropped"]
    assert (node.shards.find(EVEN), node.shards.is_up_to_date(shard)) == (shard, False)
    with pytest.raises(NotCoordinator, match="no controller answers"):
        node.shards.of(EVEN)


@pytest.mark.parametrize(
    ("append_s", "error", "expected"),
    [
        (0, None, ["0 outcome 1", "0 answer stored"]),
        (1.9, None, ["1.9 outcome 1", "1.9 answer stored"]),
        (1, NotCoordinator("no"), ["1 outcome NotCoordinator", "1 answer refused"]),
        (3, None, ["2 outcome CoordinatorNotAvailable", "2 answer refused", "3 outcome 1"]),
        (1, UnknownOutcome("lost"), ["1 INFO loading state/0 again after a failed write: lost"]),
    ],
)
async def test_a_write_is_answered_once_by_its_outcome_or_its_timeout(bench, build, append_s, error, expected):
    node = build(offsets_commit_timeout_ms=1950)
    shard = await node.start()
    node.log.append_s, node.log.append_errors = append_s, [error]

    node.write(shard)
    assert node.shards.is_busy == bool(append_s)

    reload = [f"1 {line}" for line in RELOADED] if isinstance(error, UnknownOutcome) else []
    assert [line.replace("2.1 ", "2 ") for line in await bench.after(10)] == expected + reload
    assert not node.shards.is_busy


async def test_a_write_without_a_timeout_waits_for_its_outcome(bench, build):
    node = build()
    shard = await node.start()
    node.log.append_s = 60

    node.write(shard, is_patient=True)
    assert await bench.after(61) == ["60 outcome 1", "60 answer stored"]


@pytest.mark.parametrize("is_stopped", [False, True])
async def test_a_shard_that_has_ended_hears_of_nothing_and_does_nothing(bench, build, is_stopped):
    node = build()
    shard = await node.start()
    node.log.append_s = 60
    node.write(shard)
    node.do(shard, Send(MARKER, [], bench.noting("sent")), Alarm(EVEN, node.shards.now_ms() + 500))
    bench.diary()

    if is_stopped:
        await node.shards.stop()
        with pytest.raises(NotCoordinator, match="doesn't coordinate state/0"):
            node.shards.at(0)
    bench.roll(NAME, 2)
    node.confirmations[0]()
    node.request(shard)
    node.do(shard, Send(MARKER, [], bench.noting("sent")))
    unloaded = [] if is_stopped else ["0 unload 0"]
    assert await bench.after(61) == ["0 cancel", "0 answer dropped", "0 answer dropped", *unloaded]

    bench.roll(NAME, 1)
    assert bool(await bench.after(1)) != is_stopped


async def test_effects_are_carried_out_in_order_and_none_after_a_drop(bench, build):
    node = build()
    shard = await node.start()
    first, second, third = (node.request(shard) for _ in range(3))

    def written(*_):
        node.do(shard, Reply(second, "second"))
        bench.note("written")

    node.do(shard, Write([(b"k", b"v")], written), Reply(first, "first"))
    assert untimed(bench.diary()) == ["written", "answer first", "answer second"]

    node.log.append_errors = [UnknownOutcome("lost")]
    node.do(shard, Write([(b"k", b"v")], written), Reply(third, "third"), Send(MARKER, [], written))
    assert untimed(bench.diary())[1:] == ["answer dropped"]


@pytest.mark.parametrize("when", ["later", "at once", "never"])
async def test_a_marker_keeps_the_coordinator_busy_until_it_is_confirmed(bench, build, when):
    node = build()
    shard = await node.start()
    to = node.request(shard)
    node.on_send = {"later": node.on_send, "at once": lambda sent: sent(), "never": lambda _: bench.roll(NAME, 2)}[when]

    node.do(shard, Send(MARKER, [("t", 3)], lambda now_ms: shard.effects.append(Reply(to, now_ms))))
    assert node.shards.is_busy == (when == "later")

    for confirm in node.confirmations:
        confirm()
    ending = ["answer dropped", "cancel"] if when == "never" else [f"answer {node.shards.now_ms()}"]
    assert untimed(bench.diary()) == ["send 7 to [('t', 3)]", *ending]
    assert not node.shards.is_busy


async def test_long_work_has_its_effects_after_each_step_and_ends_with_its_shard(bench, build):
    node = build()
    shard = await node.start()

    def steps():
        for number in range(3):
            bench.note(f"step {number}")
            shard.effects.append(Reply(node.request(shard), number))
            bench.time.block(0.1)
            yield

    node.do(shard, Work(steps()))
    assert untimed(await bench.after(1)) == [f"{kind} {number}" for number in range(3) for kind in ("step", "answer")]

    node.do(shard, Work(steps()))
    bench.roll(NAME, 2)
    assert untimed(await bench.after(1)) == ["step 0", "answer 0", "unload 0"]


async def test_an_alarm_rings_unless_it_is_cancelled_and_the_ticks_effects_follow(bench, build):
    node = build()
    shard = await node.start()
    at_ms = node.shards.now_ms() + 2000

    node.do(shard, Alarm(EVEN, at_ms), Alarm("d", at_ms), Alarm("d", None), Alarm("unknown", None))
    shard.effects.append(Reply(node.request(shard), "late"))
    assert untimed(await bench.after(10)) == ["tick b", "answer late"]
    assert at_ms <= shard.ticked_ms <= at_ms + 50


async def test_an_alarm_is_postponed_by_the_pauses_since_it_was_first_set(bench, build):
    node = build()
    shard = await node.start()
    awake = bench.parts.awake
    awake.start()

    def pause():
        before_s = awake.paused_s()
        bench.time.block(100)
        return awake.paused_s() - before_s

    node.do(shard, Alarm(EVEN, node.shards.now_ms() + 1000))
    pause()
    node.do(shard, Alarm(EVEN, None), Alarm(EVEN, node.shards.now_ms() + 1000))
    paused_s = pause()
    node.do(shard, Alarm(EVEN, node.shards.now_ms() + 1000))

    assert [line.split()[1] for line in await bench.after(5)] == ["postpone", "tick"]
    assert (shard.pause.length_ms, shard.pause.now_ms) == (pytest.approx(paused_s * 1000, abs=1), shard.ticked_ms)
    awake.stop()


@pytest.mark.parametrize(("deadline_ms", "extended_ms"), [(950, 1050), (1150, 1200), (1300, 1300)])
def test_a_pause_extends_a_deadline_to_one_timeout_from_now_at_most(deadline_ms, extended_ms):
    assert Pause(length_ms=100, now_ms=1000).extend(deadline_ms, timeout_ms=200) == extended_ms


async def test_the_shards_clock_ignores_jumps_of_the_date_and_each_is_logged_once(bench, build, monkeypatch):
    shards, clock = build().shards, bench.parts.clock
    began_ms = clock.now_ms()
    assert shards.now_ms() == began_ms == pytest.approx(shards.time_ms(clock.monotonic()), abs=1)

    for jump_ms, logged in [
        (AHEAD_MS, None),
        (AHEAD_MS + 1, "+60"),
        (2 * AHEAD_MS + 1, None),
        (2 * AHEAD_MS + 2, "+120"),
        (0, None),
        (2 * AHEAD_MS + 2, "+120"),
        (-AHEAD_MS, None),
        (-AHEAD_MS - 1, "-60"),
        (-9_000_000, "-9000"),
    ]:
        monkeypatch.setattr(type(clock), "now_ms", lambda _, jump_ms=jump_ms: began_ms + jump_ms)
        shards.log_clock_jump()

        lines = [line.partition(" keeps")[0] for line in bench.diary()]
        assert lines == [f"0 WARNING the clock has jumped by {logged} s, but the coordinator of state"] * bool(logged)
        assert (shards.now_ms(), shards.clock_jump_ms()) == (began_ms, jump_ms * (abs(jump_ms) > AHEAD_MS))


@pytest.mark.parametrize(("given", "parts"), [({}, 2), ({"has_snapshots": False}, 0)])
async def test_a_long_replay_gets_one_snapshot_if_the_topic_allows_it(bench, build, given, parts):
    node = build(**given)
    shard = await node.start()
    node.log.read_s = 1

    node.write(shard, bytes(MIN_REPLAY_BYTES))
    node.write(shard, bytes(MIN_REPLAY_BYTES))
    await bench.after(60)
    assert node.count_snapshot_parts() == parts


async def test_what_is_written_during_a_snapshot_gets_the_next_one_even_if_the_first_fails(bench, build):
    node = build()
    shard = await node.start()
    node.log.read_s, node.log.read_errors = 1, [KafkaStorageError("EIO")]

    node.write(shard, bytes(MIN_REPLAY_BYTES))
    await bench.after(0.5)
    node.write(shard, bytes(MIN_REPLAY_BYTES))
    lines = await bench.after(60)
    assert lines[2:] == ["0.5 INFO state/0 gets its snapshot later, and loads more slowly until then: EIO"]
    assert node.count_snapshot_parts() == 2


async def listed(bench, node):
    listing = ShardListing(node.shards)
    async for shard in listing:
        bench.note(f"list {shard.index}")
    return f"{listing.covered.indexes} of {listing.covered.count}"


async def test_a_listing_begins_with_the_loaded_shards_and_waits_one_second_for_the_others(bench, build):
    node = build(has_snapshots=False)
    node.log.read_s = 1.5
    node.shards.start()

    with pytest.raises(CoordinatorLoadInProgress, match="a partition of state is still loading"):
        await listed(bench, node)
    assert bench.time.elapsed_s == pytest.approx(1, abs=0.01)
    assert bench.diary() == ["0 list 1"]

    assert untimed(await bench.during(listed(bench, node))) == ["list 1", *LOADED, "list 0", "done: [1, 0] of 2"]


@pytest.mark.parametrize(
    ("outcome", "ending"),
    [
        ("moves", ["unload 0", "done: [1] of 2"]),
        ("stays", ["list 0", "done: [1, 0] of 2"]),
        ("is unknown", ["list 0", "done: [1] of 2"]),
    ],
)
async def test_a_listing_covers_a_moving_shard_only_if_it_has_surely_stayed(bench, build, outcome, ending):
    node = build()
    await node.start()
    partition = node.log.partitions[0]
    partition.is_changing_leader = True

    def settle():
        partition.is_changing_leader = False
        partition.may_have_moved = outcome == "is unknown"
        if outcome == "moves":
            bench.roll(NAME, 2)

    bench.at(0.1, settle)
    assert untimed(await bench.during(listed(bench, node))) == ["list 1", *ending]

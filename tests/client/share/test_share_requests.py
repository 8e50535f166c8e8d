"""What a share consumer asks its coordinator and its leaders, and when, in virtual time."""

import asyncio
import logging
import pickle
from collections import defaultdict

import pytest
from support.clients.offline import block, elapsed_s, in_client_time
from support.external.broker_script import TOPIC_ID, hang_up
from support.external.plain_messages import plain, response
from support.external.scripted_cluster import ADDRESS, ScriptedCluster

from walrusmq.client import BrokerError, Closed, ConnectError, NotAcknowledged, ShareConsumer, Unreadable
from walrusmq.client.failures.policy import Policy
from walrusmq.client.share.links import AHEAD_LINGER_S
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.records.batch import Record, encode_batch

ANSWERS = ["gap", "accept", "release", "reject", "renew"]
RESET, ISOLATION, LIMIT = "share.auto.offset.reset", "share.isolation.level", "share.delivery.count.limit"


class Queue(ScriptedCluster):
    """A share group with a heartbeat each second. Only the test makes records available."""

    def __init__(self, monkeypatch):
        super().__init__(monkeypatch)
        self.available = defaultdict(list)
        """By partition: the offset and the delivery count of each record."""
        self.lock_ms = 3000
        self.limit = 3
        """The limit that fetches name. Kafka's have 0."""
        self.sessions = defaultdict(set)
        self.errors = {}
        """By partition, the fields of its error in each fetch."""
        self.expired = set()
        self.acknowledged = []
        self.is_begun = True
        self.configs = {}
        self.heartbeat = {}

        self.answers |= {
            "ShareGroupHeartbeat": self._beat,
            "ShareFetch": self._fetch,
            "ShareAcknowledge": self._acknowledge,
            "DescribeShareGroupOffsets": self._list_offsets,
            "DescribeConfigs": self._describe_configs,
            "IncrementalAlterConfigs": self._alter_configs,
        }

    def put(self, *offsets, partition=0, count=1):
        self.available[partition] += [(offset, count) for offset in offsets]

    def fetches(self):
        return [(each.at_s, each.node_id, each.request.max_wait_ms) for each in self.requests("ShareFetch")]

    def _beat(self, request):
        assignment = {"topic_partitions": [{"topic_id": TOPIC_ID, "partitions": list(range(len(self.leaders)))}]}
        fields = {"member_epoch": 7, "heartbeat_interval_ms": 1000, "assignment": assignment}
        return response("ShareGroupHeartbeat", **fields | self.heartbeat)

    def _list_offsets(self, request):
        partitions = [{"partition_index": at, "start_offset": 0} for at in range(len(self.leaders) * self.is_begun)]
        return response(
            "DescribeShareGroupOffsets", groups=[{"topics": [{"topic_name": "t", "partitions": partitions}]}]
        )

    def _describe_configs(self, request):
        configs = [{"name": name, "value": value, "config_source": 8} for name, value in self.configs.items()]
        return response("DescribeConfigs", results=[{"configs": configs}])

    def _alter_configs(self, request):
        self.configs |= {config.name: config.value for config in request.resources[0].configs}
        return response("IncrementalAlterConfigs", responses=[{}])

    def _take_answers(self, request):
        """The error code of each partition that has some."""
        codes = {}
        for part in (part for topic in request.topics for part in topic.partitions if part.acknowledgement_batches):
            batches = part.acknowledgement_batches
            offsets = {at for each in batches for at in range(each.first_offset, each.last_offset + 1)}
            codes[part.partition_index] = ErrorCode.INVALID_RECORD_STATE if offsets & self.expired else 0
            for each in batches * (not offsets & self.expired):
                answer = "put back" if each.is_put_back else ANSWERS[each.acknowledge_types[0]]
                self.acknowledged.append((elapsed_s(), answer, each.first_offset, each.last_offset))
        return codes

    def _acknowledge(self, request):
        parts = [{"partition_index": at, "error_code": code} for at, code in self._take_answers(request).items()]
        topics = [{"topic_id": TOPIC_ID, "partitions": parts}]
        return response("ShareAcknowledge", responses=topics, acquisition_lock_timeout_ms=self.lock_ms)

    def _fetch(self, request):
        session = self.sessions[self.asked[-1].node_id]
        session |= {part.partition_index for topic in request.topics for part in topic.partitions}
        session -= {at for topic in request.forgotten_topics_data for at in topic.partitions}

        parts = {at: {"acknowledge_error_code": code} for at, code in self._take_answers(request).items()}
        room = request.max_records
        for at in sorted(session):
            taken, self.available[at] = self.available[at][:room], self.available[at][room:]
            room -= len(taken)
            if fields := self.errors.get(at) or self._records(taken):
                parts[at] = parts.get(at, {}) | fields

        # The consumer orders its fetches by their times, so none takes no time at all.
        is_waiting = room == request.max_records and not self.errors
        self.delays_s["ShareFetch"] = is_waiting * request.max_wait_ms / 1000 or 1e-8
        topics = [
            {
                "topic_id": TOPIC_ID,
                "partitions": [{"partition_index": at, "records": b""} | each for at, each in parts.items()],
            }
        ]
        return response("ShareFetch", responses=topics, acquisition_lock_timeout_ms=self.lock_ms)

    def _records(self, taken):
        """Each batch also has a record that isn't acquired. Offset 13 has no record."""
        ranges = [
            {"first_offset": at, "last_offset": at, "delivery_count": count, "delivery_limit": self.limit}
            for at, count in taken
        ]
        offsets = sorted({0, *(at for at, _ in taken), 99} - {13})
        data = encode_batch([Record(at, 0, None, b"%d" % at) for at in offsets])
        return {"acquired_records": ranges, "records": data} if taken else {}


@pytest.fixture
def queue(monkeypatch):
    return Queue(monkeypatch)


def worker(**options):
    return ShareConsumer(ADDRESS, "t", group="g", **options)


def later(delay_s, function, *arguments, **named):
    asyncio.get_running_loop().call_later(delay_s, lambda: function(*arguments, **named))


async def take(consumer, count=100):
    return [record for records in (await consumer.getmany(max_records=count)).values() for record in records]


@in_client_time
async def test_a_session_lists_only_changes_carries_answers_as_ranges_and_is_closed(queue):
    async with worker() as consumer:
        queue.put(1, 2, 3, 4, 6, 7, 8, 9, 13)
        records = await take(consumer)
        assert [record.offset for record in records] == [1, 2, 3, 4, 6, 7, 8, 9]

        answers = [consumer.accept] * 2 + [consumer.release] * 3 + [consumer.put_back, consumer.reject]
        for answer, record in reversed(list(zip(answers, records, strict=False))):
            answer(record)
        await take(consumer, 20_000)

    ranges = [
        ("accept", 1, 2),
        ("release", 3, 4),
        ("release", 6, 6),
        ("put back", 7, 7),
        ("reject", 8, 8),
        ("gap", 13, 13),
    ]
    assert queue.acknowledged == [(0, *each) for each in ranges]

    requests = [plain(each.request) for each in queue.asked if each.api in ("ShareFetch", "ShareAcknowledge")]
    common = {"group_id": "g", "member_id": requests[0]["member_id"]}
    fetch = common | {"min_bytes": 1, "max_bytes": 8 << 20, "share_acquire_mode": 1, "include_limit": True}
    assert requests[2].pop("topics")
    assert requests == [
        fetch | {"batch_size": 1, "topics": [{"topic_id": TOPIC_ID, "partitions": [{}]}]},
        fetch | {"share_session_epoch": 1, "max_records": 100, "batch_size": 100},
        fetch | {"share_session_epoch": 2, "max_records": 10_000, "batch_size": 10_000},
        common | {"share_session_epoch": -1},
    ]
    beats = [
        (each.request.member_epoch, each.request.subscribed_topic_names)
        for each in queue.requests("ShareGroupHeartbeat")
    ]
    assert (beats, queue.open_ports()) == ([(0, ["t"]), (-1, None)], [])


@in_client_time
async def test_answers_linger_together_and_only_those_with_an_expired_lock_fail(queue, caplog):
    async with worker() as consumer:
        queue.put(*range(1, 9))
        queue.expired = {2, 7}
        for record in await take(consumer):
            (consumer.put_back if record.offset == 7 else consumer.accept)(record)

        await asyncio.sleep(1)
        assert queue.acknowledged == [(0.005, "accept", *each) for each in [(1, 1), (3, 4), (5, 6), (8, 8)]]
        with pytest.raises(NotAcknowledged, match=r"accept t-0 at offset 2, .*\(and 1 more failure\)") as raised:
            await consumer.commit()
        await consumer.commit()

    assert [failure[:4] for failure in raised.value.failures] == [("t", 0, 2, "accept"), ("t", 0, 7, "release")]
    assert len(caplog.messages) == 2


@in_client_time
async def test_a_record_is_held_until_its_lock_ends_and_a_renewal_restarts_that(queue, caplog):
    async with worker() as consumer:
        queue.put(1, 2, 3)
        renewed, refused, forgotten = records = await take(consumer)
        assert not pickle.loads(pickle.dumps(renewed)).is_held
        assert repr(renewed).endswith("headers=(), delivery_count=1)")

        await asyncio.sleep(2)
        queue.expired = {2}
        for record in (renewed, renewed, refused):
            consumer.renew(record)
        await take(consumer)
        with pytest.raises(NotAcknowledged, match="couldn't renew t-0 at offset 2"):
            await consumer.commit()
        assert queue.acknowledged == [(2, "renew", 1, 1)]
        assert all(each.request.is_renew_ack for each in queue.requests("ShareAcknowledge"))

        held = []
        for _ in range(3):
            held.append([record.is_held for record in records])
            await asyncio.sleep(1.5)
        assert held == [[True, False, True], [True, False, False], [False] * 3]
        assert "no longer holds 2 records that had no answer yet, from t-0 at offset 2" in caplog.messages[1]

        consumer.accept(forgotten)
        with pytest.raises(NotAcknowledged, match="its lock has expired"):
            await consumer.commit()
        assert len(queue.acknowledged) == 1


@pytest.mark.parametrize(
    ("limit", "count", "end", "level", "logged"),
    [
        (3, 3, "accept", None, None),
        (3, 3, "put_back", None, None),
        (3, 2, "release", None, None),
        (3, 2, "close", None, None),
        (3, 3, "release", "ERROR", "has given up t-0 at offset 1 in delivery 3: it has no delivery left"),
        (0, 5, "put_back", "ERROR", "may have given up t-0 at offset 1 in delivery 5: it has no delivery left"),
        (0, 1, "reject", "WARNING", "has given up t-0 at offset 1 in delivery 1: it was rejected"),
        (3, 3, "close", "ERROR", "has given up t-0 at offset 1 in delivery 3: the consumer was closed"),
        (3, 3, "expire", "ERROR", "may have given up t-0 at offset 1 in delivery 3: the lock of its last delivery is"),
        (3, 3, "lost accept", "ERROR", "may have given up t-0 at offset 1 in delivery 3: its last answer wasn't"),
        (3, 1, "lost reject", "WARNING", "may have given up t-0 at offset 1 in delivery 1: its last answer wasn't"),
        (3, 2, "lost accept", None, None),
    ],
)
@in_client_time
async def test_each_record_that_never_comes_again_is_logged_once(queue, caplog, limit, count, end, level, logged):
    queue.limit = limit
    consumer = worker()
    await consumer.start()
    queue.put(1, count=count)
    record = await consumer.getone()

    if end.startswith("lost"):
        queue.script("ShareAcknowledge", hang_up)
    if end == "expire":
        await asyncio.sleep(3.2)
        consumer.accept(record)
    elif end != "close":
        getattr(consumer, end.split()[-1])(record)
    (error,) = await asyncio.gather(consumer.close(), return_exceptions=True)

    lines = [
        (each.levelname, each.getMessage()[14:][: len(logged or "")])
        for each in caplog.records
        if "given up" in each.getMessage()
    ]
    assert (lines, record.is_held) == ([(level, logged)] if logged else [], False)
    assert isinstance(error, NotAcknowledged) == (end == "expire" or end.startswith("lost"))


@in_client_time
async def test_leaders_share_the_waiting_time_and_none_waits_while_another_has_records(queue):
    queue.leaders = [1, 2]
    async with worker() as consumer:
        await asyncio.sleep(0.05)
        queue.asked.clear()
        assert await consumer.getmany(timeout_ms=300) == {}

        first = queue.fetches()[0][1]
        queue.put(1, 2, partition=first - 1)
        for _ in range(2):
            consumer.accept(await consumer.getone())

        times_s, nodes, waits_ms = zip(*queue.fetches(), strict=True)
        assert times_s == pytest.approx([0.05, 0.175, 0.3, 0.35, 0.475, 0.475, 0.475], abs=0.002)
        assert waits_ms[:3] == (125, 125, pytest.approx(50, abs=1))
        assert (nodes[-3:], waits_ms[-3:]) == ((first, 3 - first, first), (125, 0, 125))


@pytest.mark.parametrize(("comes_back_s", "answers"), [(0.9, []), (1.2, ["put back"])])
@in_client_time
async def test_records_for_a_cancelled_caller_wait_a_second_for_another(queue, comes_back_s, answers):
    async with worker() as consumer:
        queue.put(1)
        caller = asyncio.create_task(consumer.getone())
        await asyncio.sleep(0)
        caller.cancel()

        await asyncio.sleep(comes_back_s)
        assert len(await take(consumer)) == 1 - len(answers)
        assert [answer for _, answer, *_ in queue.acknowledged] == answers


@in_client_time
async def test_records_that_a_slow_deserializer_has_not_reached_stay_locked_for_the_next_read(queue):
    def slowly(value):
        block(0.6)
        return value

    async with worker(value_deserializer=slowly) as consumer:
        queue.put(1, 2, 3)
        consumer.accept(*await take(consumer))
        await asyncio.sleep(2)
        consumer.accept(*await take(consumer))

    assert [each[1:] for each in queue.acknowledged if each[1] != "renew"] == [
        ("accept", 1, 1),
        ("accept", 2, 2),
        ("put back", 3, 3),
    ]
    assert ("renew", 2, 3) in [each[1:] for each in queue.acknowledged]


@pytest.mark.parametrize(
    ("hint", "moved_s", "lookups"),
    [({"leader_id": 2, "leader_epoch": 9}, 0.1, 0), ({}, 0.1, 1)],
    ids=["hint", "lookup"],
)
@in_client_time
async def test_a_partition_follows_its_leader_after_a_pause(queue, hint, moved_s, lookups):
    def move():
        queue.errors = {}
        queue.leaders = [2]
        queue.put(1)

    async with worker() as consumer:
        queue.asked.clear()
        queue.errors = {0: {"error_code": ErrorCode.NOT_LEADER_OR_FOLLOWER, "current_leader": hint}}
        later(0.01, move)
        consumer.accept(await consumer.getone())

        assert [each[:2] for each in queue.fetches()] == [(0, 1), (pytest.approx(moved_s), 2)]
        assert len(queue.requests("Metadata")) == lookups


@pytest.mark.parametrize(
    ("code", "raised_s", "is_fatal"),
    [
        (ErrorCode.TOPIC_AUTHORIZATION_FAILED, 0, False),
        (ErrorCode.CORRUPT_MESSAGE, 0, False),
        (ErrorCode.KAFKA_STORAGE_ERROR, 4, True),
        (ErrorCode.UNKNOWN_SERVER_ERROR, 4, True),
        (ErrorCode.FENCED_STATE_EPOCH, 4, True),
    ],
)
@in_client_time
async def test_a_refusal_is_raised_at_once_and_an_outage_ends_the_consumer_after_its_timeout(
    queue, caplog, code, raised_s, is_fatal
):
    async with worker(unreachable_timeout_ms=4000) as consumer:
        queue.errors = {0: {"error_code": code}}
        with pytest.raises(BrokerError, match=f"reading t-0: {code.name}"):
            [_ async for _ in consumer.batches(idle_timeout_ms=1000)]
        assert (elapsed_s(), len(caplog.messages)) == (raised_s, is_fatal)

        queue.errors = {}
        queue.put(1)
        (outcome,) = await asyncio.gather(consumer.getone(), return_exceptions=True)
        assert isinstance(outcome, BrokerError) == is_fatal


@in_client_time
async def test_a_short_outage_is_forgotten_and_is_no_idleness(queue):
    queue.leaders = [1, 2]
    async with worker(unreachable_timeout_ms=4000) as consumer:
        later(0.5, queue.kill, 2)
        later(2.5, queue.refusing.clear)
        assert [_ async for _ in consumer.batches(idle_timeout_ms=1000)] == []
        assert elapsed_s() == pytest.approx(3.6, abs=0.2)

        await asyncio.sleep(9)
        assert consumer.assignment() == {("t", 0), ("t", 1)}


@pytest.mark.parametrize(
    ("fields", "kind", "answers"),
    [
        ({"records": bytes(70)}, Unreadable, [("release", 5, 6)]),
        ({"acquired_records": [{"first_offset": 5, "last_offset": 4}]}, BrokerError, []),
        ({"acquired_records": [{"last_offset": 1_000_000}]}, BrokerError, []),
    ],
)
@in_client_time
async def test_a_response_that_makes_no_sense_is_raised(queue, fields, kind, answers):
    async with worker() as consumer:
        queue.errors = {0: {"acquired_records": [{"first_offset": 5, "last_offset": 6, "delivery_limit": 3}]} | fields}
        with pytest.raises(kind, match=r"t-0 at offset 5|make no sense"):
            await consumer.getone()

    assert [each[1:] for each in queue.acknowledged] == answers


@in_client_time
async def test_a_member_without_partitions_asks_more_often_is_idle_and_says_so_once(queue, caplog):
    queue.heartbeat = {"assignment": None}
    later(0.5, queue.heartbeat.clear)
    async with worker() as consumer:
        queue.heartbeat = {"assignment": {"topic_partitions": []}}
        assert [_ async for _ in consumer.batches(idle_timeout_ms=6000)] == []
        assert elapsed_s() == pytest.approx(6.6, abs=0.11)

    after_s = [1.55, 1.6, 1.7, 1.9, 2.3, 3.1, 4.1, 5.1, 6.1]
    assert queue.times_s("ShareGroupHeartbeat")[:-1] == pytest.approx([0, 0.05, 0.15, 0.35, 0.55, *after_s])
    assert caplog.messages == ["share group g has no partition for this consumer: is t deleted?"]


@pytest.mark.parametrize(
    ("code", "beats"),
    [
        (ErrorCode.UNKNOWN_MEMBER_ID, [(1, 7), (1, 0), (2, 7)]),
        (ErrorCode.GROUP_ID_NOT_FOUND, [(1, 7), (1, 0), (2, 7)]),
        (ErrorCode.REQUEST_TIMED_OUT, [(1, 7), (1.2, 7), (2.2, 7)]),
        (ErrorCode.GROUP_AUTHORIZATION_FAILED, [(1, 7)]),
    ],
)
@in_client_time
async def test_a_refused_heartbeat_leads_to_a_join_a_retry_or_the_end(queue, code, beats):
    async with worker(auto_offset_reset="latest", unreachable_timeout_ms=500) as consumer:
        queue.script(
            "ShareGroupHeartbeat",
            lambda _: response("ShareGroupHeartbeat", error_code=code),
            queue.answers["ShareGroupHeartbeat"],
        )
        queue.asked.clear()
        queue.configs.clear()

        (outcome,) = await asyncio.gather(consumer.getmany(timeout_ms=2500), return_exceptions=True)
        assert [(each.at_s, each.request.member_epoch) for each in queue.requests("ShareGroupHeartbeat")] == beats
        assert (isinstance(outcome, BrokerError), RESET in queue.configs) == (len(beats) == 1, (1, 0) in beats)


@pytest.mark.parametrize(
    ("fields", "delay_s", "logged"),
    [
        ({"error_code": ErrorCode.UNKNOWN_MEMBER_ID}, 0, None),
        ({"error_code": 30}, 0, "leaving: GROUP_AUTH"),
        ({}, 9, "doesn't answer"),
    ],
)
@in_client_time
async def test_a_close_waits_two_seconds_for_the_coordinator_and_only_logs_a_failure(
    queue, caplog, fields, delay_s, logged
):
    async with worker() as consumer:
        await consumer.start()
        queue.heartbeat = fields
        queue.delays_s["ShareGroupHeartbeat"] = delay_s

    await consumer.close()
    assert (elapsed_s(), [logged in line for line in caplog.messages]) == (min(delay_s, 2), [True] * bool(logged))
    with pytest.raises(Closed):
        await consumer.start()


@pytest.mark.parametrize("flaw", ["old", "off", "refused"])
@in_client_time
async def test_a_broker_without_share_groups_is_left(queue, flaw):
    if flaw == "old":
        queue.max_versions["ShareFetch"] = 1
    elif flaw == "refused":
        queue.heartbeat = {"error_code": ErrorCode.UNSUPPORTED_VERSION}
    else:
        versions = queue.answers["ApiVersions"](None)
        versions.finalized_features = response(
            "ApiVersions", finalized_features=[{"name": "share.version"}]
        ).finalized_features
        queue.answer("ApiVersions", versions)

    with pytest.raises(ConnectError, match="has no share groups"):
        await worker().start()
    assert (len(queue.requests("ShareGroupHeartbeat")), queue.open_ports()) == (flaw == "refused", [])


@pytest.mark.parametrize(
    ("is_begun", "before", "options", "after"),
    [
        (True, {}, {}, {}),
        (False, {}, {}, {}),
        (False, {ISOLATION: "read_uncommitted"}, {}, {ISOLATION: "read_uncommitted"}),
        (True, {ISOLATION: "read_uncommitted"}, {"isolation_level": "read_committed"}, {ISOLATION: "read_committed"}),
        (True, {RESET: "earliest"}, {"auto_offset_reset": "earliest"}, {RESET: "earliest"}),
        (True, {RESET: "earliest"}, {"auto_offset_reset": "latest"}, {RESET: "latest"}),
    ],
)
@in_client_time
async def test_a_start_sets_what_the_user_has_chosen_and_nothing_else(queue, is_begun, before, options, after):
    queue.is_begun, queue.configs = is_begun, dict(before)
    async with worker(**options):
        assert (queue.configs, len(queue.requests("IncrementalAlterConfigs"))) == (after, before != after)
        assert [each.request.max_records for each in queue.requests("ShareFetch")] == [0] + [1] * (not is_begun)


@pytest.mark.parametrize(
    ("reset", "options", "leader_s", "waited_s", "is_warned"),
    [
        (None, {}, 2, 2.4, False),
        (None, {}, 99, 10, True),
        (None, {"unreachable_timeout_ms": 6000}, 99, 3, True),
        (None, {"unreachable_timeout_ms": None, "request_timeout_ms": 1000}, 99, 1, True),
        (None, {"auto_offset_reset": "earliest"}, 99, 0, False),
        ("earliest", {}, 99, 0, False),
        ("by_duration:PT11S", {}, 99, 0.25, True),
        ("by_duration:PT10S", {}, 99, 10, True),
    ],
)
@in_client_time
async def test_a_new_group_waits_for_a_missing_leader_only_if_that_can_save_records(
    queue, caplog, reset, options, leader_s, waited_s, is_warned
):
    queue.is_begun = False
    queue.leaders = [1, -1]
    queue.configs = {RESET: reset} if reset else {}
    later(leader_s, setattr, queue, "leaders", [1, 2])

    async with worker(**options):
        assert elapsed_s() == pytest.approx(waited_s, abs=0.11)
        assert sum("may miss what is sent to t-1 until" in line for line in caplog.messages) == is_warned


@pytest.mark.parametrize(
    ("code", "value", "lookups_s", "is_last"),
    [
        (0, "2", [0, 60], True),
        (0, "x", [0, 60], False),
        (ErrorCode.REQUEST_TIMED_OUT, "2", [0, 60], False),
        (30, "2", [0], False),
    ],
)
@in_client_time
async def test_the_limit_of_another_broker_is_looked_up_once_a_minute(queue, caplog, code, value, lookups_s, is_last):
    queue.limit = 0
    queue.heartbeat = {"heartbeat_interval_ms": 99_000}
    queue.answer(
        "DescribeConfigs",
        response("DescribeConfigs", results=[{"error_code": code, "configs": [{"name": LIMIT, "value": value}]}]),
    )
    async with worker() as consumer:
        queue.asked.clear()
        for pause_s in (0, 59, 1):
            await asyncio.sleep(pause_s)
            queue.put(1, count=2)
            consumer.release(await consumer.getone())

    assert (queue.times_s("DescribeConfigs"), caplog.text.count("has given up")) == (lookups_s, 3 * is_last)


@pytest.mark.parametrize(
    ("retry_delay_ms", "outage_ms", "limit", "delays_s"),
    [
        (100, None, 5, [60 / 216, 60 / 36, 10, 60]),
        (99, None, 4, [0.099, 0.198, 0.396]),
        (4000, 0, 4, [4, 8, 10]),
        (20_000, 0, 3, [20, 20]),
        (0, 0, 2, [0]),
    ],
)
def test_a_retrys_delay_doubles_and_outlasts_an_outage_before_the_last_delivery(
    retry_delay_ms, outage_ms, limit, delays_s
):
    rules = Policy.of(retries=None, retry_delay_ms=retry_delay_ms, outage_ms=outage_ms)
    assert [rules.delay_s(count, limit) for count in range(1, limit)] == pytest.approx(delays_s)
    assert Policy.of(retries=None, retry_delay_ms=1, outage_ms=1).delay_s(5000, 10_000) == 10


@pytest.mark.traceback
@in_client_time
async def test_process_renews_slow_work_and_takes_one_job_a_second_while_all_fail(queue, caplog):
    async def handle(record):
        begun.append((record.offset, round(elapsed_s(), 1)))
        if record.offset < 4:
            raise OSError("down")
        await asyncio.sleep(2.5 * (record.offset == 5))

    begun = []
    caplog.set_level(logging.WARNING)
    async with worker() as consumer:
        queue.put(1, 2, 3, 4, 5, 6, 7)
        await consumer.process(handle, concurrency=2, retry_delay_ms=9000, outage_ms=0, idle_timeout_ms=500)

    assert begun == [(1, 0), (2, 0), (3, 1), (4, 2), (5, 2), (6, 2), (7, 2)]
    answers = [(round(at_s), *rest) for at_s, *rest in queue.acknowledged]
    assert [each for each in answers if each[1] == "release"] == [(9, "release", 1, 2), (10, "release", 3, 3)]
    assert [at_s for at_s, answer, first, last in answers if first <= 5 <= last] == [3, 4]
    assert (
        caplog.messages[0] == "handling t-0 at offset 1 failed in delivery 1: 'OSError: down'; it is tried again in 9 s"
    )
    assert elapsed_s() == pytest.approx(10.25, abs=0.1)


@pytest.mark.parametrize(
    ("limit", "expected"),
    [(3, [(1, 0, 0), (2, 0, 0), (4, 0.5, 2)]), (0, [(1, 0, 0), (3, 0.5, 1), (2, 1, 2), (4, 1, 2)])],
    ids=["put back", "kept"],
)
@in_client_time
async def test_a_last_delivery_runs_alone_after_the_answers_of_all_others_are_stored(queue, limit, expected):
    async def handle(record):
        events.append((record.offset, elapsed_s(), len(queue.acknowledged)))
        await asyncio.sleep(0.5)

    events = []
    queue.limit = limit
    queue.configs = {LIMIT: "3"}
    async with worker() as consumer:
        queue.put(1, 2)
        queue.put(3, count=3)
        later(0.2, queue.put, 4)
        await consumer.process(handle, concurrency=3, idle_timeout_ms=100)

    assert events == expected
    assert ((0.005, "put back", 3, 3) in queue.acknowledged) == bool(limit)


@pytest.mark.traceback
@in_client_time
async def test_a_stop_ends_the_waits_of_failed_jobs_and_saves_the_delay_before_a_last_delivery(queue):
    async def fail(record):
        raise OSError

    async with worker() as consumer:
        queue.put(1)
        queue.put(2, count=2)
        later(0.5, consumer.stop_processing)
        await consumer.process(fail, concurrency=3)

        assert sorted(each[1:3] for each in queue.acknowledged) == [("put back", 2), ("release", 1)]
        assert elapsed_s() == pytest.approx(0.5, abs=0.26)


@in_client_time
async def test_a_last_delivery_waits_five_minutes_for_a_handler_that_hangs(queue, caplog):
    async def handle(record):
        begun.append((record.offset, round(elapsed_s())))
        await asyncio.sleep(310 * (record.offset == 1))

    begun = []
    queue.limit, queue.configs = 0, {LIMIT: "3"}
    queue.heartbeat = {"heartbeat_interval_ms": 99_000}
    queue.lock_ms = 900_000
    async with worker() as consumer:
        queue.put(1)
        later(0.1, queue.put, 2, count=3)
        later(301, consumer.stop_processing)
        await consumer.process(handle, concurrency=2)

    assert (begun, round(elapsed_s())) == ([(1, 0), (2, 300)], 310)
    assert (
        caplog.messages[0] == "a job on its last delivery must run alone, and waits for the handler of t-0 at offset 1"
    )
    assert caplog.text.count("the handler of t-0 at offset 1 seems to hang") == 1


@pytest.mark.parametrize("sizes", [[6], [1] * 6, [2, 2, 2], [3, 3], [4, 2]])
@in_client_time
async def test_only_the_acquired_records_of_the_batches_are_returned(queue, sizes):
    offsets = iter(range(6))
    data = b"".join(encode_batch([Record(next(offsets), 0, None, b"") for _ in range(size)]) for size in sizes)
    ranges = [{"first_offset": at, "last_offset": at, "delivery_limit": 3} for at in (1, 3)]

    async with worker() as consumer:
        queue.errors = {0: {"records": data + b"never read", "acquired_records": ranges}}
        assert [record.offset for record in await take(consumer)] == [1, 3]
        with pytest.raises(ValueError, match="max_records"):
            await take(consumer, 0)


@in_client_time
async def test_a_start_that_may_not_set_a_config_names_the_rights_that_it_needs(queue):
    queue.answer("IncrementalAlterConfigs", response("IncrementalAlterConfigs", responses=[{"error_code": 30}]))
    with pytest.raises(BrokerError, match="DescribeConfigs and AlterConfigs on the group: or leave auto_offset_reset"):
        await worker(auto_offset_reset="latest").start()


@pytest.mark.parametrize(
    ("error", "raised", "answers"),
    [(None, NotAcknowledged, []), (OSError, OSError, []), (SystemExit, SystemExit, [("put back", 2, 2)])],
)
@in_client_time
async def test_a_blocks_own_error_wins_over_a_failed_answer_and_an_exit_costs_no_delivery(
    queue, error, raised, answers
):
    async def run():
        async with worker() as consumer:
            queue.put(1, 2)
            queue.expired = {1}
            consumer.accept((await take(consumer))[0])
            await asyncio.sleep(0.1)
            if error:
                raise error

    with pytest.raises(raised):
        await run()
    assert [each[1:] for each in queue.acknowledged] == answers

    lookups = [each.request for each in queue.requests("Metadata") if each.request.topics]
    assert [each.allow_auto_topic_creation for each in lookups] == [True, False]


@pytest.mark.parametrize("is_first_join", [False, True])
@in_client_time
async def test_a_member_leaves_although_its_join_has_no_answer_yet(queue, is_first_join):
    consumer = worker()
    if not is_first_join:
        await consumer.start()
        queue.heartbeat = {"error_code": ErrorCode.UNKNOWN_MEMBER_ID}

    queue.delays_s["ShareGroupHeartbeat"] = 0.4
    starting = asyncio.create_task(consumer.start())
    await asyncio.sleep(0.2 if is_first_join else 1.6)
    starting.cancel()
    await asyncio.wait([starting])
    await consumer.close()

    assert [each.request.member_epoch for each in queue.requests("ShareGroupHeartbeat")][-2:] == [0, -1]


@in_client_time
async def test_the_answers_of_quick_jobs_go_with_the_fetches_and_soon_after_the_last_one(queue):
    jobs = [*range(14, 1014)]
    queue.put(*jobs)
    async with worker() as consumer:
        async for job in consumer:
            await asyncio.sleep(0.00005)
            consumer.accept(job)
            if job.offset == jobs[-1]:
                break
        assert not queue.requests("ShareAcknowledge")

        await asyncio.sleep(AHEAD_LINGER_S)
        assert [at for _, _, first, last in queue.acknowledged for at in range(first, last + 1)] == jobs


@in_client_time
async def test_jobs_that_were_read_ahead_are_put_back_and_never_accepted(queue):
    queue.put(*range(14, 1014))
    async with worker() as consumer:
        async for job in consumer:
            if job.offset == 100:
                break
            consumer.accept(job)
        await asyncio.sleep(1)

        answers = {at: answer for _, answer, first, last in queue.acknowledged for at in range(first, last + 1)}
        assert [at for at, answer in answers.items() if answer == "accept"] == [*range(14, 100)]
        assert (answers.get(100), answers[101]) == (None, "put back")

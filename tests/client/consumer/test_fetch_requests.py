"""What a consumer asks the leaders, and when it asks again after each kind of answer. All in virtual time."""

import asyncio
from collections import defaultdict

import pytest
from support.clients.offline import elapsed_s, in_client_time
from support.external.broker_script import HOST, TOPIC_ID
from support.external.plain_messages import plain, response
from support.external.scripted_cluster import ADDRESS, ScriptedCluster

from walrusmq.client import BrokerError, Consumer, TopicPartition
from walrusmq.protocol.error_codes import ErrorCode as Code
from walrusmq.protocol.records.batch import Record, encode_batch

T0, T1 = TopicPartition("t", 0), TopicPartition("t", 1)


class Leaders(ScriptedCluster):
    """Each partition has the offsets from 3 to its end. A fetch gets one record of each, or waits all its time."""

    def __init__(self, monkeypatch):
        super().__init__(monkeypatch)
        self.ends = defaultdict(lambda: 3)
        self.errors = []
        """The fields of partition 0 in the next responses."""
        self.refusals = []
        self.sessions = {}
        self.answers |= {"Fetch": self._fetch, "ListOffsets": self._list_offsets}

    def fetches(self):
        return [(each.at_s, each.node_id) for each in self.requests("Fetch")]

    def _list_offsets(self, request):
        parts = [
            {
                "partition_index": each.partition_index,
                "offset": self.ends[each.partition_index] if each.timestamp == -1 else 3,
            }
            for each in request.topics[0].partitions
        ]
        return response("ListOffsets", topics=[{"name": "t", "partitions": parts}])

    def _fetch(self, request):
        self.delays_s["Fetch"] = 0
        if self.refusals:
            return response("Fetch", error_code=self.refusals.pop(0))

        session_id = request.session_id if request.session_epoch else len(self.sessions) + 1
        session = self.sessions.setdefault(session_id, {})
        session |= {each.partition: each.fetch_offset for topic in request.topics for each in topic.partitions}
        for topic in request.forgotten_topics_data:
            del session[topic.partitions[0]]

        parts = {
            at: {"records": encode_batch([Record(offset, 0, None, b"")])}
            for at, offset in session.items()
            if offset < self.ends[at]
        }
        if self.errors and 0 in session:
            parts[0] = self.errors.pop(0)

        self.delays_s["Fetch"] = 0 if parts else request.max_wait_ms / 1000
        partitions = [{"partition_index": at, "records": b""} | fields for at, fields in parts.items()]
        topics = [{"topic": "t", "topic_id": self.topic_id, "partitions": partitions}]
        nodes = [{"node_id": 2, "host": HOST, "port": 2}] * any("current_leader" in part for part in partitions)
        return response("Fetch", session_id=session_id, responses=topics, node_endpoints=nodes)


@pytest.fixture
def cluster(monkeypatch):
    return Leaders(monkeypatch)


def later(delay_s, function, *arguments):
    asyncio.get_running_loop().call_later(delay_s, function, *arguments)


def changes(asked):
    """The session's id and epoch, the offsets that are listed, and the partitions that are forgotten."""
    request = asked.request
    listed = {each.partition: each.fetch_offset for topic in request.topics for each in topic.partitions}
    return (
        request.session_id,
        request.session_epoch,
        listed,
        [each.partitions for each in request.forgotten_topics_data],
    )


@in_client_time
async def test_a_session_lists_only_changes_and_starts_over_after_a_refusal(cluster):
    cluster.leaders, cluster.ends[0] = [1, 1], 4
    async with Consumer(ADDRESS, "t", rack="r", isolation_level="read_committed") as consumer:
        assert (await consumer.getone()).offset == 3
        for step in (lambda: consumer.pause(T1), lambda: consumer.resume(T1), lambda: cluster.refusals.append(-1)):
            await asyncio.sleep(0.1)
            step()
            await asyncio.sleep(0.4)
        await asyncio.sleep(0.1)

    assert [changes(each) for each in cluster.requests("Fetch")] == [
        (0, 0, {0: 3, 1: 3}, []),
        (1, 1, {0: 4}, []),
        (1, 2, {}, [[1]]),
        (1, 3, {1: 3}, []),
        (1, 4, {}, []),
        (0, 0, {0: 4, 1: 3}, []),
    ]
    fields = plain(cluster.requests("Fetch")[0].request)
    assert fields.pop("topics")[0]["topic_id"] == TOPIC_ID
    assert fields == {"max_wait_ms": 500, "min_bytes": 1, "max_bytes": 16 << 20, "isolation_level": 1} | {
        "session_epoch": 0,
        "rack_id": "r",
    }


@in_client_time
async def test_an_older_broker_gets_names_and_a_partition_gets_more_than_its_share_once_it_is_read(cluster):
    cluster.max_versions["Fetch"] = 12
    cluster.leaders, cluster.ends[0] = [1] * 256, 4
    async with Consumer(ADDRESS, "t") as consumer:
        await consumer.getone()
        await asyncio.sleep(0.1)
        consumer.seek(T0, 3)
        await consumer.getone()

    topics = [topic for each in cluster.requests("Fetch") for topic in each.request.topics]
    sizes = [each.partition_max_bytes for topic in topics for each in topic.partitions if each.partition == 0]
    assert ({topic.topic for topic in topics}, sizes[0], sizes[-1] > sizes[0]) == ({"t"}, 256 << 10, True)


@in_client_time
async def test_a_seek_leaves_a_waiting_fetch_behind_and_the_next_waits_grow_again(cluster):
    cluster.ends[0] = 9
    async with Consumer(ADDRESS, "t", auto_offset_reset="latest") as consumer:
        for pause_s, connections in [(0.1, 3), (5, 3), (61, 4)]:
            await asyncio.sleep(pause_s)
            cluster.asked.clear()
            consumer.seek(T0, 8)
            began_s = elapsed_s()

            assert ((await consumer.getone()).offset, elapsed_s()) == (8, began_s)
            await asyncio.sleep(0.6)
            waits_ms = [each.request.max_wait_ms for each in cluster.requests("Fetch")]
            assert (waits_ms[:7], waits_ms[-1], len(cluster.dials)) == ([1, 2, 4, 8, 16, 20, 20], 500, connections)


@pytest.mark.parametrize(
    ("errors", "fetches", "lookups"),
    [
        ([{"error_code": 6, "current_leader": {"leader_id": 2, "leader_epoch": 9}}], [(0, 1), (0, 2)], 0),
        ([{"error_code": Code.UNKNOWN_SERVER_ERROR}], [(0, 1), (0.02, 1)], 1),
        ([{"error_code": 6}] * 28, [(0.5, 1), (0.52, 1), (0.74, 1), (0.96, 1)], 28),
        ([{"preferred_read_replica": 2}], [(0, 1), (0, 2)], 0),
        ([{"preferred_read_replica": 2}, {"error_code": Code.OFFSET_OUT_OF_RANGE}], [(0, 1), (0, 2), (0.02, 1)], 1),
        ([{"preferred_read_replica": 2}, {"error_code": 6}], [(0, 1), (0, 2), (0.02, 1)], 1),
    ],
    ids=["hint", "unknown", "lasting", "replica", "replica is behind", "replica fails"],
)
@in_client_time
async def test_a_partition_is_asked_for_again_where_and_when_the_answer_suggests(cluster, errors, fetches, lookups):
    async with Consumer(ADDRESS, "t", auto_offset_reset="latest") as consumer:
        await asyncio.sleep(0.9)
        cluster.asked.clear()
        cluster.errors, cluster.ends[0] = list(errors), 4

        assert (await consumer.getone()).offset == 3
        times = [(round(at_s - 1, 3), node) for at_s, node in cluster.fetches()[: len(errors) + 1]]
        assert (times[-len(fetches) :], len(cluster.requests("Metadata"))) == (fetches, lookups)


@in_client_time
async def test_the_leader_chooses_a_replica_again_after_five_minutes(cluster):
    def fetch_slowly(request):
        request.max_wait_ms = 7000
        return fetch(request)

    fetch, cluster.answers["Fetch"] = cluster.answers["Fetch"], fetch_slowly
    cluster.errors = [{"preferred_read_replica": 2}]
    async with Consumer(ADDRESS, "t", rack="r"):
        await asyncio.sleep(302)

    assert [at_s for at_s, node in cluster.fetches() if node == 1] == [0, 300]
    assert cluster.fetches()[-2] == (294, 2)


@pytest.mark.parametrize(
    ("reset", "code", "outcome"),
    [
        ("earliest", Code.OFFSET_OUT_OF_RANGE, 3),
        ("error", Code.OFFSET_OUT_OF_RANGE, None),
        ("earliest", Code.CORRUPT_MESSAGE, None),
        ("earliest", Code.TOPIC_AUTHORIZATION_FAILED, None),
    ],
)
@in_client_time
async def test_a_lost_offset_is_reset_if_allowed_and_a_final_error_is_raised_once(
    cluster, caplog, reset, code, outcome
):
    async with Consumer(ADDRESS, auto_offset_reset=reset) as consumer:
        await consumer.assign([T0])
        consumer.seek(T0, 7)
        cluster.errors, cluster.ends[0] = [{"error_code": code}], 9
        if outcome is None:
            with pytest.raises(BrokerError, match=f"reading t-0 at offset 7: {code.name}"):
                await consumer.getone()

        assert (await consumer.getone()).offset == (outcome or 7)
        assert caplog.messages == ["t-0 has no offset 7: reading goes on from its oldest record"] * bool(outcome)


@in_client_time
async def test_the_partitions_of_a_dead_node_move_and_the_others_go_on(cluster, caplog):
    cluster.leaders = [1, 2]
    async with Consumer(ADDRESS, "t") as consumer:
        later(0.1, cluster.kill, 2)
        later(1.2, cluster.ends.update, {0: 4, 1: 4})
        later(4, setattr, cluster, "leaders", [1, 1])
        found = [((await consumer.getone()).partition, elapsed_s()) for _ in range(2)]
        assert (found[0], found[1][0], 4 <= found[1][1] <= 4.75) == ((0, 1.5), 1, True)

        assert caplog.messages[0].startswith("the consumer has to wait: 127.0.0.1:2")
        caplog.clear()
        await asyncio.sleep(9)
        assert caplog.messages == []


@pytest.mark.parametrize(
    ("leaders", "error", "what"), [([1], 0, "1 partition of t was"), ([], 3, "2 partitions of t were")]
)
@in_client_time
async def test_deleted_partitions_are_an_outage_only_if_no_other_is_left(cluster, caplog, leaders, error, what):
    cluster.leaders = [1, 2]
    async with Consumer(ADDRESS, "t", unreachable_timeout_ms=2000) as consumer:
        await asyncio.sleep(0.1)
        cluster.leaders, cluster.topic_error, cluster.topic_id = leaders, error, TOPIC_ID if error else b"n" * 16
        cluster.refusals = [Code.UNKNOWN_TOPIC_ID] * 2

        (outcome,) = await asyncio.gather(consumer.getmany(timeout_ms=4000), return_exceptions=True)
        assert ("it was deleted" in str(outcome), elapsed_s() < 3) == (bool(error), bool(error))
        assert caplog.messages.count(f"{what} deleted: reading goes on if the topic is created again") == 1
        assert ("reading t-0 from the start" in caplog.text) == (not error)


@in_client_time
async def test_offsets_are_looked_up_for_the_partitions_that_a_call_names_or_for_all(cluster):
    def positions():
        return [consumer.position(each) for each in (T0, T1)]

    cluster.leaders, cluster.ends = [1, 2], {0: 5000, 1: 6000}
    async with Consumer(ADDRESS, "t") as consumer:
        consumer.pause()
        assert (await consumer.beginning_offsets([T1]), await consumer.end_offsets([T0])) == ({T1: 3}, {T0: 5000})
        assert (positions(), await consumer.lag()) == ([3, 3], {T0: 4997, T1: 5997})

        for seek, partitions, expected in [
            (consumer.seek_to_end, [T1], [3, 6000]),
            (consumer.seek_to_end, [], [5000, 6000]),
            (consumer.seek_to_beginning, [T0], [3, 6000]),
        ]:
            await seek(*partitions)
            assert positions() == expected

        consumer.resume(T1)
        assert (consumer.paused(), await consumer.getmany(timeout_ms=700), elapsed_s()) == ({T0}, {}, 0.7)
    assert {each.request.isolation_level for each in cluster.requests("ListOffsets")} == {1}


@pytest.mark.parametrize(
    ("call", "kind", "text"),
    [
        (lambda it: it.assign([("t", 1)]), BrokerError, "t has 1 partition, numbered from 0"),
        (lambda it: it.assign([("t", -1)]), BrokerError, "t has 1 partition, numbered from 0"),
        (lambda it: it.seek(T1, 0), KeyError, "t-1 isn't assigned"),
        (lambda it: it.seek(T0, -1), ValueError, "not -1"),
        (lambda it: it.committed(T0), ValueError, "only groups have"),
        (lambda it: it.commit(), ValueError, "only members of a group"),
        (lambda it: it.getmany(max_records=0), ValueError, "max_records"),
        (lambda it: it.batches(0), ValueError, "max_records"),
        (lambda it: it.batches(max_bytes=1), ValueError, "needs max_wait_ms"),
        (lambda it: anext(it.read(until="now")), ValueError, "not 'now'"),
        (lambda it: it.process(asyncio.sleep, until="now"), ValueError, "not 'now'"),
        (lambda it: it.process(asyncio.sleep, order="x"), ValueError, "order must be one of"),
        (lambda it: it.process(asyncio.sleep, concurrency=0), ValueError, "concurrency must be"),
        (lambda it: it.process(asyncio.sleep, retries=-1), ValueError, "retries can't be negative"),
        (lambda it: it.process(asyncio.sleep, stop_timeout_ms=-1), ValueError, "can't be negative"),
    ],
)
@in_client_time
async def test_a_call_that_cannot_work_is_refused_and_changes_nothing(cluster, call, kind, text):
    async with Consumer(ADDRESS, "t") as consumer:
        with pytest.raises(kind, match=text):
            await call(consumer)
        assert (consumer.assignment(), consumer.position(T0)) == ({T0}, 3)


@pytest.mark.parametrize(("chosen", "assigned"), [(None, {T0: 5, T1: 3}), ([T0], {T0: 5})])
@in_client_time
async def test_a_new_partition_is_read_from_its_start_unless_the_program_has_chosen_its_own(cluster, chosen, assigned):
    cluster.ends = {0: 5, 1: 7}
    async with Consumer(ADDRESS, "t", auto_offset_reset="latest") as consumer:
        if chosen:
            await consumer.assign(chosen)
        cluster.leaders = [1, 1]
        await asyncio.sleep(31)
        assert {each: consumer.position(each) for each in consumer.assignment()} == assigned

    creating = [each.at_s for each in cluster.requests("Metadata") if each.request.allow_auto_topic_creation]
    assert set(creating) == {0}


@pytest.mark.parametrize(("others", "period_s"), [(0, 1), (399, 2)])
@in_client_time
async def test_a_pattern_lists_a_large_cluster_less_often_and_drops_a_topic_after_ten_seconds(
    cluster, others, period_s
):
    def describe(request):
        request.topics = request.topics if request.topics is not None else [None] * (elapsed_s() < 0.5)
        answer = usual(request)
        if is_listing := None in request.topics or not request.topics:
            listed.append(elapsed_s())
        extra = [{"name": "tt", "partitions": [{}] * (others + (elapsed_s() > 0))}, {"name": "i", "is_internal": True}]
        answer.topics += response("Metadata", topics=extra * is_listing).topics
        return answer

    listed, usual = [], cluster.answers["Metadata"]
    cluster.answers["Metadata"] = describe
    async with Consumer(ADDRESS, pattern="t|i") as consumer:
        for pause_s, assigned in [(9.9, {T0}), (0.2, set())]:
            await asyncio.sleep(pause_s)
            assert consumer.assignment() == assigned

    assert sorted(set(listed)) == list(range(0, 11, period_s))


@in_client_time
async def test_a_read_to_the_end_waits_for_a_missing_leader_and_leaves_later_and_paused_records(cluster):
    cluster.leaders, cluster.ends = [1, 2, 1], {0: 5, 1: 4, 2: 9}
    async with Consumer(ADDRESS, "t") as consumer:
        consumer.pause(TopicPartition("t", 2))
        cluster.leaders = [1, -1, 1]
        later(0.001, cluster.ends.update, {0: 9})
        later(1, setattr, cluster, "leaders", [1, 2, 1])

        found = [(each.partition, each.offset) async for each in consumer.read(until="end")]
        assert (sorted(found), 1 <= elapsed_s() < 2.1) == ([(0, 3), (0, 4), (1, 3)], True)

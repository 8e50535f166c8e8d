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
        assert caplog.messages == ["t-0 has no offset 7: falling back to auto_offset_reset"] * bool(outcome)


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

"""Which requests a planned fault hits, and what becomes of their parts. No library repeats them."""

import asyncio
from types import SimpleNamespace as Part

import pytest
from support.clients.offline import elapsed_s, in_client_time
from support.external.plain_messages import request
from support.wire.raw_client import RawClient

from walrusmq import blocking
from walrusmq.client import TopicPartition
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.testing.faults import injection
from walrusmq.testing.faults.aims import RequestFilter, api_of
from walrusmq.testing.nodes.local_broker import LocalBroker
from walrusmq.testing.state.contents import OWN_CLIENT_ID

BATCH = encode_batch([Record(0, 0, None, b"v")])
PARTS = ["a0", "a1", "b0", "b1"]
ERROR = ErrorCode.POLICY_VIOLATION


@pytest.fixture
def broker():
    broker = LocalBroker()
    broker.start()
    for name in "ab":
        broker.create_topic(name, partitions=2)
    yield broker
    broker.stop()


def topics(name, index, inner="partitions", **fields):
    return [{name: topic, inner: [{index: at} | fields for at in (0, 1)]} for topic in "ab"]


def asked(api):
    """A request about both partitions of both topics, and a version of it that has the topics' names."""
    fields, version = {
        "Produce": ({"acks": 1, "topic_data": topics("name", "index", "partition_data", records=BATCH)}, 9),
        "Fetch": ({"topics": topics("topic", "partition", partition_max_bytes=999)}, 12),
        "ListOffsets": ({"replica_id": -1, "topics": topics("name", "partition_index", timestamp=-1)}, 6),
        "OffsetCommit": ({"group_id": "g", "topics": topics("name", "partition_index")}, 8),
        "Metadata": ({"topics": [{"name": name} for name in "ab"]}, 9),
    }[api]
    return request(api, **fields), version


def outcomes(response):
    """Whether each part was refused. No topic is listed twice."""
    listed = getattr(response, "topics", None) or response.responses
    assert len(listed) == 2

    found = {}
    for topic in listed:
        name = getattr(topic, "name", None) or topic.topic
        if getattr(topic, "error_code", 0):
            found |= {f"{name}{at}": topic.error_code for at in (0, 1)}
        for part in getattr(topic, "partition_responses", None) or topic.partitions:
            found[f"{name}{part.index if hasattr(part, 'index') else part.partition_index}"] = part.error_code
    return found


@pytest.mark.medium
def test_only_the_parts_that_a_fault_is_aimed_at_are_refused_and_the_others_are_served(broker):
    with blocking.Admin(broker.bootstrap_servers) as admin:
        admin.reset_group("g", {TopicPartition("a", 0): 0})  # this waits for the coordinator

    aims = [({}, PARTS), ({"topic": "a"}, PARTS[:2]), ({"topic": "c"}, []), ({"client_id": "other"}, [])]
    by_partition = [({"partition": 0}, ["a0", "b0"]), ({"topic": "b", "partition": 1}, ["b1"])]
    stored = dict.fromkeys(PARTS, 0)

    with RawClient(broker.bootstrap_servers) as client:
        for api in ("Produce", "Fetch", "ListOffsets", "OffsetCommit", "Metadata"):
            for aim, refused in aims + by_partition * (api != "Metadata"):
                with broker.fail(api, error=ERROR.name, **aim) as fault:
                    for expected in (refused, []):
                        found = outcomes(client.ask(*asked(api)))
                        assert found == {part: ERROR * (part in expected) for part in PARTS}, (api, aim)
                        stored = {
                            part: count + (api == "Produce" and not found[part]) for part, count in stored.items()
                        }
                    assert fault.used == bool(refused)

    written = [f"{name}{record.partition}" for name in "ab" for record in broker.records(name)]
    assert {part: written.count(part) for part in PARTS} == stored


def test_a_fault_hits_the_partitions_that_only_a_fetch_session_lists(broker):
    def codes(epoch, **fields):
        answer = client.ask(request("Fetch", session_id=session_id, session_epoch=epoch, **fields), 12)
        return [
            (topic.topic, part.partition_index, part.error_code)
            for topic in answer.responses
            for part in topic.partitions
        ]

    with RawClient(broker.bootstrap_servers) as client:
        first, version = asked("Fetch")
        first.session_epoch = 0
        session_id = client.ask(first, version).session_id

        with broker.fail("Fetch", error=ERROR.name, topic="b", partition=1, times=None):
            assert codes(1, max_wait_ms=600_000, min_bytes=1) == [("b", 1, ERROR)]
            assert codes(2, forgotten_topics_data=[{"topic": "b", "partitions": [1]}]) == []


def test_a_topic_that_is_named_by_its_id_is_hit_too(broker):
    with RawClient(broker.bootstrap_servers) as client:
        ids = [topic.topic_id for topic in client.ask(asked("Metadata")[0], 12).topics]
        listed = [{"topic_id": each, "partitions": [{}]} for each in ids]
        session_id = client.ask(request("Fetch", session_epoch=0, topics=listed), 13).session_id

        broker.fail("Fetch", error=ERROR.name, topic="b", times=2)
        for fields in ({"session_id": session_id, "session_epoch": 1}, {"topics": listed[1:]}):
            (topic,) = client.ask(request("Fetch", **fields), 13).responses
            assert (topic.topic_id, [part.error_code for part in topic.partitions]) == (ids[1], [ERROR])


@pytest.mark.parametrize(("after", "stored"), [("request", 0), ("append", 2)])
def test_a_connection_is_dropped_before_or_after_its_request_is_served(broker, after, stored):
    for api in ("Produce", "Fetch"):
        fault = broker.drop_connection(api, after=after, topic="a")
        with RawClient(broker.bootstrap_servers) as client, pytest.raises((ConnectionError, EOFError)):
            client.ask(*asked(api))
        assert repr(fault) == f"drop_connection({api!r}, after={after!r}, topic='a'), used 1 of 1 times"

    assert len(broker.records("b")) == stored


def serve(plan, message, client_id="c"):
    handle = plan._unless_planned(api_of(message).key, lambda *_: "served")
    return handle(message, Part(client_id=client_id))


def dropped(api, times=None, **aim):
    return injection.lost_connection(api, "request", times, RequestFilter(**aim))


def heartbeat(epoch):
    return request("ConsumerGroupHeartbeat", group_id="g", member_epoch=epoch)


@pytest.mark.parametrize(
    ("fault", "hit", "missed"),
    [
        (
            dropped("JoinGroup"),
            [request("JoinGroup"), heartbeat(0)],
            [heartbeat(1), heartbeat(-1), request("SyncGroup")],
        ),
        (dropped("SyncGroup", group="g"), [heartbeat(0)], [heartbeat(1), request("SyncGroup", group_id="h")]),
        (dropped("Heartbeat"), [heartbeat(1)], [heartbeat(0), heartbeat(-1)]),
        (dropped("LeaveGroup"), [heartbeat(-1)], [heartbeat(0), heartbeat(1)]),
        (dropped("ConsumerGroupHeartbeat", client_id="c"), [heartbeat(0), heartbeat(1)], [request("Heartbeat")]),
        (
            dropped("FindCoordinator", group="g"),
            [request("FindCoordinator", key="g"), request("FindCoordinator", coordinator_keys=["h", "g"])],
            [request("FindCoordinator", key="g", key_type=1), request("FindCoordinator", key="h")],
        ),
        (
            dropped("OffsetFetch", group="g", topic="a", partition=1),
            [
                request(
                    "OffsetFetch", groups=[{"group_id": "g", "topics": [{"name": "a", "partition_indexes": [0, 1]}]}]
                )
            ],
            [request("OffsetFetch", group_id="g", topics=[{"name": "a", "partition_indexes": [0]}])],
        ),
        (
            dropped("DeleteTopics", topic="a"),
            [request("DeleteTopics", topic_names=["b", "a"])],
            [request("DeleteTopics")],
        ),
        (
            injection.lost_commit_response(None, RequestFilter()),
            [request("EndTxn", committed=True)],
            [request("EndTxn")],
        ),
    ],
    ids=lambda value: getattr(value, "_text", ""),
)
@in_client_time
async def test_a_fault_hits_only_its_own_kind_of_request_and_never_the_kits(fault, hit, missed):
    plan = injection.FaultPlan()
    plan.faults.append(fault)

    for message in hit:
        assert serve(plan, message, OWN_CLIENT_ID) == "served"
        outcome = serve(plan, message)
        assert (await outcome if asyncio.iscoroutine(outcome) else outcome) is injection.CLOSE_CONNECTION
    assert ([serve(plan, message) for message in missed], fault.used) == (["served"] * len(missed), len(hit))


@in_client_time
async def test_faults_take_their_turns_and_a_delay_ends_in_time_or_when_it_is_released():
    plan = injection.FaultPlan()
    plan.faults += [injection.delay("Heartbeat", 2, 3, RequestFilter()), dropped("Heartbeat")]
    first, second = plan.faults
    asyncio.get_running_loop().call_later(2.5, plan.end_delays)

    for ended_s in (2, 2.5, 4.5):
        assert (first.is_unused, second.is_unused) == (True, True)
        assert (await serve(plan, request("Heartbeat")), elapsed_s()) == ("served", ended_s)

    with second:
        assert serve(plan, request("Heartbeat")) is injection.CLOSE_CONNECTION
    assert (first.is_unused, second.is_unused, serve(plan, request("Heartbeat"))) == (False, False, "served")
    assert (first.is_due, second.is_due) == (False, False)
    assert repr(first) == "delay('Heartbeat', 2), used 3 of 3 times"
    assert repr(second).endswith("used 1 of any number of times")


@pytest.mark.parametrize(
    ("plan", "kind", "text"),
    [
        (lambda: dropped("Produce", partition=True), TypeError, "partition must be a number, not True"),
        (lambda: dropped("Produce", topic=b"a"), TypeError, "topic must be text, not b'a'"),
        (lambda: dropped("Produce", partition=-1), ValueError, "no partition -1"),
        (
            lambda: dropped("Produce", group="g"),
            ValueError,
            "names no group: aim at it with topic= or partition= or client_id=$",
        ),
        (
            lambda: dropped("Metadata", partition=0),
            ValueError,
            "names no partition: aim at it with topic= or client_id=$",
        ),
        (lambda: dropped("Heartbeat", topic="a"), ValueError, "names no topic: aim at it with group= or client_id=$"),
        (lambda: dropped("Produce", 0), ValueError, "times must be at least 1, not 0"),
        (lambda: dropped("ApiVersions"), ValueError, "'ApiVersions' isn't one of Produce, Fetch"),
        (lambda: injection.lost_connection("Produce", "x", 1, RequestFilter()), ValueError, "not after 'x'"),
        (lambda: injection.refusal("Produce", "not_controler", 1, RequestFilter()), ValueError, "mean NOT_CONTROLLER"),
        (lambda: injection.refusal("Produce", "NONE", 1, RequestFilter()), ValueError, "has no error 'NONE'"),
        (lambda: injection.refusal("Produce", "?", 1, RequestFilter()), ValueError, r"has no error '\?'$"),
    ],
)
def test_a_fault_that_could_never_happen_is_refused(plan, kind, text):
    with pytest.raises(kind, match=text):
        plan()

"""ShareFetch: how much it acquires, how long it waits, and what its response lists."""

import asyncio
import weakref

import pytest
from support.nodes.embedded import batch_of, create_topic
from support.nodes.embedded_clusters import put
from support.nodes.sharing import members_by_partition, sharing_node
from support.waiting import until
from support.wire import rights
from support.wire.wire_sharer import ACCEPT, FOREVER_MS, Sharer, acquired, configure, parts_of, waiting

from walrusmq import Acl, Admin
from walrusmq.broker.forwarding.stale_clients import GATEWAY_CLIENT_ID
from walrusmq.broker.handlers import share_fetch
from walrusmq.broker.shares.led_queue import LedQueue
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.metadata import MetadataRequest
from walrusmq.protocol.messages.share_fetch import FetchPartition, FetchTopic, ForgottenTopic

BOTH = [0, 1]
VALUE = bytes(1000)
BATCH_BYTES = len(batch_of(VALUE))
STRICT = {"share_acquire_mode": 1}


@pytest.fixture
async def node(tmp_path):
    async with sharing_node(tmp_path, fetch_max_bytes=5 * BATCH_BYTES) as node:
        yield node


@pytest.fixture
async def a(node):
    async with await Sharer.at(node, partitions=BOTH) as member:
        yield member


async def begin_to_wait(node, member, *verdicts, **fields):
    """Return the task of a fetch, once the node lets that wait."""
    before = set(node.services.fetches.waiting)
    fetching = asyncio.create_task(member.fetch(*verdicts, max_wait_ms=FOREVER_MS, **fields))
    await until(lambda: node.services.fetches.waiting - before or fetching.done())
    assert not fetching.done()
    return fetching


async def postpone_offer(node, monkeypatch):
    """Produce a record, as if the event loop had no time yet to offer it. Calling the result makes the offer."""
    postponed = []
    offer = LedQueue._offer
    await until(lambda: not any(queue.is_due for queue in node.services.shares()._queues.values()))
    with monkeypatch.context() as patch:
        patch.setattr(LedQueue, "_offer", lambda queue: postponed.append(queue))
        await put([node], "t", b"0")
        await until(lambda: postponed)
    return lambda: [offer(queue) for queue in postponed]


@pytest.mark.parametrize(
    ("limits", "counts"),
    [
        ({"max_records": 4}, [3, 1]),
        ({"max_records": 3}, [3]),
        ({"max_bytes": 4 * BATCH_BYTES + 100}, [3, 1]),
        ({"max_bytes": 3 * BATCH_BYTES + 100}, [3]),
        ({"max_bytes": 1}, [1]),
        ({}, [3, 2]),
    ],
)
async def test_the_limits_of_a_fetch_and_of_the_node_hold_for_all_partitions_together(node, a, limits, counts):
    await a.fetch()
    for index in BOTH * 3:
        await put([node], "t", VALUE, partition=index)

    parts = parts_of(await a.fetch(**limits))
    assert [len(part.records) // BATCH_BYTES for part in parts] == counts


async def test_only_a_strict_limit_cuts_a_batch(node, a):
    await put([node], "t", b"0", b"1", b"2")
    assert len(acquired(await a.fetch(max_records=1, **STRICT))) == 1
    assert len(acquired(await a.fetch(max_records=1))) == 2


async def test_only_the_first_response_lists_partitions_without_a_result(node, a):
    topic_ids = [node.image.topics_by_name["t"].id, await create_topic(a.wire, "other", 2)]
    partitions = [FetchPartition(partition_index=index) for index in BOTH]
    topics = [FetchTopic(topic_id=each, partitions=partitions) for each in topic_ids]

    def listed(response):
        return [(topic.topic_id, [part.partition_index for part in topic.partitions]) for topic in response.responses]

    assert sorted((each, sorted(indexes)) for each, indexes in listed(await a.fetch(topics=topics))) == sorted(
        (each, BOTH) for each in topic_ids
    )
    assert listed(await a.fetch()) == []

    await put([node], "other", b"0", partition=1)
    assert listed(await a.fetch()) == [(topic_ids[1], [1])]


async def test_a_response_has_the_groups_lock_duration_and_on_request_its_delivery_limit(node, a):
    await configure([node], share_record_lock_duration_ms=20_000, share_delivery_count_limit=3)
    await a.fetch()
    for include_limit, limit in ((False, 0), (True, 3)):
        await put([node], "t", b"v")
        response = await a.fetch(include_limit=include_limit)

        (part,) = parts_of(response)
        assert (response.acquisition_lock_timeout_ms, part.acquired_records[0].delivery_limit) == (20_000, limit)


async def test_a_wait_ends_at_the_fetchs_time_or_at_the_nodes_limit_and_leaves_nothing_behind(
    virtual_time, node, a, monkeypatch
):
    await a.fetch()
    began_s = virtual_time.elapsed_s
    assert parts_of(await a.fetch(max_wait_ms=30)) == []
    assert virtual_time.elapsed_s - began_s > 0.02

    assert parts_of(await a.fetch(max_wait_ms=FOREVER_MS, min_bytes=0)) == []

    monkeypatch.setattr(share_fetch, "MAX_WAIT_MS", 1)
    assert parts_of(await a.fetch(max_wait_ms=FOREVER_MS)) == []
    assert (waiting(node), node.services.fetches.waiting) == (0, set())


async def test_a_fetch_that_acknowledges_waits_too_and_any_record_in_any_partition_ends_that(node, a):
    await put([node], "t", b"0")
    await a.take(1)
    fetching = await begin_to_wait(node, a, (0, 0, ACCEPT), min_bytes=1 << 20)
    (is_kept,) = map(weakref.ref, node.services.fetches.waiting)

    await put([node], "t", b"1", partition=1)
    assert acquired(await fetching) == [(0, b"1", 1)]
    await until(lambda: is_kept() is None)


async def test_a_node_that_stops_ends_each_wait_and_begins_none(node, a):
    fetching = await begin_to_wait(node, a)
    node.services.fetches.end_waits()

    assert acquired(await fetching) == []
    assert acquired(await a.fetch(max_wait_ms=FOREVER_MS)) == []


@pytest.mark.parametrize(("client_id", "expected"), [(GATEWAY_CLIENT_ID, []), ("test", [(0, b"0", 1)])])
async def test_only_a_gateway_ends_a_wait_with_its_next_request(node, a, client_id, expected):
    a.wire.client_id = client_id
    fetching = await begin_to_wait(node, a)
    a.wire.send(MetadataRequest(topics=[]), 9)
    await until(lambda: fetching.done() or any(each.backlog_bytes for each in node.listener.connections))

    await put([node], "t", b"0")
    assert acquired(await fetching) == expected


@pytest.mark.parametrize("nothing", [{"max_records": 0}, {"max_bytes": 0}])
async def test_a_fetch_that_wants_nothing_gets_nothing_and_holds_up_nobody(node, a, nothing):
    idle = await begin_to_wait(node, a, **nothing)
    async with await Sharer.at(node, "b") as b:
        fetching = await begin_to_wait(node, b)
        await put([node], "t", b"0")
        assert acquired(await fetching) == [(0, b"0", 1)]

    await put([node], "t", b"1", partition=1)
    node.services.fetches.end_waits()
    assert acquired(await idle) == acquired(await a.fetch(**nothing)) == []


@pytest.mark.parametrize(("max_wait_ms", "is_overtaken"), [(0, True), (1, False)])
async def test_only_a_fetch_that_cannot_wait_goes_before_one_that_is_about_to_be_served(
    node, a, monkeypatch, max_wait_ms, is_overtaken
):
    async with await Sharer.at(node, "b") as b:
        await b.fetch()
        first = await begin_to_wait(node, a)
        await postpone_offer(node, monkeypatch)

        assert bool(acquired(await b.fetch(max_wait_ms=max_wait_ms))) == is_overtaken
        node.services.fetches.end_waits()
        await first


async def test_a_fetch_whose_wait_has_just_ended_leaves_a_record_to_the_next(node, a, monkeypatch):
    ended = await begin_to_wait(node, a)
    offer = await postpone_offer(node, monkeypatch)
    node.services.fetches.end_waits()
    offer()

    assert acquired(await ended) == []
    assert acquired(await a.fetch()) == [(0, b"0", 1)]


async def test_a_record_that_comes_just_before_the_wait_begins_ends_it(node, monkeypatch):
    def too_early(*_):
        monkeypatch.setattr(LedQueue, "deliver", deliver)

    async with await Sharer.at(node) as a:
        await a.fetch()
        await put([node], "t", b"0")
        deliver = LedQueue.deliver
        monkeypatch.setattr(LedQueue, "deliver", too_early)

        assert acquired(await a.fetch(max_wait_ms=FOREVER_MS)) == [(0, b"0", 1)]


async def test_an_error_is_reported_at_once_but_not_twice_in_a_row(node, monkeypatch):
    monkeypatch.setattr(share_fetch, "ERROR_WAIT_MS", FOREVER_MS)
    unknown = ForgottenTopic(topic_id=node.image.topics_by_name["t"].id, partitions=[7])
    async with await Sharer.at(node, partitions=[7, 0]) as a:
        await a.fetch(max_wait_ms=FOREVER_MS)
        fetching = await begin_to_wait(node, a)
        await put([node], "t", b"0")
        assert acquired(await fetching) == [(0, b"0", 1)]

        await a.fetch(topics=[], forgotten_topics_data=[unknown])
        (part,) = parts_of(await a.fetch(max_wait_ms=FOREVER_MS))
        assert (part.error_code, part.records) == (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, b"")

        assert parts_of(await a.fetch(max_wait_ms=0))
        monkeypatch.setattr(share_fetch, "ERROR_WAIT_MS", 1)
        assert parts_of(await a.fetch(max_wait_ms=FOREVER_MS))


async def test_a_partition_that_keeps_failing_does_not_cut_the_pause_between_errors_short(
    virtual_time, node, monkeypatch
):
    monkeypatch.setattr(share_fetch, "ERROR_WAIT_MS", 30)
    async with await Sharer.at(node) as a:
        await a.fetch()
        with monkeypatch.context() as patch:
            patch.setattr(type(node.led.get("t", 0)), "may_have_moved", True)
            await a.fetch()

            began_s = virtual_time.elapsed_s
            (part,) = parts_of(await a.fetch(max_wait_ms=FOREVER_MS))
        assert part.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert virtual_time.elapsed_s - began_s > 0.02


async def test_each_new_connection_of_a_member_ends_the_wait_on_the_one_before(node):
    async with await Sharer.at(node) as first, await Sharer.at(node) as second, await Sharer.at(node) as third:
        earlier = await begin_to_wait(node, first)
        later = await begin_to_wait(node, second)
        assert acquired(await earlier) == []

        await third.fetch()
        assert acquired(await later) == []


@pytest.mark.parametrize("ending", ["session", "connection"])
async def test_a_member_that_leaves_while_its_queue_loads_acquires_nothing(node, monkeypatch, ending):
    store, may_load = node.services.share_store(), asyncio.Event()
    claim = store.claim

    async def slow_claim(*given):
        await may_load.wait()
        return await claim(*given)

    monkeypatch.setattr(store, "claim", slow_claim)
    await put([node], "t", b"0")
    async with await Sharer.at(node) as opener, await Sharer.at(node) as a, await Sharer.at(node, "b") as b:
        await opener.fetch(topics=[])
        a.wire.client_id = "leaving"
        loading = asyncio.create_task(a.fetch(share_session_epoch=1, max_wait_ms=FOREVER_MS))
        await until(lambda: node.led.get("t", 0).share_groups)
        taking = asyncio.create_task(b.take(1))
        await until(lambda: node.services.shares().sessions.find("g", "b"))

        if ending == "session":
            await opener.close()
        else:
            loading.cancel()
            a.wire.writer.close()
            await until(lambda: all(each.client_id != "leaving" for each in node.listener.connections))
        may_load.set()

        assert await taking == [(0, b"0", 1)]
        assert ending == "connection" or acquired(await loading) == []


@pytest.mark.traceback
async def test_a_fetch_that_fails_lets_go_of_its_files(node, a, monkeypatch):
    def fail(*_):
        raise RuntimeError

    await a.fetch()
    await put([node], "t", bytes(100_000))
    handles = node.led.get("t", 0).resources.handles
    await until(lambda: not handles.pinned)
    monkeypatch.setattr(share_fetch, "endpoints", fail)

    with pytest.raises((asyncio.IncompleteReadError, ConnectionError)):
        await a.fetch()
    await until(lambda: not handles.pinned)


async def test_a_topic_that_may_not_be_read_gets_no_queue_and_hides_its_partitions(tmp_path):
    async with sharing_node(tmp_path, **rights.SETTINGS) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_acls([rights.may_not("read", topic="t")])
        wire = await rights.guest(node.listen_address)
        async with Sharer(wire, node.image.topics_by_name["t"].id, "a", "g", [0, 7]) as a:
            codes = [part.error_code for part in parts_of(await a.fetch())]

            assert codes == [ErrorCode.TOPIC_AUTHORIZATION_FAILED] * 2
            assert members_by_partition(node) == {}


@pytest.mark.parametrize("address", ["listen_address", "gateway_address"])
async def test_a_waiting_member_that_loses_its_right_to_the_group_leaves_the_record_to_the_next(tmp_path, address):
    async with (
        sharing_node(tmp_path, gateway_listen="127.0.0.1:0", **rights.SETTINGS) as node,
        Admin(node.bootstrap_servers) as admin,
        Sharer(await rights.guest(getattr(node, address)), node.image.topics_by_name["t"].id, "a", "g", [0]) as a,
        await Sharer.at(node, "b") as b,
    ):
        await a.fetch()
        first = await begin_to_wait(node, a)
        second = await begin_to_wait(node, b)

        await admin.create_acls([Acl.allow("*", "read", group="g"), rights.may_not("read", group="g")])
        await put([node], "t", b"0")

        assert acquired(await first) == []
        assert acquired(await second) == [(0, b"0", 1)]
        assert (await a.fetch()).error_code == ErrorCode.GROUP_AUTHORIZATION_FAILED

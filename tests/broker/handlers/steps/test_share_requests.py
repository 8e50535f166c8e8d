"""What ShareFetch and ShareAcknowledge do to a session, and how they report acknowledgements."""

import pytest
from support.nodes.embedded import create_topic
from support.nodes.embedded_clusters import put
from support.nodes.sharing import dropping, members_by_partition, sharing_node
from support.waiting import until
from support.wire.wire_sharer import ACCEPT, FOREVER_MS, RELEASE, RENEW, Sharer, acquired, configure, parts_of

from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.share_acknowledge import (
    AcknowledgementBatch,
    AcknowledgePartition,
    AcknowledgeTopic,
    ShareAcknowledgeRequest,
)

OK = ErrorCode.NONE
ONLY_RENEWING = {"is_renew_ack": True, "max_wait_ms": 0, "min_bytes": 0, "max_bytes": 0, "max_records": 0}


@pytest.fixture
async def node(tmp_path):
    async with sharing_node(tmp_path) as node:
        yield node


async def accept(node, member, *records):
    """Accept records, each given by topic, partition and offset, in one ShareAcknowledge."""
    request = ShareAcknowledgeRequest(group_id="g", member_id="a", share_session_epoch=member.epoch)
    for topic, index, offset in records:
        batch = AcknowledgementBatch(first_offset=offset, last_offset=offset, acknowledge_types=[ACCEPT])
        partition = AcknowledgePartition(partition_index=index, acknowledgement_batches=[batch])
        request.topics.append(AcknowledgeTopic(topic_id=node.image.topics_by_name[topic].id, partitions=[partition]))
    member.epoch += 1
    return await member.wire.ask(request, 2)


async def test_a_refused_request_says_why_and_leaves_the_session_as_it_was(node):
    await put([node], "t", b"0")
    async with await Sharer.at(node) as a:
        await a.take(1)
        await a.fetch()

        refused = [
            await a.fetch(share_acquire_mode=2),
            await a.fetch((0, 0, ACCEPT), share_session_epoch=0),
            *[await a.fetch(**ONLY_RENEWING | {name: 1}) for name in ONLY_RENEWING if name != "is_renew_ack"],
            await a.wire.ask(ShareAcknowledgeRequest(group_id="g", member_id=""), 2),
        ]
        assert {(each.error_code, bool(each.error_message)) for each in refused} == {(ErrorCode.INVALID_REQUEST, True)}
        assert await a.acknowledge((0, 0, ACCEPT)) == OK


async def test_a_lock_is_renewed_only_by_a_request_that_says_so(node):
    await put([node], "t", b"0")
    async with await Sharer.at(node, partitions=[0, 7]) as a:
        await a.take(1)
        assert await a.acknowledge((0, 0, RENEW), is_renew_ack=False) == ErrorCode.INVALID_REQUEST

        (part,) = parts_of(await a.fetch((0, 0, RENEW), **ONLY_RENEWING))
        assert (part.partition_index, part.acknowledge_error_code) == (0, OK)


async def test_a_session_fetches_its_partitions_until_it_drops_them(node):
    async with await Sharer.at(node, partitions=[0, 1]) as a:
        await a.fetch()
        await put([node], "t", b"0", partition=1)
        assert acquired(await a.fetch(topics=[])) == [(0, b"0", 1)]

        for index in (0, 1):
            await put([node], "t", b"1", partition=index)
        assert parts_of(await a.fetch(**dropping(node, 0, 1))) == []


async def test_a_fetch_may_acknowledge_in_a_partition_and_drop_it(node):
    await put([node], "t", b"0")
    async with await Sharer.at(node) as a:
        await a.take(1)
        await put([node], "t", b"1")

        forgotten = dropping(node, 0)["forgotten_topics_data"]
        (part,) = parts_of(await a.fetch((0, 0, ACCEPT), forgotten_topics_data=forgotten))
        assert (part.acknowledge_error_code, part.acquired_records) == (OK, [])
        await until(lambda: not members_by_partition(node))


async def test_a_closing_fetch_acknowledges_and_releases_but_acquires_nothing(node, monkeypatch):
    await put([node], "t", b"0", b"1")
    async with await Sharer.at(node) as a, await Sharer.at(node, partitions=[0, 1]) as closing:
        await a.take(2)
        await put([node], "t", b"2")
        monkeypatch.setattr("walrusmq.broker.shares.sessions.MAX_PARTITIONS_PER_SESSION", 1)

        (part,) = parts_of(await closing.fetch((0, 0, ACCEPT), share_session_epoch=-1, max_wait_ms=FOREVER_MS))
        assert (part.error_code, part.acknowledge_error_code, part.acquired_records) == (OK, OK, [])
        assert (await a.fetch()).error_code == ErrorCode.SHARE_SESSION_NOT_FOUND

    async with await Sharer.at(node, "b") as b:
        assert await b.take(2) == [(1, b"1", 2), (2, b"2", 1)]


async def test_a_session_whose_first_request_fails_still_ends_with_its_connection(node, monkeypatch):
    monkeypatch.setattr("walrusmq.broker.shares.sessions.MAX_PARTITIONS_PER_SESSION", 1)
    async with await Sharer.at(node, partitions=[0, 1]) as a:
        assert (await a.fetch()).error_code == ErrorCode.SHARE_SESSION_LIMIT_REACHED

    await until(lambda: not node.services.shares().sessions)


async def test_each_partition_of_an_acknowledgement_has_its_own_outcome(node):
    await configure([node], share_record_lock_duration_ms=20_000)
    await put([node], "t", b"0", partition=1)
    async with await Sharer.at(node, partitions=[1]) as a:
        other = await create_topic(a.wire, "other")
        await a.take(1)
        response = await accept(node, a, ("t", 0, 0), ("other", 7, 0), ("t", 1, 0))

        assert [
            (topic.topic_id == other, part.partition_index, part.error_code, bool(part.error_message))
            for topic in response.responses
            for part in topic.partitions
        ] == [
            (False, 0, ErrorCode.INVALID_RECORD_STATE, True),
            (False, 1, OK, False),
            (True, 7, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, True),
        ]
        assert (response.acquisition_lock_timeout_ms, response.node_endpoints) == (20_000, [])
        assert parts_of(await a.fetch(topics=[])) == []  # acknowledging adds no partition to the session


@pytest.mark.parametrize("offsets", [(0, 5), (5, 0)])
async def test_a_partition_that_is_named_twice_fails_if_either_entry_does(node, offsets):
    await put([node], "t", b"0")
    async with await Sharer.at(node) as a:
        await a.take(1)

        (part,) = parts_of(await accept(node, a, *(("t", 0, offset) for offset in offsets)))
        assert part.error_code == ErrorCode.INVALID_REQUEST


async def test_a_fetch_reports_a_failed_acknowledgement_without_waiting_for_records(node):
    await put([node], "t", b"0")
    async with await Sharer.at(node) as a, await Sharer.at(node, "b") as b:
        await a.take(1)
        await b.fetch()

        (part,) = parts_of(await b.fetch((0, 0, RELEASE), max_wait_ms=FOREVER_MS))
        assert (part.error_code, part.acknowledge_error_code) == (OK, ErrorCode.INVALID_RECORD_STATE)
        assert part.acknowledge_error_message


async def test_a_members_connection_is_listed_with_its_group_and_topic(node):
    async with await Sharer.at(node) as a:
        a.wire.client_id = "worker"
        await a.fetch()

        (activity,) = (each.activity for each in node.listener.connections if each.client_id == "worker")
        assert (list(activity.groups), list(activity.reads)) == (["g"], [node.image.topics_by_name["t"].id])

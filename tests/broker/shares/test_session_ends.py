"""What a member keeps and gives back when its session ends, is opened again, or drops a partition."""

import asyncio

import pytest
from support.nodes.embedded import running_node
from support.nodes.embedded_clusters import put
from support.nodes.sharing import SETTINGS, dropping, members_by_partition, sharing_node
from support.waiting import until
from support.wire.wire_sharer import ACCEPT, FOREVER_MS, Sharer, acquired, configure, parts_of, share_group, waiting

from walrusmq import Admin
from walrusmq.broker.lifecycle import Phase
from walrusmq.protocol.errors import ErrorCode, NotLeaderOrFollower
from walrusmq.runtime.timing.time_slicer import TimeSlicer

OK = ErrorCode.NONE
BOTH = [0, 1]


@pytest.fixture
async def node(tmp_path):
    async with sharing_node(tmp_path) as node:
        yield node


async def hang_up(node, member):
    """Close a member's connection, and wait until the node has noticed."""
    port = member.wire.writer.get_extra_info("sockname")[1]
    member.wire.writer.close()
    await until(lambda: not any(each.peer.endswith(f":{port}") for each in node.listener.connections))


async def fill_both(node):
    for index in BOTH:
        await put([node], "t", b"%d" % index, partition=index)


async def test_a_connection_ends_all_its_sessions_in_all_their_partitions(node):
    await share_group([node], "other")
    await fill_both(node)
    async with await Sharer.at(node, partitions=BOTH) as a:
        await a.take(2)
        assert len(acquired(await a.fetch(group_id="other", share_session_epoch=0))) == 2

    await until(lambda: not node.services.shares().queues())
    for group in ("g", "other"):
        async with await Sharer.at(node, "b", group=group, partitions=BOTH) as b:
            assert sorted(await b.take(2)) == [(0, b"0", 2), (0, b"1", 2)]


async def test_a_session_that_moves_keeps_its_records_and_ends_with_its_new_connection(node):
    await put([node], "t", b"0", b"1")
    async with await Sharer.at(node) as earlier, await Sharer.at(node) as later, await Sharer.at(node, "b") as b:
        await earlier.take(2)
        assert acquired(await later.fetch()) == []

        await hang_up(node, earlier)
        assert await later.acknowledge((0, 0, ACCEPT)) == OK

        await hang_up(node, later)
        assert await b.take(1) == [(1, b"1", 2)]


async def test_a_session_that_is_opened_again_leaves_the_partitions_that_it_no_longer_names(node):
    async with await Sharer.at(node, partitions=BOTH) as earlier, await Sharer.at(node, partitions=[1]) as later:
        await earlier.fetch()
        await later.fetch()
        await until(lambda: members_by_partition(node) == {1: 1})


async def test_a_dropped_partition_is_left_at_once_if_only_others_hold_its_records(node):
    await put([node], "t", b"0")
    async with await Sharer.at(node, partitions=BOTH) as a, await Sharer.at(node, "b") as b:
        await b.take(1)
        await a.fetch()
        assert members_by_partition(node) == {0: 2, 1: 1}

        await a.fetch(**dropping(node, 0))
        assert members_by_partition(node) == {0: 1, 1: 1}
        assert await b.acknowledge((0, 0, ACCEPT)) == OK


async def test_a_member_that_takes_a_dropped_partition_again_is_its_member_again(node):
    async with await Sharer.at(node) as a, await Sharer.at(node, "b") as b:
        await b.fetch()
        await a.fetch()
        await a.fetch(**dropping(node, 0))

        await a.fetch()
        assert members_by_partition(node) == {0: 2}


async def test_a_dropped_partition_is_kept_for_as_many_acknowledgements_as_it_takes(node):
    await put([node], "t", b"0", b"1", b"2")
    async with await Sharer.at(node, partitions=BOTH) as a:
        await a.take(3)
        await a.fetch(**dropping(node, 0))

        assert [await a.acknowledge((offset, offset, ACCEPT)) for offset in range(3)] == [OK] * 3
        await until(lambda: members_by_partition(node) == {1: 1})


async def test_a_partition_can_be_dropped_while_its_state_is_loading(node, monkeypatch):
    monkeypatch.setattr("walrusmq.broker.handlers.share_fetch.LOAD_WAIT_S", 0)
    store, may_load = node.services.share_store(), asyncio.Event()
    claim = store.claim

    async def slow_claim(*given):
        await may_load.wait()
        return await claim(*given)

    monkeypatch.setattr(store, "claim", slow_claim)
    async with await Sharer.at(node) as a:
        for _ in range(2):
            (part,) = parts_of(await a.fetch())
            assert part.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert await a.acknowledge((0, 0, ACCEPT)) == ErrorCode.INVALID_RECORD_STATE
        assert parts_of(await a.fetch(**dropping(node, 0))) == []

        may_load.set()
        await until(lambda: not node.led.get("t", 0).share_groups)


async def test_the_end_of_a_session_ends_its_fetch_on_another_connection(node):
    async with await Sharer.at(node) as opener, await Sharer.at(node) as other:
        await opener.fetch(topics=[])
        fetching = asyncio.create_task(other.fetch(topics=[], share_session_epoch=1, max_wait_ms=FOREVER_MS))
        await until(lambda: node.services.fetches.waiting)

        await hang_up(node, opener)
        assert acquired(await fetching) == []


@pytest.mark.parametrize(("partitions", "members"), [([0], {0: 1}), (BOTH, {0: 1, 1: 1})])
async def test_a_session_that_is_slow_to_end_takes_nothing_from_its_successor(node, monkeypatch, partitions, members):
    async with await Sharer.at(node, partitions=BOTH) as ended, await Sharer.at(node, partitions=partitions) as a:
        await ended.fetch()
        postponed = []
        with monkeypatch.context() as patch:
            patch.setattr(TimeSlicer, "work_off", lambda _, step: postponed.append(step))
            assert await ended.close() == OK
        await put([node], "t", b"0")
        await a.take(1)

        for step in postponed:
            node.services.slicer.work_off(step)
        await until(lambda: members_by_partition(node) == members)
        assert await a.acknowledge((0, 0, ACCEPT)) == OK


async def test_a_delivery_that_the_nodes_stop_interrupts_does_not_count(tmp_path):
    async with sharing_node(tmp_path) as node:
        await put([node], "t", b"0")
        holder = await Sharer.at(node)
        await holder.take(1)
    holder.wire.writer.close()

    async with running_node(tmp_path, **SETTINGS) as node, await Sharer.at(node) as a:
        assert await a.take(1) == [(0, b"0", 1)]


@pytest.mark.parametrize(("is_stopping", "given_up"), [(False, 1), (True, 0)])
async def test_the_end_of_a_session_uses_up_the_last_delivery_unless_the_node_is_stopping(
    node, monkeypatch, is_stopping, given_up
):
    await put([node], "t", b"0")
    async with await Sharer.at(node) as a:
        await a.take(1)
        assert await a.close() == OK
        await a.take(1)
        await configure([node], share_delivery_count_limit=2)

        with monkeypatch.context() as patch:
            if is_stopping:
                patch.setattr(node.lifecycle, "phase", Phase.SHUTTING_DOWN)
            assert await a.close() == OK
    assert node.services.shares().counts.exhausted == given_up


async def test_the_setting_limits_the_sessions(tmp_path):
    async with (
        sharing_node(tmp_path, group_share_max_share_sessions=1) as node,
        await Sharer.at(node) as a,
        await Sharer.at(node, "b") as b,
    ):
        await a.fetch()
        assert (await b.fetch()).error_code == ErrorCode.SHARE_SESSION_LIMIT_REACHED

        await hang_up(node, a)
        assert (await b.fetch()).error_code == OK


async def test_a_node_at_its_limit_of_queues_still_serves_those_that_it_has(node, monkeypatch):
    monkeypatch.setattr("walrusmq.broker.shares.deliveries.MAX_QUEUES", 1)
    async with await Sharer.at(node) as a, await Sharer.at(node, "b", partitions=BOTH) as b:
        await a.fetch()

        codes = {part.partition_index: part.error_code for part in parts_of(await b.fetch())}
        assert codes == {0: OK, 1: ErrorCode.NOT_LEADER_OR_FOLLOWER}


async def test_a_member_whose_offsets_were_reset_holds_nothing_but_may_go_on(node):
    await put([node], "t", b"0")
    async with await Sharer.at(node) as a, Admin(node.bootstrap_servers) as admin:
        await a.take(1)
        await admin.reset_share_group("g", "earliest", "t")

        assert await a.acknowledge((0, 0, ACCEPT)) == ErrorCode.INVALID_RECORD_STATE
        assert acquired(await a.fetch()) == [(0, b"0", 1)]


async def test_a_deleted_topic_ends_the_wait_for_it(node):
    async with await Sharer.at(node) as a, Admin(node.bootstrap_servers) as admin:
        fetching = asyncio.create_task(a.fetch(max_wait_ms=FOREVER_MS))
        await until(lambda: waiting(node))
        await admin.delete_topic("t")

        assert all(part.error_code for part in parts_of(await fetching))
        assert [part.error_code for part in parts_of(await a.fetch())] == [ErrorCode.UNKNOWN_TOPIC_ID]
        assert await a.acknowledge((0, 0, ACCEPT)) == ErrorCode.UNKNOWN_TOPIC_ID


async def test_a_fetch_that_outlasts_its_session_joins_no_queue(node):
    async with await Sharer.at(node) as a:
        await a.fetch(topics=[])
        session = node.services.shares().sessions.find("g", "a")
        await a.close()

    with pytest.raises(NotLeaderOrFollower):
        node.services.shares().queue(session, (node.image.topics_by_name["t"].id, 0))


async def test_a_stop_closes_a_queue_that_is_still_loading(node, monkeypatch):
    loads = []

    async def endless_claim(*_):
        loads.append(asyncio.current_task())
        await asyncio.Event().wait()

    monkeypatch.setattr(node.services.share_store(), "claim", endless_claim)
    monkeypatch.setattr("walrusmq.broker.handlers.share_fetch.LOAD_WAIT_S", 0)
    async with await Sharer.at(node) as a:
        await a.fetch()
    partition = node.led.get("t", 0)

    await node.stop()
    assert ([task.done() for task in loads], partition.share_groups) == ([True], 0)

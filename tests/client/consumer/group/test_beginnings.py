"""Where a group with "latest" begins is stored, so no restart replays the history or skips a newer record."""

import asyncio
from contextlib import AsyncExitStack

import pytest
from support.nodes.embedded import running_node
from support.waiting import until

from walrusmq.client import Admin, Consumer, Producer, TopicPartition

PARTITIONS = 4
SETTINGS = {"fsync": "never", "offsets_topic_num_partitions": 1, "group_initial_rebalance_delay_ms": 0}
FIRST = TopicPartition("t", 0)


def member(node, **how):
    how = {"auto_offset_reset": "latest", "enable_auto_commit": False, **how}
    return Consumer(node.bootstrap_servers, "t", group="g", **how)


async def send(node, value, partitions=range(PARTITIONS)):
    async with Producer(node.bootstrap_servers) as producer:
        for partition in partitions:
            await producer.send("t", value, partition=partition)


async def read(node, **how):
    async with member(node, **how) as consumer:
        return sorted([(record.partition, record.value) async for record in consumer.read(until="end")])


@pytest.fixture
async def node(virtual_time, tmp_path):
    async with running_node(tmp_path, **SETTINGS) as node:
        async with Admin(node.bootstrap_servers) as admin:
            await admin.create_topic("t", partitions=PARTITIONS)
        await send(node, b"old")
        yield node


@pytest.fixture
async def admin(node):
    async with Admin(node.bootstrap_servers) as admin:
        yield admin


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
async def test_a_restart_reads_just_what_has_arrived_since_the_group_began(node, protocol):
    async with member(node, group_protocol=protocol) as one, member(node, group_protocol=protocol) as two:
        await until(lambda: len(one.assignment()) == len(two.assignment()) == PARTITIONS // 2)
        await one.commit()

    await send(node, b"new")
    assert await read(node, group_protocol=protocol) == [(partition, b"new") for partition in range(PARTITIONS)]


async def test_a_group_that_never_commits_misses_nothing_while_it_is_down(node):
    assert await read(node) == []
    await send(node, b"new", [1])
    assert await read(node) == await read(node) == [(1, b"new")]


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
async def test_members_that_start_together_get_no_old_record(node, admin, protocol):
    async with AsyncExitStack() as stack:
        starts = (member(node, group_protocol=protocol, enable_auto_commit=True) for _ in range(PARTITIONS))
        members = await asyncio.gather(*map(stack.enter_async_context, starts))
        await until(lambda: all(len(each.assignment()) == 1 for each in members), patience_s=60)
        assert [await each.getmany(timeout_ms=1000) for each in members] == [{}] * PARTITIONS
        assert list((await admin.group_offsets("g")).values()) == [1] * PARTITIONS


async def test_an_offset_in_one_partition_says_nothing_about_the_others(node, admin):
    await admin.reset_group("g", {FIRST: 0})
    assert await read(node) == [(0, b"old")]


async def test_an_added_partition_is_read_from_its_start_even_after_other_commits_and_a_restart(virtual_time, tmp_path):
    async with running_node(tmp_path, **SETTINGS) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("t", partitions=2)
        await admin.reset_group("g", {FIRST: 0})
        await admin.add_partitions("t", 3)
        await admin.reset_group("g", {FIRST: 0})
        await send(node, b"x", [1, 2])

    async with running_node(tmp_path, **SETTINGS) as node:
        assert await read(node) == [(2, b"x")]


async def test_a_group_begins_anew_in_a_topic_that_is_created_again(node, admin):
    assert await read(node) == []
    await admin.delete_topic("t")
    await admin.create_topic("t", partitions=2 * PARTITIONS)
    await send(node, b"old", range(2 * PARTITIONS))
    await admin.reset_group("g", {FIRST: 1})
    assert await read(node) == []


async def test_the_group_begins_where_on_assigned_has_put_it(node, admin):
    async def rewind_first(_):
        assert await admin.group_offsets("g") == {}
        consumer.seek(FIRST, 0)

    async with (consumer := member(node, on_assigned=rewind_first)):
        assert (await consumer.getone()).value == b"old"
    assert await read(node) == [(0, b"old")]


async def test_a_group_that_begins_at_the_oldest_record_commits_only_when_it_is_told_to(node, admin):
    assert len(await read(node, auto_offset_reset="earliest")) == PARTITIONS
    assert await admin.group_offsets("g") == {}

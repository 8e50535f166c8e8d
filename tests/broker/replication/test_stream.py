"""A shared segment while its leader lives: who has to have a record, and what happens when a follower doesn't."""

import asyncio
import errno
from pathlib import Path

import pytest
from support.nodes.embedded import Wire, batch_of, produce
from support.nodes.replicated_topic import replicated_topic
from support.waiting import until

from walrusmq.broker.metadata.commands import AssignPartition, MarkLeaving, NamedValue, ResourceType, SetConfigs
from walrusmq.broker.replication import progress
from walrusmq.broker.transactions import markers
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.internal.write_markers import MarkedPartition, MarkerToWrite, WriteMarkersRequest
from walrusmq.protocol.records.batch import Producer

pytestmark = pytest.mark.medium


async def test_a_topic_has_three_identical_replicas_without_any_setting(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create()
        for number in range(20):
            await nodes.put(b"%d" % number * 100, b"x")
        assert sorted(nodes.partition().open.members) == [1, 2, 3]
        (replica,) = {nodes.log_path(node_id).read_bytes() for node_id in nodes}
        assert len(replica) == nodes.leader.led.get("t", 0).log.position > 0


@pytest.mark.parametrize("acks", [1, -1])
@pytest.mark.parametrize("slow", [2, 3], ids=["leader", "follower"])
async def test_a_record_is_neither_acknowledged_nor_shown_until_every_member_has_synced_it(
    tmp_path: Path, acks: int, slow: int
) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(2, 3, 1)
        await nodes.put(b"first")
        with nodes.disks[slow].held("fdatasync"):
            sending = asyncio.create_task(nodes.send(b"second", acks=acks))
            await until(lambda: nodes.end_offset(1) == nodes.end_offset(3) == 2)
            assert await nodes.read() == {0: b"first"}
            await asyncio.wait([sending], timeout=0.2)
            assert not sending.done()
        assert (await sending).error_code == 0
        assert await nodes.read() == {0: b"first", 1: b"second"}


async def test_the_duplicate_of_a_batch_waits_for_the_followers_too(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(2, 3, 1)
        await nodes.put(b"first")
        with nodes.disks[3].held("fdatasync"):
            both = [asyncio.create_task(nodes.put(b"once", producer=Producer(7, 0, 0))) for _ in range(2)]
            await until(lambda: nodes.end_offset(3) == 2)
            assert not (await asyncio.wait(both, timeout=0.2))[0]
        assert await asyncio.gather(*both) == [1, 1]


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["killed", "deaf", "full", "sync fails"])
async def test_a_waiting_batch_is_acknowledged_once_a_lost_follower_is_sealed_out(tmp_path: Path, fault: str) -> None:
    lag = {"replica_lag_time_max_ms": 1500} if fault == "deaf" else {}
    async with replicated_topic(tmp_path, **lag) as nodes:
        await nodes.create(2, 3, 1)
        await nodes.put(b"first")
        match fault:
            case "killed":
                await nodes.kill(3)
            case "deaf":
                nodes.deafen(3)
            case "full":
                nodes.disks[3].fail("pwrite", errno.ENOSPC, path="0000000001.log")
            case "sync fails":
                nodes.disks[3].fail("fdatasync", path="/topics/")
        assert await nodes.put(b"second") == 1
        await nodes.has_members(1, 2)
        assert nodes.partition().open.leader_epoch == 0
        assert await nodes.put(b"third") == 2
        assert await nodes.read() == {0: b"first", 1: b"second", 2: b"third"}


async def test_a_leader_whose_disk_is_full_hands_the_partition_over(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(2, 3, 1)
        await nodes.put(b"first")
        nodes.disks[2].fail("pwrite", errno.ENOSPC, path="0000000001.log")
        assert (await nodes.send(b"refused")).error_code == ErrorCode.KAFKA_STORAGE_ERROR
        await until(lambda: all(node.image.led_counts[2] == 0 for node in nodes.values()))
        assert await nodes.put(b"second") == 1


async def test_a_node_that_returns_becomes_a_member_again(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, replica_rejoin_ms=100) as nodes:
        await nodes.create(2, 3, 1)
        await nodes.kill(3)
        await nodes.has_members(1, 2)
        await nodes.put(b"missed")
        await nodes.start(3)
        await nodes.has_members(1, 2, 3)
        await nodes.put(b"seen")
        assert nodes.end_offset(3) == 2


async def test_below_min_insync_replicas_nothing_is_taken_or_shown_until_a_node_returns(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(2, 3, 1, min_insync_replicas="3")
        await nodes.put(b"first")
        nodes.deafen(3)
        sending = asyncio.create_task(nodes.send(b"written"))
        await until(lambda: nodes.end_offset(1) == 2)
        await nodes.kill(3)
        assert (await sending).error_code == ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND
        for acks in (1, -1):
            assert (await nodes.send(b"refused", acks=acks)).error_code == ErrorCode.NOT_ENOUGH_REPLICAS
        assert await nodes.read() == {0: b"first"}
        await nodes.start(3)
        await nodes.has_members(1, 2, 3)
        assert await nodes.put(b"next") == 2
        assert await nodes.read() == {0: b"first", 1: b"written", 2: b"next"}


async def test_a_topic_that_is_created_with_too_few_live_nodes_refuses_its_first_batch(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.kill(3)
        await until(lambda: not nodes[1].image.is_live(3))
        await nodes.create(min_insync_replicas="3")
        assert (await nodes.send(b"refused")).error_code == ErrorCode.NOT_ENOUGH_REPLICAS


async def test_another_node_copies_the_segment_if_too_few_members_are_left(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(2, 3, min_insync_replicas="2")
        await nodes.put(b"x" * 900_000)
        await nodes.put(b"y" * 900_000)
        await nodes.kill(3)
        await nodes.has_members(1, 2)
        assert set(nodes.partition().sealed[0].holders) == {1, 2}
        assert nodes.log_path(1).read_bytes() == nodes.log_path(2).read_bytes()


async def test_a_cluster_that_grows_from_one_node_to_three_gains_its_replicas(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, 1, replica_rejoin_ms=100) as nodes:
        await nodes.create()
        await nodes.put(b"alone")
        await nodes.start(2)
        await nodes.start(3)
        await nodes.has_members(1, 2, 3)
        await nodes.put(b"together")
        await until(lambda: all(len(each.holders) == 3 for each in nodes.partition().sealed))
        await nodes.kill(1)
        await nodes.has_members(2, 3)
        assert await nodes.read() == {0: b"alone", 1: b"together"}


async def test_batches_wait_while_a_follower_is_far_behind(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(progress, "MAX_UNACKNOWLEDGED_BYTES", 25_000)
    async with replicated_topic(tmp_path) as nodes, await Wire.to(nodes[2]) as wire:
        await nodes.create(2, 3, 1)
        await nodes.put(b"first")
        partition = nodes[2].led.get("t", 0)
        with nodes.disks[3].held("fdatasync"):
            for _ in range(10):
                wire.send(produce("t", batch_of(b"x" * 10_000), acks=0), 9)
            await until(lambda: nodes[2].store.appends.waiting_batches == 7)
            assert partition.log_end_offset == 4
        await until(lambda: partition.high_watermark == 11)


async def test_a_resent_marker_does_not_queue_behind_a_full_link_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(markers, "ANSWER_WITHIN_S", 0.01)
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(2, 3, 1)
        await nodes.put(b"first")
        partition = nodes[2].led.get("t", 0)
        place = MarkedPartition(topic_id=partition.topic_id, partition=0)
        request = WriteMarkersRequest(markers=[MarkerToWrite(producer_id=7, number=1, partitions=[place])])

        partition.hold()
        assert (await nodes[1].cluster.call(2, request, 30_000)).error_codes != [0]
        partition.release()
        nodes[2].store.appends.resume(partition)
        await until(lambda: partition.high_watermark == 2)

        partition.hold()
        assert (await nodes[1].cluster.call(2, request, 30_000)).error_codes == [0]
        assert partition.log_end_offset == 2


async def test_a_batch_that_threads_write_reaches_the_followers(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(2, 3, 1, max_message_bytes="9000000")
        for value in (b"small", b"x" * 5_000_000, b"small"):
            await nodes.put(value)
        assert len({nodes.log_path(node_id).read_bytes() for node_id in nodes}) == 1
        assert nodes.partition().open.id == 1


async def test_the_members_sync_once_the_topic_asks_for_it(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, fsync="never") as nodes:
        await nodes.create(2, 3, 1)
        await nodes.put(b"unsynced")
        assert not nodes.partition().open.is_synced
        configs = [NamedValue(name="flush.messages", value="1")]
        await nodes[1].proposer.propose(SetConfigs(resource_type=ResourceType.TOPIC, name="t", configs=configs))
        await until(lambda: all(node.image.topics_by_name["t"].partitions[0].open.is_synced for node in nodes.values()))
        await nodes.put(b"synced")
        await nodes.kill(1, 2, 3, loses_power=True)
        await nodes.start(1, 3)
        await nodes.has_members(1, 3)
        assert list((await nodes.read()).values()) == [b"unsynced", b"synced"]


async def test_the_open_segment_moves_to_the_assigned_nodes_and_off_a_leaving_one(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, 4, replica_rejoin_ms=0) as nodes:
        await nodes.create(1, 2)
        await nodes.put(b"first")
        topic_id = nodes[1].image.topics_by_name["t"].id
        await nodes[1].proposer.propose(AssignPartition(topic_id=topic_id, copies=2, assigned=[4, 3]))
        await nodes.has_members(3, 4)
        await nodes[1].proposer.propose(MarkLeaving(node_id=4, is_leaving=True))
        await until(lambda: 4 not in nodes.partition().open.members)
        await nodes[1].proposer.propose(AssignPartition(topic_id=topic_id, copies=1, assigned=[2]))
        await nodes.has_members(2)
        assert await nodes.put(b"second") == 1
        assert await nodes.read() == {0: b"first", 1: b"second"}


async def test_a_node_that_has_just_joined_takes_its_turn_in_the_rotation(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, replica_rejoin_ms=600_000, monitor_check_ms=50) as nodes:
        await nodes.create(3, 1, 2, walrus_segment_entries="1")
        await nodes.start(4)
        await until(lambda: nodes[3].image.is_live(4) and nodes[3].cluster.has_stream(4))
        await nodes.put(b"first")
        await until(lambda: nodes.partition().open.id == 2)
        assert nodes.partition().open.members == (4, 1, 2)

"""A shared segment that has lost its leader: where it ends, who may say so, and when it waits instead."""

import asyncio
import errno
import os
import shutil
from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.embedded import Wire
from support.nodes.replicated_topic import Nodes, replicated_topic
from support.waiting import until
from support.wire.reading import only_partition

from walrusmq.broker.handlers.cluster_view.replica_counts import count_replicas
from walrusmq.broker.metadata.commands import EndSession, MoveLogStart, NamedValue, ResourceType, SetConfigs
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.repair.segment_names import SegmentName
from walrusmq.protocol.errors import ErrorCode, NotCoordinator
from walrusmq.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from walrusmq.protocol.records.batch import Producer
from walrusmq.runtime.timing.time_slicer import run_to_end
from walrusmq.segments.rollover_reason import RolloverReason


def wipe_topics(nodes: Nodes, node_id: int) -> None:
    folder = nodes.folder / str(node_id)
    shutil.rmtree(folder / "topics")
    nodes.disks[node_id] = CrashDisk(folder)


async def waits(nodes: Nodes, caplog: pytest.LogCaptureFixture) -> None:
    await until(lambda: "so it waits for node 2" in caplog.text)
    assert nodes.partition().open.id == 1


@pytest.mark.parametrize("leader", [1, 2], ids=["the controller", "another node"])
async def test_a_killed_leader_is_replaced_without_waiting_for_its_lease(tmp_path: Path, leader: int) -> None:
    others = [each for each in (1, 2, 3) if each != leader]
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(leader, *others)
        await nodes.put(b"first", b"second")
        await nodes.kill(leader)
        await nodes.has_members(*others)
        assert nodes.partition().open.leader_epoch > 0
        assert await nodes.put(b"third") == 2
        assert await nodes.read() == {0: b"first", 1: b"second", 2: b"third"}


@pytest.mark.parametrize("behind", [1, 3])
async def test_the_longest_replica_counts_and_a_retried_batch_is_stored_once(tmp_path: Path, behind: int) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(2, 3, 1)
        await nodes.put(b"first", producer=Producer(7, 0, 0))
        await nodes[2].rollovers.begin(nodes[2].led.get("t", 0), RolloverReason.MANUAL, 2)
        await nodes.put(b"other", producer=Producer(8, 0, 0))
        nodes.deafen(behind)
        sending = asyncio.create_task(nodes.send(b"unanswered", producer=Producer(8, 0, 1)))
        await until(lambda: nodes.end_offset(4 - behind) == 3)
        sending.cancel()
        nodes[behind].cluster.streamed = nodes[behind].partitions.replication().streamed
        await nodes.kill(2)
        await nodes.has_members(1, 3)
        assert nodes.log_path(1, 2).read_bytes() == nodes.log_path(3, 2).read_bytes()
        assert await nodes.put(b"first", producer=Producer(7, 0, 0)) == 0
        assert await nodes.put(b"unanswered", producer=Producer(8, 0, 1)) == 2
        assert await nodes.read() == {0: b"first", 1: b"other", 2: b"unanswered"}


async def test_a_leader_that_is_declared_dead_while_it_runs_says_that_the_outcome_is_unknown(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(2, 3, 1)
        await nodes.put(b"first")
        with nodes.disks[3].held("fdatasync"):
            sending = asyncio.create_task(nodes.send(b"second"))
            await until(lambda: nodes.end_offset(1) == 2)
            await nodes[1].proposer.propose(EndSession(node_id=2, incarnation=nodes[2].me.incarnation))
            assert (await sending).error_code == ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND
        await until(lambda: all(node.image.topics_by_name["t"].partitions[0].open.id > 1 for node in nodes.values()))
        assert await nodes.read() == {0: b"first", 1: b"second"}


async def test_a_leader_without_a_lease_tells_no_offsets_and_coordinates_no_groups(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path) as nodes, await Wire.to(nodes[2]) as wire:
        await nodes.create(2, 3, 1)
        coordinator = nodes[2].coordinator
        leaders = {each: await coordinator.leader_for(each) for each in map(str, range(100))}
        group = next(each for each, leader in leaders.items() if leader == 2)
        await coordinator.wait_for_load(group)
        assert coordinator.group(group) is None
        nodes[2].store.resources.lease.now_s = lambda: float("inf")
        request = ListOffsetsRequest(
            replica_id=-1, topics=[ListOffsetsTopic(name="t", partitions=[ListOffsetsPartition(timestamp=-1)])]
        )
        assert only_partition(await wire.ask(request, 7)).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
        with pytest.raises(NotCoordinator):
            coordinator.group(group)


@pytest.mark.parametrize("ending", ["stop", "kill", "power"])
@pytest.mark.medium
async def test_two_nodes_continue_after_all_three_have_ended(tmp_path: Path, ending: str) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(2, 3, 1)
        await nodes.put(b"first", producer=Producer(7, 0, 0))
        if ending == "stop":
            await asyncio.gather(*(nodes.pop(node_id).stop() for node_id in (1, 2, 3)))
        else:
            await nodes.kill(1, 2, 3, loses_power=ending == "power")
        await nodes.start(1, 3)
        await nodes.has_members(1, 3)
        assert await nodes.put(b"first", producer=Producer(7, 0, 0)) == 0
        assert await nodes.put(b"second", producer=Producer(7, 0, 1)) == 1


async def test_a_wiped_member_is_filled_from_the_others(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(2, 3, 1)
        await nodes.put(b"first")
        await nodes.kill(1, 2, 3)
        wipe_topics(nodes, 3)
        await nodes.start(1, 2, 3)
        await until(lambda: all(node.image.topics_by_name["t"].partitions[0].open.id > 1 for node in nodes.values()))
        await until(lambda: 3 in nodes.partition().sealed[0].holders)
        assert nodes.log_path(3).read_bytes() == nodes.log_path(1).read_bytes()
        assert await nodes.read() == {0: b"first"}


@pytest.mark.slow
@pytest.mark.parametrize("loss", ["wiped", "rotten", "unsynced"])
async def test_without_a_witness_the_partition_waits_for_the_last_member(
    tmp_path: Path, loss: str, caplog: pytest.LogCaptureFixture
) -> None:
    async with replicated_topic(tmp_path, fsync="never" if loss == "unsynced" else "batch") as nodes:
        await nodes.create(2, 3, 1)
        for value in (b"first", b"second"):
            await nodes.put(value)
        nodes.disks[2].power_off()
        await asyncio.gather(nodes.kill(2), nodes.kill(1, 3, loses_power=loss == "unsynced"))
        for node_id in (1, 3):
            if loss == "wiped":
                wipe_topics(nodes, node_id)
            elif loss == "rotten":
                for journal in tmp_path.glob(f"{node_id}/topics/journal*"):  # noqa: ASYNC240
                    journal.unlink()
                nodes.log_path(node_id).write_bytes(nodes.log_path(node_id).read_bytes().replace(b"first", b"fIrst"))
        await nodes.start(1, 3)
        await waits(nodes, caplog)
        await nodes.start(2)
        await until(lambda: all(node.image.topics_by_name["t"].partitions[0].open.id > 1 for node in nodes.values()))
        assert await nodes.read() == {0: b"first", 1: b"second"}


async def test_an_unclean_election_goes_on_without_reusing_offsets(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(2, 3, 1)
        await nodes.put(b"lost")
        await nodes.kill(1, 2, 3)
        wipe_topics(nodes, 1)
        wipe_topics(nodes, 3)
        await nodes.start(1, 3)
        await waits(nodes, caplog)
        configs = [NamedValue(name="unclean.leader.election.enable", value="true")]
        await nodes[1].proposer.propose(SetConfigs(resource_type=ResourceType.TOPIC, name="t", configs=configs))
        await nodes.has_members(1, 3)
        offset = await nodes.put(b"new")
        assert offset > 0
        assert await nodes.read() == {offset: b"new"}
        assert "t-0 may have lost records from offset 0 on" in caplog.text


@pytest.mark.medium
async def test_after_a_gap_a_producer_may_repeat_what_is_left_and_skip_what_is_lost(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("walrusmq.segments.log.producers.HAND_OVER_MS", 0)
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(2, 3, 1, unclean_leader_election_enable="true")
        await nodes.put(b"left", producer=Producer(7, 0, 0))
        await nodes.kill(1, 2, 3)
        for node_id in (1, 3):
            (tmp_path / str(node_id) / "topics" / "run").unlink()
            nodes.disks[node_id] = CrashDisk(tmp_path / str(node_id))
        await nodes.start(1, 3)
        await nodes.has_members(1, 3)
        assert await nodes.put(b"left", producer=Producer(7, 0, 0)) == 0
        assert await nodes.put(b"later", producer=Producer(7, 0, 5)) > 1


async def test_a_leader_whose_sync_fails_keeps_what_its_followers_have(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(2, 3, 1)
        await nodes.put(b"first")
        nodes.disks[2].fail("fdatasync", path="/topics/")
        outcome = await nodes.send(b"second", producer=Producer(7, 0, 0))
        assert outcome.error_code == ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND
        await until(lambda: all(node.image.topics_by_name["t"].partitions[0].open.id > 1 for node in nodes.values()))
        assert nodes.partition().sealed[0].end_offset == 2
        assert await nodes.put(b"second", producer=Producer(7, 0, 0)) == 1


@pytest.mark.medium
@pytest.mark.usefixtures("unsliced")
async def test_hundreds_of_idle_partitions_fail_over_in_few_commands_and_without_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("walrusmq.broker.replication.failover.NEXT_CLOSER_S", 600)  # or a slow node loses its share
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(partitions=300)
        image, before = nodes[1].image, nodes[1].image.applied_index
        await nodes.kill(3)
        for index in range(300):  # scanning all partitions at each poll would take the CPU from the nodes
            await until(lambda index=index: 3 not in image.topics_by_name["t"].partitions[index].open.members)
        assert image.applied_index - before < 150
        assert min(image.led_counts[1], image.led_counts[2]) > 120
        assert not image.sealed_segment_count
        assert not list(tmp_path.glob("*/topics/*/*.log"))  # noqa: ASYNC240


@pytest.mark.medium
async def test_a_member_whose_replica_is_gone_doesnt_say_that_records_are_lost(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(2, 3, 1)
        await nodes.put(b"kept")
        await nodes.kill(1, 2, 3)
        nodes.log_path(3).unlink()
        await nodes.start(1, 2, 3)
        await until(lambda: all(node.image.topics_by_name["t"].partitions[0].open.id > 1 for node in nodes.values()))
        assert await nodes.read() == {0: b"kept"}
        assert "other replicas replace it" in caplog.text
        assert "put it back" not in caplog.text


async def test_a_follower_stops_as_it_applies_the_fence_before_anybody_asks_it(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(2, 3, 1)
        await nodes.put(b"first")
        replica, seen = nodes[3].store.followed.get((nodes[3].image.topics_by_name["t"].id, 0)), []
        nodes[3].image.subscribe(lambda change: seen.append((type(change.command), replica.is_stopped)))
        await nodes[1].proposer.propose(EndSession(node_id=2, incarnation=nodes[2].me.incarnation))
        await until(lambda: EndSession in dict(seen))
        assert dict(seen)[EndSession]


@pytest.mark.medium
async def test_one_restarted_member_seals_nothing_and_the_way_out_is_named(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with replicated_topic(tmp_path, min_insync_replicas=2) as nodes:
        await nodes.create(2, 3)
        await nodes.put(b"first")
        await nodes.kill(1, 2, 3)
        nodes.log_path(3).write_bytes(b"")
        (tmp_path / "3" / "segments.expected").unlink(missing_ok=True)
        await nodes.start(1, 3)
        await waits(nodes, caplog)
        assert "walrusmq node remove" in caplog.text
        assert run_to_end(count_replicas(nodes[1].image, nodes[1].led.log_config)).awaited_nodes == {2}
        await nodes.start(2)
        await until(lambda: all(node.image.topics_by_name["t"].partitions[0].open.id > 1 for node in nodes.values()))
        assert await nodes.read() == {0: b"first"}


async def seal_without_the_longest_replica(nodes: Nodes, kept: int) -> bytes:
    """Seal a segment of two records with only ``kept`` of them, while node 2 is down. Returns that node's log."""
    await nodes.create(2, 3, 1, file_delete_delay_ms="0")
    for value in (b"one", b"two"):
        await nodes.put(value)
    await nodes.kill(1, 2, 3)
    whole = nodes.log_path(2).read_bytes()
    for node_id in (1, 3):  # two disks lose records, and nothing shows it
        nodes.log_path(node_id).write_bytes(whole[: kept * len(whole) // 2])
        (nodes.folder / str(node_id) / "segments.expected").unlink(missing_ok=True)
    await nodes.start(1, 3)
    await nodes.has_members(1, 3)
    assert ClusterImage.restore(nodes[1].image.snapshot()).topics_by_name["t"].partitions[0].unwitnessed_id == 1
    return whole


@pytest.mark.parametrize("kept", [0, 1], ids=["an empty seal", "a short seal"])
@pytest.mark.medium
async def test_a_longer_replica_is_set_aside_if_no_witness_confirmed_the_seal(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, kept: int
) -> None:
    async with replicated_topic(tmp_path) as nodes:
        whole = await seal_without_the_longest_replica(nodes, kept)
        await nodes.start(2)
        await until(lambda: "sealed after an outage without this node's answer" in caplog.text)
        (name,) = nodes[2].store.names_set_aside()
        assert (tmp_path / "2" / name).read_bytes() == whole[kept * len(whole) // 2 :]


@pytest.mark.parametrize("is_deleted", [False, True], ids=["an empty seal", "a deleted segment"])
@pytest.mark.medium
async def test_a_longer_replica_waits_for_room_to_be_set_aside_unless_its_segment_is_deleted(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, is_deleted: bool
) -> None:
    async with replicated_topic(tmp_path) as nodes:
        whole = await seal_without_the_longest_replica(nodes, kept=int(is_deleted))
        topic_id, path = nodes[1].image.topics_by_name["t"].id, nodes.log_path(2)
        if is_deleted:
            await nodes[1].proposer.propose(MoveLogStart(topic_id=topic_id, partition=0, log_start_offset=1))
        nodes.disks[2].fail("pwrite", errno.ENOSPC, path="set-aside", times=1000)
        await nodes.start(2)
        if is_deleted:
            await until(lambda: not path.exists())
            assert "is removed to free the full disk" in caplog.text
            return
        with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
            await nodes[2].partitions.repair().transfers.local.set_aside_surplus(SegmentName(topic_id, 0, 1))
        nodes.disks[2].heal()
        await until(lambda: "sealed after an outage without this node's answer" in caplog.text)
        (name,) = nodes[2].store.names_set_aside()
        assert (tmp_path / "2" / name).read_bytes() == whole


@pytest.mark.medium
async def test_a_witness_whose_file_has_lost_what_it_remembers_does_not_block_the_failover(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(2, 3, 1)
        await nodes.put(b"first")
        nodes.deafen(1)
        sending = asyncio.create_task(nodes.send(b"unanswered"))
        await until(lambda: nodes.end_offset(3) == 2)
        sending.cancel()
        nodes[1].cluster.streamed = nodes[1].partitions.replication().streamed
        nodes.log_path(3).write_bytes(nodes.log_path(3).read_bytes().replace(b"unanswered", b"unAnswered"))
        await nodes.kill(2)
        await nodes.has_members(1, 3)
        assert await nodes.read() == {0: b"first"}


@pytest.mark.medium
async def test_members_that_have_lost_their_producer_state_get_it_from_another(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(2, 3, 1)
        await nodes.put(b"first", producer=Producer(7, 0, 0))
        await nodes[2].rollovers.begin(nodes[2].led.get("t", 0), RolloverReason.MANUAL, 2)
        await nodes.put(b"second")
        await nodes.kill(1, 2, 3)
        (tmp_path / "2" / "topics" / "run").unlink()  # so that it doesn't close the segment
        for node_id in (1, 3):
            nodes.log_path(node_id, 2).with_suffix(".producers").unlink()
            nodes.log_path(node_id, 1).unlink()
        nodes.disks |= {node_id: CrashDisk(tmp_path / str(node_id)) for node_id in (1, 2, 3)}
        await nodes.start(1, 2, 3)
        await until(lambda: all(node.image.topics_by_name["t"].partitions[0].open.id > 2 for node in nodes.values()))
        assert await nodes.put(b"first", producer=Producer(7, 0, 0)) == 0


@pytest.mark.medium
async def test_a_node_that_returns_with_an_older_folder_drops_what_was_compacted_since(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, log_cleaner_backoff_ms=50, log_segment_delete_delay_ms=0) as nodes:
        await nodes.create(2, 3, 1, cleanup_policy="compact", min_cleanable_dirty_ratio="0.01")

        async def seal(value: bytes, key: bytes = b"key") -> None:
            await nodes.put(value, key=key)
            await nodes[2].rollovers.begin(nodes[2].led.get("t", 0), RolloverReason.MANUAL, 2)

        await seal(b"stays", b"other key")
        await seal(b"old")
        await nodes.kill(3)
        shutil.copytree(tmp_path / "3", tmp_path / "older")
        await nodes.has_members(1, 2)
        await seal(b"new")
        await until(lambda: all(each.id != 2 for each in nodes.partition().sealed))
        shutil.rmtree(tmp_path / "3")
        (tmp_path / "older").rename(tmp_path / "3")
        (tmp_path / "3" / "topics" / "stamp").write_bytes(b"")
        assert list(tmp_path.glob("3/topics/*-0/0000000002*.log"))  # noqa: ASYNC240
        nodes.disks[3] = CrashDisk(tmp_path / "3")
        await nodes.start(3)
        assert nodes[3].store.is_restored
        await until(lambda: not list(tmp_path.glob("3/topics/*-0/0000000002*.log")))
        assert not nodes[3].store.names_set_aside()


@pytest.mark.medium
async def test_nodes_that_were_all_moved_log_one_warning_and_no_loss(tmp_path: Path, caplog) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(1, 2, 3)
        await nodes.put(b"kept")
        await nodes.kill(1, 2, 3)
        for stamp in tmp_path.glob("*/*/stamp"):  # noqa: ASYNC240
            stamp.write_bytes(b"")
        await nodes.start(1, 2, 3)
        await until(lambda: "If the folders were only moved, nothing is lost" in caplog.text)
        assert "may have lost records from offset" not in caplog.text
        assert "that only this node writes" not in caplog.text

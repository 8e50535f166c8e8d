"""An open segment drops a follower without a seal, and a stopping node gives up its segments."""

import asyncio
import shutil
from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.replicated_topic import replicated_topic
from support.waiting import PATIENCE_S, until

from walrusmq.broker.handlers.cluster_view.replica_counts import Replicas
from walrusmq.broker.lifecycle import Phase
from walrusmq.broker.metadata.commands import CreateTopic, Drop, NewPartition, RemoveNode
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.partitions import moves
from walrusmq.broker.repair.replica_reads import ReplicaReads
from walrusmq.broker.replication import drops
from walrusmq.broker.replication.failover_end import End, Members
from walrusmq.broker.stopping import controlled_shutdown, partition_mover, sequence
from walrusmq.protocol.errors import ErrorCode, ReplicaNotAvailable
from walrusmq.protocol.messages.internal.close_segments import Answer
from walrusmq.runtime.timing import clocks
from walrusmq.segments.log.partition_folder import LOG
from walrusmq.segments.log_config import LogConfig


@pytest.fixture(autouse=True)
def patient_stops(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sequence, "STOPPING_S", PATIENCE_S)
    monkeypatch.setattr(controlled_shutdown, "DROPS_S", PATIENCE_S)
    monkeypatch.setattr(partition_mover, "ROUND_S", PATIENCE_S)


@pytest.mark.slow
async def test_a_killed_follower_costs_no_rollover_and_later_copies_only_what_it_has_missed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    positions = []
    read = ReplicaReads.read

    def record_read(reads, node_id, name, kind, position, *rest, **named):
        positions.extend([position] if kind == LOG else [])
        return read(reads, node_id, name, kind, position, *rest, **named)

    monkeypatch.setattr(ReplicaReads, "read", record_read)
    async with replicated_topic(tmp_path, replica_rejoin_ms=1) as nodes:
        await nodes.create(1, 2, 3, retention_ms="-1")
        await nodes.put(b"before")
        prefix_bytes = nodes.leader.led.get("t", 0).log.position
        await nodes.kill(3)
        await nodes.put(b"after")

        partition = nodes.partition()
        assert (partition.open.id, partition.open.members, partition.open.dropped_members) == (1, (1, 2), (3,))
        counted = Replicas(nodes[1].image).of_open(partition, nodes.leader.led.get("t", 0).config)
        assert (counted.replicas, counted.isr_size, nodes[1].metrics.follower_drops) == (3, 2, 1)

        await nodes.start(3)
        await nodes.has_members(1, 2, 3)
        await until(lambda: 3 in nodes.partition().sealed[0].holders)
        assert nodes.log_path(3).read_bytes() == nodes.log_path(1).read_bytes()
        assert min(positions) == prefix_bytes


@pytest.mark.slow
async def test_removing_a_dropped_node_makes_no_coordinator_load_again(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path) as nodes:
        first = nodes[1]
        shards = first.services.groups().shards
        partitions = [NewPartition(assigned=[1, 2, 3])]
        create = CreateTopic(topic_id=bytes([1] * 16), name=OFFSETS_TOPIC, partitions=partitions, copies=3)
        topic = await first.proposer.propose(create)
        await until(lambda: shards.find("g") is not None)
        shard = shards.find("g")

        await nodes.kill(3)
        await until(lambda: topic.partitions[0].open.dropped_members == (3,))
        await first.proposer.propose(RemoveNode(node_id=3, incarnation=first.image.nodes[3].incarnation, heirs=[1]))
        assert shards.find("g") is shard


@pytest.mark.slow
async def test_a_restore_of_nodes_that_stopped_in_turn_sets_no_prefix_aside(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, replica_rejoin_ms=1) as nodes:
        await nodes.create(1, 2, 3, retention_ms="-1")
        await nodes.put(b"before")
        await nodes[3].drain()
        await nodes.pop(3).stop()
        await nodes.kill(1, 2)

        for stamp in nodes.folder.glob("*/*/stamp"):
            stamp.write_bytes(b"")
        await nodes.start(1, 2, 3)
        await nodes.has_members(1, 2, 3)
        assert await nodes.read() == {0: b"before"}
        assert not nodes[3].store.names_set_aside()


@pytest.mark.slow
async def test_no_drop_goes_below_min_insync_replicas(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(1, 2, 3, min_insync_replicas="3")
        await nodes[3].drain()
        await nodes.put(b"while it still runs")
        await nodes.kill(3)

        refusals = ErrorCode.NOT_ENOUGH_REPLICAS, ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND
        assert (await nodes.send(b"refused")).error_code in refusals
        assert nodes.partition().open.members == (1, 2, 3)


@pytest.mark.parametrize("given", [{}, {"drain_on_stop_ms": "1h"}])
@pytest.mark.parametrize("stopped", [1, 3])
@pytest.mark.slow
async def test_a_node_gives_up_all_segments_while_it_serves_and_only_those_that_it_led_roll_over(
    tmp_path: Path, stopped: int, given: dict[str, str]
) -> None:
    async with replicated_topic(tmp_path, replica_rejoin_ms=1, **given) as nodes:
        await nodes.create(partitions=6, retention_ms="-1")
        await nodes.put(b"before")
        expected_ids = [1 + (nodes.partition(index).open.leader == stopped) for index in range(6)]

        await nodes[stopped].drain()
        assert nodes[stopped].lifecycle.is_serving
        assert not any(stopped in nodes.partition(index).open.members for index in range(6))

        await nodes.pop(stopped).stop()
        await nodes.put(b"after")
        assert [nodes.partition(index).open.id for index in range(6)] == expected_ids

        await nodes.start(stopped)
        await nodes.has_members(1, 2, 3)
        assert await nodes.read() == {0: b"before", 1: b"after"}


@pytest.mark.slow
async def test_a_node_that_has_just_restarted_stands_in_for_the_next_that_stops(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, replica_rejoin_ms="1h") as nodes:
        await nodes.create(1, 2, 3)
        await nodes[2].drain()
        await nodes.pop(2).stop()
        await nodes.start(2)
        await until(lambda: all(each.cluster.is_connected(2) and each.image.is_live(2) for each in nodes.values()))

        await nodes[3].drain()
        assert nodes.partition().open.members == (1, 2)


@pytest.mark.slow
async def test_a_node_stops_at_once_if_it_is_told_to(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, drain_on_stop_ms=0) as nodes:
        await nodes.create(1, 2, 3)
        await nodes[3].drain()
        assert nodes.partition().open.members == (1, 2, 3)

        await nodes.pop(3).stop()
        await nodes.has_members(1, 2)
        assert nodes.partition().open.dropped_members


@pytest.mark.slow
async def test_a_node_stops_when_its_time_is_up(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog) -> None:
    monkeypatch.setattr(sequence, "STOPPING_S", 0.2)
    monkeypatch.setattr(partition_mover.PartitionMover, "_move_in_rounds", lambda *_: asyncio.Event().wait())
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(3, 1, 2)
        await nodes[3].drain()
        assert "although it still leads partitions" in caplog.text


async def test_more_drops_than_fit_into_a_command_are_all_proposed(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(drops, "MAX_DROPS", 1)
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(1, 2, 3, partitions=3)
        replication = nodes[1].partitions.replication()
        await replication._member_changes.stop()  # it would request them again
        await nodes.kill(3)
        await until(lambda: not nodes[1].image.is_live(3))

        topic_id = nodes[1].image.topics_by_name["t"].id
        assert all(replication._drops.request((topic_id, index)) for index in range(3))
        await until(lambda: nodes[1].metrics.follower_drops == 3)


@pytest.mark.medium
@pytest.mark.parametrize("is_stopped", [False, True])
async def test_a_drop_raises_the_high_watermark_unless_the_segment_is_stopped(tmp_path: Path, is_stopped: bool) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(1, 2, 3)
        nodes.deafen(3)
        sending = asyncio.create_task(nodes.send(b"a"))
        partition = nodes[1].led.get("t", 0)
        await until(lambda: partition.log.synced_offset == 1 and partition.followers._acknowledged[2][0] == 1)

        if is_stopped:
            partition.stop()
        partition.followers.drop(3)
        assert (partition.high_watermark, partition.followers.lost) == ((0, {3}) if is_stopped else (1, set()))

        sending.cancel()
        await asyncio.wait([sending])
        await nodes.kill(1, 2, 3)


async def test_a_dropped_followers_records_survive_the_loss_of_both_members(tmp_path: Path, caplog) -> None:
    async with replicated_topic(tmp_path, replica_rejoin_ms=1) as nodes:
        await nodes.create(1, 2, 3, retention_ms="-1")
        await nodes.put(b"on three nodes")
        await nodes.pop(3).stop()
        await nodes.put(b"on two nodes")
        await nodes.kill(1, 2)

        for node_id in (1, 2):
            shutil.rmtree(tmp_path / str(node_id) / "topics")
            nodes.disks[node_id] = CrashDisk(tmp_path / str(node_id))
        await nodes.start(1, 3)
        await nodes.start(2)
        await nodes.has_members(1, 2, 3)

        offset = await nodes.put(b"after a gap")
        assert offset > 1
        assert await nodes.read() == {0: b"on three nodes", offset: b"after a gap"}
        assert "t-0 may have lost records from offset 1 on" in caplog.text


def test_a_reader_on_a_follower_prevents_drops_only_for_a_while(monkeypatch: pytest.MonkeyPatch) -> None:
    known = moves.Moves()
    assert not known.may_strand_readers(LogConfig())

    known.note_rack_reader()
    assert known.may_strand_readers(LogConfig())
    assert not known.may_strand_readers(LogConfig(is_reserved=True))

    later_s = clocks.steady_s() + moves.RACK_READER_S + 1
    monkeypatch.setattr(clocks, "steady_s", lambda: later_s)
    assert not known.may_strand_readers(LogConfig())


async def test_a_live_dropped_follower_is_awaited_unless_it_cant_read_its_replica(tmp_path: Path, monkeypatch) -> None:
    members = Members(all=(1,), registered=(1,), witnesses=(), intact=(), trusted=(), dropped=(2,))
    async with replicated_topic(tmp_path, 1) as nodes:
        failover = nodes[1].partitions.replication().failover

        async def sizes_after(error_code: ErrorCode) -> dict[int, int]:
            answer = Answer(error_code=error_code, size_bytes=7)
            monkeypatch.setattr(failover._requests, "ask", lambda *_: asyncio.sleep(0, answer))
            return await failover._describe_dropped(None, members, {1: 0}, End(1, 0, may_lack_records=True))

        assert await sizes_after(ErrorCode.NONE) == {2: 7}
        assert await sizes_after(ErrorCode.KAFKA_STORAGE_ERROR) == {}
        with pytest.raises(ReplicaNotAvailable, match="the earlier replica on node 2"):
            await sizes_after(ErrorCode.REQUEST_TIMED_OUT)


async def test_a_leader_drops_only_absent_followers_and_only_while_enough_members_stay(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(1, 2, 3)
        await nodes.put(b"a")
        leader = nodes[1]
        dropping = leader.partitions.replication()._drops
        partition = leader.led.get("t", 0)

        def planned(*facts: tuple[object, str, object]) -> list[int] | None:
            with pytest.MonkeyPatch.context() as patch:
                for fact in facts:
                    patch.setattr(*fact)
                drop = dropping._plan((partition.topic_id, 0))
            return None if drop is None else drop.followers

        second_stops = leader.image.nodes[2], "is_stopping", True
        third_lags = partition.followers, "lost", {3}
        third_is_gone = dropping, "_is_connected", lambda node_id: node_id != 3

        assert planned() is None
        assert planned(second_stops) == [2]
        assert planned(third_lags) is None
        assert planned(third_lags, third_is_gone) == [3]
        assert planned(third_lags, third_is_gone, second_stops) is None

        assert planned(second_stops, (leader.lifecycle, "phase", Phase.SHUTTING_DOWN)) is None
        assert planned(second_stops, (moves.Moves, "may_strand_readers", lambda *_: True)) is None


async def test_a_drop_is_pending_only_while_its_follower_is_in_that_open_segment(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, 2) as nodes:
        await nodes.create(1, 2)
        is_pending = nodes[1].partitions.replication()._drops._is_pending
        topic_id = nodes[1].image.topics_by_name["t"].id

        assert is_pending(Drop(topic_id=topic_id, segment_id=1, followers=[2, 3]))
        assert not is_pending(Drop(topic_id=topic_id, segment_id=1, followers=[3]))
        assert not is_pending(Drop(topic_id=topic_id, segment_id=0, followers=[2]))
        assert not is_pending(Drop(topic_id=bytes(16), segment_id=1, followers=[2]))

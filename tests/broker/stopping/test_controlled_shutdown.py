"""A stopping node moves its partitions only if a majority stays, and the others say what they miss."""

import asyncio
import logging

import pytest
from support.metadata.made_up_images import image_with
from support.nodes.embedded import Wire, batch_of, produce
from support.nodes.replicated_topic import replicated_topic
from support.timing.futile_waits import no_clients_left
from support.waiting import PATIENCE_S, until

from walrusmq.broker.handlers.cluster_view.partition_placement import Placements
from walrusmq.broker.handlers.cluster_view.replica_counts import Replicas
from walrusmq.broker.lifecycle import Phase
from walrusmq.broker.metadata.commands import NamedValue, ResourceType, RolloverSegment, SetConfigs
from walrusmq.broker.partitions.segment_offers import Offer, accept_offer
from walrusmq.broker.stopping import partition_mover, sequence
from walrusmq.broker.stopping.draining import Drain
from walrusmq.protocol.errors import CorruptMessage, KafkaStorageError, NotEnoughReplicas, NotLeaderOrFollower
from walrusmq.runtime.timing.time_slicer import run_to_end
from walrusmq.segments.log.producer_snapshots import encode_snapshot
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.rollover_reason import RolloverReason

pytestmark = pytest.mark.medium


@pytest.fixture(autouse=True)
def patient_stops(monkeypatch):
    monkeypatch.setattr(sequence, "STOPPING_S", PATIENCE_S)
    monkeypatch.setattr(sequence, "MARK_S", PATIENCE_S)
    monkeypatch.setattr(partition_mover, "ROUND_S", PATIENCE_S)
    with no_clients_left():
        yield


async def test_the_partitions_that_were_written_last_move_first_and_clients_are_redirected(tmp_path, monkeypatch):
    monkeypatch.setattr(partition_mover, "SMALLEST_ROUND", 1)
    async with replicated_topic(tmp_path, 2) as nodes:
        await nodes.create(2, 1, partitions=3)
        async with await Wire.to(nodes[2]) as wire:
            for index in (2, 1):
                await wire.ask(produce("t", batch_of(b"a"), partition=index), 9)

        commands = []
        nodes[2].image.subscribe(lambda change: commands.append(change.command))
        await nodes[2].drain()

        assert [each.partition for each in commands if isinstance(each, RolloverSegment)] == [1, 2, 0]
        assert nodes[2].led.moves.is_redirecting


@pytest.mark.parametrize("assigned", [(1, 2), (2, 1)])
async def test_a_stop_that_ends_the_majority_changes_neither_leaders_nor_members(tmp_path, assigned):
    async with replicated_topic(tmp_path, 2) as nodes:
        await nodes.create(*assigned)
        await nodes.put(b"a")
        await nodes[1].drain()
        await until(nodes[2].lifecycle.is_cluster_stopping)

        await nodes[2].partitions.replication()._member_changes._check_all(None)
        assert not nodes[2].rollovers._running
        await nodes[2].drain()
        assert nodes.partition().open.id == 1

        await nodes.leader.rollovers.begin(nodes.leader.led.get("t", 0), RolloverReason.MANUAL)
        assert nodes.partition().open.members == assigned

        voter = nodes.pop(1)
        await voter.stop()
        assert voter.image.is_live(1)


async def test_a_node_that_exits_first_stays_a_member_until_a_majority_is_back(tmp_path):
    async with replicated_topic(tmp_path, replica_rejoin_ms=1) as nodes:
        await nodes.create(3, 1, 2)
        await nodes.put(b"a")
        await asyncio.gather(*(nodes[node_id]._stop.controlled().mark(PATIENCE_S) for node_id in (2, 3)))
        await nodes.kill(3)
        await until(lambda: not any(node.image.is_live(3) for node in nodes.values()))

        key = nodes[1].image.topics_by_name["t"].id, 0
        await nodes[1].partitions.replication().failover._try_closing(key, 1, since_s=0)
        assert nodes.partition().open.id == 1

        await nodes.pop(2).stop()
        await nodes.start(3)
        await nodes.has_members(1, 3)
        assert await nodes.read() == {0: b"a"}


async def test_a_follower_that_vanishes_unmarked_stays_a_member_until_a_majority_is_back(tmp_path, monkeypatch):
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(1, 2, 3)
        await nodes.put(b"a")
        leader = nodes[1]
        replication = leader.partitions.replication()
        partition = leader.led.get("t", 0)

        with monkeypatch.context() as patch:
            patch.setattr(leader.lifecycle, "phase", Phase.STOPPING)
            patch.setattr(leader.cluster, "has_stream", lambda node_id: node_id != 3)
            partition.followers.lose(3)
            replication.stream.on_lost(partition, 3)
            assert not replication._drops._requested
            assert not leader.rollovers._running

        await until(lambda: nodes.partition().open.id > 1)
        assert await nodes.put(b"b") == 1


@pytest.mark.slow
async def test_a_restarted_majority_names_the_node_that_it_waits_for(tmp_path, caplog):
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(1, 2, 3)
        await nodes.pop(3).stop()
        await nodes.has_members(1, 2)
        await nodes.pop(2).stop()
        await nodes.pop(1).stop()

        await nodes.start(1, 3)
        line = "the cluster waits for node 2, which may have the newest records of 1 partition without a leader"
        await until(lambda: all(f"warning: {line}" in each.monitoring.readiness.warnings() for each in nodes.values()))
        assert line in caplog.text

        await nodes.start(2)
        await until(lambda: not nodes[1].monitoring.readiness.warnings())


async def test_a_compaction_that_meets_a_stopping_node_logs_no_error(tmp_path, caplog):
    caplog.set_level(logging.INFO, "walrusmq.cleaner")
    async with replicated_topic(tmp_path, 2) as nodes:
        await nodes.create(1)

        def level_of(error):
            with nodes[1].partitions.cleaner._retrying(nodes[1].led.get("t", 0), set()):
                raise error
            return caplog.records[-1].levelname

        assert level_of(NotEnoughReplicas("refused")) == "ERROR"
        await nodes[2].drain()
        await until(lambda: nodes[1].image.is_stopping(2))
        assert (level_of(NotEnoughReplicas("refused")), level_of(KafkaStorageError("bad"))) == ("INFO", "ERROR")
        assert (level_of(CorruptMessage("bad")), level_of(OSError("bad"))) == ("ERROR", "ERROR")

        await nodes.pop(2).stop()
        await until(lambda: not nodes[1].image.is_live(2))
        assert level_of(NotEnoughReplicas("refused")) == "INFO"


@pytest.mark.parametrize(("holder", "in_sync"), [(2, [1]), (3, [])])
def test_a_single_replica_is_under_replicated_while_some_records_are_out_of_reach(holder, in_sync):
    image = image_with(members=(1,), copies=1, sealed=[(1,), (holder,)], dead=[3])
    placement = Placements(image).of(image.topics_by_name["t"].partitions[0])
    assert (placement.leader_id, placement.replica_nodes, placement.isr_nodes) == (1, [1], in_sync)


def test_partitions_with_the_same_leader_differ_by_where_their_older_records_are():
    images = [image_with((1,), [holders], copies=1, dead=[3]) for holders in [(2,), (3,), (2, 3)]]
    partitions = [image.topics_by_name["t"].partitions[0] for image in images]
    placements = Placements(images[0])
    replicas = Replicas(images[0])

    assert [placements.of(each).isr_nodes for each in partitions] == [[1], [], [1]]
    assert [replicas.of_open(each, LogConfig()).isr_size for each in partitions] == [1, 0, 1]


@pytest.mark.parametrize("facts", [{"members": (3,), "copies": 1}, {"members": (1, 2)}])
def test_other_partitions_with_records_out_of_reach_keep_their_leader_in_sync(facts):
    image = image_with(sealed=[(3,)], dead=[3], **facts)
    assert Placements(image).of(image.topics_by_name["t"].partitions[0]).isr_nodes == [facts["members"][0]]


async def test_a_node_that_shuts_down_never_leads_and_follows_only_as_a_last_resort(tmp_path, monkeypatch):
    async with replicated_topic(tmp_path, 2) as nodes:
        await nodes.create(1, 2)
        node = nodes[2]
        producers = encode_snapshot(nodes[1].led.get("t", 0).producers.snapshot(0))
        offer = Offer(node.image.topics_by_name["t"].id, 0, 2, 0, producers, must_lead=False)

        async def may_lead(**facts):
            with monkeypatch.context() as patch:
                for name, value in facts.items():
                    patch.setattr(node.lifecycle, name, value)
                return await accept_offer(node._parts, node.store, offer)

        assert await may_lead()
        assert not await may_lead(phase=Phase.SHUTTING_DOWN, is_cluster_stopping=lambda: True)
        with pytest.raises(NotLeaderOrFollower):
            await may_lead(phase=Phase.SHUTTING_DOWN)

        await node._stop.controlled().mark(PATIENCE_S)
        assert not await may_lead()
        assert not await may_lead(phase=Phase.SHUTTING_DOWN)
        with pytest.raises(NotLeaderOrFollower):
            await may_lead(phase=Phase.SHUTTING_DOWN, is_killed=True)


@pytest.mark.parametrize(
    ("assigned", "needed", "count"), [((1, 2), 1, 1), ((1, 2), 2, 0), ((2, 1), 1, 0), ((1,), 1, 0)]
)
async def test_a_node_waits_to_be_dropped_only_where_the_others_are_enough(tmp_path, assigned, needed, count):
    async with replicated_topic(tmp_path, 2) as nodes:
        await nodes.create(*assigned, min_insync_replicas=str(needed))
        nodes[2].lifecycle.advance(Phase.STOPPING)
        assert run_to_end(nodes[2]._stop.controlled()._count_followed()) == count


@pytest.mark.parametrize(("given", "leader"), [({}, 2), ({"drain_on_stop_ms": "1h"}, 1)])
async def test_only_a_drain_moves_a_pinned_partition(tmp_path, given, leader):
    async with replicated_topic(tmp_path, 2, **given) as nodes:
        await nodes.create(2, walrus_rotation="off")
        await nodes[2].drain()
        assert nodes.partition().open.leader == leader
        assert nodes[2].image.is_stopping(2)
        assert nodes[2].led.moves.is_redirecting


async def test_a_drain_that_began_without_a_taker_moves_once_one_has_come(tmp_path, monkeypatch):
    takers = []
    monkeypatch.setattr(partition_mover, "willing_nodes", lambda _: takers)

    async def bring_taker(_):
        takers.append(1)

    monkeypatch.setattr("walrusmq.broker.stopping.draining.Drain._why_still_needed", bring_taker)
    async with replicated_topic(tmp_path, 2, drain_on_stop_ms="1h") as nodes:
        await nodes.create(2, walrus_rotation="off")
        await nodes[2].drain()
        assert nodes.partition().open.leader == 1


async def test_no_further_round_of_moves_begins_once_the_cluster_stops(tmp_path, monkeypatch):
    monkeypatch.setattr(partition_mover, "SMALLEST_ROUND", 1)
    async with replicated_topic(tmp_path, 2) as nodes:
        await nodes.create(2, partitions=3)
        node = nodes[2]
        monkeypatch.setattr(node.lifecycle, "is_cluster_stopping", lambda: node.image.led_counts[2] < 3)

        await node._stop.controlled()._mover.move(lambda _: True, spread_s=3600)
        assert sorted(nodes.partition(index).open.id for index in range(3)) == [1, 1, 2]


async def test_a_node_waits_for_other_marks_only_while_all_drain_and_a_majority_stays(tmp_path):
    async with replicated_topic(tmp_path) as nodes, asyncio.timeout(PATIENCE_S):
        first = nodes[1]._stop.controlled()
        await first.mark(PATIENCE_S)
        await first.wait_for_other_marks(2 * PATIENCE_S)

        draining = [NamedValue(name="node.draining", value="true")]
        await nodes[1].proposer.propose(SetConfigs(resource_type=ResourceType.BROKER, name="", configs=draining))
        await until(lambda: nodes[1]._stop.majority.stays)
        waiting = asyncio.create_task(first.wait_for_other_marks(2 * PATIENCE_S))
        await asyncio.sleep(0)
        assert not waiting.done()

        await nodes[2]._stop.controlled().mark(PATIENCE_S)
        await waiting


async def test_a_node_that_has_led_nothing_redirects_no_clients(tmp_path):
    async with replicated_topic(tmp_path, 2) as nodes:
        await nodes.create(1, 2)
        await nodes[2].drain()
        assert nodes[2].image.is_stopping(2)
        assert not nodes[2].led.moves.is_redirecting


async def test_a_node_waits_to_be_dropped_only_while_the_leaders_make_progress(tmp_path, monkeypatch):
    counts = [3, 2, 2, 1, 0]

    def count_followed():
        yield
        return counts.pop(0)

    async with replicated_topic(tmp_path, 2) as nodes:
        stop = nodes[2]._stop.controlled()
        with monkeypatch.context() as patch:
            patch.setattr(stop, "_count_followed", count_followed)
            patch.setattr(nodes[2].rollovers, "scaled_timeout_s", lambda _: -1)
            await stop._wait_until_dropped()

        assert counts == [1, 0]


@pytest.mark.traceback
async def test_a_stop_goes_on_if_its_preparation_fails_and_needs_none_afterwards(tmp_path, monkeypatch, caplog):
    async def fail():
        raise RuntimeError("a bug")

    async with replicated_topic(tmp_path, 1) as nodes:
        node = nodes.pop(1)
        monkeypatch.setattr(node._stop, "_prepare", fail)
        await node.drain()
        await node.stop()
        await node.drain()

    assert caplog.text.count("the preparation of the stop has failed") == 1


async def test_a_drain_ends_when_its_node_goes_out_of_service(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(Drain, "_drain", lambda *_: asyncio.Event().wait())
    async with replicated_topic(tmp_path, 2) as nodes:
        node = nodes.pop(2)
        draining = asyncio.create_task(Drain(node._parts, node.partitions).drain(PATIENCE_S))
        monkeypatch.setattr("walrusmq.broker.stopping.draining.NO_MAJORITY_S", 2 * PATIENCE_S)
        await node.stop()

        assert not await draining
        assert "drain.on.stop.ms has passed" not in caplog.text


async def test_a_stop_is_recorded_once(tmp_path):
    async with replicated_topic(tmp_path, 2) as nodes:
        commands = []
        nodes[2].image.subscribe(lambda change: commands.append(type(change.command).__name__))
        stop = nodes[2]._stop.controlled()
        stop._begin_marking()
        stop._begin_marking()

        await stop._marking.wait()
        assert commands.count("MarkStopping") == 1


async def test_a_partition_that_has_moved_before_its_turn_isnt_moved_again(tmp_path):
    async with replicated_topic(tmp_path, 2) as nodes:
        await nodes.create(2)
        partition = nodes[2].led.get("t", 0)
        await nodes[2].drain()
        await until(lambda: partition.is_gone)

        await nodes[2]._stop.controlled()._mover._move_in_rounds([partition], 0)
        assert (nodes.partition().open.id, nodes.partition().open.leader) == (2, 1)


async def test_a_lost_follower_stays_a_member_if_it_is_back_or_the_cluster_stops(tmp_path):
    async with replicated_topic(tmp_path, 2) as nodes:
        await nodes.create(2, 1)
        await nodes.put(b"a")
        leader = nodes[2]
        replication = leader.partitions.replication()
        partition = leader.led.get("t", 0)
        await replication._reconsider_loss((partition, 1))
        assert not leader.rollovers._running

        await nodes[1].drain()
        await until(leader.lifecycle.is_cluster_stopping)
        partition.followers.lose(1)
        await replication._reconsider_loss((partition, 1))
        assert not replication._drops._requested
        assert not leader.rollovers._running


async def test_a_node_that_shuts_down_begins_no_measurements(tmp_path, monkeypatch):
    async with replicated_topic(tmp_path, 1) as nodes:
        monitoring = nodes[1].monitoring
        with monkeypatch.context() as patch:
            patch.setattr(nodes[1].lifecycle, "phase", Phase.SHUTTING_DOWN)
            await monitoring._before_scrape()
        assert monitoring._totals.started is None

        await monitoring._before_scrape()
        assert monitoring._totals.started is not None


@pytest.mark.traceback
async def test_a_failed_registration_is_fatal_unless_the_node_shuts_down(tmp_path, monkeypatch):
    error = RuntimeError("a bug")
    failures = []

    async def fail():
        raise error

    async with replicated_topic(tmp_path, 1) as nodes:
        node = nodes[1]
        for is_shutting_down, expected in ((True, []), (False, [error])):
            with monkeypatch.context() as patch:
                patch.setattr(node.cluster.registration, "register", fail)
                patch.setattr(node.lifecycle, "fail", failures.append)
                patch.setattr(node.lifecycle, "phase", Phase.SHUTTING_DOWN if is_shutting_down else Phase.RUNNING)
                await node.cluster.registration._renew()
            assert failures == expected

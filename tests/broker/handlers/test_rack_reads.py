"""A consumer that names its rack reads from the member of the open segment in that rack."""

from collections.abc import AsyncIterator
from copy import copy
from pathlib import Path
from typing import Any

import pytest
from support.nodes.embedded import Wire, fetch
from support.nodes.embedded_clusters import roll
from support.nodes.replicated_topic import Nodes, replicated_topic
from support.segments.transactional_log import READ_COMMITTED, abort, commit, filtered, write
from support.waiting import PATIENCE_S, until
from support.wire.reading import found_in, only_partition

from walrusmq.broker.handlers import fetch as fetch_handler
from walrusmq.broker.handlers.records import referral_backoff
from walrusmq.broker.handlers.records.referral_backoff import Referrals
from walrusmq.broker.metadata.commands import MoveLogStart
from walrusmq.broker.replication import followed_partitions, watermarks
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.fetch import FetchRequest
from walrusmq.protocol.messages.internal.stream_batches import StreamBatchesResponse

pytestmark = pytest.mark.medium

LEADER, NEAR, FAR = 1, 2, 3
RACK = "b"
PATIENCE_MS = int(PATIENCE_S * 1000)


@pytest.fixture
async def nodes(tmp_path: Path) -> AsyncIterator[Nodes]:
    """Three nodes in the racks a, b and c, with one record."""
    async with replicated_topic(tmp_path, racks="abc", fsync="never") as nodes:
        await nodes.create(LEADER, NEAR, FAR, retention_ms="-1")
        await nodes.put(b"first")
        yield nodes


def fetch_in_rack(offset: int, **more: Any) -> FetchRequest:
    return fetch("t", offset, **{"rack_id": RACK, "max_wait_ms": PATIENCE_MS} | more)


async def ask(nodes: Nodes, node_id: int, offset: int, epoch: int = -1, **more: Any) -> Any:
    """Fetch on a new connection."""
    request = fetch_in_rack(offset, **more)
    request.topics[0].partitions[0].current_leader_epoch = epoch
    async with await Wire.to(nodes[node_id]) as wire:
        return only_partition(await wire.ask(request, 12))


def referral_of(data: Any) -> int:
    assert (data.error_code, found_in(data)) == (0, [])
    return data.preferred_read_replica


def record_frames(nodes: Nodes, node_id: int) -> list[Any]:
    """The list to which a follower's frames are added from now on."""
    frames = []
    followers = nodes[node_id].partitions.replication()._followers
    store_frame = followers._store_frame
    followers._store_frame = lambda request, *rest: frames.append(request) or store_frame(request, *rest)
    return frames


async def test_each_node_names_the_replica_in_the_consumers_rack_which_serves_it(nodes: Nodes) -> None:
    assert referral_of(await ask(nodes, LEADER, 0)) == referral_of(await ask(nodes, FAR, 0)) == NEAR
    assert referral_of(await ask(nodes, LEADER, 1, session_epoch=0)) == NEAR

    data = await ask(nodes, NEAR, 0)
    assert (found_in(data), data.high_watermark, data.preferred_read_replica) == ([(0, b"first")], 1, -1)

    for rack in "a", "elsewhere", "":
        assert found_in(await ask(nodes, LEADER, 0, rack_id=rack)) == [(0, b"first")]
    assert referral_of(await ask(nodes, NEAR, 0, rack_id="elsewhere")) == LEADER
    assert (await ask(nodes, NEAR, 0, rack_id="")).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER

    size = len(data.records)
    assert nodes[LEADER].metrics.bytes_fetched == {"same": size, "other": size, "unknown": size}
    assert nodes[NEAR].metrics.bytes_fetched == {"same": size, "other": 0, "unknown": 0}


@pytest.mark.parametrize("isolation_level", [0, READ_COMMITTED])
async def test_a_referral_has_the_leaders_offsets_and_a_follower_answers_like_the_leader(
    nodes: Nodes, monkeypatch: pytest.MonkeyPatch, isolation_level: int
) -> None:
    monkeypatch.setattr(fetch_handler, "WATERMARKS_WAIT_S", PATIENCE_S)
    leader = nodes.leader.led.find("t", 0, -1)
    write(leader, 1, b"aborted")
    abort(leader, 1)
    write(leader, 2, b"open")
    await until(lambda: leader.high_watermark == 4)

    for offset in 0, 4:
        data = await ask(nodes, LEADER, offset, isolation_level=isolation_level)
        assert referral_of(data) == NEAR
        assert (data.log_start_offset, data.last_stable_offset, data.high_watermark) == (0, 3, 4)
        assert data.aborted_transactions is None

    for offset in range(5):
        how = {"isolation_level": isolation_level, "max_wait_ms": 0}
        assert await ask(nodes, NEAR, offset, **how) == await ask(nodes, LEADER, offset, rack_id="", **how)
    for node_id in LEADER, NEAR:
        assert (await ask(nodes, node_id, 0, epoch=99)).error_code == ErrorCode.UNKNOWN_LEADER_EPOCH


@pytest.mark.parametrize("short_steps", [0, fetch_handler.SHORT_STEPS])
@pytest.mark.parametrize("hurry", [{}, {"max_wait_ms": 0}, {"min_bytes": 0}, {"session_epoch": 0}])
async def test_a_fetch_in_a_hurry_gets_the_records_of_a_partition_that_the_follower_has_to_open(
    nodes: Nodes, monkeypatch: pytest.MonkeyPatch, hurry: dict[str, int], short_steps: int
) -> None:
    monkeypatch.setattr(fetch_handler, "WATERMARKS_WAIT_S", PATIENCE_S)
    monkeypatch.setattr(fetch_handler, "SHORT_STEPS", short_steps)
    request = fetch_in_rack(0, **hurry)
    unknown = copy(request.topics[0].partitions[0])  # like records, its error is a reason to answer at once
    unknown.partition = 1
    request.topics[0].partitions.append(unknown)

    async with await Wire.to(nodes[NEAR]) as wire:
        data = (await wire.ask(request, 12)).responses[0].partitions[0]
    assert (found_in(data), data.high_watermark) == ([(0, b"first")], 1)


async def test_a_fetch_in_a_hurry_is_sent_to_a_leader_that_is_slow_to_tell_its_watermarks(
    nodes: Nodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(followed_partitions.FollowedPartitions, "_ask_soon", lambda *_: None)
    assert referral_of(await ask(nodes, NEAR, 0, max_wait_ms=0)) == LEADER


async def test_a_follower_shows_nothing_that_another_member_lacks(nodes: Nodes) -> None:
    held = []
    nodes[FAR].cluster.streamed = lambda request, peer, answer: held.append(answer)
    leader = nodes.leader.led.find("t", 0, -1)

    async with await Wire.to(nodes[NEAR]) as wire:
        wire.send(request := fetch_in_rack(1), 12)
        write(leader, 1, b"unacknowledged")
        await until(lambda: held and nodes.end_offset(NEAR) == 2)
        data = await ask(nodes, NEAR, 0)
        assert (found_in(data), data.high_watermark) == ([(0, b"first")], 1)

        held[0](StreamBatchesResponse())
        assert found_in(only_partition(await wire.receive(request, 12))) == [(1, b"unacknowledged")]


async def test_a_marker_above_the_high_watermark_ends_no_transaction_on_a_follower(nodes: Nodes) -> None:
    leader = nodes.leader.led.find("t", 0, -1)
    write(leader, 1, b"aborted")
    abort(leader, 1)
    write(leader, 2, b"open")
    await until(lambda: leader.high_watermark == 4)

    nodes.deafen(FAR)
    commit(leader, 2)
    await until(lambda: nodes.end_offset(NEAR) == 5)

    data = await ask(nodes, NEAR, 0, isolation_level=READ_COMMITTED)
    assert [record.value for record in filtered(data.records, data.aborted_transactions)] == [b"first"]
    assert (data.last_stable_offset, data.high_watermark) == (3, 4)


async def test_a_reader_stays_through_rollovers_until_its_follower_is_replaced(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, 4, racks="abcb", fsync="never") as nodes:
        await nodes.create(LEADER, NEAR, FAR, retention_ms="-1")
        await nodes.put(b"first")
        async with await Wire.to(nodes[NEAR]) as wire:
            wire.send(request := fetch_in_rack(1), 12)
            await roll(list(nodes.values()), "t", LEADER)
            await nodes.put(b"second")
            assert found_in(only_partition(await wire.receive(request, 12))) == [(1, b"second")]

            wire.send(request := fetch_in_rack(2), 12)
            await until(lambda: nodes[NEAR].services.fetches.waiting)
            await roll(list(nodes.values()), "t", 4)
            assert NEAR not in nodes.partition().open.members
            assert referral_of(only_partition(await wire.receive(request, 12))) == 4

        assert found_in(await ask(nodes, FAR, 0, epoch=0, rack_id="c"))[0] == (0, b"first")


@pytest.mark.medium
async def test_a_follower_reads_a_segment_that_it_lacks_from_a_holder(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, 4, racks="abcb", fsync="never", repair_delay_ms=10 * PATIENCE_MS) as nodes:
        await nodes.create(LEADER, NEAR, FAR, retention_ms="-1")
        await nodes.put(b"first")
        await roll(list(nodes.values()), "t", LEADER)
        await nodes.pop(NEAR).stop()
        await nodes.has_members(LEADER, FAR, 4)

        assert referral_of(await ask(nodes, LEADER, 0)) == 4
        assert found_in(await ask(nodes, 4, 0)) == [(0, b"first")]
        assert 4 not in nodes.partition().sealed[0].holders


@pytest.mark.parametrize(("rack", "epoch"), [(RACK, 1), ("", 0)])
async def test_the_loss_of_a_follower_raises_the_epoch_only_if_consumers_read_on_followers(
    nodes: Nodes, rack: str, epoch: int
) -> None:
    await ask(nodes, LEADER, 0, rack_id=rack)
    await nodes.pop(NEAR).stop()
    await nodes.has_members(LEADER, FAR)
    await nodes.put(b"second")

    assert (nodes.partition().open.leader, nodes.partition().open.leader_epoch) == (LEADER, epoch)
    assert found_in(await ask(nodes, LEADER, 1, epoch=0, rack_id=rack)) == [(1, b"second")]


async def test_only_the_leader_says_that_an_offset_is_out_of_range(nodes: Nodes) -> None:
    await nodes.put(b"second")
    assert found_in(await ask(nodes, NEAR, 0))
    topic_id = nodes.leader.image.topics_by_name["t"].id
    await nodes.leader.proposer.propose(MoveLogStart(topic_id=topic_id, partition=0, log_start_offset=1))
    await until(lambda: nodes[NEAR].image.partition(topic_id, 0).log_start_offset == 1)

    for offset in -1, 0, 3:
        assert referral_of(await ask(nodes, NEAR, offset)) == LEADER
        assert (await ask(nodes, LEADER, offset)).error_code == ErrorCode.OFFSET_OUT_OF_RANGE


async def test_a_consumer_that_comes_back_without_records_is_served_by_the_leader(
    nodes: Nodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(referral_backoff, "FIRST_PAUSE_S", PATIENCE_S)
    async with await Wire.to(nodes[LEADER]) as wire:
        assert referral_of(only_partition(await wire.ask(fetch_in_rack(0), 12))) == NEAR
        assert found_in(only_partition(await wire.ask(fetch_in_rack(0), 12))) == [(0, b"first")]


def test_referrals_pause_twice_as_long_after_each_one_that_was_in_vain() -> None:
    known = Referrals()
    key = b"topic", 0
    asked = [(0, 0.0), (0, 0.0), (5, 0.9), (6, 1.0), (6, 1.0), (7, 2.9), (8, 3.0), (9, 3.0), (9, 3.0), (9, 4.0)]
    admitted = [True, False, False, True, False, False, True, True, False, True]
    assert [known.admit(key, offset, NEAR, now_s) for offset, now_s in asked] == admitted
    assert [known.admit(key, 9, node_id, 4.0) for node_id in (NEAR, FAR)] == [False, True]


async def test_a_follower_without_a_lease_serves_nobody(nodes: Nodes, monkeypatch: pytest.MonkeyPatch) -> None:
    assert found_in(await ask(nodes, NEAR, 0))
    with monkeypatch.context() as patch:
        patch.setattr(nodes[NEAR].store.resources.lease, "now_s", lambda: float("inf"))
        assert (await ask(nodes, NEAR, 0)).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER


async def test_a_reader_is_sent_to_a_leader_that_stops_confirming_the_segment(
    nodes: Nodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(followed_partitions, "RENEW_S", 0.02)
    async with await Wire.to(nodes[NEAR]) as wire:
        assert found_in(only_partition(await wire.ask(fetch_in_rack(0), 12)))
        wire.send(request := fetch_in_rack(1), 12)
        await until(lambda: nodes[NEAR].services.fetches.waiting)

        with monkeypatch.context() as patch:
            patch.setattr(type(nodes[LEADER].led), "get", lambda *_: None)
            assert referral_of(only_partition(await wire.receive(request, 12))) == LEADER


async def test_a_follower_verifies_a_backlog_and_sends_its_reader_to_the_leader(nodes: Nodes) -> None:
    path = nodes.log_path(NEAR)
    with path.open("r+b") as log:
        log.seek(path.read_bytes().index(b"first"))
        log.write(b"worst")

    assert referral_of(await ask(nodes, NEAR, 0)) == LEADER
    await until(lambda: nodes.partition().open.id > 1)


async def test_only_a_follower_with_readers_gets_frames_without_batches(
    nodes: Nodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    near, far = record_frames(nodes, NEAR), record_frames(nodes, FAR)
    leader = nodes.leader.led.find("t", 0, -1)
    await nodes.put(b"second")
    assert (len(near), len(far), leader._watchers) == (1, 1, {})
    assert not nodes[NEAR].services.followed()._partitions

    monkeypatch.setattr(followed_partitions, "RENEW_S", 0.02)
    async with await Wire.to(nodes[NEAR]) as wire:
        assert found_in(only_partition(await wire.ask(fetch_in_rack(0), 12)))
        wire.send(request := fetch_in_rack(2), 12)
        await until(lambda: nodes[NEAR].services.fetches.waiting)
        await nodes.put(b"third")
        await wire.receive(request, 12)
        await until(lambda: len(near) == 3)
        assert [told.high_watermark for frame in near for told in frame.watermarks] == [3]
    assert len(far) == 2

    await until(lambda: not nodes[NEAR].services.followed()._partitions)
    monkeypatch.setattr(watermarks, "WATCH_S", -1.0)
    assert found_in(await ask(nodes, NEAR, 0))
    await until(lambda: not nodes[NEAR].services.followed()._partitions)
    await nodes.put(b"fourth")
    assert (len(near), leader._watchers) == (4, {})


async def test_the_leader_serves_everybody_while_reads_from_followers_are_off(tmp_path: Path) -> None:
    given = {"replica_selector_class": "org.apache.kafka.common.replica.LeaderSelector"}
    async with replicated_topic(tmp_path, 2, racks="ab", fsync="never", **given) as nodes:
        await nodes.create(LEADER, NEAR)
        await nodes.put(b"first")
        assert found_in(await ask(nodes, LEADER, 0)) == [(0, b"first")]
        assert (await ask(nodes, NEAR, 0)).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER


async def test_a_consumer_that_has_caught_up_with_the_leader_is_referred_too(nodes: Nodes) -> None:
    async with await Wire.to(nodes[LEADER]) as wire:
        await wire.ask(fetch("t", 0), 12)
        assert referral_of(only_partition(await wire.ask(fetch_in_rack(1, max_wait_ms=0), 12))) == NEAR

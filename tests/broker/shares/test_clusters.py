"""Share sessions on three nodes, directly and through the gateway."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families
from support.nodes.embedded import Wire
from support.nodes.embedded_clusters import leading, put, roll, three_nodes
from support.nodes.live_events import get
from support.nodes.replicated_topic import PATIENT
from support.waiting import PATIENCE_S, until
from support.wire.placing import placed
from support.wire.producing import put_batch
from support.wire.wire_sharer import (
    ACCEPT,
    FOREVER_MS,
    REJECT,
    RENEW,
    Sharer,
    acquired,
    configure,
    parts_of,
    share_group,
    waiting,
)
from support.wire.wire_transactions import Route, WireProducer

from walrusmq.broker.coordination.state_log import state_partition
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.node import Node
from walrusmq.protocol.errors import ErrorCode, PolicyViolation
from walrusmq.protocol.messages import share_acknowledge
from walrusmq.protocol.messages.create_topics import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
)
from walrusmq.protocol.records.batch import decode_batches
from walrusmq.segments.rollover_reason import RolloverReason

pytestmark = pytest.mark.medium

OK = ErrorCode.NONE
type Nodes = Sequence[Node]
ALL = (0, 1, 2)


@pytest.fixture
async def nodes(tmp_path: Path) -> AsyncIterator[Nodes]:
    settings = {"offsets_topic_num_partitions": 1, "transaction_state_log_num_partitions": 1, "fsync": "never"}
    async with three_nodes(tmp_path, gateway_listen="127.0.0.1:0", **PATIENT, **settings) as started:
        await share_group(started)
        yield started


async def create(nodes: Nodes, name: str, *members: list[int], **configs: str) -> None:
    """Each partition is given by its members."""
    topic = CreatableTopic(name=name, num_partitions=-1, replication_factor=-1)
    topic.assignments = [
        CreatableReplicaAssignment(partition_index=at, broker_ids=ids) for at, ids in enumerate(members)
    ]
    topic.configs = [CreatableTopicConfig(name=key.replace("_", "."), value=value) for key, value in configs.items()]
    async with await Wire.to(nodes[0]) as wire:
        (result,) = (await wire.ask(CreateTopicsRequest(topics=[topic], timeout_ms=10_000), 7)).topics
    assert not result.error_code, result.error_message
    await until(lambda: all(name in node.image.topics_by_name for node in nodes))


@pytest.mark.parametrize("members", [[1], [1, 2]])
async def test_a_partition_with_sessions_stays_until_it_is_told_to_move(
    nodes: Nodes, members: list[int], way: str
) -> None:
    one, two, _ = nodes
    await create(nodes, "t", members)
    await put(nodes, "t", b"0", b"1")
    async with await Sharer.at(one) as a:
        await a.take(2)
        await one.rollovers.begin(one.led.get("t", 0), RolloverReason.ENTRIES)
        with pytest.raises(PolicyViolation):
            await one.services.requested_rollovers.roll_over(
                one.led.get("t", 0).topic_id, 0, 2, RolloverReason.REBALANCE
            )
        assert await a.acknowledge((0, 0, ACCEPT)) == OK
        fetching = asyncio.create_task(a.fetch(max_wait_ms=FOREVER_MS))
        await until(lambda: waiting(one))
        await roll(nodes, "t", 2)
        (part,) = parts_of(response := await fetching)
        assert part.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
        if way == "direct":  # a gateway's client sees one broker
            assert (part.current_leader.leader_id, [each.node_id for each in response.node_endpoints]) == (2, [2])
            assert await a.acknowledge((1, 1, ACCEPT)) == ErrorCode.NOT_LEADER_OR_FOLLOWER
    async with await Sharer.at(two) as a:
        assert await a.take(1) == [(1, b"1", 1)]


async def test_records_on_another_node_are_read_once_for_many_fetches_and_copied_into_letters(
    nodes: Nodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    two = nodes[1]
    await create(nodes, "t", [1])
    await create(nodes, "dlq.t", [3], errors_deadletterqueue_group_enable="true")
    await configure(
        nodes, share_isolation_level="read_committed", errors_deadletterqueue_topic_name="dlq.t",
        errors_deadletterqueue_copy_record_enable="true",
    )  # fmt: skip
    producer = await WireProducer(Route(nodes), adds=True).init()
    await producer.put("t", b"aborted")
    values = [b"%d" % number for number in range(6)]
    for first in (0, 2, 4):
        await put(nodes, "t", *values[first : first + 2])
    await roll(nodes, "t", 2)
    await producer.end(commits=False)
    remote, pieces = two.led.get("t", 0).resources.elsewhere, []
    read = remote.read
    monkeypatch.setattr(remote, "read", lambda *how: pieces.append(read(*how)) or pieces[-1])
    async with await Sharer.at(two) as a:
        assert [value for _, value, _ in await a.take(6, max_records=1, share_acquire_mode=1)] == values
        assert len(list(filter(None, pieces))) == 1
        assert await a.close((1, 5, ACCEPT), (6, 6, REJECT)) == OK
    await until(lambda: not two.services.shares().queues())
    (batch,) = decode_batches((await Route(nodes).fetch("dlq.t", 0)).records)
    assert [each.value for each in batch.records] == [b"5"]


async def test_sparse_batches_on_another_node_are_read_once_for_many_fetches(
    nodes: Nodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    one, two, _ = nodes
    await create(nodes, "t", [1], retention_ms="-1")
    offsets = list(range(7, 90_000, 10_000))
    async with await Wire.to(one) as wire:
        for number in range(3):
            await put_batch(wire, placed(number * 30_000, (number + 1) * 30_000, *offsets[3 * number : 3 * number + 3]))
    await roll(nodes, "t", 2)

    remote, pieces = two.led.get("t", 0).resources.elsewhere, []
    read = remote.read
    monkeypatch.setattr(remote, "read", lambda *how: pieces.append(read(*how)) or pieces[-1])
    async with await Sharer.at(two) as a:
        taken = await a.take(len(offsets), max_records=1, share_acquire_mode=1)

    assert taken == [(offset, b"%d" % offset, 1) for offset in offsets]
    assert len(list(filter(None, pieces))) == 1


async def test_a_committed_group_does_not_use_what_another_group_has_read_from_another_node(nodes: Nodes) -> None:
    await create(nodes, "t", [1])
    await share_group(nodes, "committed")
    await configure(nodes, share_isolation_level="read_uncommitted")
    producer = await WireProducer(Route(nodes), adds=True).init()
    await producer.put("t", b"aborted")
    await producer.end(commits=False)
    await put(nodes, "t", b"plain")
    await roll(nodes, "t", 2)
    async with await Sharer.at(nodes[1]) as a, await Sharer.at(nodes[1], group="committed") as b:
        assert [value for _, value, _ in await a.take(2)] == [b"aborted", b"plain"]
        assert [value for _, value, _ in await b.take(1)] == [b"plain"]


async def test_a_leader_without_its_lease_neither_delivers_nor_renews(
    nodes: Nodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    two = nodes[1]
    await create(nodes, "t", [2, 3])
    await put(nodes, "t", b"0", b"1")
    async with await Sharer.at(two) as a:
        await a.take(1, max_records=1, share_acquire_mode=1)
        with monkeypatch.context() as patch:
            patch.setattr(two.led.get("t", 0).resources.lease, "now_s", lambda: float("inf"))
            assert await a.acknowledge((0, 0, RENEW)) == ErrorCode.NOT_LEADER_OR_FOLLOWER
            (part,) = parts_of(await a.fetch())
            assert (part.error_code, part.acquired_records) == (ErrorCode.NOT_LEADER_OR_FOLLOWER, [])
        assert await a.acknowledge((0, 0, ACCEPT)) == OK


async def test_a_leader_that_missed_its_successor_confirms_nothing(nodes: Nodes) -> None:
    one, two, _ = nodes
    await create(nodes, "t", [2])
    await put(nodes, "t", b"0")
    async with await Sharer.at(two) as a:
        await a.take(1)
        (key,) = two.services.shares()._queues
        await one.services.share_store().claim(key, two.led.get("t", 0).leader_epoch + 1)
        assert await a.acknowledge((0, 0, ACCEPT)) == ErrorCode.NOT_LEADER_OR_FOLLOWER


@pytest.mark.slow
async def test_what_was_confirmed_survives_the_loss_of_the_leader_and_coordinator(nodes: Nodes) -> None:
    lost = nodes[state_partition(nodes[0].image, OFFSETS_TOPIC, "g").open.leader - 1]
    rest = [node for node in nodes if node is not lost]
    await create(nodes, "t", [node.node_id for node in (lost, *rest)])
    await put(nodes, "t", b"0", b"1", b"2")
    async with await Sharer.at(rest[0], gateway=True) as a:
        await a.take(3)
        assert await a.acknowledge((0, 0, ACCEPT), (2, 2, ACCEPT)) == OK
        await lost.kill()
        assert await a.acknowledge((1, 1, ACCEPT)) != OK
        assert await a.take(1) == [(1, b"1", 1)]
        assert await a.acknowledge((1, 1, ACCEPT)) == OK
    assert leading(rest, "t") is not lost


async def test_the_gateway_waits_on_all_leaders_and_drops_no_answer(nodes: Nodes) -> None:
    await create(nodes, "t", [1], [2], [3])
    async with await Sharer.at(nodes[0], partitions=ALL, gateway=True) as a:
        for count in (1, 2, 3):
            fetching = asyncio.create_task(a.take(count))
            await until(lambda: all(map(waiting, nodes)))
            await asyncio.gather(*(put(nodes, "t", b"%d" % index, partition=index) for index in range(count)))
            assert sorted(await fetching) == sorted((count - 1 - at, b"%d" % at, 1) for at in range(count))
        assert [await a.acknowledge((0, 0, ACCEPT), partition=index) for index in ALL] == [OK] * 3
        assert await a.acknowledge((0, 0, ACCEPT), partition=9) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert acquired(await a.fetch((1, 1, ACCEPT))) == []
        assert await a.close() == OK
        assert not any(node.services.shares().sessions for node in nodes)
        assert (await a.fetch(share_session_epoch=1)).error_code == ErrorCode.SHARE_SESSION_NOT_FOUND
    async with await Sharer.at(nodes[1], "b", partitions=ALL, gateway=True) as b:
        assert sorted(await b.take(2)) == [(1, b"1", 2), (2, b"0", 2)]
    await until(lambda: not any(node.services.shares().sessions for node in nodes))


async def test_the_gateway_keeps_a_record_limit_across_leaders(nodes: Nodes) -> None:
    await create(nodes, "t", [1], [2], [3])
    async with await Sharer.at(nodes[0], partitions=ALL, gateway=True) as a:
        assert acquired(await a.fetch(max_records=0)) == []
        fetching = asyncio.create_task(a.fetch(max_records=1, share_acquire_mode=1, max_wait_ms=FOREVER_MS))
        await until(lambda: any(map(waiting, nodes)))
        await put(nodes, "t", b"only", partition=2)
        assert acquired(await asyncio.wait_for(fetching, PATIENCE_S)) == [(0, b"only", 1)]
        for index in ALL:
            await put(nodes, "t", *[b"v"] * 10, partition=index)
        for limit in (1, 2, 4, 7):
            assert len(acquired(await a.fetch(max_records=limit, share_acquire_mode=1))) == limit


async def share_metrics(nodes: Nodes) -> dict[str, float]:
    """The sums over all nodes that aren't 0."""
    sums: Counter[str] = Counter()
    for node in nodes:
        for family in text_string_to_metric_families((await get(node, "/metrics"))[2]):
            for sample in family.samples:
                if sample.name.startswith("walrus_share_"):
                    sums[" ".join((sample.name.removeprefix("walrus_share_"), *sample.labels.values()))] += sample.value
    return dict(+sums)


async def test_metrics_count_each_record_once_and_keep_the_backlog_of_a_group_without_members(nodes: Nodes) -> None:
    await create(nodes, "t", [1], [2], [3])
    for index in ALL:
        await put(nodes, "t", b"0", b"1", b"2", partition=index)
    async with await Sharer.at(nodes[0], partitions=ALL, gateway=True) as a:
        await a.take(9)
        assert await a.acknowledge((0, 0, ACCEPT), (1, 2, REJECT)) == OK
        async with asyncio.timeout(PATIENCE_S):  # a rejected job is finished once its dead letter is stored
            while (await share_metrics(nodes))["backlog_entries g t"] > 6:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        assert nodes[1].services.shares().expire_locks("g", offset=1) == 1
        assert await share_metrics(nodes) == {
            "backlog_entries g t": 6, "in_flight_records g t": 5, "sessions": 3, "delivered_records_total": 9,
            "acknowledged_records_total accept": 1, "acknowledged_records_total reject": 2, "expired_locks_total": 1,
            "dead_letters_total": 2,
        }  # fmt: skip
        assert await a.close() == OK
    await put(nodes, "t", b"3")
    assert (await share_metrics(nodes))["backlog_entries g t"] == 7


@pytest.mark.direct
async def test_a_node_that_does_not_lead_a_partition_names_its_leader(nodes: Nodes) -> None:
    one, two, _ = nodes
    await create(nodes, "t", [1, 2])
    await roll(nodes, "t", 2)
    topic = one.image.topics_by_name["t"]
    verdict = share_acknowledge.AcknowledgementBatch(acknowledge_types=[ACCEPT])
    partitions = [share_acknowledge.AcknowledgePartition(acknowledgement_batches=[verdict])]
    acknowledging = share_acknowledge.ShareAcknowledgeRequest(
        group_id="g",
        member_id="a",
        share_session_epoch=1,
        topics=[share_acknowledge.AcknowledgeTopic(topic_id=topic.id, partitions=partitions)],
    )
    async with await Sharer.at(one) as a:
        fetched = await a.fetch()
        acknowledged = await a.wire.ask(acknowledging, 2)
        closed = await a.fetch((0, 0, ACCEPT), share_session_epoch=-1)

    for response in (fetched, acknowledged, closed):
        (part,) = parts_of(response)
        assert (part.error_code or part.acknowledge_error_code) == ErrorCode.NOT_LEADER_OR_FOLLOWER
        hint = part.current_leader
        assert (hint.leader_id, hint.leader_epoch) == (2, topic.partitions[0].open.leader_epoch)
        assert [(each.node_id, each.port) for each in response.node_endpoints] == [(2, two.listen_address[1])]

"""The cost of a fetch is limited, whatever it asks for and whether or not its client reads."""

from pathlib import Path

import pytest
from support.metadata.subscriptions import subscription_of, wanted
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.waiting import until

from walrusmq.broker.handlers.records import fetch_reads, fetch_responses, fetch_sessions, subscription
from walrusmq.broker.handlers.records.fetch_sessions import FetchSessions
from walrusmq.broker.server.response_writer import REFILL_BYTES
from walrusmq.protocol.errors import ErrorCode, FetchSessionIdNotFound
from walrusmq.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from walrusmq.runtime.timing.time_slicer import run_to_end


async def test_the_last_entry_wins_for_a_duplicate_partition(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        for value in (b"first", b"second"):
            await wire.ask(produce("t", batch_of(value)), 9)
        parts = [FetchPartition(partition=0, fetch_offset=n % 2, partition_max_bytes=1 << 20) for n in range(1000)]
        request = fetch("t", 0)
        request.topics[0].partitions = parts
        answer = await wire.ask(request, 11)
        (part,) = answer.responses[0].partitions
        assert part.records[:8] == bytes(7) + b"\x01"


@pytest.mark.slow
@pytest.mark.usefixtures("large_responses")
async def test_small_reads_of_many_partitions_are_not_all_buffered_for_a_stalled_client(tmp_path: Path) -> None:
    async with running_node(tmp_path, fsync="never") as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", 1000)
        batch = batch_of(bytes(30_000))
        for index in range(1000):
            wire.send(produce("t", batch, partition=index), 9)
        for _ in range(1000):
            await wire.receive_frame()
        (connection,) = node.listener.connections
        wire.writer.transport.pause_reading()
        parts = [FetchPartition(partition=n, fetch_offset=0, partition_max_bytes=1 << 15) for n in range(1000)]
        request = FetchRequest(
            min_bytes=1, max_bytes=1 << 30, topics=[FetchTopic(topic="t", partitions=parts)], max_wait_ms=0
        )
        wire.send(request, 11)
        await until(lambda: connection.outgoing.is_sending and connection.outgoing.is_paused)
        assert connection._transport is not None
        assert connection._transport.get_write_buffer_size() <= 2 * REFILL_BYTES
        wire.writer.transport.resume_reading()
        answer = await wire.receive(request, 11)
        assert [len(part.records) for part in answer.responses[0].partitions] == [len(batch)] * 1000


def test_a_session_that_grows_past_the_limit_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fetch_sessions, "MAX_CACHED_PARTITIONS", 10)
    sessions = FetchSessions(5)
    session = sessions.create(subscription_of(*(wanted(0, topic=f"t{n}") for n in range(8))), False, 0.0)
    assert session is not None
    run_to_end(sessions.advance(session.id, 1, [wanted(0, topic="u1"), wanted(0, topic="u2")], [], False, 1.0))
    with pytest.raises(FetchSessionIdNotFound):
        run_to_end(sessions.advance(session.id, 2, [wanted(0, topic="u3")], [], False, 2.0))
    assert not len(sessions)
    assert sessions.create(subscription_of(*(wanted(0, topic=f"t{n}") for n in range(10))), False, 3.0) is not None


def test_a_session_rejects_overlong_topic_names() -> None:
    sessions = FetchSessions(5)
    assert sessions.create(subscription_of(wanted(0, topic="x" * 250)), False, 0.0) is None
    session = sessions.create(subscription_of(wanted(0, topic="x" * 249)), False, 0.0)
    assert session is not None
    with pytest.raises(FetchSessionIdNotFound):
        run_to_end(sessions.advance(session.id, 1, [wanted(0, topic="y" * 250)], [], False, 1.0))
    assert not len(sessions)


@pytest.fixture
def wide_fetch(monkeypatch: pytest.MonkeyPatch) -> FetchRequest:
    """A fetch of 500 partitions of ``t``, under limits that make it count as very large."""
    for module in (subscription, fetch_reads, fetch_responses):
        monkeypatch.setattr(module, "PARTITIONS_PER_STEP", 10)
    monkeypatch.setattr(fetch_responses, "MAX_KEPT_PARTITIONS", 100)
    request = fetch("t", 0)
    request.topics[0].partitions = [FetchPartition(partition=n, partition_max_bytes=1000) for n in range(500)]
    return request


def test_no_step_ranks_all_partitions_of_a_large_fetch(wide_fetch, monkeypatch):
    touched = set()
    monkeypatch.setattr(subscription.WantedPartition, "__hash__", lambda self: touched.add(self.index) or self.index)
    wide_fetch.topics *= 2
    kept = subscription_of()
    for _ in kept.replace(wide_fetch.topics):
        assert len(touched) <= 11
        touched.clear()
    assert [each.index for each in kept.due_under("new conditions")] == list(range(500))


@pytest.mark.parametrize("session_epoch", [-1, 0])
async def test_a_large_fetch_gets_its_records_and_errors_in_order(tmp_path, wide_fetch, session_epoch):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", 2)
        await wire.ask(produce("t", batch_of(b"x")), 9)
        wide_fetch.session_epoch = session_epoch
        parts = (await wire.ask(wide_fetch, 12)).responses[0].partitions
        unknown = [(n, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, False) for n in range(2, 500)]
        found = [(part.partition_index, part.error_code, bool(part.records)) for part in parts]
        assert found == [(0, 0, True), (1, 0, False), *unknown]
        assert not node.services.fetches.kept_subscriptions


async def test_a_large_fetch_that_is_ended_just_before_its_wait_is_answered(tmp_path, wide_fetch, monkeypatch):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        (connection,) = node.listener.connections
        release = fetch_reads.FetchReader.release_in_steps

        def ended_meanwhile(reader):
            yield from release(reader)
            connection.when_lost()

        monkeypatch.setattr(fetch_reads.FetchReader, "release_in_steps", ended_meanwhile)
        monkeypatch.setattr(fetch_reads.FetchErrors, "hold_ms", 300_000)
        wide_fetch.max_wait_ms = 300_000
        assert len((await wire.ask(wide_fetch, 12)).responses[0].partitions) == 500

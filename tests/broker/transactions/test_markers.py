"""When markers count as written, and when they are resent. Partitions and other nodes are stand-ins."""

import asyncio
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from walrusmq.broker.metadata.commands import DeleteTopic, RolloverSegment
from walrusmq.broker.settings import Settings
from walrusmq.broker.transactions import markers
from walrusmq.protocol.errors import (
    ErrorCode,
    KafkaError,
    KafkaStorageError,
    NotLeaderOrFollower,
)
from walrusmq.protocol.messages.internal.write_markers import (
    MarkedPartition,
    MarkerToWrite,
    WriteMarkersRequest,
    WriteMarkersResponse,
)
from walrusmq.protocol.records.markers import Marker
from walrusmq.runtime.timing.time_slicer import TimeSlicer
from walrusmq.segments.leader.queued_batches import QueuedBatch
from walrusmq.segments.leader.validation import Appended

COMMIT = Marker(7, 3, 5, True)
TOPIC_ID = bytes(16)
FAILURE = KafkaStorageError("disk full")
HERE = ("t", 0)
THERE = ("t", 1)
ALSO_THERE = ("t", 2)


class Node:
    """Node 1, which leads partition 0 of the topic "t". Node 2 leads the other two."""

    def __init__(self) -> None:
        partitions = [SimpleNamespace(open=SimpleNamespace(leader=leader)) for leader in (1, 2, 2)]
        topic = SimpleNamespace(id=TOPIC_ID, name="t", partitions=partitions)
        self.listeners: list[Any] = []
        self.image = SimpleNamespace(
            topics={TOPIC_ID: topic},
            topics_by_name={"t": topic},
            topic=lambda name: self.image.topics_by_name.get(name),
            hidden_topics={},
            applied_index=9,
            has_leader=lambda _: True,
            subscribe=self.listeners.append,
            unsubscribe=self.listeners.remove,
        )

        self.syncs: list[Any] = []
        self.partition = SimpleNamespace(
            topic="t", is_held=False, is_open=False, is_gone=False, when_durable=lambda _, done: self.syncs.append(done)
        )
        self.led = {0: self.partition}
        self.append = Mock(return_value=Appended(0, 1, -1, acknowledged=True))
        led = SimpleNamespace(
            node_id=1,
            get=lambda _, index: self.led.get(index),
            why_not_led=lambda *_: NotLeaderOrFollower("node 2 leads"),
            appends=self,
        )

        self.answers: list[list[int] | KafkaError] = []
        self.asked: list[list[int]] = []
        """The partitions in each request to another node."""
        self.awaited_index = 0
        self.completions = 0
        parts = SimpleNamespace(image=self.image, clock=SimpleNamespace(now_ms=lambda: 0), slicer=TimeSlicer(lambda: 0))
        parts.settings = Settings()
        self.markers = markers.Markers(parts, led, self, lambda partition, marker, done: done(None))

    async def call(self, node_id: int, request: WriteMarkersRequest, timeout_ms: int) -> WriteMarkersResponse:
        self.asked.append([place.partition for marker in request.markers for place in marker.partitions])
        answer = self.answers.pop(0)
        if isinstance(answer, KafkaError):
            raise answer
        return WriteMarkersResponse(error_codes=answer)

    async def has_applied(self, index: int) -> None:
        self.awaited_index = index

    def send(self, *partitions: tuple[str, int], marker: Marker = COMMIT) -> markers.PendingMarkers:
        def done() -> None:
            self.completions += 1

        return self.markers.send(marker, partitions, done)

    async def write(self, *indexes: int) -> list[int]:
        places = [MarkedPartition(topic_id=TOPIC_ID, partition=index) for index in indexes]
        marker = MarkerToWrite(producer_id=7, producer_epoch=3, number=5, is_commit=True, partitions=places)
        response = await self.markers.write(WriteMarkersRequest(applied_index=9, markers=[marker]), None)
        return response.error_codes

    async def apply(self, command: object) -> None:
        for listener in self.listeners:
            listener(SimpleNamespace(command=command))
        await run_loop()


async def run_loop() -> None:
    """Give the loop enough iterations for a few resends. Nothing here waits for a thread or a socket."""
    for _ in range(50):
        await asyncio.sleep(0)


@pytest.fixture(autouse=True)
def _no_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(markers, "FIRST_PAUSE_S", 0)


@pytest.mark.parametrize("partitions", [[], [("deleted", 0)], [("t", 3)]])
async def test_markers_without_an_existing_partition_are_complete_at_once(partitions: list[tuple[str, int]]) -> None:
    node = Node()

    node.send(*partitions)

    assert node.completions == 1


async def test_only_failed_markers_are_resent_until_all_are_synced() -> None:
    node = Node()
    node.answers = [FAILURE, [0, FAILURE.code], [0]]

    node.send(HERE, THERE, ALSO_THERE)
    for outcome in (FAILURE, None):
        await run_loop()
        assert node.completions == 0
        node.syncs.pop()(outcome)

    assert node.completions == 1
    assert node.asked == [[1, 2], [1, 2], [2]]


async def test_transactions_that_share_a_request_get_their_own_outcomes() -> None:
    node = Node()
    node.answers = [[0, FAILURE.code], [0]]

    node.send(THERE)
    node.send(ALSO_THERE)
    await run_loop()

    assert (node.asked, node.completions) == ([[1, 2], [2]], 2)


async def test_an_abort_waits_until_it_is_durable_as_an_abort() -> None:
    node = Node()
    node.partition.when_abort_is_durable = lambda _, done: done(None)

    node.send(HERE, marker=COMMIT._replace(is_commit=False))

    assert node.completions == 1


@pytest.mark.parametrize("is_acknowledged", [True, False])
async def test_a_marker_in_a_partition_that_has_moved_counts_only_if_acknowledged(is_acknowledged: bool) -> None:
    node = Node()
    node.partition.is_gone = True
    node.append.return_value = Appended(0, 1, -1, is_acknowledged)

    node.send(HERE)

    assert node.completions == int(is_acknowledged)


async def test_cancelled_markers_never_report_their_completion() -> None:
    node = Node()
    sending = node.send(HERE)

    sending.cancel()
    node.syncs.pop()(None)

    assert node.completions == 0


@pytest.mark.parametrize("ending", ["cancel", "stop"])
async def test_held_markers_are_not_sent_after_their_end(ending: str) -> None:
    node = Node()
    held = []
    node.markers.gate = lambda _, release: held.append(release)
    sending = node.send(HERE)

    if ending == "cancel":
        sending.cancel()
    else:
        await node.markers.stop()
        assert not node.listeners
    held.pop()()

    assert not node.syncs


async def test_a_stop_ends_the_requests_to_other_nodes() -> None:
    node = Node()
    answer = asyncio.get_running_loop().create_future()
    node.call = lambda *_: answer
    node.send(THERE)
    await run_loop()

    await node.markers.stop()

    assert answer.cancelled()


async def test_a_pause_ends_when_its_partition_gets_a_leader_or_is_deleted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(markers, "FIRST_PAUSE_S", 3600)
    node = Node()
    node.led.clear()
    node.send(HERE)
    node.image.has_leader = lambda _: False
    node.send(THERE)
    node.led[0] = node.partition

    await node.apply("another command")
    await node.apply(RolloverSegment(topic_id=TOPIC_ID, partition=2))
    assert (node.syncs, node.asked) == ([], [])

    await node.apply(RolloverSegment(topic_id=TOPIC_ID, partition=0))
    assert len(node.syncs) == 1

    node.image.topics_by_name.clear()
    await node.apply(DeleteTopic(topic_id=TOPIC_ID))
    assert node.completions == 1


@pytest.mark.parametrize("outcome", [None, FAILURE])
async def test_a_leader_answers_as_soon_as_each_marker_has_an_outcome(outcome, monkeypatch) -> None:
    monkeypatch.setattr(markers, "ANSWER_WITHIN_S", 3600)
    node = Node()
    writing = asyncio.create_task(node.write(1, 0))
    await run_loop()

    node.syncs.pop()(outcome)
    await run_loop()

    assert writing.result() == [NotLeaderOrFollower.code, outcome.code if outcome else 0]
    assert node.awaited_index == 9


@pytest.mark.parametrize("is_queued", [True, False])
async def test_a_leader_reports_an_append_that_fails(is_queued: bool) -> None:
    def fail_later(partition, batch, done, origin) -> QueuedBatch:
        asyncio.get_running_loop().call_soon(done, FAILURE)
        return QueuedBatch(batch, done, 0, origin)

    node = Node()
    node.append.side_effect = fail_later if is_queued else FAILURE

    assert await node.write(0) == [FAILURE.code]


@pytest.mark.parametrize("is_held", [True, False])
async def test_a_queued_marker_times_out_and_is_withdrawn_unless_the_partition_is_held(is_held, monkeypatch) -> None:
    monkeypatch.setattr(markers, "ANSWER_WITHIN_S", 0)
    node = Node()
    node.partition.is_held = is_held
    queued = QueuedBatch(memoryview(b""), None, 0, None)
    node.append.side_effect = [queued, Appended(0, 1, -1, acknowledged=False)]

    assert await node.write(0, 0) == [ErrorCode.REQUEST_TIMED_OUT] * 2
    assert queued.is_withdrawn is not is_held


@pytest.mark.parametrize(("epoch", "is_written"), [(2, False), (4, True)])
async def test_only_a_marker_with_nothing_to_write_skips_the_queue_of_a_held_partition(
    epoch: int, is_written: bool
) -> None:
    node = Node()
    node.partition.is_held = node.partition.is_open = True
    node.partition.producers = SimpleNamespace(epoch_of=lambda _: 3)
    node.partition.append = lambda *_, **__: Appended(0, 1, -1, acknowledged=True)

    node.send(HERE, marker=COMMIT._replace(epoch=epoch))

    assert node.append.called is is_written
    assert len(node.syncs) == 1


@pytest.mark.parametrize("ending", ["new leader", "stop"])
async def test_failed_markers_share_one_timer_which_ends_with_their_pause(ending: str, monkeypatch) -> None:
    node = Node()
    node.image.has_leader = lambda _: False
    call_later = Mock()

    with monkeypatch.context() as patch:
        patch.setattr(markers, "FIRST_PAUSE_S", 0.1)
        patch.setattr(asyncio.get_running_loop(), "call_later", call_later)
        node.send(THERE, ALSO_THERE)
        if ending == "stop":
            await node.markers.stop()
        else:
            await node.apply(RolloverSegment(topic_id=TOPIC_ID, partition=1))

    pauses_s = [call.args[0] for call in call_later.call_args_list]
    assert pauses_s == ([0.1] if ending == "stop" else [0.1, 0.1])
    call_later.return_value.cancel.assert_called_once()


async def test_a_marker_for_offsets_is_left_to_the_group_coordinator() -> None:
    node = Node()
    node.partition.topic = "__consumer_offsets"

    node.send(HERE)

    assert node.completions == 1
    assert not node.append.called

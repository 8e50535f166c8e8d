"""Requests about replicas that make no sense, or come from the wrong node, are refused and do no harm."""

import asyncio
import logging
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from copy import copy
from pathlib import Path
from typing import Any

import pytest
from support.nodes.embedded import batch_of
from support.nodes.replicated_topic import Nodes, replicated_topic
from support.waiting import PATIENCE_S, until

from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.internal.close_segments import CloseSegmentsRequest, Question, Step
from walrusmq.protocol.messages.internal.hold_segment import HoldSegmentRequest
from walrusmq.protocol.messages.internal.probe_node import ProbeNodeRequest
from walrusmq.protocol.messages.internal.read_copy import ReadCopyRequest
from walrusmq.protocol.messages.internal.stream_batches import Chunk, StreamBatchesRequest
from walrusmq.segments.log.partition_folder import LOG
from walrusmq.segments.log.producer_snapshots import encode_snapshot
from walrusmq.segments.rollover_reason import RolloverReason

LEADER, FOLLOWER, THIRD = 2, 3, 1
MAX_32, MAX_64 = 2**31 - 1, 2**63 - 1
NO_SUCH_SEGMENT = [
    {"topic_id": bytes(16)},
    *({"partition": each} for each in (1, -1, MAX_32, -MAX_32 - 1)),
    *({"segment_id": each} for each in (0, 3, -1, MAX_32, -MAX_32 - 1)),
]


@pytest.fixture(autouse=True)
def no_traceback(caplog: pytest.LogCaptureFixture) -> Iterator[None]:
    yield
    records = caplog.get_records("call")
    assert [each.getMessage() for each in records if each.exc_info or each.levelno >= logging.ERROR] == []


@asynccontextmanager
async def one_record(folder: Path) -> AsyncIterator[tuple[Nodes, dict[str, Any]]]:
    """The nodes, and the name of the first segment. At the end, the partition must still work."""
    async with replicated_topic(folder) as nodes:
        await nodes.create(LEADER, FOLLOWER, THIRD)
        await nodes.put(b"first")
        await until(lambda: nodes[THIRD].cluster.has_stream(FOLLOWER))
        yield nodes, {"topic_id": nodes.leader.image.topics_by_name["t"].id, "partition": 0, "segment_id": 1}
        assert await nodes.put(b"second") == 1
        assert await nodes.read() == {0: b"first", 1: b"second"}


def replace(message: Any, **changes: Any) -> Any:
    changed = copy(message)
    for name, value in changes.items():
        setattr(changed, name, value)
    return changed


def numbered(offset: int, value: bytes = b"forged", epoch: int = 0) -> bytes:
    batch = batch_of(value)
    return offset.to_bytes(8, signed=True) + batch[8:12] + epoch.to_bytes(4) + batch[16:]


async def stream(nodes: Nodes, sender: int, *chunks: Chunk, applied_index: int = 0) -> Any:
    request = StreamBatchesRequest(applied_index=applied_index, chunks=list(chunks))
    answer = asyncio.get_running_loop().create_future()
    nodes[sender].cluster.stream_to(FOLLOWER).stream(request, answer.set_result)
    return await asyncio.wait_for(answer, PATIENCE_S)


async def ask(nodes: Nodes, sender: int, request: Any) -> Any:
    return await nodes[sender].cluster.request(FOLLOWER, request, PATIENCE_S * 1000)


async def test_batches_are_only_taken_from_the_leader_for_its_open_segment(tmp_path: Path) -> None:
    async with one_record(tmp_path) as (nodes, name):
        before = nodes.log_path(FOLLOWER).read_bytes()
        fitting = Chunk(**name, position=len(before), batches=numbered(1))
        assert (await stream(nodes, THIRD, fitting)).refused == [0]
        astray = [replace(fitting, **wrong) for wrong in NO_SUCH_SEGMENT]
        assert (await stream(nodes, LEADER, *astray, applied_index=-MAX_64)).refused == list(range(len(astray)))
        assert nodes.log_path(FOLLOWER).read_bytes() == before


def with_length(length: int) -> bytes:
    batch = numbered(1)
    return batch[:8] + length.to_bytes(4, signed=True) + batch[12:]


BAD_CHUNKS = {
    "a negative position": {"position": -MAX_64},
    "a position past the end": {"position": MAX_64},
    "half a header": {"batches": numbered(1)[:30]},
    "half a batch": {"batches": numbered(1)[:-1]},
    "a negative length": {"batches": with_length(-12)},
    "a huge length": {"batches": with_length(MAX_32)},
    "a wrong checksum": {"batches": numbered(1)[:-2] + b"!\0"},
    "a wrong epoch": {"batches": numbered(1, epoch=1)},
    "an offset again": {"batches": numbered(0)},
    "a huge offset": {"batches": numbered(MAX_64)},
    "many zeros": {"batches": bytes(3 << 20)},
}


async def test_a_follower_refuses_bytes_that_do_not_continue_its_replica(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(LEADER, FOLLOWER, THIRD, partitions=len(BAD_CHUNKS))
        topic_id = nodes.leader.image.topics_by_name["t"].id
        await until(lambda: nodes.leader.cluster.has_stream(FOLLOWER))
        for index, (what, wrong) in enumerate(BAD_CHUNKS.items()):
            first = Chunk(topic_id=topic_id, partition=index, segment_id=1, batches=numbered(0))
            assert (await stream(nodes, LEADER, first)).refused == [], what
            bad = replace(first, **{"position": len(first.batches), "batches": numbered(1)} | wrong)
            assert (await stream(nodes, LEADER, bad)).refused == [0], what
            log = nodes[FOLLOWER].store.followed.get((topic_id, index)).log
            assert (log.end_offset, log.position) == (1, len(first.batches)), what


async def test_nonsense_about_closing_a_segment_is_refused(tmp_path: Path) -> None:
    async with one_record(tmp_path) as (nodes, name):
        offer = Question(**name, step=Step.OFFER, next_first_offset=1, producers=encode_snapshot([]))
        questions = [
            *(replace(offer, step=step, **wrong) for step in Step for wrong in NO_SUCH_SEGMENT),
            *(replace(offer, step=step) for step in (Step.DESCRIBE, 3, -128, 127)),
            *(replace(offer, producers=each) for each in (b"", b"\1", b"\xff" * 4, b"\x7f" * 100)),
            *(replace(offer, next_first_offset=each) for each in (-1, -MAX_64)),
            *(replace(offer, step=Step.HOLD, size_bytes=each) for each in (-1, -MAX_64)),
        ]
        for sender in (THIRD, LEADER):
            response = await ask(nodes, sender, CloseSegmentsRequest(timeout_ms=MAX_32, questions=questions))
            assert [
                each for each, answer in zip(questions, response.answers, strict=True) if not answer.error_code
            ] == []
        for request, code in (
            (CloseSegmentsRequest(timeout_ms=1000), ErrorCode.INVALID_REQUEST),
            (CloseSegmentsRequest(timeout_ms=1000, questions=[offer] * 501), ErrorCode.INVALID_REQUEST),
            (
                CloseSegmentsRequest(timeout_ms=-MAX_32, applied_index=MAX_64, questions=[offer]),
                ErrorCode.REQUEST_TIMED_OUT,
            ),
        ):
            assert (await ask(nodes, LEADER, request)).error_code == code
        assert not nodes[FOLLOWER].store.followed.get((name["topic_id"], 0)).is_stopped
        assert [path.name for path in nodes.log_path(FOLLOWER).parent.glob("0000000002*")] == []


async def test_a_follower_cannot_be_made_to_hold_more_than_the_leader_has(tmp_path: Path) -> None:
    async with one_record(tmp_path) as (nodes, name):
        request = CloseSegmentsRequest(
            timeout_ms=MAX_32, questions=[Question(**name, step=Step.HOLD, size_bytes=MAX_64)]
        )
        assert (await ask(nodes, THIRD, request)).answers[0].error_code == ErrorCode.INVALID_REQUEST
        assert (await ask(nodes, LEADER, request)).answers[0].error_code == ErrorCode.KAFKA_STORAGE_ERROR


async def test_nonsense_about_a_sealed_replica_gets_no_data_and_no_confirmation(tmp_path: Path) -> None:
    async with one_record(tmp_path) as (nodes, name):
        await nodes.leader.rollovers.begin(nodes.leader.led.get("t", 0), RolloverReason.MANUAL, LEADER)
        (sealed,) = nodes.partition().sealed
        generations = [{"generation": each} for each in (-1, MAX_32)]
        read = ReadCopyRequest(**name, file=LOG)
        assert (await ask(nodes, LEADER, read)).data == nodes.log_path(LEADER).read_bytes()
        for wrong in (
            *NO_SUCH_SEGMENT, *generations, {"file": ""}, {"file": "/../../../node.json"}, {"position": -1},
            {"position": MAX_64}, {"position": MAX_64 - 1, "end": MAX_64}, {"position": 2, "end": 1},
        ):  # fmt: skip
            assert (await ask(nodes, LEADER, replace(read, **wrong))).data == b"", wrong
        index = nodes.leader.image.applied_index
        hold = HoldSegmentRequest(**name, size_bytes=sealed.size_bytes, applied_index=index)
        for wrong in (
            *NO_SUCH_SEGMENT, *generations, {"version": -1}, {"version": MAX_32},
            *({"generation": 1, "size_bytes": each} for each in (-1, 0, MAX_64)),
        ):  # fmt: skip
            assert not (await ask(nodes, LEADER, replace(hold, **wrong))).is_held, wrong
        for node_id in (-1, MAX_32, LEADER, FOLLOWER):
            assert not (await ask(nodes, THIRD, ProbeNodeRequest(node_id=node_id))).is_gone
        assert nodes.log_path(FOLLOWER).read_bytes() == nodes.log_path(LEADER).read_bytes()

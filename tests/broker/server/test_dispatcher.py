"""Dispatching frames to handlers: the behaviour that all request types share."""

import asyncio
import errno
import logging
import os
import struct
import sys
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.nodes.embedded import Wire, running_node, settings
from support.waiting import PATIENCE_S, until

from walrusmq.broker.handlers import SLOW_IMPORTS
from walrusmq.broker.node import Node
from walrusmq.broker.server import handling
from walrusmq.broker.server.dispatcher import Dispatcher
from walrusmq.broker.server.handling import Route
from walrusmq.consensus.transport.framing import request_frame
from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest, ApiVersionsResponse
from walrusmq.protocol.messages.describe_cluster import DescribeClusterRequest, DescribeClusterResponse
from walrusmq.protocol.messages.internal import INTERNAL_API_BY_KEY, InternalApi
from walrusmq.protocol.messages.metadata import MetadataRequest
from walrusmq.runtime.timing.waits import Deferred

HELLO = ApiVersionsRequest(client_software_name="test", client_software_version="1")
ASKED = DescribeClusterRequest()
VERSION = 1


@asynccontextmanager
async def a_node(folder: Path, monkeypatch: pytest.MonkeyPatch, handler: Any) -> AsyncIterator[tuple[Node, Wire]]:
    """A node whose DescribeCluster requests are served by ``handler``."""
    async with running_node(folder) as node, await Wire.to(node) as wire:
        await wire.ask(ASKED, 0)  # loads the real one
        monkeypatch.setitem(handling._functions, DescribeClusterRequest, handler)
        yield node, wire


def fails(request: Any, context: Any) -> Any:
    raise RuntimeError("a defect")


async def fails_later(request: Any, context: Any) -> Any:
    await asyncio.sleep(0)
    raise RuntimeError("a defect")


def answers_nonsense(request: Any, context: Any) -> Any:
    return DescribeClusterResponse(cluster_id=object())  # type: ignore[arg-type]


def answers_nonsense_later(request: Any, context: Any) -> Any:
    deferred = Deferred()
    asyncio.get_running_loop().call_soon(deferred.resolve, answers_nonsense(request, context))
    return deferred


@pytest.mark.parametrize("handler", [fails, fails_later, answers_nonsense, answers_nonsense_later])
@pytest.mark.traceback
async def test_a_handler_bug_closes_the_connection_and_is_logged(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch, handler: Any
) -> None:
    async with a_node(tmp_path, monkeypatch, handler) as (node, wire), await Wire.to(node) as other:
        wire.send(HELLO, 3)
        wire.send(ASKED, VERSION)
        wire.send(HELLO, 3)
        assert (await wire.receive(HELLO, 3)).error_code == 0, "earlier responses are still sent"
        assert await wire.is_closed_by_peer()
        assert (await other.ask(HELLO, 3)).error_code == 0
    (record,) = [record for record in caplog.records if record.exc_info]
    assert record.getMessage() == "a DescribeCluster request failed"


async def test_responses_are_sent_in_request_order(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    waiting: list[Deferred] = []

    def answers_when_told(request: Any, context: Any) -> Any:
        waiting.append(Deferred())
        return waiting[-1]

    async with a_node(tmp_path, monkeypatch, answers_when_told) as (_, wire):
        wire.send(HELLO, 3)
        wire.send(ASKED, VERSION)
        wire.send(HELLO, 3)
        wire.send(ASKED, VERSION)
        assert (await wire.receive(HELLO, 3)).error_code == 0
        await until(lambda: waiting)
        waiting.pop().resolve(DescribeClusterResponse(cluster_id="first"))
        assert (await wire.receive(ASKED, VERSION)).cluster_id == "first"
        assert (await wire.receive(HELLO, 3)).error_code == 0
        await until(lambda: waiting)
        waiting.pop().resolve(DescribeClusterResponse(cluster_id="second"))
        assert (await wire.receive(ASKED, VERSION)).cluster_id == "second"


async def test_versions_and_client_ids_may_change_from_request_to_request(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        for round_ in range(2):
            for version in range(13):
                answer = await wire.ask(MetadataRequest(topics=[]), version)
                assert answer.brokers[0].node_id == node.node_id
                head = struct.pack(">hhih", 18, 0, round_, 2) + b"%02d" % version
                wire.writer.write(struct.pack(">i", len(head)) + head)
                assert (await wire.receive_frame())[:4] == struct.pack(">i", round_)


async def test_any_correlation_id_is_echoed(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        for correlation_id in (0, 1, -1, 2**31 - 1, -(2**31)):
            head = struct.pack(">hhih", 18, 0, correlation_id, -1)
            wire.writer.write(struct.pack(">i", len(head)) + head)
            assert (await wire.receive_frame())[:4] == struct.pack(">i", correlation_id)


async def test_api_versions_is_answered_in_every_version_with_a_plain_header(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        for version in range(6):
            wire.send(HELLO, version)
            frame = await wire.receive_frame()
            answer, end = codec(ApiVersionsResponse, version).decode(frame, 4)
            assert (answer.error_code, end) == (0, len(frame))
            assert answer.api_keys


async def test_a_too_new_api_versions_request_gets_the_supported_range_in_version_0(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        wire.writer.write(struct.pack(">ihhihb", 25, 18, 99, 7, -1, 0) + b"unknown fields")
        frame = await wire.receive_frame()
        answer, end = codec(ApiVersionsResponse, 0).decode(frame, 4)
        assert (frame[:4], end) == (struct.pack(">i", 7), len(frame))
        assert answer.error_code == ErrorCode.UNSUPPORTED_VERSION
        assert [(each.api_key, each.min_version, each.max_version) for each in answer.api_keys] == [(18, 0, 5)]
        assert (await wire.ask(MetadataRequest(topics=[]), 12)).brokers[0].node_id == node.node_id


async def test_a_stop_waits_for_handlers_and_cancels_them_after_the_grace_period(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("walrusmq.broker.stopping.sequence.STOP_GRACE_S", 0.2)

    may_go_on = asyncio.Event()
    ended: list[str] = []

    async def takes_long(request: DescribeClusterRequest, context: Any) -> Any:
        try:
            if request.include_cluster_authorized_operations:
                await asyncio.Event().wait()
            await may_go_on.wait()
        except asyncio.CancelledError:
            ended.append("cancelled")
            raise
        ended.append("done")
        return DescribeClusterResponse(cluster_id="late")

    async with a_node(tmp_path, monkeypatch, takes_long) as (node, wire), await Wire.to(node) as endless:
        wire.send(ASKED, VERSION)
        endless.send(DescribeClusterRequest(include_cluster_authorized_operations=True), VERSION)
        await until(lambda: len(node._ports.dispatcher._tasks) == 2)
        finish = Dispatcher.finish

        async def finish_with_one_ready(dispatcher: Dispatcher, grace_s: float) -> None:
            may_go_on.set()
            await finish(dispatcher, grace_s)

        monkeypatch.setattr(Dispatcher, "finish", finish_with_one_ready)
        stop = asyncio.create_task(node.stop())
        assert (await wire.receive(ASKED, VERSION)).cluster_id == "late"
        assert await endless.is_closed_by_peer()
        await stop
    assert ended == ["done", "cancelled"]
    assert not [record for record in caplog.records if record.levelno >= logging.ERROR]


async def test_requests_are_counted_by_api(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        for _ in range(3):
            await wire.ask(HELLO, 3)
        await wire.ask(MetadataRequest(topics=[]), 12)
        assert (node.metrics.requests[18], node.metrics.requests[3]) == (3, 1)


@pytest.mark.parametrize("api", INTERNAL_API_BY_KEY.values(), ids=lambda api: api.name)
async def test_internal_apis_are_not_served_to_clients(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, api: InternalApi
) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        wire.writer.write(request_frame(api.key, 0, 1, codec(api.request, 0).encode(api.request())))
        assert await wire.is_closed_by_peer()
        assert api.key not in node.metrics.requests
    assert f"unknown api key {api.key}, which nodes use among themselves: join must name internal.listen" in caplog.text


async def test_a_handler_that_fails_to_load_closes_the_connection_and_is_logged(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    failures = [OSError(errno.EMFILE, os.strerror(errno.EMFILE))]

    def without_files_at_first(module: str, api_key: int, version: int) -> Route:
        if failures:
            raise failures.pop()
        return Route(module, api_key, version)

    async def scenario() -> None:
        async with Node(settings(tmp_path), new_route=without_files_at_first) as node:
            async with await Wire.to(node) as wire:
                with pytest.raises(asyncio.IncompleteReadError):
                    await wire.ask(ASKED, VERSION)
            async with await Wire.to(node) as wire:
                assert (await wire.ask(ASKED, VERSION)).brokers

    with caplog.at_level(logging.INFO):
        await scenario()
    assert "the handler for DescribeCluster can't be loaded now: Too many open files" in caplog.text


@pytest.fixture
def slow_import(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> Iterator[SimpleNamespace]:
    """Make DescribeCluster need a module whose import waits for ``may_end``, and then raises one of ``errors``."""
    folder = tmp_path_factory.mktemp("modules")
    (folder / "slow_module.py").write_text(
        f"from import_control import *\nbegun.set()\nmay_end.wait({PATIENCE_S})\nif errors: raise errors.pop()\n"
    )
    control = SimpleNamespace(begun=threading.Event(), may_end=threading.Event(), errors=[])
    monkeypatch.syspath_prepend(folder)
    monkeypatch.setitem(sys.modules, "import_control", control)
    monkeypatch.setitem(SLOW_IMPORTS, ASKED.SCHEMA.api_key, ("slow_module",))
    yield control
    control.may_end.set()
    sys.modules.pop("slow_module", None)


async def test_a_slow_import_delays_only_the_connections_that_need_it_and_keeps_their_order(
    tmp_path: Path, slow_import: SimpleNamespace
) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as first, await Wire.to(node) as second:
        first.writer.write(first.frame(ASKED, VERSION) + first.frame(HELLO, 3))
        await until(slow_import.begun.is_set)
        second.send(ASKED, VERSION)
        async with await Wire.to(node) as other:
            assert (await other.ask(HELLO, 3)).api_keys
        assert not node.metrics.requests[ASKED.SCHEMA.api_key]
        slow_import.may_end.set()
        assert (await first.receive(ASKED, VERSION)).brokers
        assert (await first.receive(HELLO, 3)).api_keys
        assert (await second.receive(ASKED, VERSION)).brokers
        assert node.listener.memory.kept_bytes == 0


async def test_a_slow_import_that_fails_is_logged_and_tried_again(
    tmp_path: Path, slow_import: SimpleNamespace, caplog: pytest.LogCaptureFixture
) -> None:
    slow_import.errors.append(OSError("too many open files"))
    slow_import.may_end.set()
    async with running_node(tmp_path) as node, await Wire.to(node) as first, await Wire.to(node) as second:
        with pytest.raises(asyncio.IncompleteReadError):
            await first.ask(ASKED, VERSION)
        assert (await second.ask(ASKED, VERSION)).brokers
    assert "the handler for DescribeCluster can't be loaded now: too many open files" in caplog.text

"""The HTTP port: parsing, errors, and limits that keep any client from blocking it."""

import asyncio
import gc
import socket
import threading
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from itertools import count
from unittest.mock import Mock

import pytest
from support.systems import needs_files
from support.waiting import PATIENCE_S

from walrusmq.broker.monitoring.endpoints import MetricsPage, endpoints
from walrusmq.broker.server import http
from walrusmq.broker.server.http import (
    MAX_CONNECTIONS,
    MAX_HEAD_BYTES,
    BadHttpRequest,
    HttpRequest,
    HttpResponse,
    HttpServer,
    http_date,
    parse_head,
)
from walrusmq.metrics import Metrics
from walrusmq.runtime.timing.time_slicer import TimeSlicer

pytestmark = pytest.mark.timeout(PATIENCE_S)

GET = b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n"


@asynccontextmanager
async def serving(
    unready: Callable[[], list[str]] = list, warnings: Callable[[], list[str]] = list
) -> AsyncIterator[HttpServer]:
    metrics = Metrics("1.2.3", {0: "Produce"}, {})
    server = HttpServer(("127.0.0.1", 0), endpoints(metrics, unready, warnings, TimeSlicer()))
    await server.start()
    try:
        yield server
    finally:
        await server.stop()


async def test_a_scrape_takes_turns_with_all_other_work_together() -> None:
    turns = []
    slicer = TimeSlicer(count().__next__)  # each step uses up a slice

    async def scraping() -> None:
        async for _ in slicer.each(range(30)):
            turns.append("scrape")

    async def fetching() -> None:
        async for _ in slicer.each(count()):
            turns.append("fetch")

    page = MetricsPage(Metrics("1.2.3", {0: "Produce"}, {}), slicer, scraping)
    fetches = [asyncio.create_task(fetching()) for _ in range(480)]
    assert (await page(Mock(headers={}))).status == 200
    for fetch in fetches:
        fetch.cancel()

    during = turns[turns.index("scrape") : len(turns) - turns[::-1].index("scrape")]
    assert 28 <= during.count("fetch") <= 30


async def exchange(server: HttpServer, sent: bytes) -> bytes:
    """Send bytes, and return everything that the server sends until it closes."""
    reader, writer = await asyncio.open_connection(*server.address)
    writer.write(sent)
    answer = await reader.read()
    writer.close()
    return answer


async def read_response(reader: asyncio.StreamReader) -> tuple[int, dict[str, str], bytes]:
    """One answer with a body: status, headers, body."""
    head = (await reader.readuntil(b"\r\n\r\n")).decode().split("\r\n")
    headers = dict(line.lower().split(": ", 1) for line in head[1:] if line)
    return int(head[0].split()[1]), headers, await reader.readexactly(int(headers["content-length"]))


async def ask(connection: tuple[asyncio.StreamReader, asyncio.StreamWriter]) -> None:
    reader, writer = connection
    writer.write(GET)
    assert (await read_response(reader))[0] == 200


def closing(path: str, method: str = "GET") -> bytes:
    return f"{method} {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n".encode()


@pytest.mark.parametrize("request_line", [b"GET /a?b=c HTTP/1.1", b"GET http://host:1/a HTTP/1.1"])
def test_the_path_is_found_in_either_form_of_target(request_line: bytes) -> None:
    assert parse_head(request_line + b"\r\nHost: x").path == "/a"


def test_a_url_inside_the_target_is_left_alone() -> None:
    request = parse_head(b"GET /ahttp://x?b=http://y/z HTTP/1.1\r\nHost: x")
    assert (request.path, request.query) == ("/ahttp://x", "b=http://y/z")


def test_headers_are_read_in_lower_case_and_repeated_ones_joined() -> None:
    request = parse_head(b"GET / HTTP/1.1\r\nHOST: x\r\nAccept: a\r\nAccept:  b \r\nEmpty:")
    assert request.headers == {"host": "x", "accept": "a, b", "empty": ""}


@pytest.mark.parametrize(
    ("head", "keeps_alive"),
    [
        (b"GET / HTTP/1.1\r\nHost: x", True),
        (b"GET / HTTP/1.1\r\nHost: x\r\nConnection: Close", False),
        (b"GET / HTTP/1.1\r\nHost: x\r\nConnection: te, close", False),
        (b"GET / HTTP/1.0", False),
        (b"GET / HTTP/1.0\r\nConnection: keep-alive", True),
        (b"GET / HTTP/1.1\r\nHost: x\r\nContent-Length: 0", True),
        (b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 3", False),
        (b"POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked", False),
    ],
)
def test_keep_alive_depends_on_the_version_and_headers(head: bytes, keeps_alive: bool) -> None:
    assert parse_head(head).keeps_alive is keeps_alive


@pytest.mark.parametrize(
    ("head", "status"),
    [
        (b"GET / HTTP/1.1", 400),
        (b"GET  / HTTP/1.1\r\nHost: x", 400),
        (b"GET / HTTP/1.1\r\nHost: x\r\n folded", 400),
        (b"GET / HTTP/1.1\r\nHost : x", 400),
        (b"GET /\x00 HTTP/1.1\r\nHost: x", 400),
        (b"GET /", 400),
        (b"PRI * HTTP/2.0", 505),
        (b"GET healthz HTTP/1.1\r\nHost: x", 400),
        (b"GET * HTTP/1.1\r\nHost: x", 400),
        (b"GET /#a HTTP/1.1\r\nHost: x", 400),
        (b"GET http:///a HTTP/1.1\r\nHost: x", 400),
        (b"GET http://user@x/a HTTP/1.1\r\nHost: x", 400),
        (b"GET http://x/a HTTP/1.1", 400),
        (b"GET / HTTP/1.1\r\nHost: x\r\nHost: x", 400),
        (b"GET / HTTP/1.0\r\nHost:\r\nHost:", 400),
        (b"GET / HTTP/1.1\r\nHost: a b/c", 400),
        (b"GET / HTTP/1.1\r\nHost: x:\xb2", 400),
        (b"GET / HTTP/1.1\r\nHost: [1.2.3.4]", 400),
        (b"GET / HTTP/1.1\r\nHost: [::1].x", 400),
        (b"GET / HTTP/1.1\r\nHost: x\ry", 400),
        (b"GET / HTTP/1.1\r\nHost: x\r\nContent-Length: x", 400),
        (b"GET / HTTP/1.1\r\nHost: x\r\nContent-Length: -1", 400),
        (b"GET / HTTP/1.1\r\nHost: x\r\nContent-Length:", 400),
        (b"GET / HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\nContent-Length: 1", 400),
        (b"GET / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: gzip", 400),
        (b"GET / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked, gzip", 400),
        (b"GET / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked, chunked", 400),
        (b"GET / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\nContent-Length: 1", 400),
        (b"GET / HTTP/1.0\r\nTransfer-Encoding: chunked", 400),
        (b"GET / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: gzip, chunked", 501),
    ],
)
def test_a_malformed_head_is_rejected(head: bytes, status: int) -> None:
    with pytest.raises(BadHttpRequest) as refusal:
        parse_head(head)
    assert refusal.value.status == status


def test_dates_are_in_http_form() -> None:
    assert http_date(784111777) == "Sun, 06 Nov 1994 08:49:37 GMT"


async def test_a_scrape_shows_the_metrics() -> None:
    async with serving() as server:
        answer = await exchange(server, closing("/metrics"))
        assert answer.startswith(b"HTTP/1.1 200 OK\r\n")
        assert b'walrus_requests_total{api="Produce"} 0.0' in answer


async def test_a_scraper_that_asks_for_openmetrics_gets_it() -> None:
    sent = b"GET /metrics HTTP/1.0\r\nAccept: application/openmetrics-text;version=1.0.0\r\n\r\n"
    async with serving() as server:
        answer = await exchange(server, sent)
        assert b"Content-Type: application/openmetrics-text" in answer
        assert answer.endswith(b"# EOF\n")


async def test_the_first_scrape_leaves_no_thread_behind() -> None:
    before = set(threading.enumerate())
    async with serving() as server:
        await exchange(server, closing("/metrics"))
    assert set(threading.enumerate()) <= before


async def test_health_is_ok_while_the_loop_runs() -> None:
    async with serving() as server:
        assert (await exchange(server, closing("/healthz"))).endswith(b"\r\n\r\nok\n")


async def test_readyz_lists_the_reasons_until_there_are_none() -> None:
    reasons: list[str] = ["disk full on /data", "no quorum"]
    async with serving(lambda: reasons) as server:
        answer = await exchange(server, closing("/readyz"))
        assert answer.startswith(b"HTTP/1.1 503 ")
        assert answer.endswith(b"\r\n\r\ndisk full on /data\nno quorum\n")
        reasons.clear()
        assert (await exchange(server, closing("/readyz"))).startswith(b"HTTP/1.1 200 ")


async def test_an_unknown_path_gets_404_with_the_known_paths() -> None:
    async with serving() as server:
        answer = await exchange(server, closing("/nothing"))
        assert answer.startswith(b"HTTP/1.1 404 ")
        assert b"/metrics" in answer
        assert b"http.public.names" in answer


async def test_an_unsupported_method_gets_405_with_an_allow_header() -> None:
    async with serving() as server:
        answer = await exchange(server, closing("/metrics", "DELETE"))
        assert answer.startswith(b"HTTP/1.1 405 ")
        assert b"Allow: GET, HEAD\r\n" in answer


async def test_head_has_the_headers_of_get_and_no_body() -> None:
    async with serving() as server:
        answer = await exchange(server, closing("/healthz", "HEAD"))
        assert b"Content-Length: 3\r\n" in answer
        assert answer.endswith(b"\r\n\r\n")


async def test_a_connection_serves_one_request_after_another() -> None:
    async with serving() as server:
        reader, writer = await asyncio.open_connection(*server.address)
        for _ in range(3):
            writer.write(GET)
            status, headers, body = await read_response(reader)
            assert (status, headers["connection"], body) == (200, "keep-alive", b"ok\n")
        writer.close()


async def test_pipelined_requests_are_answered_in_order() -> None:
    async with serving() as server:
        answer = await exchange(server, GET + b"\r\n" + GET + closing("/readyz"))
        assert [part[:3] for part in answer.split(b"\r\n\r\n")[1:]] == [b"ok\n", b"ok\n", b"rea"]


async def test_a_request_may_come_byte_by_byte() -> None:
    async with serving() as server:
        reader, writer = await asyncio.open_connection(*server.address)
        for byte in closing("/healthz"):
            writer.write(bytes([byte]))
            await writer.drain()
        assert (await reader.read()).endswith(b"ok\n")
        writer.close()


async def test_a_half_closed_connection_still_gets_its_response() -> None:
    async with serving() as server:
        reader, writer = await asyncio.open_connection(*server.address)
        writer.write(GET)
        writer.write_eof()
        assert (await reader.read()).endswith(b"ok\n")
        writer.close()


@pytest.mark.parametrize(
    "sent", [b"\x00\x00\x00\x12garbage", b"\x16\x03\x01\x02", b"GET / HTTP/9\r\n\r\n", b"GET / HTTP/1.0\n\n"]
)
async def test_garbage_gets_400_and_is_disconnected(sent: bytes) -> None:
    async with serving() as server:
        assert (await exchange(server, sent)).startswith(b"HTTP/1.1 400 ")


async def test_a_body_is_not_read_as_the_next_request() -> None:
    smuggled = b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n"
    head = b"GET /healthz HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n" % len(smuggled)
    async with serving() as server:
        answer = await exchange(server, head + smuggled)
        assert answer.count(b"HTTP/1.1 ") == 1
        assert answer.endswith(b"ok\n")


@pytest.mark.parametrize(
    ("start", "filler", "status"), [(b"GET / HTTP/1.1\r\nX: ", b"x", 431), (b"", b"\r\n", 431), (b"GET /", b"x", 414)]
)
async def test_an_endless_head_is_refused_at_its_limit(start: bytes, filler: bytes, status: int) -> None:
    async with asyncio.timeout(PATIENCE_S), serving() as server:
        assert (await exchange(server, start + filler * MAX_HEAD_BYTES)).startswith(b"HTTP/1.1 %d " % status)


@pytest.mark.parametrize(
    "said",
    [b"", b"GET /hea", b"no HTTP at all", b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n" * 200],
    ids=["nothing", "half a request", "garbage", "scrapes without end"],
)
@needs_files(1024)
async def test_probes_are_answered_however_many_others_hold_connections(said: bytes) -> None:
    async with serving() as server:
        held = []
        for _ in range(5):
            # the loop doesn't run in between, so all are accepted in one iteration
            crowd = [socket.create_connection(server.address) for _ in range(MAX_CONNECTIONS)]
            for each in crowd:
                each.sendall(said)
            assert (await exchange(server, closing("/healthz"))).startswith(b"HTTP/1.1 200 ")
            held += crowd
        assert len(server.connections) <= MAX_CONNECTIONS
        for each in held:
            each.close()


async def test_the_longest_idle_connection_is_closed_at_the_limit() -> None:
    async with serving() as server:
        scraper, silent, *_ = [await asyncio.open_connection(*server.address) for _ in range(MAX_CONNECTIONS)]
        await ask(scraper)
        newcomer = await asyncio.open_connection(*server.address)
        await ask(newcomer)
        await ask(scraper)
        with pytest.raises((ConnectionResetError, asyncio.IncompleteReadError)):
            await silent[0].readexactly(1)


async def test_new_connections_get_503_while_all_others_are_busy() -> None:
    all_wait, release = asyncio.Barrier(MAX_CONNECTIONS + 1), asyncio.Event()

    async def slow(_: HttpRequest) -> HttpResponse:
        await all_wait.wait()
        await release.wait()
        return HttpResponse(200, b"")

    server = HttpServer(("127.0.0.1", 0), {"/slow": slow})
    await server.start()
    try:
        held = [asyncio.ensure_future(exchange(server, closing("/slow"))) for _ in range(MAX_CONNECTIONS)]
        await all_wait.wait()
        assert (await exchange(server, closing("/slow"))).startswith(b"HTTP/1.1 503 ")
        release.set()
        assert all(answer.startswith(b"HTTP/1.1 200 ") for answer in await asyncio.gather(*held))
    finally:
        await server.stop()


async def test_a_flood_of_garbage_is_one_log_line(virtual_time, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO", "walrusmq.http")
    began_s = virtual_time.elapsed_s

    async with serving() as server:
        for _ in range(20):
            assert (await exchange(server, b"\x16\x03\x01")).startswith(b"HTTP/1.1 400 ")
    line, *later = [record.getMessage() for record in caplog.records]
    assert len(later) <= virtual_time.elapsed_s - began_s, "one more for each second that it has taken"
    assert line.startswith("refused ")
    assert " on the HTTP port: " in line
    assert "not an HTTP request" in line


@pytest.mark.parametrize("sent", [b"", b"GET /healthz HT"])
async def test_a_client_that_never_ends_its_request_is_cut_off(sent: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http, "HEAD_TIMEOUT_S", 0.05)

    async with serving() as server:
        reader, writer = await asyncio.open_connection(*server.address)
        writer.write(sent)
        with pytest.raises((ConnectionResetError, asyncio.IncompleteReadError)):
            await reader.readexactly(1)
        writer.close()


async def test_an_idle_connection_is_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http, "IDLE_TIMEOUT_S", 0.05)

    async with serving() as server:
        reader, writer = await asyncio.open_connection(*server.address)
        writer.write(GET)
        await read_response(reader)
        with pytest.raises((ConnectionResetError, asyncio.IncompleteReadError)):
            await reader.readexactly(1)
        writer.close()


@pytest.mark.traceback
async def test_a_failing_page_returns_500_and_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    async def broken(request: HttpRequest) -> HttpResponse:
        raise RuntimeError("the gauge broke")

    server = HttpServer(("127.0.0.1", 0), {"/broken": broken})
    await server.start()
    assert (await exchange(server, closing("/broken"))).startswith(b"HTTP/1.1 500 ")
    await server.stop()
    assert "the gauge broke" in caplog.text


async def test_stopping_drops_open_connections_and_leaves_no_task() -> None:
    before = asyncio.all_tasks()
    async with serving() as server:
        reader, writer = await asyncio.open_connection(*server.address)
        writer.write(GET)
        await read_response(reader)
    assert not server.connections
    assert asyncio.all_tasks() == before
    with pytest.raises(OSError, match=r".*"):
        await asyncio.open_connection(*server.address)
    writer.close()


def test_a_client_that_disconnects_before_its_response_leaves_nothing_behind(caplog: pytest.LogCaptureFixture) -> None:
    async def scenario() -> None:
        client = socket.socket()

        async def leaving(request: HttpRequest) -> HttpResponse:
            client.close()
            return HttpResponse(200, b"too late")

        server = HttpServer(("127.0.0.1", 0), {"/leaving": leaving})
        await server.start()
        client.connect(server.address)
        client.sendall(closing("/leaving"))
        while client.fileno() >= 0 or server.connections:  # noqa: ASYNC110
            await asyncio.sleep(0.001)
        await server.stop()

    asyncio.run(scenario())
    gc.collect()  # asyncio logs an unretrieved exception when its task is collected
    assert caplog.text == ""


async def test_a_page_that_waits_doesnt_hold_up_a_stop() -> None:
    is_asked = asyncio.Event()

    async def slow(request: HttpRequest) -> HttpResponse:
        is_asked.set()
        await asyncio.Event().wait()
        raise AssertionError

    server = HttpServer(("127.0.0.1", 0), {"/slow": slow})
    await server.start()
    asking = asyncio.create_task(exchange(server, closing("/slow")))
    await is_asked.wait()
    await server.stop()
    with suppress(ConnectionError):
        assert await asking == b""


async def test_a_port_in_use_fails_the_start() -> None:
    async with serving() as server:
        second = HttpServer(server.address, {})
        with pytest.raises(OSError, match="in use"):
            await second.start()
        await second.stop()


async def test_a_stream_runs_until_the_client_disconnects() -> None:
    has_ended = asyncio.Event()

    async def numbers() -> AsyncGenerator[bytes]:
        try:
            for number in range(1_000_000):
                yield b"%d\n" % number
                await asyncio.sleep(0)
        finally:
            has_ended.set()

    async def page(request: HttpRequest) -> HttpResponse:
        return HttpResponse(200, b"begin\n", stream=numbers())

    server = HttpServer(("127.0.0.1", 0), {"/": page})
    await server.start()
    reader, writer = await asyncio.open_connection(*server.address)
    writer.write(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
    head = await reader.readuntil(b"\r\n\r\n")
    assert b"Content-Length" not in head
    assert b"Connection: close" in head
    assert await reader.readuntil(b"2\n") == b"begin\n0\n1\n2\n"
    writer.close()
    await has_ended.wait()
    assert (await exchange(server, closing("/", "HEAD"))).endswith(b"\r\n\r\n")
    await server.stop()
    assert len(asyncio.all_tasks()) == 1


async def test_a_stream_applies_backpressure_and_drops_a_stalled_client(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http, "STALL_TIMEOUT_S", 0.2)

    sent = 0
    has_ended = asyncio.Event()

    async def flood() -> AsyncGenerator[bytes]:
        nonlocal sent
        try:
            while True:
                sent += 1
                yield b"x" * (1 << 20)
        finally:
            has_ended.set()

    async def page(request: HttpRequest) -> HttpResponse:
        return HttpResponse(200, b"", stream=flood())

    server = HttpServer(("127.0.0.1", 0), {"/": page})
    await server.start()
    _, writer = await asyncio.open_connection(*server.address)
    writer.write(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
    await has_ended.wait()
    assert sent < 100
    writer.close()
    await server.stop()


async def test_a_long_last_response_is_sent_whole_however_long_that_takes(monkeypatch):
    monkeypatch.setattr(http, "DRAIN_TIMEOUT_S", 0)
    body = bytes(20 << 20)

    async def page(request):
        return HttpResponse(200, body)

    server = HttpServer(("127.0.0.1", 0), {"/": page})
    await server.start()
    try:
        async with asyncio.timeout(PATIENCE_S):
            assert len((await exchange(server, closing("/"))).partition(b"\r\n\r\n")[2]) == len(body)
    finally:
        await server.stop()

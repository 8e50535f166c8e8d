"""The HTTP server's limits at their boundaries: sizes, timeouts in virtual time, and who is evicted."""

import asyncio
from contextlib import suppress

import pytest

from walrusmq.broker.server import http
from walrusmq.broker.server.http import BadHttpRequest, HttpResponse, HttpServer, parse_head, pop_request

HEAD = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"
CHUNKED = b"POST /echo HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n"


def outcome_of(parse, *arguments):
    try:
        return parse(*arguments)
    except BadHttpRequest as refusal:
        return refusal.status


@pytest.mark.parametrize(
    ("received", "max_bytes", "expected"),
    [
        (HEAD, len(HEAD), "/"),
        (HEAD, len(HEAD) - 1, 431),
        (HEAD[:-1], len(HEAD), None),
        (b"\r\n\r\n" + HEAD, len(HEAD) + 4, "/"),
        (b"\r\n\r\n" + HEAD, len(HEAD) + 3, 431),
        (b"\r\n\r", 10, None),
        (b"\r\n" * 5, 10, 431),
        (b"GET /aaaaa", 10, 414),
        (b"GETGETGETG", 10, 431),
        (b"G", 10, None),
        (b"G1", 10, None),
        (b"1G", 10, 400),
        (b"GET /\n", 10, 400),
    ],
)
def test_a_head_is_complete_incomplete_or_refused(received, max_bytes, expected):
    outcome = outcome_of(pop_request, bytearray(received), max_bytes)

    assert getattr(outcome, "path", outcome) == expected


@pytest.mark.parametrize(
    ("head", "expected"),
    [
        (b"GET /a HTTP/1.1\r\nHost: Example.Test:80", ("example.test", "/a", "")),
        (b"GET /a HTTP/1.1\r\nHost: [0:0::1]:80", ("::1", "/a", "")),
        (b"GET /a HTTP/1.1\r\nHost: [1::2::3]", 400),
        (b"GET /a HTTP/1.1\r\nHost: a\r\nHost: a", 400),
        (b"GET /a HTTP/1.0", ("", "/a", "")),
        (b"GET /a HTTP/2.0\r\nHost: a", 505),
        (b"GET HTTPS://B:1?c=d HTTP/1.1\r\nHost: a", ("b", "/", "c=d")),
        (b"GET http://user@b/ HTTP/1.1\r\nHost: a", 400),
        (b"OPTIONS * HTTP/1.1\r\nHost: a", ("a", "*", "")),
        (b"GET * HTTP/1.1\r\nHost: a", 400),
        (b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: , Chunked", ("a", "/", "")),
        (b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: gzip, chunked", 501),
        (b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: gzip", 400),
        (b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked, chunked", 400),
        (b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\nContent-Length: 0", 400),
        (b"POST / HTTP/1.0\r\nTransfer-Encoding: chunked", 400),
        (b"POST / HTTP/1.0\r\nContent-Length: +1", 400),
    ],
)
def test_a_request_has_one_host_and_one_end_or_is_refused(head, expected):
    outcome = outcome_of(parse_head, head)

    assert (outcome if isinstance(outcome, int) else (outcome.host, outcome.path, outcome.query)) == expected


class Site:
    """A server for two connections and two logins, and its clients."""

    def __init__(self):
        self.server = HttpServer(("127.0.0.1", 0), {}, api=self._page, max_connections=2, max_logging_in=2)
        self.writers = []

    async def _page(self, request):
        if request.path == "/echo":
            return HttpResponse(200, await request.read_body(10))
        if request.path == "/login":
            request.is_logging_in, request.peer = True, request.query
        if request.path in ("/login", "/wait"):
            await asyncio.sleep(1000)
        return HttpResponse(200, bytes(int(request.query or 0)))

    async def client(self, *paths, sends=b""):
        """Connect and send. The returned task has all that the server has sent, once that closes."""
        reader, writer = await asyncio.open_connection(*self.server.address)
        self.writers.append(writer)
        writer.write(b"".join(HEAD.replace(b"/", path.encode(), 1) for path in paths) + sends)
        reading = asyncio.create_task(self._read_all(reader))
        await asyncio.sleep(0.01)
        return reading

    async def _read_all(self, reader):
        with suppress(ConnectionError):
            return await reader.read()
        return b""


@pytest.fixture
async def site(virtual_time):
    site = Site()
    await site.server.start()
    yield site

    await site.server.stop()
    for writer in site.writers:
        writer.close()
    await asyncio.sleep(0.01)
    assert (site.server.connections, site.server.unsent_bytes) == ({}, 0)


@pytest.mark.parametrize(
    ("sent", "seconds", "statuses"),
    [
        (b"", http.HEAD_TIMEOUT_S, []),
        (HEAD, http.IDLE_TIMEOUT_S, [200]),
        (CHUNKED, http.BODY_TIMEOUT_S, [408]),
        (CHUNKED + b"0\r\n\r\n", http.IDLE_TIMEOUT_S, [200]),
        (CHUNKED + b"0;".ljust(http.MAX_BODY_LINE_BYTES - 2, b"x") + b"\r\n\r\n", http.IDLE_TIMEOUT_S, [200]),
        (CHUNKED + b"0;".ljust(http.MAX_BODY_LINE_BYTES - 1, b"x") + b"\r\n\r\n", 0, [400]),
        (CHUNKED + b"0;".ljust(http.MAX_BODY_LINE_BYTES, b"x"), 0, [400]),
        (CHUNKED + b"\n", 0, [400]),
        (CHUNKED + b"1\r\na\r\n" * 2 + b"0\r\n\r\n", http.IDLE_TIMEOUT_S, [200]),
        (CHUNKED + b"1\r\na\r\n" * 3 + b"0\r\n\r\n", 0, [413]),
        (b"POST /echo HTTP/1.0\r\nExpect: 100-continue\r\n\r\n", 0, [200]),
        (b"POST /echo HTTP/1.1\r\nHost: x\r\n\r\n", http.IDLE_TIMEOUT_S, [200]),
    ],
    ids=lambda value: str(value[-20:] if isinstance(value, bytes) else value),
)
async def test_each_stage_has_its_own_limit(site, virtual_time, monkeypatch, sent, seconds, statuses):
    monkeypatch.setattr(http, "MAX_BODY_LINES", 4)

    received = await (await site.client(sends=sent))

    assert [int(response[:3]) for response in received.split(b"HTTP/1.1 ")[1:]] == statuses
    assert virtual_time.elapsed_s == pytest.approx(seconds, abs=0.1)


async def test_a_refused_client_is_told_why_and_may_keep_sending_for_a_moment(site):
    received = await (await site.client(sends=b"?"))
    assert received.endswith(b"Connection: close\r\n\r\nnot an HTTP request\n")

    await asyncio.sleep(0.9 * http.DRAIN_TIMEOUT_S)
    assert len(site.server.connections) == 1

    await asyncio.sleep(0.2 * http.DRAIN_TIMEOUT_S)
    assert not site.server.connections


@pytest.mark.parametrize(
    ("first", "second", "evicted", "why"),
    [
        ([], [], 0, "this one was idle the longest"),
        (["/wait"], ["/"], 1, "this one was idle the longest"),
        (["/", "/wait"], ["/", "/", "/wait"], 1, "this one has had the most responses"),
        (["/", "/wait"], ["/wait"], 0, "this one has had the most responses"),
        (["/wait"], ["/wait"], 2, "more than 2 connections are sending requests at once"),
        (["/login"], ["/wait"], None, None),
    ],
)
async def test_a_connection_over_the_limit_evicts_the_one_that_loses_least(site, caplog, first, second, evicted, why):
    caplog.set_level("INFO", "walrusmq")

    clients = [await site.client(*paths) for paths in (first, second, [])]

    assert [client.done() for client in clients] == [place == evicted for place in range(3)]
    assert [line.endswith(why) for line in caplog.messages] == [True] * bool(why)


async def test_a_client_that_withholds_its_body_can_be_evicted(site):
    clients = [await site.client("/wait"), await site.client(sends=CHUNKED), await site.client()]

    assert [client.done() for client in clients] == [False, True, False]


async def test_the_address_with_the_most_pending_logins_loses_its_newest(site, caplog):
    caplog.set_level("INFO", "walrusmq")
    clients = [await site.client(f"/login?{host}") for host in "aab"]
    assert not any(client.done() for client in clients)

    clients += [await site.client("/login?b"), await site.client()]

    assert [client.done() for client in clients] == [False, True, False, True, False]
    assert caplog.messages[0].endswith("more than 2 connections are logging in")


async def test_a_body_counts_as_unsent_until_its_client_is_dropped_for_not_reading(site):
    size_bytes = 1 << 24
    _, writer = await asyncio.open_connection(*site.server.address)
    site.writers.append(writer)
    writer.transport.pause_reading()
    writer.write(HEAD.replace(b"/", b"/?%d" % size_bytes, 1))

    await asyncio.sleep(http.STALL_TIMEOUT_S - 1)
    assert site.server.unsent_bytes == size_bytes

    await asyncio.sleep(2 * http.STALL_TIMEOUT_S)
    assert (site.server.unsent_bytes, site.server.connections) == (0, {})

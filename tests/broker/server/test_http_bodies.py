"""The HTTP server reads a request's body on demand, within limits."""

import asyncio
import random
import re

import pytest

from walrusmq.broker.server import http

POST = b"POST /a HTTP/1.1\r\nHost: x\r\n"
CHUNKED = POST + b"Transfer-Encoding: chunked\r\n\r\n"
NEXT = POST + b"Content-Length: 4\r\n\r\nnext"


async def echo(request):
    return http.HttpResponse(200, b"<%s>" % await request.read_body(10))


def answer_to(sent, *, ends=True):
    async def exchange():
        server = http.HttpServer(("127.0.0.1", 0), {}, api=echo)
        try:
            await server.start()
            reader, writer = await asyncio.open_connection(*server.address)
            writer.write(sent)
            if ends:
                writer.write_eof()
            answer = await reader.read()
            writer.close()
            await writer.wait_closed()
            return answer
        finally:
            await server.stop()

    return asyncio.run(asyncio.wait_for(exchange(), 60))


@pytest.mark.parametrize(
    "sent",
    [
        POST + b"Content-Length: 10\r\n\r\n0123456789",
        CHUNKED + b"A\r\n0123456789\r\n0\r\n\r\n",
        CHUNKED + b"3;a=b\r\n012\r\n7\r\n3456789\r\n0\r\nTrailer: x\r\n\r\n",
    ],
)
def test_a_body_is_read_and_the_connection_is_reused(sent):
    answer = answer_to(sent + NEXT)
    assert b"<0123456789>HTTP/1.1 200" in answer
    assert answer.endswith(b"<next>")


@pytest.mark.parametrize(
    ("sent", "status"),
    [
        (POST + b"Content-Length: 11\r\nExpect: 100-continue\r\n\r\n", 413),
        (POST + b"Content-Length: 5\r\n\r\nab", 400),
        (CHUNKED + b"6\r\n012345\r\n5\r\n" + NEXT, 413),
        (CHUNKED + b"-1\r\n" + NEXT, 400),
        (CHUNKED + b"1\na\r\n0\r\n\r\n" + NEXT, 400),
        (CHUNKED + b"1\r\nabc0\r\n\r\n" + NEXT, 400),
        (CHUNKED + b"0\r\n" + NEXT, 400),
        pytest.param(CHUNKED + b"0;" + b"x" * 2000 + b"\r\n\r\n", 400, id="long line"),
    ],
)
def test_a_bad_body_is_refused_and_ends_the_connection(sent, status):
    answer = answer_to(sent)
    assert answer.startswith(b"HTTP/1.1 %d" % status)
    assert b"Connection: close" in answer
    assert answer.count(b"HTTP/1.1 ") == 1


def test_a_client_that_asks_is_told_to_continue():
    answer = answer_to(POST + b"Content-Length: 1\r\nExpect: 100-continue\r\n\r\na")
    assert answer.startswith(b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200")


def test_a_body_that_never_comes_times_out(monkeypatch):
    monkeypatch.setattr(http, "BODY_TIMEOUT_S", 0.01)
    assert answer_to(POST + b"Content-Length: 1\r\n\r\n", ends=False).startswith(b"HTTP/1.1 408")


def test_a_damaged_chunked_body_is_read_as_the_grammar_says_or_refused():
    chance = random.Random(1)
    for _ in range(200):
        body = bytearray(b"3;a=b\r\n012\r\n02\r\n34\r\n0\r\nTrailer: x\r\n\r\n")
        at = chance.randrange(len(body))
        body[at : at + chance.randrange(2)] = chance.choice([b"", b"\r", b"\n", b" ", b"0", b"f", b"-", b";", b"\0"])
        answer, wanted = answer_to(CHUNKED + body), unchunked(bytes(body))
        if wanted is None:
            assert answer.startswith((b"HTTP/1.1 400", b"HTTP/1.1 413")), body
        else:
            assert b"\r\n\r\n<%s>" % wanted in answer, body


def unchunked(body):
    """None unless it follows RFC 9112, 7.1."""
    data = b""
    while line := re.match(rb"([0-9a-fA-F]+)([ \t]*;[\t -~]*)?\r\n", body):
        size, body = int(line[1], 16), body[line.end() :]
        if not size:
            return data if re.match(rb"([\w-]+:[\t -~]*\r\n)*\r\n", body) else None
        if body[size : size + 2] != b"\r\n":
            return None
        data, body = data + body[:size], body[size + 2 :]
    return None

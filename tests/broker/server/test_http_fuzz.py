"""Mutated and stretched requests: each gets a proper response, for little CPU time."""

import re
import time
from contextlib import suppress

from support.nodes.embedded import running_node
from support.nodes.live_events import get

from walrusmq.broker.server.http import MAX_HEAD_BYTES, BadHttpRequest, pop_request

#: No request may hold the event loop for longer.
MAX_CPU_S = 0.02
REQUEST = (
    b"\r\nGET http://localhost:1/records?topic=a%20b HTTP/1.1\r\nHost: [::1]:9094\r\nAccept: text/plain\r\n"
    b"Content-Length: 0\r\nConnection: keep-alive, te\r\nX: y\r\n\r\n"
)
PIECES = (
    *(bytes([byte]) for byte in b" \t\r\n:,;=&%/?[].-09aZ\x00\x7f\xb2\xff"),
    *(b"\r\n", b"\r\na:", b"\r\nHost:", b"\r\nTransfer-Encoding:", b"chunked,", b"%41", b"%ff", b"http://", b"topic="),
)


def stretched(chance, pieces, max_bytes):
    """A few pieces, some of them repeated many times."""
    chosen = chance.choices(pieces, k=chance.randint(1, 3))
    return b"".join(each * chance.choice((1, 1, 2, max_bytes // len(chosen) // len(each))) for each in chosen)


def test_any_head_is_parsed_or_refused_in_little_time(chance):
    def cpu_s(sent):
        began_s = time.thread_time()
        with suppress(BadHttpRequest):
            taken.append(pop_request(bytearray(sent)))
        return time.thread_time() - began_s

    taken = []
    for _ in range(3000):
        at = chance.randrange(len(REQUEST))
        sent = REQUEST[:at] + stretched(chance, PIECES, MAX_HEAD_BYTES - 200) + REQUEST[at + chance.randrange(3) :]
        assert any(cpu_s(sent) < MAX_CPU_S for _ in range(3)), sent  # the best of three: noise only adds time
    assert len(taken) - taken.count(None) > 100


def test_a_request_is_incomplete_wherever_it_is_cut():
    assert not any(pop_request(bytearray(REQUEST[:end])) for end in range(len(REQUEST)))
    received = bytearray(REQUEST + b"GE")
    assert pop_request(received).path == "/records"
    assert received == b"GE"


async def test_no_query_or_accept_header_makes_a_page_fail_or_slow(tmp_path, chance):
    queries = (b"topic=", b"&", b"=", b"%", b"%ff", b"%00", b"%ed%a0%80", b"+", b";", b"9", b"?")
    versions = (b"1", b".", b"x", b"-", b"_", b",", b";", b"=", b";escaping=", "\N{SUPERSCRIPT TWO}".encode())
    async with running_node(tmp_path) as node:
        await get(node, "/records")  # these load their modules
        await get(node, "/metrics")
        began_s, rounds = time.thread_time(), 40
        for _ in range(rounds):
            query = stretched(chance, queries, 7000).decode()
            assert (await get(node, f"/records?{query}"))[0] == 404, query
            kind = chance.choice(("text/plain", "application/openmetrics-text"))
            accept = f"Accept: {kind};version={stretched(chance, versions, 7000).decode()}\r\n"
            status, head, _ = await get(node, "/metrics", headers=accept)
            assert status == 200, accept
            assert re.search(r"Content-Type: [\w/-]+; version=\d\.\d\.\d;", head, re.ASCII), accept
        assert time.thread_time() - began_s < 2 * rounds * MAX_CPU_S

"""DNS lookups on threads of their own."""

import asyncio
import socket
import threading
from unittest.mock import Mock, call

import pytest
from support.waiting import PATIENCE_S, until

from walrusmq.runtime.network import resolver


async def test_a_forward_and_a_reverse_lookup_of_one_host_get_their_own_answers():
    answers = await asyncio.gather(resolver.look_up(str.upper, "Aa"), resolver.look_up(str.lower, "Aa"))
    assert answers == ["AA", "aa"]


async def test_retries_share_the_thread_of_a_hanging_lookup(monkeypatch):
    monkeypatch.setattr(resolver, "LOOKUP_TIMEOUT_S", 0.01)
    may_answer = threading.Event()
    asked = []

    def hang(host):
        asked.append(host)
        may_answer.wait(PATIENCE_S)

    for _ in range(3):
        with pytest.raises(socket.gaierror) as raised:
            await resolver.look_up(hang, "slow.test")
        assert resolver.is_dns_outage(raised.value)

    may_answer.set()
    await until(lambda: asked)
    assert asked == ["slow.test"]


async def test_a_name_gives_its_first_distinct_addresses_with_their_scopes(monkeypatch):
    found = [("fe80::1", 0, 0, 3), ("::2", 0, 0, 0), *[(f"127.0.0.{number // 2}", 0) for number in range(99)]]
    look_up = Mock(return_value=[(None, address) for address in found])
    monkeypatch.setattr(socket, "getaddrinfo", look_up)

    expected = ["fe80::1%3", "::2", *(f"127.0.0.{number}" for number in range(30))]
    assert [await resolver.resolve("many.test") for _ in range(2)] == [expected] * 2
    assert [resolver.resolve_blocking(host) for host in ("LocalHost", "::2")] == [["127.0.0.1", "::1"], ["::2"]]
    assert look_up.call_args_list == [call("many.test", None, type=socket.SOCK_STREAM)] * 2


@pytest.mark.parametrize(
    ("error", "is_outage"),
    [
        (UnicodeError(), False),
        (socket.gaierror(socket.EAI_NONAME, ""), False),
        (socket.gaierror(socket.EAI_AGAIN, ""), True),
        (OSError(), True),
    ],
)
async def test_only_a_name_that_cannot_exist_is_no_outage(monkeypatch, error, is_outage):
    monkeypatch.setattr(socket, "getaddrinfo", Mock(side_effect=error))

    with pytest.raises(OSError) as raised:  # noqa: PT011
        await resolver.resolve("wrong.test")
    assert resolver.is_dns_outage(raised.value) == is_outage


async def test_a_process_that_is_out_of_threads_says_so(monkeypatch):
    monkeypatch.setattr(threading.Thread, "start", Mock(side_effect=RuntimeError("no thread")))
    with pytest.raises(OSError, match="can't look up name: no thread"):
        await resolver.look_up(str, "name")

"""DNS lookups on threads of their own."""

import asyncio
import socket
import threading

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

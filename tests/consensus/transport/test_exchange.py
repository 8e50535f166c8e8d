"""Matching responses to their requests."""

import pytest

from walrusmq.consensus.transport.dialed_connection import Exchange
from walrusmq.consensus.transport.errors import TooMuchOutstanding
from walrusmq.consensus.transport.framing import MAX_CORRELATION_ID
from walrusmq.protocol.errors import MalformedMessage


def test_responses_may_arrive_in_any_order() -> None:
    exchange: Exchange[str] = Exchange(10)
    ids = {waiter: exchange.begin(waiter) for waiter in "abc"}
    assert [exchange.pop_request(ids[waiter]) for waiter in "bca"] == ["b", "c", "a"]
    assert len(exchange) == 0


def test_an_unsolicited_response_is_malformed() -> None:
    exchange: Exchange[str] = Exchange(10)
    correlation_id = exchange.begin("a")
    exchange.pop_request(correlation_id)
    for unknown in (correlation_id, correlation_id + 1, 0, -1):
        with pytest.raises(MalformedMessage):
            exchange.pop_request(unknown)


def test_outstanding_requests_are_limited() -> None:
    exchange: Exchange[int] = Exchange(2)
    first = exchange.begin(1)
    exchange.begin(2)
    with pytest.raises(TooMuchOutstanding):
        exchange.begin(3)
    exchange.pop_request(first)
    exchange.begin(3)


def test_ids_wrap_around_and_skip_those_in_use() -> None:
    exchange: Exchange[int] = Exchange(10, MAX_CORRELATION_ID - 1)
    assert [exchange.begin(number) for number in range(3)] == [MAX_CORRELATION_ID, 1, 2]
    exchange = Exchange(10)
    assert exchange.begin(0) == 1
    exchange._last_id = MAX_CORRELATION_ID
    assert exchange.begin(1) == 2


def test_ending_returns_every_waiter_once() -> None:
    exchange: Exchange[str] = Exchange(10)
    for waiter in "ab":
        exchange.begin(waiter)
    assert exchange.end() == ["a", "b"]
    assert exchange.end() == []

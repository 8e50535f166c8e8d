"""A connection's bounded queue of outgoing messages."""

from hypothesis import given
from hypothesis import strategies as st

from walrusmq.consensus.transport.dialed_connection import Outbox


def test_messages_are_taken_in_order_up_to_the_size_limit() -> None:
    outbox: Outbox[str] = Outbox(10, 1000)
    for name in "abcd":
        assert outbox.put(name, 100)
    assert outbox.pop_batch(250) == ["a", "b"]
    assert outbox.pop_batch(50) == ["c"]
    assert outbox.pop_batch(1000) == ["d"]
    assert outbox.pop_batch(1000) == []


def test_queued_messages_and_bytes_are_limited() -> None:
    outbox: Outbox[int] = Outbox(3, 100)
    assert [outbox.put(number, 10) for number in range(5)] == [True, True, True, False, False]
    outbox = Outbox(100, 25)
    assert [outbox.put(number, 10) for number in range(3)] == [True, True, False]


@given(st.lists(st.integers(0, 40) | st.none()))
def test_the_size_always_matches_the_content(steps: list[int | None]) -> None:
    outbox: Outbox[int] = Outbox(5, 100)
    inside: list[int] = []
    for size in steps:
        if size is None:
            taken = outbox.pop_batch(60)
            assert taken == inside[: len(taken)]
            del inside[: len(taken)]
        elif outbox.put(size, size):
            inside.append(size)
        assert (len(outbox), outbox.size_bytes) == (len(inside), sum(inside))
        assert outbox.size_bytes <= 100

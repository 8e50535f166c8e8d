from types import SimpleNamespace

import pytest

from walrusmq.broker.pacing.fair_share import FairBudget
from walrusmq.broker.server.request_memory import (
    ELEMENTS_PER_LOT,
    LARGEST_POOLED_BYTES,
    MAX_POOLED_BYTES,
    MIN_BUFFER_BYTES,
    RECEIVE_BUFFER_BYTES,
    SHORT_RECEIVE_BYTES,
    BufferPool,
    HeldElements,
    RequestMemory,
    TooManyHeldElements,
    choose_next_size,
)
from walrusmq.runtime.timing.time_slicer import run_to_end


def test_a_returned_buffer_is_lent_again() -> None:
    pool = BufferPool()
    buffer = pool.borrow(100_000)
    assert len(buffer) >= 100_000
    pool.give_back(buffer)
    assert pool.borrow(70_000) is buffer


def test_lent_bytes_are_counted() -> None:
    pool = BufferPool()
    one, two = pool.borrow(1), pool.borrow(MIN_BUFFER_BYTES + 1)
    assert pool.lent_bytes == len(one) + len(two)
    pool.give_back(one)
    pool.give_back(two)
    assert pool.lent_bytes == 0


def test_the_pool_stays_within_its_limits() -> None:
    pool = BufferPool()
    huge = pool.borrow(LARGEST_POOLED_BYTES + 1)
    pool.give_back(huge)
    assert pool.pooled_bytes == 0
    lent = [pool.borrow(LARGEST_POOLED_BYTES) for _ in range(2 * MAX_POOLED_BYTES // LARGEST_POOLED_BYTES)]
    for buffer in lent:
        pool.give_back(buffer)
    assert pool.pooled_bytes == MAX_POOLED_BYTES


def test_a_growing_frame_is_never_copied_in_large_pieces() -> None:
    needed, copied = 100 << 20, []
    size = MIN_BUFFER_BYTES
    while size < needed:
        copied.append(size)
        size = choose_next_size(size, needed)
    assert max(copied) == LARGEST_POOLED_BYTES


def test_unused_buffers_are_freed_one_by_one() -> None:
    pool = BufferPool()
    for buffer in [pool.borrow(1 << 20) for _ in range(2)]:
        pool.give_back(buffer)
    for left_bytes in (1 << 20, 0, 0):
        pool.shrink()
        assert pool.pooled_bytes == left_bytes


@pytest.mark.parametrize("size", [MIN_BUFFER_BYTES, LARGEST_POOLED_BYTES // 2, LARGEST_POOLED_BYTES])
def test_a_buffer_has_the_next_power_of_two_unless_it_is_too_large_for_the_pool(size) -> None:
    pool = BufferPool()
    sizes = [len(pool.borrow(size + more)) for more in (-1, 0, 1)]

    assert sizes == [size, size, size + 1 if size == LARGEST_POOLED_BYTES else 2 * size]
    assert pool.lent_bytes == sum(sizes)


def test_a_buffer_that_is_lent_again_no_longer_counts_as_pooled() -> None:
    pool = BufferPool()
    for buffer in [pool.borrow(size) for size in (1, 1, 2 * MIN_BUFFER_BYTES)]:
        pool.give_back(buffer)

    pool.borrow(1)

    assert (pool.pooled_bytes, pool.lent_bytes) == (3 * MIN_BUFFER_BYTES, MIN_BUFFER_BYTES)


@pytest.mark.parametrize(
    ("start", "is_shared", "need_bytes", "is_swapped"),
    [
        (0, True, RECEIVE_BUFFER_BYTES, True),
        (1, True, RECEIVE_BUFFER_BYTES, False),
        (0, False, RECEIVE_BUFFER_BYTES, False),
        (0, True, RECEIVE_BUFFER_BYTES // 2, False),
    ],
)
def test_a_large_frame_takes_the_receive_buffer_along_instead_of_a_copy(start, is_shared, need_bytes, is_swapped):
    memory = RequestMemory(1 << 30)
    shared = memory.receive_view.obj
    received = memory.receive_view if is_shared else memoryview(bytearray(10))
    received[:5] = b"abcde"

    buffer = memory.begin_frame(received, start, 5, need_bytes)
    assert (len(buffer), buffer[: 5 - start]) == (need_bytes, b"abcde"[start:])
    assert (buffer is shared, memory.receive_view.obj is shared) == (is_swapped, not is_swapped)

    memory.end_frame(buffer)
    assert (memory.receive_view.obj is buffer, memory.used_bytes) == (need_bytes == RECEIVE_BUFFER_BYTES, 0)


def test_while_memory_is_short_a_frame_gets_only_twice_what_has_arrived() -> None:
    memory = RequestMemory(0)
    memory.keep(memoryview(b"x"))

    buffer = memory.begin_frame(memory.receive_view, 10, 10 + MIN_BUFFER_BYTES, 1 << 20)

    assert len(buffer) == 2 * MIN_BUFFER_BYTES


@pytest.mark.parametrize(("size", "is_copied"), [(LARGEST_POOLED_BYTES, True), (LARGEST_POOLED_BYTES + 1, False)])
def test_a_kept_frame_is_copied_only_if_its_buffer_is_reused(size, is_copied) -> None:
    memory, frame = RequestMemory(10), memoryview(bytes(size))

    kept = memory.keep(frame)
    memory.resume()
    assert (kept is not frame, memory.used_bytes, len(memory.receive_view)) == (is_copied, size, SHORT_RECEIVE_BYTES)

    memory.let_go(kept)
    assert (memory.used_bytes, len(memory.receive_view)) == (0, RECEIVE_BUFFER_BYTES)


def test_waiting_connections_resume_in_order_until_memory_is_short_again() -> None:
    memory, kept = RequestMemory(4), []
    for name in (b"abc", b"de", b"f"):
        memory.wait(SimpleNamespace(resume_after_memory=lambda name=name: kept.append(memory.keep(memoryview(name)))))

    memory.resume()
    assert kept == [b"abc", b"de"]

    memory.let_go(kept[0])
    memory.resume()
    assert kept == [b"abc", b"de", b"f"]


def test_elements_are_held_in_whole_lots_until_their_request_is_done() -> None:
    def decoded(count):
        yield from [None] * count
        return count

    budget = FairBudget(4 * ELEMENTS_PER_LOT)
    first, second = HeldElements(budget, "host"), HeldElements(budget, "host")
    assert run_to_end(first.counting(decoded(3 * ELEMENTS_PER_LOT - 1))) == 3 * ELEMENTS_PER_LOT - 1
    assert first.count == budget.used == 2 * ELEMENTS_PER_LOT

    with pytest.raises(TooManyHeldElements, match=f"already list {first.count} items"):
        run_to_end(second.counting(decoded(ELEMENTS_PER_LOT)))

    first.release()
    second.release()
    assert budget.used == 0

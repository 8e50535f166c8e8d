from walrusmq.broker.server.request_memory import (
    LARGEST_POOLED_BYTES,
    MAX_POOLED_BYTES,
    MIN_BUFFER_BYTES,
    BufferPool,
    choose_next_size,
)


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

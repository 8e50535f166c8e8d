"""Which sealed segment holds an offset, a time or an epoch."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

from hypothesis import given
from hypothesis import strategies as st

from walrusmq.segments.chain import Chain, find_retention_start
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.segment import SealedSegment

#: Segments as (entries, largest timestamp, how much the leader epoch grows).
shapes = st.lists(st.tuples(st.integers(0, 5), st.integers(-1, 9), st.integers(0, 2)), max_size=30)


def facts_of(shape: list[tuple[int, int, int]], first_offset: int = 100) -> list[SealedSegment]:
    facts = []
    epoch = 0
    for number, (entries, timestamp, growth) in enumerate(shape, 1):
        epoch += growth
        end = first_offset + entries
        facts.append(SealedSegment(number, 1, epoch, first_offset, end, entries * 70, timestamp, first_offset, (1,)))
        first_offset = end
    return facts


class Log(SimpleNamespace):
    def close(self) -> None:
        self.is_closed = True


def a_chain(facts: list[SealedSegment]) -> Chain:
    return Chain(facts, lambda one: Log(segment=one, is_closed=False))  # type: ignore[arg-type,return-value]


@given(shapes, st.integers(95, 260))
def test_an_offset_falls_into_the_segment_that_holds_it(shape: list[tuple[int, int, int]], offset: int) -> None:
    chain = a_chain(facts_of(shape))
    holders = [place for place, one in enumerate(chain.sealed) if one.first_offset <= offset < one.end_offset]
    place = chain.at_offset(offset)
    if holders:
        assert [place] == holders
    elif place >= 0:
        assert all(one.end_offset <= offset for one in chain.sealed), "behind them all"


@given(shapes, st.integers(-1, 11))
def test_a_timestamp_maps_to_the_first_segment_that_reaches_it(
    shape: list[tuple[int, int, int]], timestamp: int
) -> None:
    chain = a_chain(facts_of(shape))
    late = [place for place, one in enumerate(chain.sealed) if one.max_timestamp >= timestamp]
    assert chain.at_timestamp(timestamp) == (late[0] if late else len(chain))


@given(shapes, st.integers(0, 20))
def test_an_epoch_ends_where_a_higher_one_begins(shape: list[tuple[int, int, int]], epoch: int) -> None:
    chain = a_chain(facts_of(shape))
    greater = [place for place, one in enumerate(chain.sealed) if one.leader_epoch > epoch]
    assert chain.at_epoch(epoch) == (greater[0] if greater else len(chain))


@given(shapes, st.integers(95, 260))
def test_segments_that_end_before_an_offset_are_dropped(shape: list[tuple[int, int, int]], offset: int) -> None:
    facts = facts_of(shape)
    chain = a_chain(facts)
    logs = [chain.log(place) for place in range(len(chain))]
    chain.at_timestamp(5)
    dropped = chain.drop_below(offset)
    assert dropped == [one for one in facts if one.end_offset <= offset]
    assert chain.sealed == [one for one in facts if one.end_offset > offset]
    assert [log.is_closed for log in logs] == [log.segment in dropped for log in logs]  # type: ignore[attr-defined]
    assert a_chain(chain.sealed).at_timestamp(5) == chain.at_timestamp(5)


def test_a_chain_grows_at_its_end() -> None:
    facts = facts_of([(3, 5, 0), (2, 9, 1)])
    chain = a_chain(facts[:1])
    assert chain.at_timestamp(9) == 1
    chain.add(Log(segment=facts[1], is_closed=False))  # type: ignore[arg-type]
    assert chain.at_timestamp(9) == 1 == chain.at_offset(104)
    assert chain.log(1).segment is facts[1]
    assert chain.log(0) is chain.log(0)
    logs = [chain.log(0), chain.log(1)]
    chain.close()
    assert all(log.is_closed for log in logs)  # type: ignore[attr-defined]


NO_LIMIT = -1
NOW_MS = 1_000_000


def segments(*shapes: tuple[int, int]) -> list[SealedSegment]:
    """Segments of ten entries each, from (bytes, largest timestamp) pairs."""
    return [
        SealedSegment(number, 1, 0, 10 * (number - 1), 10 * number, size, timestamp, 0, (1,))
        for number, (size, timestamp) in enumerate(shapes, 1)
    ]


def gone(
    sealed: list[SealedSegment],
    now_ms: int,
    retention_ms: int,
    retention_bytes: int,
    open_size: int,
    log_start_offset: int,
    written_ms: int = NOW_MS,
) -> int | None:
    """`find_retention_start`, where every file was written at the same time."""
    written = AsyncMock(return_value=written_ms)
    config = LogConfig(retention_ms=retention_ms, retention_bytes=retention_bytes)
    return asyncio.run(find_retention_start(sealed, now_ms, config, open_size, log_start_offset, written))


def test_nothing_expires_without_limits() -> None:
    assert gone(segments((10, 0), (10, 0)), NOW_MS, NO_LIMIT, NO_LIMIT, 100, 0) is None
    assert gone([], NOW_MS, 0, 0, 100, 0) is None


def test_segments_expire_by_age_oldest_first() -> None:
    chain = segments((10, NOW_MS - 51), (10, NOW_MS - 51), (10, NOW_MS - 50), (10, NOW_MS - 99))
    assert gone(chain, NOW_MS, 50, NO_LIMIT, 0, 0) == 20
    assert gone(chain, NOW_MS, 49, NO_LIMIT, 0, 0) == 40
    assert gone(chain, NOW_MS, 51, NO_LIMIT, 0, 0) is None


def test_a_segment_without_timestamps_is_as_old_as_its_file() -> None:
    chain = segments((10, -1), (10, 0))
    assert gone(chain, NOW_MS, 50, NO_LIMIT, 0, 0, NOW_MS - 50) is None
    assert gone(chain, NOW_MS, 50, NO_LIMIT, 0, 0, NOW_MS - 51) == 20
    assert gone(chain, NOW_MS, NO_LIMIT, NO_LIMIT, 0, 0, 0) is None


def test_segments_expire_by_size_as_long_as_enough_is_left() -> None:
    chain = segments((10, 0), (10, 0), (10, 0))
    assert gone(chain, NOW_MS, NO_LIMIT, 26, 5, 0) is None
    assert gone(chain, NOW_MS, NO_LIMIT, 25, 5, 0) == 10
    assert gone(chain, NOW_MS, NO_LIMIT, 15, 5, 0) == 20
    assert gone(chain, NOW_MS, NO_LIMIT, 0, 5, 0) == 30


def test_age_and_size_work_together() -> None:
    chain = segments((10, NOW_MS - 99), (10, NOW_MS), (10, NOW_MS))
    assert gone(chain, NOW_MS, 50, 20, 0, 0) == 10
    assert gone(chain, NOW_MS, 50, 10, 0, 0) == 20


def test_a_segment_below_the_log_start_expires_regardless_of_limits() -> None:
    chain = segments((10, 0), (10, 0), (10, 0))
    assert gone(chain, NOW_MS, NO_LIMIT, NO_LIMIT, 0, 9) is None
    assert gone(chain, NOW_MS, NO_LIMIT, NO_LIMIT, 0, 10) == 10
    assert gone(chain, NOW_MS, NO_LIMIT, NO_LIMIT, 0, 29) == 29
    assert gone(chain, NOW_MS, NO_LIMIT, NO_LIMIT, 0, 30) == 30


@given(
    st.lists(st.tuples(st.integers(0, 50), st.integers(-1, 20)), max_size=20),
    st.integers(-1, 15),
    st.integers(-1, 200),
    st.integers(0, 50),
)
def test_one_pass_removes_every_expired_segment_and_no_other(
    shapes: list[tuple[int, int]], retention_ms: int, retention_bytes: int, open_size: int
) -> None:
    chain = segments(*shapes)
    start = gone(chain, 20, retention_ms, retention_bytes, open_size, 0)
    kept = [facts for facts in chain if start is None or facts.first_offset >= start]
    if retention_bytes >= 0:
        left = open_size + sum(facts.size_bytes for facts in kept)
        assert not kept or left - kept[0].size_bytes < retention_bytes, "the next one couldn't go"
    if retention_ms >= 0 and kept:
        assert not 0 <= kept[0].max_timestamp < 20 - retention_ms
    for place, facts in enumerate(chain[: len(chain) - len(kept)]):
        is_too_old = retention_ms >= 0 and 0 <= facts.max_timestamp < 20 - retention_ms
        is_excess = 0 <= retention_bytes <= open_size + sum(later.size_bytes for later in chain[place + 1 :])
        assert is_too_old or is_excess
    assert gone(kept, 20, retention_ms, retention_bytes, open_size, 0) is None, "once is enough"


def test_zero_is_a_retention_time_and_a_timestamp_like_any_other() -> None:
    assert gone(segments((10, NOW_MS - 1)), NOW_MS, 0, NO_LIMIT, 0, 0) == 10
    assert gone(segments((10, 0)), NOW_MS, 50, NO_LIMIT, 0, 0) == 10


def test_without_a_size_limit_even_the_smallest_segment_stays() -> None:
    assert gone(segments((0, 0), (1, 0)), NOW_MS, NO_LIMIT, NO_LIMIT, 0, 0) is None

"""The log in memory."""

from hypothesis import given
from hypothesis import strategies as st

from walrusmq.consensus.entry import Entry
from walrusmq.consensus.raft.log_view import LogView

steps = st.lists(st.sampled_from((0, 0, 0, 1, 2)), max_size=15)
"""How much each entry's term exceeds the previous one."""


def log_of(rises: list[int], prev_index: int = 0) -> LogView:
    """A log after ``prev_index``, whose terms start at 1 and grow by ``rises``."""
    entries, term = [], 1
    for offset, rise in enumerate(rises, 1):
        term += rise
        entries.append(Entry(prev_index + offset, term, b"x" * offset))
    return LogView(prev_index, min(prev_index, 1), entries)


@given(steps, steps, steps)
def test_conflict_hints_never_fall_below_the_common_prefix(
    shared: list[int], mine: list[int], theirs: list[int]
) -> None:
    ours, other = log_of(shared + mine), log_of(shared + theirs)
    common = 0
    while common < min(ours.last_index, other.last_index) and ours.term_at(common + 1) == other.term_at(common + 1):
        common += 1
    hint = other.common_index(ours.last_index, ours.last_term)
    assert hint >= common
    assert ours.common_index(hint, other.term_at(hint) or 0) >= common


@given(steps.filter(bool), st.integers(0, 200))
def test_a_piece_is_bounded_and_never_empty(rises: list[int], max_bytes: int) -> None:
    log = log_of(rises)
    for first in range(1, log.last_index + 1):
        piece = log.piece(first, max_bytes)
        assert [entry.index for entry in piece] == list(range(first, first + len(piece)))
        assert len(piece) == 1 or (piece and sum(len(entry.payload) for entry in piece) <= max_bytes)


@given(steps.filter(bool), st.data())
def test_compacting_keeps_later_entries(rises: list[int], data: st.DataObject) -> None:
    log, before = log_of(rises), log_of(rises)
    index = data.draw(st.integers(0, log.last_index))
    log.compact(index)
    assert (log.prev_index, log.prev_term) == (index, before.term_at(index))
    assert log.last_index == before.last_index
    assert [log.term_at(at) for at in range(index, log.last_index + 1)] == [
        before.term_at(at) for at in range(index, log.last_index + 1)
    ]
    assert index == 0 or log.term_at(index - 1) is None


def test_truncation_lowers_the_persisted_index() -> None:
    log = log_of([0, 0, 0])
    log.cut_from(2)
    assert (log.last_index, log.persisted_index) == (1, 1)
    log.append((Entry(2, 5, b""),))
    assert (log.last_index, log.last_term, log.persisted_index) == (2, 5, 1)


def test_nothing_counts_as_persisted_while_a_snapshot_is_being_installed() -> None:
    log = log_of([0, 0, 0])
    log.restart(7, 4)
    assert (log.prev_index, log.prev_term, log.last_index, log.persisted_index) == (7, 4, 7, 0)


def test_a_message_is_filled_to_its_last_byte() -> None:
    entries = (Entry(1, 1, b"ab"), Entry(2, 1, b"cd"), Entry(3, 1, b"e"))

    assert LogView(0, 0, entries).piece(1, 4) == entries[:2]


def test_indexes_keep_their_meaning_after_a_second_compaction() -> None:
    log = LogView(2, 1, [Entry(index, 1, b"") for index in range(3, 8)])

    log.compact(3)

    assert [entry.index for entry in log.entries(4, 5)] == [4, 5]
    assert log.last_index == 7
    assert log.common_index(7, 0) == 3

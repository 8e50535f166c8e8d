"""Which batches a position hides, and which offsets it reports around them."""

import pytest

from walrusmq.client import TopicPartition, Unreadable
from walrusmq.client.consumer.positions import Position
from walrusmq.client.metadata import NO_TOPIC_ID
from walrusmq.protocol.messages.fetch import AbortedTransaction
from walrusmq.protocol.records.batch import Producer, Record, encode_batch
from walrusmq.protocol.records.header import CONTROL, TRANSACTIONAL


def log_of(story: str, first: int = 0) -> bytes:
    """A batch for each character. A letter is a producer's record, its capital is a marker, and a dot has none."""
    batches = []
    for offset, letter in enumerate(story, first):
        flags = 0 if letter == "." else TRANSACTIONAL | (CONTROL if letter.isupper() else 0)
        batch = encode_batch(
            [Record(0, 0, b"key!", b"value!")], producer=Producer(ord(letter.lower()), 0, 0), flags=flags
        )
        batches.append(offset.to_bytes(8) + batch[8:])
    return b"".join(batches)


def position_with(log: bytes, aborted: list[tuple[str, int]], start: int = 0) -> Position:
    position = Position(TopicPartition("t", 0), NO_TOPIC_ID, start, 0)
    listed = [AbortedTransaction(producer_id=ord(letter), first_offset=offset) for letter, offset in aborted]
    position.buffer_batches(memoryview(log), listed)
    return position


def offsets_of(position: Position) -> list[int]:
    offsets = []
    while position.has_records:
        position.unpack()
        offsets += [record.offset for record in position.hand_out(1)]
    return offsets


@pytest.mark.parametrize(
    ("story", "aborted", "visible"),
    [
        ("aaA", [], [0, 1]),
        ("aaA", [("a", 0)], []),
        ("aAaAaA", [("a", 2)], [0, 4]),
        ("aAaAaA", [("a", 4), ("a", 0)], [2]),
        ("ab.aBbAB", [("b", 1)], [0, 2, 3, 5]),
        ("ab.aBbAB", [("b", 5), ("a", 0)], [1, 2]),
    ],
)
def test_markers_and_aborted_records_are_skipped(
    story: str, aborted: list[tuple[str, int]], visible: list[int]
) -> None:
    position = position_with(log_of(story), aborted)
    assert offsets_of(position) == visible
    assert position.next_offset == len(story)


def test_an_abort_that_began_before_the_fetch_counts() -> None:
    assert offsets_of(position_with(log_of("aAaA", 10), [("a", 3)], start=10)) == [12]


def test_the_position_passes_a_marker_with_the_last_record_but_a_commit_waits_for_that_record() -> None:
    position = position_with(log_of("aAbbB"), [("b", 2)])
    position.unpack()
    position.hand_out(1)
    assert (position.next_offset, position.committable) == (5, 0)


def test_aborted_records_take_no_room() -> None:
    position = position_with(log_of("a" * 100 + "A"), [("a", 0)])
    assert (position.buffered_bytes, position.hidden()) == (0, [(0, 101)])


def test_a_damaged_batch_is_never_taken_for_a_marker() -> None:
    log = bytearray(log_of("aaA"))
    log[22] |= CONTROL
    with pytest.raises(Unreadable, match="checksum"):
        offsets_of(position_with(bytes(log), []))

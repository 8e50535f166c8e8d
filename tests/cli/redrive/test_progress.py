"""Whatever runs of ``redrive`` follow each other, the cursor knows exactly which dead letters still wait."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from walrusmq.cli.redrive.progress import Choice, Progress, within
from walrusmq.client import Record, TopicPartition
from walrusmq.protocol.dead_letters import RedriveCursor

WHERE = TopicPartition("dlq", 0)
GROUPS = st.sampled_from([None, "a", 'b"'])
CHOICES = st.builds(Choice, GROUPS, st.frozensets(st.integers(0, 11), max_size=3))


def letter_of(offset, group):
    headers = (("dead-letter-topic", b"t"), *([("dead-letter-group", group.encode())] if group else []))
    return Record("dlq", 0, offset, 0, None, None, headers)


@given(st.lists(GROUPS, max_size=12), st.lists(st.tuples(CHOICES, st.integers(0, 12)), max_size=6))
def test_each_letter_is_taken_once_and_the_others_are_counted(groups, runs):
    letters = [letter_of(offset, group) for offset, group in enumerate(groups)]
    waiting = set(range(len(letters)))
    cursor = RedriveCursor()

    for choice, stop in [*runs, (Choice(), len(letters))]:
        progress = Progress(WHERE, cursor, len(letters), choice)
        for letter in letters[progress.start : min(stop, progress.end)]:
            assert progress.is_settled(letter) == (letter.offset not in waiting)
            if progress.is_settled(letter):
                progress.advance(letter)
            elif progress.is_due(letter):
                waiting.remove(letter.offset)
                progress.settle(letter, has_returned=True)
            else:
                progress.leave()

        cursor = RedriveCursor.of(cursor.offset, cursor.metadata())
        assert len(letters) - cursor.offset - cursor.settled_ahead == len(waiting)

    assert (waiting, cursor) == (set(), RedriveCursor(len(letters)))


@pytest.mark.parametrize(
    "metadata",
    [
        "",
        "walrusmq:cursor",
        "walrusmq:cursor[]",
        "walrusmq:cursor" + "[" * 3900,
        RedriveCursor(5, chosen={8}).metadata().replace("8", '"8"'),
        RedriveCursor(6, chosen={8}).metadata(),
    ],
    ids=lambda metadata: metadata[:60],
)
def test_metadata_of_others_or_for_another_offset_settles_nothing(metadata):
    assert RedriveCursor.of(5, metadata) == RedriveCursor(5, returned_from=5)


def test_a_cursor_follows_retention_and_begins_again_if_the_partition_has():
    cursor = RedriveCursor(2, {"a": 9}, settled_ahead=3)
    assert within(cursor, 4, 9) == RedriveCursor(4, {"a": 9}, settled_ahead=3, returned_from=4)
    assert within(cursor, 0, 8) == RedriveCursor()

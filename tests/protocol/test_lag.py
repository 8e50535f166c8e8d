"""The rules of a group's lag, against plain sets of offsets."""

from itertools import product

from walrusmq.protocol.lag import is_dropped, unread_span


def test_the_unread_offsets_are_those_from_the_commit_on_that_still_exist():
    for committed, start, end in product([None, *range(-1, 5)], range(4), range(4)):
        span = unread_span(committed, start=start, end=end)
        if committed in (None, -1) and start < end:
            assert span is None
        else:
            unread = [offset for offset in range(start, end) if offset >= committed]
            assert span == (end - len(unread), end)


def test_a_topic_is_dropped_only_if_the_members_are_known_to_read_others():
    assert [is_dropped("t", subscribed) for subscribed in ([], ["t", "u"], ["u"])] == [False, False, True]

import pytest

from walrusmq.broker.replication.progress import (
    CHUNK_BYTES,
    FRAME_BYTES,
    MAX_FRAMES,
    MAX_UNACKNOWLEDGED_BYTES,
    MIN_WINDOW_BYTES,
    SPEED_MEMORY_S,
    FollowerProgress,
)


def test_the_batches_of_all_segments_share_a_frame_with_one_chunk_each() -> None:
    progress = FollowerProgress[str, int]()
    for segment, position in (("a", 0), ("b", 50), ("a", 2)):
        progress.add(segment, position, b"xx", position + 2)
    frame = progress.next_frame(0.0)
    assert [(chunk.segment, chunk.position, chunk.size_bytes, chunk.end) for chunk in frame.chunks] == [
        ("a", 0, 4, 4),
        ("b", 50, 2, 52),
    ]
    assert not progress.may_send


def test_a_chunk_that_was_sent_never_grows() -> None:
    progress = FollowerProgress[str, int]()
    progress.add("a", 0, b"x", 1)
    sent = progress.next_frame(0.0)
    progress.add("a", 1, b"y", 2)
    assert (sent.chunks[0].end, progress.next_frame(0.0).chunks[0].position) == (1, 1)


def test_frames_are_limited_in_size_and_number_but_a_large_batch_travels() -> None:
    progress = FollowerProgress[str, int]()
    progress.add("a", 0, bytes(3 * FRAME_BYTES), 0)
    for number in range(100):
        progress.add("a", number, bytes(CHUNK_BYTES), number)
    frames = []
    while progress.may_send:
        frames.append(progress.next_frame(0.0))
    assert [frame.size_bytes for frame in frames] == [3 * FRAME_BYTES] + [FRAME_BYTES] * (MAX_FRAMES - 1)
    assert progress.record_answer(frames[3], 4.0)
    assert progress.may_send


def test_the_lag_is_that_of_the_oldest_unanswered_frame() -> None:
    progress = FollowerProgress[str, int]()
    frames = []
    for now_s in (1.0, 2.0, 3.0):
        progress.add("a", 0, b"x", 0)
        frames.append(progress.next_frame(now_s))
    progress.record_answer(frames[1], 4.0)
    assert progress.lag_s(5.0) == 4.0
    progress.record_answer(frames[0], 4.0)
    assert progress.lag_s(5.0) == 2.0


def test_giving_up_names_every_segment_with_bytes_and_ignores_late_answers() -> None:
    progress = FollowerProgress[str, int]()
    progress.add("sent", 0, bytes(MAX_UNACKNOWLEDGED_BYTES), 0)
    frame = progress.next_frame(0.0)
    progress.add("waiting", 0, b"x", 0)
    assert progress.is_full
    assert progress.give_up() == ["sent", "waiting"]
    assert not progress.record_answer(frame, 4.0)
    assert (progress.unacknowledged_bytes, progress.lag_s(9.0)) == (0, 0.0)


def test_only_the_oldest_frames_answer_or_bytes_count_as_progress() -> None:
    progress = FollowerProgress[str, int]()
    frames = []
    for written_bytes in (100, 200, 300, 400):
        progress.add("a", 0, bytes(100), 0)
        frames.append(progress.next_frame(0.0))
        frames[-1].written_bytes = written_bytes

    progress.record_answer(frames[0], 1.0)
    progress.record_answer(frames[2], 2.0)
    assert progress.stalled_s(3.0) == 2.0

    for now_s, delivered_bytes in ((3.0, 110), (4.0, 150), (5.0, 150), (6.0, 310), (7.0, 390)):
        progress.record_delivery(delivered_bytes, now_s)
    assert progress.stalled_s(8.0) == 4.0


def test_a_quiet_segment_overtakes_backlogs_and_each_segment_keeps_its_order() -> None:
    progress = FollowerProgress[int, int]()
    for segment in range(20):
        for position, size_bytes in enumerate((CHUNK_BYTES, 1, CHUNK_BYTES)):
            progress.add(segment, position, bytes(size_bytes), 0)
    sent = progress.next_frame(0.0).chunks

    while progress.may_send:
        progress.add(-1, len(sent), b"quiet", 0)
        frame = progress.next_frame(0.0)
        progress.record_answer(frame, 0.0)
        sent += frame.chunks
        assert -1 in [chunk.segment for chunk in frame.chunks]

    for segment in range(20):
        assert [chunk.position for chunk in sent if chunk.segment == segment] == [0, 1, 2]


def acknowledging(bytes_per_s: int, busy_share: float = 1) -> FollowerProgress[str, int]:
    """A follower that has had this speed for half a minute, in the share of the time in which it had work."""
    progress = FollowerProgress[str, int]()
    for tick in range(3000):
        if tick % round(1 / busy_share):
            progress.measure(0.01)
        else:
            progress.add("a", 0, bytes(bytes_per_s // 100), 0)
            progress.measure(0.01)
            progress.record_answer(progress.next_frame(0.0), 0.0)
    return progress


@pytest.mark.parametrize("busy_share", [1, 0.25])
@pytest.mark.parametrize(("bytes_per_s", "window_bytes"), [(1000, MIN_WINDOW_BYTES), (4_000_000, 1_000_000)])
def test_the_speed_counts_only_the_time_with_work_and_sets_the_window(bytes_per_s, window_bytes, busy_share) -> None:
    progress = acknowledging(bytes_per_s, busy_share)
    assert (progress.speed, progress.window_bytes) == pytest.approx((bytes_per_s, window_bytes))

    progress.add("a", 0, b"x", 0)
    progress.measure(SPEED_MEMORY_S)
    assert progress.speed < bytes_per_s / 3


@pytest.mark.parametrize(
    ("peers_speed", "backlog_bytes", "sent_s", "outpaced_from_s"),
    [(8500, 100, 0, 2), (8300, 100, 0, None), (8500, 2200, 9, 2), (8500, 2000, 9, None), (8300, 2200, 9, None)],
)
def test_a_much_slower_follower_is_outpaced_once_it_has_been_behind_for_the_limit(
    peers_speed, backlog_bytes, sent_s, outpaced_from_s
) -> None:
    """The frame in flight may be about to be answered, so the follower's speed may be 1,050."""
    progress = acknowledging(1000)
    progress.add("a", 0, bytes(100), 0)
    progress.next_frame(sent_s)
    progress.add("a", 0, bytes(backlog_bytes - 100), 0)
    outpaced_s = [now_s for now_s in (0, 1, 1.9, 2, 3) if progress.is_outpaced(peers_speed, now_s, 2)]
    assert min(outpaced_s, default=None) == outpaced_from_s


def test_a_quiet_segment_has_room_until_the_follower_is_twice_as_far_behind() -> None:
    progress = FollowerProgress[str, int]()
    batch = bytes(MAX_UNACKNOWLEDGED_BYTES)
    seen = []
    for added in (batch, b"x", memoryview(batch)[1:], b"x"):
        progress.add("a", 0, added, 0)
        seen.append((progress.is_full, progress.has_room_for(65_535), progress.has_room_for(65_536)))
    assert seen == [(False, True, False), (True, True, False), (True, True, False), (True, False, False)]

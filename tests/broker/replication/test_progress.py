from __future__ import annotations

from walrusmq.broker.replication.progress import (
    CHUNK_BYTES,
    FRAME_BYTES,
    MAX_FRAMES,
    MAX_UNACKNOWLEDGED_BYTES,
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

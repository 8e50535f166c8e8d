"""Merging several Readies into one sync, and which messages may be sent after it."""

from walrusmq.consensus.entry import Entry
from walrusmq.consensus.persistence import gather
from walrusmq.consensus.raft.types import AppendResponse, HardState, Ready, Snapshot, VoteResponse


def promise(term: int, index: int) -> AppendResponse:
    """A follower's acknowledgement that it has synced up to ``index``."""
    return AppendResponse(sender=2, to=1, term=term, is_success=True, index=index, last_index=index, round=1)


def ready(
    *entries: Entry,
    hard_state: HardState | None = None,
    snapshot: Snapshot | None = None,
    says: tuple[AppendResponse | VoteResponse, ...] = (),
) -> Ready:
    """A Ready with these entries. ``says`` are the messages to send after the sync."""
    return Ready(
        messages=(), hard_state=hard_state, snapshot=snapshot, entries=entries, messages_after=says, committed=(),
        reads=(),
    )  # fmt: skip


def test_consecutive_entries_keep_all_their_acknowledgements() -> None:
    gathered = gather(
        [ready(Entry(1, 1, b"a"), says=(promise(1, 1),)), ready(Entry(2, 1, b"b"), says=(promise(1, 2),))]
    )
    assert [entry.index for entry in gathered.entries] == [1, 2]
    assert gathered.messages == [promise(1, 1), promise(1, 2)]


def test_entries_replaced_before_the_sync_are_not_acknowledged() -> None:
    vote = VoteResponse(sender=2, to=3, term=2, is_pre=False, is_granted=True)
    first = ready(Entry(1, 1, b"a"), Entry(2, 1, b"b"), says=(promise(1, 1), promise(1, 2)))
    second = ready(Entry(2, 2, b"c"), hard_state=HardState(2, 3), says=(vote, promise(2, 2)))
    gathered = gather([first, second])
    assert [(entry.index, entry.term) for entry in gathered.entries] == [(1, 1), (2, 2)]
    assert gathered.messages == [promise(1, 1), vote, promise(2, 2)]


def test_synced_entries_replaced_in_the_same_round_are_not_acknowledged() -> None:
    gathered = gather([ready(says=(promise(1, 5),)), ready(Entry(4, 2, b"c"), says=(promise(2, 4),))])
    assert gathered.messages == [promise(2, 4)]


def test_entries_replaced_by_a_snapshot_are_not_acknowledged() -> None:
    snapshot = Snapshot(9, 2, b"image")
    gathered = gather([ready(Entry(2, 1, b"b"), says=(promise(1, 2),)), ready(snapshot=snapshot)])
    assert (gathered.entries, gathered.messages, gathered.snapshot) == ([], [], snapshot)


def test_a_failed_write_is_merged_ahead_of_newer_work() -> None:
    refused = gather([ready(Entry(1, 1, b"a"), hard_state=HardState(2, 3), says=(promise(1, 1),))])
    gathered = gather([ready(Entry(1, 2, b"b"), says=(promise(2, 1),))], refused)
    assert [(entry.index, entry.term) for entry in gathered.entries] == [(1, 2)]
    assert gathered.messages == [promise(2, 1)]
    assert gathered.hard_state == HardState(2, 3)

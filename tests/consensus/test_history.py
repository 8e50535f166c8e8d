"""A member notices each log that lacks one of its committed entries, and no other."""

from hypothesis import given
from hypothesis import strategies as st
from support.disks.lossy_disk import LossyDisk

from walrusmq.consensus.entry import KIND_NOOP, Entry
from walrusmq.consensus.history import MAX_TERMS, History, HistoryFile, TermRange, decode_ranges, encode_ranges
from walrusmq.consensus.raft.log_view import LogView

FOLDER = "/data/metadata"
TERMS = st.lists(st.tuples(st.integers(1, 2), st.integers(0, 3)), max_size=3)
"""For each leader: how far it raises the term, and how many commands it adds."""


def continued(log: list[Entry], terms: list[tuple[int, int]], leader_id: bytes) -> list[Entry]:
    log = list(log)
    for step, commands in terms:
        term = (log[-1].term if log else 0) + step
        log.append(Entry(len(log) + 1, term, leader_id, KIND_NOOP))
        log += [Entry(len(log) + number + 1, term, leader_id) for number in range(commands)]
    return log


def history_of(entries: list[Entry]) -> History:
    history = History()
    history.add_entries(entries)
    return history


@given(TERMS, TERMS, TERMS, st.integers(0, 12), st.integers(0, 24))
def test_a_leader_is_refused_exactly_if_it_lacks_a_committed_entry(shared, own, others, parted_at, commit):
    common = continued([], shared, b"both")
    mine, leaders = continued(common, own, b"mine"), continued(common[:parted_at], [*others, (1, 0)], b"lead")
    while mine and leaders[-1].term < mine[-1].term:
        leaders = continued(leaders, [(1, 0)], b"lead")
    compacted = LogView(len(leaders), leaders[-1].term)
    ranges = decode_ranges(encode_ranges(history_of(leaders).ranges_with(compacted)))
    committed = mine[:commit]
    assert history_of(committed).is_contradicted_by(ranges) == (leaders[: len(committed)] != committed)
    if any(a.term == b.term and a != b for a, b in zip(mine, leaders, strict=False)):
        assert history_of(committed).has_diverged(LogView(0, 0, mine), ranges)


def test_a_term_whose_leader_gave_no_id_matches_any_leader():
    assert not TermRange(2, 5, 9).contradicts(TermRange(2, 5, 7, b"lead"))


def test_the_file_keeps_the_latest_terms_through_a_power_loss_unless_the_log_is_older_or_a_copy():
    entries = continued([], [(1, 1)] * (MAX_TERMS + 5), b"mine")
    history, log, older = history_of(entries), LogView(0, 0, entries), LogView(0, 0, entries[:-1])
    for found, is_copy, is_kept in (
        (log, False, True),
        (log, True, False),
        (older, False, False),
    ):
        disk = LossyDisk()
        disk.mkdir(FOLDER)
        HistoryFile(FOLDER, disk).save(history.unsaved.values(), syncs=True)
        disk.crash()
        assert HistoryFile(FOLDER, disk).load(found, is_copy).latest == (history.latest if is_kept else None)
        assert disk.size_of(f"{FOLDER}/history") == (MAX_TERMS * 32 if is_kept else None)


def test_a_snapshot_proves_only_the_leaders_ranges_up_to_its_own_end():
    def learned(*ranges):
        history = History()
        history.add_snapshot(9, 3, ranges)
        return sorted(history.unsaved.values())

    earlier = TermRange(1, 1, 4, b"them")
    assert learned(earlier, TermRange(3, 9, 12, b"lead")) == [earlier, TermRange(3, 9, 9, b"lead")]
    for beyond in TermRange(2, 10, 12), TermRange(4, 9, 12), TermRange(0, 0, 0):
        assert learned(beyond) == [TermRange(3, 9, 9)]


def test_known_entries_change_nothing_and_an_earlier_term_is_not_the_latest():
    known = TermRange(2, 5, 9, b"mine")
    history = History([known])

    history.add(TermRange(2, 6, 7, b"else"))
    assert history.unsaved == {}

    history.add(TermRange(1, 1, 4))
    assert (history.latest, list(history.unsaved)) == (known, [1])


def test_a_damaged_slot_is_skipped_and_the_logs_snapshot_counts_as_committed():
    disk = LossyDisk()
    disk.mkdir(FOLDER)
    file = HistoryFile(FOLDER, disk)
    file.save([TermRange(1, 1, 4, b"mine"), TermRange(2, 5, 6, b"next")], syncs=False)
    disk.names[file.path].cached[-5] ^= 1

    log = LogView(9, 3)
    assert file.load(log, is_copy=False).ranges_with(log) == [TermRange(1, 1, 4, b"mine"), TermRange(3, 9, 9)]


def test_a_message_may_bring_only_whole_ranges_and_only_so_many():
    ranges = [TermRange(term, term, term) for term in range(MAX_TERMS + 1)]

    assert decode_ranges(encode_ranges(ranges)) == ranges[:-1]
    assert decode_ranges(encode_ranges(ranges[:2])[:-1]) == ranges[:1]

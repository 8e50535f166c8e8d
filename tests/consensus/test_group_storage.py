"""The folder as a whole: interrupted first starts, crashes and missing files."""

from collections.abc import Callable, Iterator

import pytest
from support.disks.lossy_disk import LossyDisk, PowerLoss

from walrusmq.consensus.entry import Entry
from walrusmq.consensus.errors import MetadataDamaged
from walrusmq.consensus.group_storage import FIRST_TERM, GroupStorage
from walrusmq.consensus.log_file import file_name
from walrusmq.consensus.raft.types import NO_SNAPSHOT, HardState, Snapshot
from walrusmq.consensus.storage import FILE_NAME, save_hard_state
from walrusmq.runtime.disk.files import OsFiles

FOLDER = "/data/metadata"
HARD_STATE = f"{FOLDER}/{FILE_NAME}"
FIRST_LOG_FILE = f"{FOLDER}/{file_name(1)}"


def opened(disk: LossyDisk) -> GroupStorage:
    storage = GroupStorage(FOLDER, disk, log_file_bytes=200)
    storage.open()
    return storage


def test_a_new_folder_is_empty_and_in_term_one() -> None:
    found = GroupStorage(FOLDER, LossyDisk()).open()
    assert (found.hard_state, found.snapshot, found.entries) == (HardState(FIRST_TERM), NO_SNAPSHOT, [])


@pytest.mark.parametrize("ending", ["kill", "crash"])
@pytest.mark.parametrize("seed", range(10))
def test_a_first_start_interrupted_at_any_call_can_be_repeated(seed: int, ending: str) -> None:
    number = 0
    while True:
        disk = LossyDisk(seed)
        calls = iter(range(number))

        def before_call(name: str, calls: object = calls) -> None:
            if next(calls, None) is None:  # type: ignore[call-overload]
                raise PowerLoss

        disk.before_call = before_call
        try:
            opened(disk)
        except PowerLoss:
            getattr(disk, ending)()
            storage = opened(disk)
            storage.log.append([Entry(1, 1, b"one")])
            disk.crash()
            assert GroupStorage(FOLDER, disk).open().entries == [Entry(1, 1, b"one")]
            number += 1
            continue
        assert number > 12, "every call was tried"
        return


def test_a_log_without_its_hard_state_is_refused() -> None:
    disk = LossyDisk()
    opened(disk).log.append([Entry(1, 1, b"one")])
    disk.unlink(HARD_STATE)
    with pytest.raises(MetadataDamaged, match=f"{HARD_STATE}: it is missing, though the log beside it has been used"):
        opened(disk)


def test_a_hard_state_without_its_log_is_refused() -> None:
    disk = LossyDisk()
    opened(disk)
    disk.unlink(FIRST_LOG_FILE)
    with pytest.raises(MetadataDamaged, match="entries from 1 on are missing"):
        opened(disk)


def test_a_hard_state_that_is_older_than_the_log_is_refused() -> None:
    disk = LossyDisk()
    opened(disk).log.append([Entry(1, 5, b"one")])
    with pytest.raises(MetadataDamaged, match="says term 1, and the log has entries of 5"):
        opened(disk)
    save_hard_state(FOLDER, disk, HardState(5))
    assert opened(disk).log.last_term == 5


def test_a_damaged_snapshot_falls_back_to_the_older_one_and_the_log() -> None:
    disk = LossyDisk()
    storage = opened(disk)
    written = [Entry(index, 1, b"%d" % index * 20) for index in range(1, 31)]
    for entry in written:
        storage.log.append([entry])
        if entry.index % 10 == 0:
            storage.snapshots.save(Snapshot(entry.index, 1, b"state"))
            storage.log.purge(storage.snapshots.remove_old())
    assert FIRST_LOG_FILE not in disk.names
    disk.names[f"{FOLDER}/{30:020d}.snapshot"].cached[-1] ^= 1
    found = GroupStorage(FOLDER, disk).open()
    assert found.snapshot.last_index == 20
    assert found.entries == written[20:]


def test_nothing_stays_open_after_close_or_a_refusal() -> None:
    disk = LossyDisk()
    storage = opened(disk)
    storage.close()
    assert not disk.open_files
    disk.names[HARD_STATE].cached[0] ^= 1
    refused = GroupStorage(FOLDER, disk)
    with pytest.raises(MetadataDamaged):
        refused.open()
    refused.close()
    assert not disk.open_files


def entries(first: int, last: int, term: int) -> list[Entry]:
    return [Entry(index, term, b"%d of %d" % (index, term) * 5) for index in range(first, last + 1)]


def test_a_suffix_is_replaced_across_files_and_never_comes_back() -> None:
    disk = LossyDisk()
    storage = opened(disk)
    for index in range(1, 31):
        storage.persist(None, None, entries(index, index, 1), 1)
    storage.persist(HardState(3), None, entries(12, 14, 3), 1)
    disk.crash()
    found = GroupStorage(FOLDER, disk, log_file_bytes=200).open()
    assert found.hard_state == HardState(3)
    assert found.entries == entries(1, 11, 1) + entries(12, 14, 3)
    storage = opened(disk)
    storage.persist(HardState(4), None, entries(1, 2, 4), 0)
    storage.persist(None, None, entries(3, 40, 4), 4)
    disk.crash()
    assert GroupStorage(FOLDER, disk, log_file_bytes=200).open().entries == entries(1, 40, 4)


type Act = Callable[[GroupStorage], None]


def each_call(seed: int, prepare: Act, act: Act) -> Iterator[LossyDisk]:
    """The disk after the power was lost at each of the calls that ``act`` makes, and after all of them."""
    number = 0
    while True:
        disk = LossyDisk(seed)
        storage = opened(disk)
        prepare(storage)
        calls = iter(range(number))

        def before_call(name: str, calls: Iterator[int] = calls) -> None:
            if next(calls, None) is None:
                raise PowerLoss

        disk.before_call = before_call
        is_done = True
        try:
            act(storage)
        except PowerLoss:
            is_done = False
        disk.before_call = lambda name: None
        disk.crash()
        yield disk
        if is_done:
            return
        number += 1


@pytest.mark.parametrize("seed", range(8))
@pytest.mark.parametrize("first", [1, 5, 17, 20])
def test_a_crash_while_a_suffix_is_replaced_leaves_no_mixture(seed: int, first: int) -> None:
    old, new = entries(1, 20, 1), entries(first, first + 2, 2)

    def prepare(storage: GroupStorage) -> None:
        for entry in old:
            storage.persist(None, None, [entry], 1)

    def act(storage: GroupStorage) -> None:
        storage.persist(HardState(2), None, new, 1 if first > 1 else 0)

    outcomes = [GroupStorage(FOLDER, disk, log_file_bytes=200).open().entries for disk in each_call(seed, prepare, act)]
    whole = old[: first - 1] + new
    for found in outcomes:
        is_old = found == old[: len(found)] and len(found) >= first - 1
        is_new = found == whole[: len(found)] and len(found) >= first - 1
        assert is_old or is_new, f"{found} is neither"
    assert outcomes[-1] == whole


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
@pytest.mark.parametrize(("last_index", "last_term"), [(50, 3), (10, 3), (20, 2)])
def test_a_crash_while_a_snapshot_is_installed_leaves_the_old_state_or_the_new(
    seed: int, last_index: int, last_term: int
) -> None:
    old = entries(1, 20, 1)
    snapshot = Snapshot(last_index, last_term, b"the state", b"the members")

    def prepare(storage: GroupStorage) -> None:
        for entry in old:
            storage.persist(None, None, [entry], 1)

    def act(storage: GroupStorage) -> None:
        storage.persist(HardState(4), snapshot, [], 0)

    outcomes = []
    for disk in each_call(seed, prepare, act):
        storage = GroupStorage(FOLDER, disk, log_file_bytes=200)
        found = storage.open()
        outcomes.append((found.snapshot, found.entries))
        following = (found.snapshot.last_index or 20) + 1
        storage.persist(HardState(4), None, entries(following, following, 4), found.snapshot.last_term or 1)
        disk.crash()
        again = GroupStorage(FOLDER, disk, log_file_bytes=200).open()
        assert again.entries == found.entries + entries(following, following, 4)
    assert all(outcome in ((NO_SNAPSHOT, old), (snapshot, [])) for outcome in outcomes)
    assert outcomes[0] == (NO_SNAPSHOT, old)
    assert outcomes[-1] == (snapshot, [])


def test_entries_after_an_installed_snapshot_survive_a_crash() -> None:
    disk = LossyDisk()
    storage = opened(disk)
    storage.persist(HardState(3), Snapshot(50, 2, b"state", b"members"), [], 0)
    storage.persist(None, None, entries(51, 70, 3), 2)
    disk.crash()
    for _ in range(2):
        found = GroupStorage(FOLDER, disk, log_file_bytes=200).open()
        assert (found.snapshot.last_index, found.entries) == (50, entries(51, 70, 3))


def test_a_joining_nodes_folder_begins_in_term_zero() -> None:
    disk = LossyDisk()
    assert GroupStorage(FOLDER, disk, first_term=0).open().hard_state == HardState(0)
    assert GroupStorage(FOLDER, disk).open().hard_state == HardState(0), "once begun, it stays as it is"


def marked(tmp_path, **how):
    return GroupStorage(str(tmp_path / "metadata"), OsFiles(), mark_path=str(tmp_path / "mark"), **how)


def test_an_older_vote_is_noticed_and_the_newer_one_outlives_the_folder(tmp_path):
    storage = marked(tmp_path)
    storage.open()
    older = (tmp_path / "metadata" / "hard_state").read_bytes()
    storage.persist(HardState(7, 3), None, [Entry(1, 1, b"entry")], 0)
    storage.close()
    (tmp_path / "metadata" / "hard_state").write_bytes(older)
    with pytest.raises(MetadataDamaged, match="older than the term or the vote"):
        marked(tmp_path).has_entries()
    marked(tmp_path).set_aside()
    storage = marked(tmp_path, first_term=0)
    assert storage.open()[::2] == (HardState(7, 3), [])
    storage.close()


def test_a_log_that_a_leader_has_shortened_is_no_loss(tmp_path):
    storage = marked(tmp_path)
    storage.open()
    storage.persist(None, None, [Entry(index, 1, b"old") for index in (1, 2, 3)], 0)
    storage.log.replace = lambda *arguments, replace=storage.log.replace: replace(*arguments) or 1 / 0
    with pytest.raises(ZeroDivisionError):  # a crash before the mark is written
        storage.persist(HardState(2), None, [Entry(2, 2, b"new")], 1)
    storage.close()
    assert marked(tmp_path).has_entries()

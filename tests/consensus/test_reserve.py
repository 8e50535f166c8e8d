"""The metadata log keeps working on a full disk for as long as its reserve lasts."""

import pytest
from support.disks.lossy_disk import LossyDisk

from walrusmq.consensus.entry import ENTRY_HEADER_BYTES, Entry
from walrusmq.consensus.errors import EntriesRefused
from walrusmq.consensus.group_storage import GroupStorage
from walrusmq.consensus.raft.types import HardState, Snapshot
from walrusmq.consensus.reserve import BLOCK_BYTES, RESERVE_BYTES

FOLDER = "/data/metadata"
BLOCKS = RESERVE_BYTES // BLOCK_BYTES


def append(storage: GroupStorage, blocks: int = 1) -> None:
    entry = Entry(index=storage.log.last_index + 1, term=1, payload=bytes(blocks * BLOCK_BYTES - ENTRY_HEADER_BYTES))
    storage.persist(None, None, [entry], 1)


def on_a_full_disk() -> tuple[GroupStorage, LossyDisk]:
    disk = LossyDisk()
    storage = GroupStorage(FOLDER, disk)
    storage.open()
    append(storage)
    disk.free_space = 0
    return storage, disk


def test_the_reserve_runs_out_and_is_refilled_once_there_is_space() -> None:
    storage, disk = on_a_full_disk()
    for _ in range(2):
        for _ in range(BLOCKS):
            disk.free_space = 0
            append(storage)
        with pytest.raises(EntriesRefused):
            append(storage)
        disk.free_space = None
        append(storage)
    disk.crash()
    assert len(GroupStorage(FOLDER, disk).open().entries) == 2 * BLOCKS + 3


def test_an_entry_that_cannot_fit_leaves_the_reserve_to_others() -> None:
    storage, _ = on_a_full_disk()
    with pytest.raises(EntriesRefused):
        append(storage, BLOCKS + 1)
    append(storage, BLOCKS)


def test_more_is_released_if_another_writer_takes_the_space_first() -> None:
    storage, disk = on_a_full_disk()
    taken: list[int] = []

    def take_space(_: str) -> None:
        if disk.free_space and len(taken) < 3:
            taken.append(disk.free_space)
            disk.free_space = 0

    disk.before_call = take_space
    append(storage)
    assert (storage.log.last_index, taken) == (2, [BLOCK_BYTES] * 3)


def test_elections_on_a_full_disk_replace_entries_and_install_a_snapshot_beyond_the_first_reserve() -> None:
    storage, disk = on_a_full_disk()
    disk.free_space = None
    storage.reserve.grow(RESERVE_BYTES)
    for hard_state, snapshot, entries in (
        (HardState(2, 3), None, []),
        (None, None, [Entry(1, 2, b"in place of the first")]),
        (HardState(3), Snapshot(9, 3, bytes(2 * RESERVE_BYTES)), []),
    ):
        disk.free_space = 0
        storage.persist(hard_state, snapshot, entries, 0)
    disk.crash()
    disk.free_space = 0
    recovered = GroupStorage(FOLDER, disk).open()
    assert (recovered.hard_state.term, recovered.snapshot.last_index) == (3, 9)


def test_the_nodes_own_snapshot_waits_for_space_and_leaves_the_reserve_alone() -> None:
    storage, disk = on_a_full_disk()
    with pytest.raises(OSError, match="space"):
        storage.snapshots.save(Snapshot(1, 1, b"state"))
    assert disk.size_of(f"{FOLDER}/reserve") == RESERVE_BYTES


@pytest.mark.parametrize("seed", range(5))
def test_the_reserve_survives_a_power_loss(seed: int) -> None:
    disk = LossyDisk(seed)
    storage = GroupStorage(FOLDER, disk)
    storage.open()
    append(storage)
    disk.crash()
    disk.free_space = 0
    storage = GroupStorage(FOLDER, disk)
    storage.open()
    append(storage, BLOCKS)
    assert storage.log.last_index == 2


def test_a_release_during_a_fill_leaves_no_hole(monkeypatch: pytest.MonkeyPatch) -> None:
    storage, disk = on_a_full_disk()
    disk.free_space = None
    storage.reserve.release(BLOCK_BYTES)
    size = disk.size

    def release_after_first_look(fd: int) -> int:
        found = size(fd)
        monkeypatch.undo()
        storage.reserve.release(BLOCK_BYTES)
        return found

    monkeypatch.setattr(disk, "size", release_after_first_look)
    storage.reserve.fill()

    content = disk.pread(disk.open(f"{FOLDER}/reserve"), RESERVE_BYTES, 0)
    assert len(content) == RESERVE_BYTES
    assert bytes(BLOCK_BYTES) not in content


@pytest.mark.parametrize(
    ("free_blocks", "written_blocks", "percent"), [(1, 0, 0), (1, 1, 0), (1, 9, 25), (0, BLOCKS, 100), (999, 9, 0)]
)
def test_a_write_takes_from_the_reserve_only_what_the_disk_lacks(free_blocks, written_blocks, percent) -> None:
    storage, disk = on_a_full_disk()
    disk.free_bytes = lambda path: free_blocks * BLOCK_BYTES

    assert storage.reserve.percent_used_by(written_blocks * BLOCK_BYTES) == percent


def test_a_new_term_on_a_full_disk_gives_back_what_it_has_drawn_and_no_other_refills_the_reserve() -> None:
    storage, disk = on_a_full_disk()
    path = f"{FOLDER}/reserve"
    disk.before_call = lambda name: setattr(disk, "free_space", None) if name == "replace" else None

    storage.persist(HardState(2), None, [], 0)
    assert disk.size_of(path) == RESERVE_BYTES

    assert storage.reserve.release(1)
    storage.persist(HardState(3), None, [], 0)
    assert disk.size_of(path) == RESERVE_BYTES - BLOCK_BYTES

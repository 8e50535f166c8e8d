"""The folder of a partition: its name, its files' names, and what may be removed from it."""

from itertools import product
from pathlib import Path
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.consensus.journal import fail, heal
from support.disks.lossy_disk import LossyDisk
from support.seeds import seeds
from support.segments.histories import a_folder, after_power_loss, contents
from support.segments.segment_stores import TOPIC_ID

from walrusmq.runtime.disk.files import OsFiles
from walrusmq.runtime.disk.whole_files import UNFINISHED, write_durably, write_whole
from walrusmq.segments.log.partition_folder import (
    CHECKPOINT,
    GAPS,
    INDEX,
    LOG,
    OF_A_LOG,
    OF_A_SEGMENT,
    PRODUCERS,
    TIMES,
    TOPIC_NAME_FILE,
    PartitionFolder,
    folder_name,
    parse_folder_name,
)
from walrusmq.segments.log.producer_files import write_producers
from walrusmq.segments.log.set_aside import SET_ASIDE
from walrusmq.segments.segment import EpochSpan, SealedSegment

SEGMENT_IDS = range(1, 6)
GENERATIONS = (0, 1, 12)
OTHER_PARENT = "/data/other"


@given(st.binary(min_size=16, max_size=16), st.integers(0, 2**31 - 1))
def test_a_folder_name_encodes_the_topic_id_and_partition(topic_id: bytes, index: int) -> None:
    assert parse_folder_name(folder_name(topic_id, index)) == (topic_id, index)


@pytest.mark.parametrize(
    "name", ["", "topic", "-1", "abcd-0", f"{bytes(16).hex()}", f"{bytes(16).hex()}-", f"{bytes(16).hex()}-01"]
)
def test_other_names_are_not_recognised(name: str) -> None:
    assert parse_folder_name(name) is None


@given(st.text(max_size=40))
def test_parsing_any_name_never_raises(name: str) -> None:
    key = parse_folder_name(name)
    assert key is None or folder_name(*key) == name


def test_a_power_loss_never_makes_a_new_log_look_deleted() -> None:
    outcomes = set()
    for seed in range(40):
        disk = LossyDisk(seed)
        folder = PartitionFolder(disk, "/topics", "t", TOPIC_ID, 0)
        write_producers(disk, folder, 2, 10, [])
        disk.crash()
        outcomes.add((folder.had_log(2), disk.exists(folder.file(2, LOG))))
    assert (True, True) in outcomes
    assert (True, False) not in outcomes


def test_a_segments_files_are_removed_together_and_missing_ones_are_ignored(tmp_path: Path) -> None:
    folder = PartitionFolder(OsFiles(), str(tmp_path), "t", TOPIC_ID, 0)
    assert not folder.is_made
    log_path = folder.file(1, LOG)
    assert not folder.had_log(1)
    assert folder.create(log_path) == (folder.path, str(tmp_path)), "both have new names in them"
    assert folder.had_log(1)
    assert folder.is_made
    for segment_id in (1, 2):
        for suffix in (LOG, PRODUCERS):
            Path(folder.file(segment_id, suffix)).touch()
        Path(folder.file(segment_id, LOG, generation=2)).touch()
    folder.remove_segments([(1, 2), (7, 0)])
    left = sorted(path.name for path in Path(folder.path).iterdir())
    assert left == ["0000000001.log", "0000000002-2.log", "0000000002.log", "0000000002.producers", "topic"]
    folder.is_durable = True
    assert folder.create(log_path) == (folder.path,)


def test_only_the_current_generation_of_a_sealed_segment_is_kept(tmp_path: Path) -> None:
    folder = PartitionFolder(OsFiles(), str(tmp_path), "t", TOPIC_ID, 0)
    folder.create(folder.file(1, LOG))
    for generation in (0, 1, 2, 3):
        for suffix in (LOG, INDEX, TIMES):
            Path(folder.file(1, suffix, generation)).touch()
            Path(folder.file(2, suffix, generation)).touch()
    for segment_id in (1, 2):
        Path(folder.file(segment_id, PRODUCERS)).touch()
    Path(folder.path, "cleaned").touch()
    folder.remove_leftovers([SealedSegment(1, 1, 0, 0, 1, 0, -1, -1, (1,), generation=2)], 2)
    left = sorted(path.name for path in Path(folder.path).iterdir())
    assert left == [
        "0000000001-2.index", "0000000001-2.log", "0000000001-2.times", "0000000001.producers",
        "0000000002.index", "0000000002.log", "0000000002.producers", "0000000002.times", "cleaned", "topic",
    ]  # fmt: skip


class Model:
    """A folder with random files, and what it must hold. A file's key is its segment, suffix and generation."""

    def __init__(self, seed, caplog):
        self.chance = Random(seed)
        self.disk = LossyDisk(seed)
        self.folder = a_folder(self.disk)
        self.caplog = caplog
        self.moved = []
        """The content of the logs that have left the folder, but must be kept."""

        keys = [*product(SEGMENT_IDS, OF_A_LOG, GENERATIONS), *product(SEGMENT_IDS, OF_A_SEGMENT, [0])]
        self.files = {key: self.chance.choice((b"", *[repr(key).encode()] * 5)) for key in keys}
        for key in self.chance.sample(keys, len(keys) // 6):
            del self.files[key]
        for key, content in self.files.items():
            write_whole(self.disk, self.folder.file(*key), content)
        write_durably(self.disk, f"{self.folder.path}/{TOPIC_NAME_FILE}", b"t")

    def logs(self):
        return sorted((key[0], key[2]) for key, content in self.files.items() if key[1] == LOG and content)

    def _forget(self, segment_id, suffixes, generation=0):
        for suffix in suffixes:
            self.files.pop((segment_id, suffix, generation), None)

    def _take(self, segment_id, generation):
        """A log's other files would describe the wrong bytes, if another log got its name."""
        content = self.files[segment_id, LOG, generation]
        self._forget(segment_id, OF_A_LOG, generation)
        self._forget(segment_id, [CHECKPOINT])
        return content

    def set_aside(self):
        log = self.chance.choice(self.logs())
        self.chance.choice((self.folder.set_aside_unknown, self.folder.set_aside_corrupt))(*log)
        self.moved.append(self._take(*log))

    def move(self):
        logs = self.logs()[-2:]
        self.folder.move_logs(logs, OTHER_PARENT)

        target = PartitionFolder(self.disk, OTHER_PARENT, "t", TOPIC_ID, 0)
        durable = after_power_loss(self.disk)
        assert durable[f"{target.path}/{TOPIC_NAME_FILE}"] == b"t"
        for segment_id, generation in logs:
            assert durable[target.file(segment_id, LOG, generation)] == self._take(segment_id, generation)

    def rename(self):
        segment_id, generation = self.chance.choice(self.logs())
        requested = self.chance.choice([each for each in GENERATIONS if each != generation])
        self.folder.rename_log(segment_id, generation, requested)

        content = self._take(segment_id, generation)
        self._forget(segment_id, OF_A_LOG, requested)
        self.files[segment_id, LOG, requested] = content
        if not requested:
            self.files[segment_id, GAPS, 0] = b""
        assert after_power_loss(self.disk)[self.folder.file(segment_id, LOG, requested)] == content

    def remove_empty(self):
        self.folder.remove_empty(SEGMENT_IDS)
        for segment_id in SEGMENT_IDS:
            if (segment_id, 0) not in self.logs():
                self._forget(segment_id, OF_A_LOG + OF_A_SEGMENT)

    def remove_checkpoints(self):
        had_any = any(suffix == CHECKPOINT for _, suffix, _ in self.files)
        self.folder.remove_checkpoints()
        for segment_id in SEGMENT_IDS:
            self._forget(segment_id, [CHECKPOINT])
        assert not (had_any and any(path.endswith(CHECKPOINT) for path in after_power_loss(self.disk)))

    def remove_leftovers(self):
        """Segment 1 was dropped or merged into 2. Segment 3 is sealed too, 4 is open, and 5 is unknown."""
        chance = self.chance
        sealed = [self._sealed(2, chance.choice(((), (EpochSpan(0, 0, 1),)))), self._sealed(3, ())]
        shared = {segment.id for segment in sealed if chance.random() < 0.3}
        write_whole(self.disk, self.folder.file(4, CHECKPOINT) + UNFINISHED, b"")
        self.folder.remove_leftovers(sealed, 4, lambda segment: segment.id not in shared)

        own = [segment for segment in sealed if segment.id not in shared]
        is_whole = all(len(self.files.get((each.id, LOG, each.generation), b"")) >= each.size_bytes for each in own)
        if 2 in shared and sealed[0].epochs:
            shared.add(1)
        needed = {(each.id, suffix, each.generation) for each in sealed for suffix in OF_A_LOG}
        needed |= {(each.id, PRODUCERS, 0) for each in sealed}
        needed |= {(4, suffix, 0) for suffix in OF_A_LOG + OF_A_SEGMENT}

        for key in [key for key in self.files if key not in needed and key[0] not in shared]:
            content = self.files.pop(key)
            if key[1] == LOG and content and (key[0] == 5 or not is_whole):
                self.moved.append(content)

    def _sealed(self, segment_id, epochs):
        generation = self.chance.choice(GENERATIONS)
        size_bytes = len(repr((segment_id, LOG, generation)))
        return SealedSegment(segment_id, 1, 0, 0, 1, size_bytes, -1, -1, (1,), generation, epochs=epochs)

    def check(self):
        folder = self.folder
        expected = {folder.file(*key): content for key, content in self.files.items()}
        assert contents(self.disk, folder.path) == {**expected, f"{folder.path}/{TOPIC_NAME_FILE}": b"t"}

        sizes = {segment_id: {} for segment_id, _, _ in self.files}
        for (segment_id, suffix, generation), content in self.files.items():
            if suffix == LOG:
                sizes[segment_id][generation] = len(content)
        assert (folder.log_sizes(), folder.segment_ids()) == (sizes, set(sizes))
        assert sorted(folder.logs()) == self.logs()
        assert sorted(folder.logs((3, 1))) == [log for log in self.logs() if log >= (3, 1)]

        durable = after_power_loss(self.disk)
        aside = {path: content for path, content in durable.items() if SET_ASIDE in path}
        assert sorted(aside.values()) == sorted(self.moved)
        assert all(path in self.caplog.text for path in aside), "the operator isn't told"


@pytest.mark.parametrize("seed", seeds(12, 500))
def test_a_log_leaves_its_folder_only_if_it_is_replaced_or_is_kept_and_reported(seed, caplog):
    model = Model(seed, caplog)
    steps = [model.set_aside, model.move, model.rename, model.remove_empty, model.remove_checkpoints]
    for step in [*model.chance.sample(steps, 3), model.remove_leftovers]:
        step()
        model.check()


def folder_with(disk: LossyDisk, *names: str) -> PartitionFolder:
    """Each file has its name as its content. The names lack the first nine zeros."""
    folder = a_folder(disk)
    for name in names:
        write_durably(disk, f"{folder.path}/000000000{name}", name.encode())
    return folder


def short_names(files: dict[str, bytes]) -> dict[str, str]:
    return {path.rpartition("/")[2].lstrip("0"): content.decode() for path, content in files.items()}


def test_a_folder_lists_its_segments_and_the_logs_that_have_records() -> None:
    disk = LossyDisk()
    folder = folder_with(disk, "1.log", "2-1.log", "2.log", "3.index", "5.other")
    write_durably(disk, folder.file(4, "log"), b"")

    assert folder.log_sizes() == {1: {0: 5}, 2: {0: 5, 1: 7}, 3: {}, 4: {0: 0}}
    assert folder.segment_ids() == {1, 2, 3, 4}
    assert (sorted(folder.logs()), folder.logs((2, 1))) == ([(1, 0), (2, 0), (2, 1)], [(2, 1)])


@pytest.mark.parametrize(("requested", "made"), [(2, {"1-2.log": "1-1.log"}), (0, {"1.log": "1-1.log", "1.gaps": ""})])
def test_a_renamed_log_loses_everything_that_describes_either_generation(requested: int, made: dict[str, str]) -> None:
    disk = LossyDisk()
    stem = f"1-{requested}" if requested else "1"
    derived = [f"{each}.{suffix}" for each in ("1-1", stem) for suffix in ("index", "aborts", "gaps")]
    folder = folder_with(disk, "1-1.log", "1.checkpoint", "1.producers", *derived)

    folder.rename_log(1, 1, requested)

    for _ in range(5):
        assert short_names(after_power_loss(disk)) == {"1.producers": "1.producers", **made}


def test_a_failed_sync_is_remembered_even_if_the_disk_refuses_the_mark() -> None:
    disk = LossyDisk()
    folder = folder_with(disk, "1.log")
    fd = disk.open(folder.file(1, "log"))
    folder.sync_log(fd, 1)
    assert not folder.is_unsynced(1)

    fail(disk, "fdatasync")
    with pytest.raises(OSError, match="injected"):
        folder.sync_log(fd, 1)
    fail(disk, "open")
    folder.mark_unsynced(2)
    heal(disk)
    assert [folder.is_unsynced(each) for each in (1, 2, 3)] == [True, True, False]
    assert [a_folder(disk).is_unsynced(each) for each in (1, 2)] == [True, False], "after a restart"

    for each in 1, 2:
        folder.unmark_unsynced(each)
        assert not folder.is_unsynced(each)


def test_checkpoints_are_removed_durably_and_nothing_else_is() -> None:
    disk = LossyDisk()
    folder = folder_with(disk, "1.log", "1.checkpoint", "2.checkpoint")

    folder.remove_checkpoints()

    assert [list(short_names(after_power_loss(disk))) for _ in range(5)] == [["1.log"]] * 5


def test_moved_logs_take_the_topics_name_along_and_leave_nothing_that_describes_them() -> None:
    disk = LossyDisk()
    folder = folder_with(disk, "1-1.log", "1-1.index", "1-1.gaps", "1.checkpoint", "2.log")
    write_durably(disk, f"{folder.path}/topic", b"t")

    folder.move_logs([(1, 1)], "/data/kept")

    assert short_names(contents(disk, "/data/kept")) == {"1-1.log": "1-1.log", "topic": "t"}
    assert set(short_names(contents(disk, folder.path))) == {"2.log", "topic"}

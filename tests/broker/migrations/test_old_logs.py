"""The steps of an upgrade that look at each partition's last log."""

import pytest
from support.disks.crash_disk import CrashDisk
from support.segments.segment_stores import TOPIC_ID

from walrusmq.broker.migrations.old_folders import add_empty_logs, mark_old_gaps
from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.segments.log.checkpoint import RecoveryPoint, write_clean_shutdown
from walrusmq.segments.log.partition_folder import folder_name
from walrusmq.segments.log.producer_files import producers_file
from walrusmq.segments.log.producer_snapshots import encode_snapshot


def log_with(*offsets):
    return b"".join(encode_batch([Record(offset, 1, None, b"value")]) for offset in offsets)


def begins_at(offset):
    return producers_file(offset, encode_snapshot([]))


def make_partition(folder, files, index=0):
    path = folder / "topics" / folder_name(TOPIC_ID, index)
    path.mkdir(parents=True)
    for name, content in files.items():
        (path / name).write_bytes(content)
    return path


def added(path, files):
    return sorted({each.name for each in path.iterdir()} - set(files))


@pytest.mark.parametrize(
    ("files", "marks"),
    [
        ({}, []),
        ({"0000000001.log": log_with(0, 1, 2)}, []),
        ({"0000000001.log": log_with(0, 1, 3)}, ["0000000001.gaps"]),
        ({"0000000001.log": log_with(0, 2) + b"torn" * 20}, ["0000000001.gaps"]),
        ({"0000000001.log": log_with(0, 1) + b"torn" * 20}, []),
        ({"0000000001.log": log_with(1, 2)}, ["0000000001.gaps"]),
        ({"0000000001-1.log": log_with(0, 2)}, []),
        (
            {"0000000001.log": log_with(0, 2), "0000000002.log": log_with(3, 4), "0000000002.producers": begins_at(3)},
            [],
        ),
        ({"0000000002.log": log_with(4), "0000000002.producers": begins_at(3)}, ["0000000002.gaps"]),
    ],
    ids=range(9),
)
def test_only_an_open_log_that_skips_offsets_is_allowed_to(tmp_path, files, marks):
    path = make_partition(tmp_path, files)
    mark_old_gaps(CrashDisk(tmp_path), str(tmp_path))
    assert added(path, files) == marks


@pytest.mark.parametrize(
    ("files", "stopped_at", "logs"),
    [
        ({}, None, []),
        ({"topic": b"t"}, None, ["0000000001.log"]),
        ({"topic": b"t"}, 0, ["0000000001.log"]),
        ({"topic": b"t"}, 70, []),
        ({"0000000001.log": log_with(0), "0000000002.producers": begins_at(1)}, None, ["0000000002.log"]),
    ],
    ids=range(5),
)
def test_a_missing_log_is_made_only_if_nothing_shows_that_it_had_records(tmp_path, files, stopped_at, logs):
    path = make_partition(tmp_path, files)
    disk = CrashDisk(tmp_path)
    if stopped_at is not None:
        write_clean_shutdown(disk, str(tmp_path), {(TOPIC_ID, 0): RecoveryPoint(1, 0, 0, stopped_at, -1, -1, b"")})
    disk.calls.clear()

    add_empty_logs(disk, str(tmp_path))
    assert added(path, files) == logs
    assert disk.calls == ["open", "sync_folder"] * len(logs)


def test_a_folder_that_cannot_be_read_does_not_stop_the_others(tmp_path, caplog):
    files = {"0000000001.log": log_with(0, 2)}
    paths = [make_partition(tmp_path, files, index) for index in (0, 1)]
    (tmp_path / "topics" / "stamp").touch()
    disk = CrashDisk(tmp_path)
    disk.fail("listdir", path=folder_name(TOPIC_ID, 0))

    mark_old_gaps(disk, str(tmp_path))
    assert [added(path, files) for path in paths] == [[], ["0000000001.gaps"]]
    assert "couldn't be checked for gaps" in caplog.text

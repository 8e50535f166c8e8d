"""Bytes that were set aside survive a power loss, since the log no longer has them."""

from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.segments.journaled import WorstLuck

from walrusmq.runtime.disk.whole_files import write_exactly
from walrusmq.segments.log.corruption import ByteRange, copy_out, remove_ranges
from walrusmq.segments.log.partition_folder import LOG, PartitionFolder
from walrusmq.segments.log.set_aside import SET_ASIDE, set_aside


@pytest.mark.parametrize("way", ["copied", "cut out", "damaged", "left over", "with its folder"])
def test_a_file_that_was_set_aside_survives_a_power_loss(tmp_path, way):
    disk = CrashDisk(tmp_path)
    disk.chance = WorstLuck()
    folder = PartitionFolder(disk, str(tmp_path), "t", bytes(16), 0)
    disk.mkdir(folder.path)
    fd = disk.open(path := folder.file(1, LOG), create=True)
    write_exactly(disk, fd, b"records", 0)
    disk.fdatasync(fd)
    disk.close(fd)
    folder.sync()
    if way == "damaged":
        folder.set_aside_corrupt(1, 0)
    elif way == "left over":
        folder.remove_leftovers([], open_id=0)
    elif way == "with its folder":
        set_aside(disk, str(tmp_path), Path(folder.path).name)
        disk.sync_folder(str(tmp_path))  # as the next new partition does
    else:
        copy = copy_out if way == "copied" else remove_ranges
        copy(disk, path, [ByteRange(0, 7)], folder.path_aside(path))
    disk.power_off()
    disk.power_on()
    assert [each.read_bytes() for each in tmp_path.glob(f"{SET_ASIDE}/**/*.log*")] == [b"records"]

"""A node makes neither its data folder nor its store on the disk below a mount that is missing."""

import errno
import os
import shutil
import sys

import pytest
from support.nodes.embedded import running_node
from support.nodes.tiered import in_folder, warnings
from support.waiting import until

from walrusmq.broker.data_folder import DataFolderError

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux lists its mounts in /etc/fstab")


class Disk:
    """A mount point that the fstab lists. Its name needs an escape there."""

    def __init__(self, folder, monkeypatch):
        self.point = folder / "large disk"
        self.point.mkdir()
        self._line = f"/dev/sdb1 {str(self.point).replace(' ', chr(92) + '040')} ext4 nofail 0 2\n"
        self._mounts = folder / "mounts"
        self._mounts.write_text("/dev/sda1 / ext4 rw 0 0\n")

        (folder / "fstab").write_text(f"# {folder} is no mount\n/dev/sda1 / ext4 rw 0 1\n{self._line}")
        monkeypatch.setattr("walrusmq.runtime.system.linux.FSTAB_FILE", str(folder / "fstab"))
        monkeypatch.setattr("walrusmq.runtime.system.linux.MOUNTS_FILE", str(self._mounts))

    def mount(self):
        self._mounts.write_text(self._line)


@pytest.fixture
def disk(tmp_path, monkeypatch):
    return Disk(tmp_path, monkeypatch)


@pytest.mark.parametrize("below", ["", "walrusmq/data"])
async def test_no_cluster_is_founded_until_the_disk_is_mounted(disk, below):
    with pytest.raises(DataFolderError, match="isn't mounted"):
        async with running_node(disk.point / below):
            pass
    assert not any(disk.point.iterdir())

    disk.mount()
    async with running_node(disk.point / below) as first:
        pass

    for path in disk.point.iterdir():
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    async with running_node(disk.point / below) as second:
        assert second.cluster_id != first.cluster_id


async def test_no_store_is_claimed_until_its_disk_is_mounted(tmp_path, disk):
    async with running_node(tmp_path / "data", **in_folder(disk.point / "store")) as node:
        await until(lambda: "isn't mounted" in warnings(node))
        assert not any(disk.point.iterdir())

        disk.mount()
        await until(lambda: node.image.store.folder)


@pytest.mark.parametrize("is_listed_as_mounted", [True, False])
async def test_a_node_starts_below_a_mount_that_it_may_enter_but_not_list(disk, monkeypatch, is_listed_as_mounted):
    def listdir(path):
        if str(path) == str(disk.point):  # a mode wouldn't stop root
            raise PermissionError(errno.EACCES, "Permission denied", path)
        return real_listdir(path)

    real_listdir = os.listdir
    monkeypatch.setattr(os, "listdir", listdir)
    (disk.point / "data").mkdir()
    if is_listed_as_mounted:
        disk.mount()

    async with running_node(disk.point / "data", **in_folder(disk.point / "store")) as node:
        await until(lambda: node.image.store.folder)

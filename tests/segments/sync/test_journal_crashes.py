"""The power fails at every step of the journal's life: its syncs, its reuse, a replay and a stop.

Nothing that was acknowledged may be lost, and no replay may touch a file that was changed after its seal. The last test
shows that each sync is needed for that.
"""

import os
import sys
from contextlib import suppress
from pathlib import Path

import pytest
from support.disks.crash_disk import CrashDisk
from support.seeds import seeds
from support.segments.journaled import Journaled, WorstLuck

from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.disk.whole_files import write_durably
from walrusmq.segments.log import journal_files
from walrusmq.segments.log.journal_files import JOURNAL_FILES
from walrusmq.segments.sync import sync_rounds

pytestmark = pytest.mark.slow

LARGE_BYTES = 2000
LUCKS = ["nothing", *JOURNAL_FILES]
"""What survives without a sync: nothing, or only the creation or removal of one file. A seed leaves it to chance."""
SYNCS = [
    ("JournalFile.append", "journal"),
    ("JournalFile.append", "topics"),
    ("JournalFile.clear", "journal"),
    ("JournalFile.remove", "topics"),
    ("Journal._sync_file", "log"),
    ("Journal._sync_file", "partition"),
    ("Journal._sync_file", "topics"),
    ("SyncRounds._sync_file", "log"),
    ("SyncRounds._for_logs", "partition"),
    ("SyncRounds._for_logs", "topics"),
    ("JournaledLog.replay", "log"),
    ("JournaledLog.replay", "partition"),
    ("JournaledLog.replay", "topics"),
]
"""Who syncs what."""
START_SYNC = "Journal._sync_start", "partition"
"""It keeps producer states, which this story lacks: see ``test_segment_start.py``."""


@pytest.fixture(autouse=True)
def small_limits(monkeypatch, caplog):
    monkeypatch.setattr(sync_rounds, "MAX_JOURNALED_BYTES", LARGE_BYTES)
    caplog.set_level("CRITICAL", "walrusmq.segments")  # each cut makes every partition complain
    monkeypatch.setattr(journal_files, "GROWTH_BYTES", 2048)


class Disk(CrashDisk):
    """Notes who syncs what, and may leave out one kind of sync."""

    def __init__(self, folder, luck, left_out):
        super().__init__(folder, luck if isinstance(luck, int) else 0)
        if luck in LUCKS:
            self.chance = WorstLuck()
        self.luck, self.left_out, self.syncs = luck, left_out, set()

    def power_on(self):
        if self.luck in JOURNAL_FILES:
            self._keep_name(f"{self._root}/topics/{self.luck}")
        super().power_on()

    def fdatasync(self, fd, /):
        if self._is_made("journal" if "journal-" in os.path.basename(self._paths[fd]) else "log"):
            super().fdatasync(fd)

    def sync_folder(self, path, /):
        if self._is_made("topics" if path.endswith("/topics") else "partition"):
            super().sync_folder(path)

    def _is_made(self, what):
        caller = sys._getframe(2)
        caller = caller.f_back if caller.f_code.co_qualname in ("OpenLog.sync", "PartitionFolder.sync_log") else caller
        sync = caller.f_code.co_qualname, what
        if Path(caller.f_code.co_filename).stem in ("journal", "journal_files", "sync_rounds", "commit"):
            self.syncs.add(sync)
        return sync != self.left_out


class Story(Journaled):
    """Each step waits for the one before, so the calls to the disk always come in the same order."""

    def __init__(self, folder, disk):
        super().__init__(folder, disk)
        self.sealed: dict[Path, list[bytes]] = {}
        """What each sealed file may hold."""

    async def tell(self):
        self.start()
        await self.write(0, 1, 2)
        await self.write(0, 1)
        await self.flush()
        await self.seal_and_salvage(2)  # its entries are in the cleared file
        await self.write(0, 1, 3)
        await self.flush()
        await self.write(0, 4)  # the first file is used again
        await self.flush()
        await self.write(0, 6)
        await self.write(6, size=LARGE_BYTES)  # the names of its file and folder are only in the journal
        await self.write(0, 1, 5)
        self.disk.fail("open", path=".log")
        with suppress(OSError):
            await self.flush()
        await self.write(0, 1)
        await self.seal_and_salvage(0)  # its entries are in both files
        self.disk.exists("/")
        await self.cut_power()
        self.disk.power_off(after_calls=self.cut_at - len(self.disk.calls))
        self.start()
        await self.seal_and_salvage(1)  # its entries were replayed
        await self.write(0, 1)
        await self.store.stop()

    async def seal_and_salvage(self, index):
        """Afterwards the file has other bytes at the same positions, as when damage is taken out of it."""
        last = self.acknowledged[index][-1]
        path = await self.roll(index)
        whole = path.read_bytes()
        assert last in whole
        self.sealed[path] = [whole, whole[100:]]
        write_durably(self.disk, str(path), whole[100:])
        del self.sealed[path][0]

    async def cut_and_check(self, cut_at):
        """Returns whether the story ended before the cut."""
        self.cut_at = cut_at
        self.disk.power_off(after_calls=cut_at)
        try:
            await self.tell()
        except OSError, KafkaError, AssertionError, IndexError:
            if not self.disk.is_off:
                raise
        has_ended = not self.disk.is_off
        await self.cut_power()
        self.start()
        try:
            self.check()
            for path, contents in self.sealed.items():
                assert (path.exists() and path.read_bytes()) in contents, f"{path.name} has changed"
        finally:
            await self.cut_power()
        return has_ended


async def cut_at_every_step(folder, luck, left_out=None):
    """Returns the syncs of the whole story."""
    cut_at = 0
    while True:
        cut_at += 1
        (place := folder / f"{luck}-{cut_at}").mkdir()
        story = Story(place, Disk(place, luck, left_out))
        try:
            if await story.cut_and_check(cut_at):
                return story.disk.syncs
        except AssertionError as error:
            error.add_note(f"the power was cut at call {cut_at}")
            raise


@pytest.mark.parametrize(
    "luck", [LUCKS[0], *(pytest.param(each, marks=pytest.mark.soak) for each in LUCKS[1:]), *seeds(0, 20)]
)
async def test_a_power_loss_at_any_step_loses_and_overwrites_nothing(tmp_path, luck):
    assert await cut_at_every_step(tmp_path, luck) == {*SYNCS, START_SYNC}


@pytest.mark.soak
@pytest.mark.parametrize("left_out", SYNCS, ids=" of the ".join)
async def test_without_any_one_sync_a_power_loss_does_harm(tmp_path, left_out):
    async def try_each_luck():
        for luck in LUCKS:
            await cut_at_every_step(tmp_path, luck, left_out)

    with pytest.raises(AssertionError, match=r"has lost records|has changed"):
        await try_each_luck()

"""Each row of the verdict's table, on the folder of a real node. Also moved folders, and what damage holds up."""

import asyncio
import json
import shutil

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, produce, settings
from support.nodes.replicated_topic import replicated_topic
from support.nodes.sealed_replicas import flip
from support.waiting import until
from support.wire.reading import only_partition

from walrusmq.broker.data_folder import MetadataMissing
from walrusmq.broker.metadata.commands import Loss
from walrusmq.broker.node import Node
from walrusmq.broker.partitions.found_segments import StartupRepair
from walrusmq.cli.nodes.recover import recover
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.segments.restarts.folder_use import FolderStamps
from walrusmq.segments.restarts.verdict import Finding

JUMPED = 10**12


class Folder:
    """The data folder of a single node."""

    def __init__(self, path):
        self.path = path

    async def run(self, end="stop"):
        """Start, write a record to each of two partitions, and end. Returns the first one's answer."""
        node = self.node = Node(settings(self.path))
        await node.start()
        async with await Wire.to(node) as wire:
            if not node.image.topics:
                await create_topic(wire, "t", 2)
            answer, _ = [only_partition(await wire.ask(produce("t", batch_of(b"v"), partition=at), 9)) for at in (0, 1)]
        await node.stop()
        if end != "stop":  # the evidence of a crash. `CrashDisk` has no file ids, so no copy would be detected
            (self.path / "segments.clean").unlink()
        if end == "power loss":
            use = self.path / "segments.use"
            use.write_text(f"another-boot {use.read_text().partition(' ')[2]}")
        return answer

    @property
    def found(self):
        """The last start's findings. A single node never has a run's file."""
        return self.node.store.opener.verdict - {Finding.NO_RUN}

    def copy(self, part=""):
        """Replace the folder, or a part of it, by a copy."""
        path, old = self.path / part, self.path.with_name("old")
        path.rename(old)
        shutil.copytree(old, path)
        shutil.rmtree(old)


@pytest.fixture
def folder(tmp_path):
    return Folder(tmp_path / "data")


def confirm_move(path, capsys):
    assert recover(str(path), None, None, is_moved=True, is_sure=False, as_json=True) == 0
    return json.loads(capsys.readouterr().out)["keeps_offsets"]


def test_each_row_of_the_table_has_a_test():
    assert [each for each in Finding if not any(f"test_row_{each.name.lower()}_" in name for name in globals())] == []


async def test_row_clean_stop_opens_logs_without_a_scan(folder):
    await folder.run()
    assert (await folder.run()).base_offset == 1
    assert folder.found == {Finding.CLEAN_STOP}
    assert folder.node.led.get("t", 0).recovery.was_clean


async def test_row_crash_scans_logs_and_keeps_offsets(folder):
    await folder.run("kill")
    assert (await folder.run()).base_offset == 1
    assert folder.found == {Finding.CRASH}
    assert folder.node.led.get("t", 0).recovery.scanned_bytes


@pytest.mark.parametrize("end", ["kill", "power loss"])
async def test_row_reboot_takes_a_hole_for_a_torn_write(folder, end):
    await folder.run(end)
    (log,) = folder.path.glob("topics/*-0/*.log")
    batch = log.read_bytes()
    log.write_bytes(batch + bytes(len(batch)) + (2).to_bytes(8) + batch[8:])
    await folder.run()
    assert (Finding.REBOOT in folder.found) == (end == "power loss")
    assert folder.node.led.get("t", 0).recovery.verdict.is_loss == (end == "kill")


async def test_row_copied_metadata_skips_offsets_and_epochs(folder):
    await folder.run("kill")
    folder.copy("metadata")
    assert (await folder.run()).base_offset > JUMPED
    assert folder.found & {Finding.COPIED_METADATA, Finding.COPIED_TOPICS} == {Finding.COPIED_METADATA}
    assert folder.node.cluster.is_copy()
    assert folder.node.image.topics_by_name["t"].partitions[0].open.leader_epoch > 1000


async def test_row_copied_topics_skips_only_offsets(folder):
    await folder.run("kill")
    folder.copy("topics")
    assert (await folder.run()).base_offset > JUMPED
    assert folder.found & {Finding.COPIED_METADATA, Finding.COPIED_TOPICS} == {Finding.COPIED_TOPICS}
    assert not folder.node.cluster.is_copy()
    assert folder.node.image.topics_by_name["t"].partitions[0].open.leader_epoch < 10


async def test_row_maybe_moved_names_the_command_and_skips_offsets_without_it(folder, caplog):
    await folder.run()
    folder.copy()
    assert (await folder.run()).base_offset > JUMPED
    assert Finding.MAYBE_MOVED in folder.found
    assert "walrusmq node recover --moved" in caplog.text


async def interrupt_a_start(folder, monkeypatch):
    async def refuse(*_):
        raise OSError("interrupted")

    with monkeypatch.context() as patch:
        patch.setattr(StartupRepair, "run", refuse)
        with pytest.raises(OSError, match="interrupted"):
            await folder.run()


async def lose_journal(folder):
    await folder.run("power loss")
    with (folder.path / "segments.expected").open("a") as expected:
        expected.write("journal-1 1\n")
    (folder.path / "topics" / "journal-1").unlink(missing_ok=True)


@pytest.mark.parametrize("is_interrupted", [False, True])
async def test_row_lost_journal_skips_offsets(folder, monkeypatch, caplog, is_interrupted):
    await lose_journal(folder)
    if is_interrupted:
        await interrupt_a_start(folder, monkeypatch)
    assert (await folder.run()).base_offset > JUMPED
    assert folder.found & {Finding.LOST_JOURNAL, Finding.COPIED_TOPICS} == {Finding.LOST_JOURNAL}
    assert "restored or copied" not in caplog.text
    await folder.run()
    assert folder.found == {Finding.CLEAN_STOP}


async def test_row_unmounted_topics_waits_for_the_files(folder, tmp_path):
    await folder.run()
    (folder.path / "topics").rename(tmp_path / "volume")
    assert (await folder.run()).error_code
    assert Finding.UNMOUNTED_TOPICS in folder.found
    assert folder.node.led.get("t", 0).log_end_offset == 1


async def test_row_missing_metadata_refuses_to_start(folder):
    await folder.run()
    shutil.rmtree(folder.path / "metadata")
    with pytest.raises(MetadataMissing):
        await folder.run()
    assert Finding.MISSING_METADATA in folder.found


async def member_after(tmp_path, change, *, loses_power=None):
    """Restart one member of a cluster. Returns its findings, the loss that it has reported, and whether it abstains."""
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(1, 2, 3)
        await nodes.put(b"v")
        incarnation = nodes[3].me.incarnation
        await (nodes.pop(3).stop() if loses_power is None else nodes.kill(3, loses_power=loses_power))
        change(tmp_path / "3")
        await nodes.start(3)
        own = nodes[3].image.nodes[3]
        loss = max((each for each in Loss if each and own.has_lost(each, incarnation)), default=Loss.NONE)
        return nodes[3].store.opener.verdict, loss, nodes[3].cluster.is_copy()


async def test_row_power_loss_reports_unsynced_records(tmp_path):
    found = {Finding.CRASH, Finding.REBOOT, Finding.POWER_LOSS}
    assert await member_after(tmp_path, lambda _: None, loses_power=True) == (found, Loss.UNSYNCED, False)


async def test_row_no_run_reports_a_loss(tmp_path):
    found = {Finding.CLEAN_STOP, Finding.NO_RUN}
    assert await member_after(tmp_path, lambda path: (path / "topics/run").unlink()) == (found, Loss.ANY, False)


async def test_row_lost_topics_reports_a_loss(tmp_path):
    found = {Finding.CLEAN_STOP, Finding.NO_RUN, Finding.LOST_TOPICS}
    assert await member_after(tmp_path, lambda path: shutil.rmtree(path / "topics")) == (found, Loss.ANY, False)


async def test_row_forgotten_metadata_abstains(tmp_path):
    def empty(path):
        for part in ("metadata", "topics"):
            shutil.rmtree(path / part)
        (path / "metadata.mark").unlink()

    found, _, abstains = await member_after(tmp_path, empty)
    assert Finding.FORGOTTEN_METADATA in found
    assert abstains


@pytest.mark.parametrize("part", ["", "topics", "metadata"])
@pytest.mark.parametrize("was_started", [False, True])
async def test_a_moved_folder_keeps_its_offsets_once_the_operator_says_so(
    folder, capsys, monkeypatch, part, was_started
):
    """A member that waits for its cluster is stopped again, as its warning advises."""
    await folder.run()
    folder.copy(part)
    if was_started:
        await interrupt_a_start(folder, monkeypatch)
    assert confirm_move(folder.path, capsys)
    assert (await folder.run()).base_offset == 1


@pytest.mark.parametrize("doubt", ["a crash", "a crash, and a start", "a lost journal", "emptied stamps"])
async def test_confirming_a_move_doesnt_hide_a_possible_loss(folder, capsys, monkeypatch, doubt):
    if doubt == "a lost journal":
        await lose_journal(folder)
        await interrupt_a_start(folder, monkeypatch)
    else:
        await folder.run("stop" if doubt == "emptied stamps" else "kill")
    folder.copy()
    if doubt == "a crash, and a start":
        await interrupt_a_start(folder, monkeypatch)
    for stamp in folder.path.glob("*/stamp") if doubt == "emptied stamps" else ():
        stamp.write_bytes(b"")
    assert not confirm_move(folder.path, capsys)
    assert (await folder.run()).base_offset > JUMPED


async def test_a_move_without_the_topics_isnt_said_to_keep_its_offsets(folder, capsys):
    await folder.run()
    folder.copy()
    shutil.rmtree(folder.path / "topics")
    assert not confirm_move(folder.path, capsys)


async def test_confirming_a_move_doesnt_undo_the_mark_of_a_recovery(folder, capsys):
    """``node recover --lost`` leaves a sole voter with this mark, since the lost nodes may have given out offsets."""
    await folder.run()
    FolderStamps(OsFiles(), str(folder.path)).mark_as_restored()
    assert not confirm_move(folder.path, capsys)
    assert (await folder.run()).base_offset > JUMPED


@pytest.mark.parametrize("harm", ["an incomplete move", "an unmounted volume"])
async def test_an_interrupted_start_doesnt_forget_where_the_logs_ended(folder, capsys, monkeypatch, harm):
    await folder.run()
    await folder.run()
    if harm == "an incomplete move":
        folder.copy()
        (log,) = folder.path.glob("topics/*-0/*.log")
        await interrupt_a_start(folder, monkeypatch)
        log.write_bytes(log.read_bytes()[: log.stat().st_size // 2])
        assert confirm_move(folder.path, capsys)
    else:
        shutil.rmtree(folder.path / "topics")
        await interrupt_a_start(folder, monkeypatch)
    answer = await folder.run()
    assert answer.error_code or answer.base_offset >= 2


@pytest.mark.slow
@pytest.mark.parametrize(
    ("end", "harm"), [("stop", "flip"), ("two stops", "cut"), ("stop", "remove"), ("kill", "flip")]
)
async def test_damage_holds_up_other_partitions_only_after_a_crash(tmp_path, end, harm):
    """Node 3 doesn't return at first."""
    async with replicated_topic(tmp_path) as nodes:
        await nodes.create(1, 2, 3, partitions=2)
        async with await Wire.to(nodes[1]) as wire:
            for index in (0, 0, 1):
                assert not only_partition(await wire.ask(produce("t", batch_of(b"v"), partition=index), 9)).error_code
        incarnation = nodes[1].me.incarnation
        if end == "kill":
            await nodes.kill(1, 2, 3)
        else:  # the files end up as after a clean stop, and no node hands its partitions over
            await asyncio.gather(*(nodes.pop(node_id).kill() for node_id in (1, 2, 3)))
        if end == "two stops":  # it has no quorum, and so opens no log in between
            starting = asyncio.create_task(nodes.start(1))
            await until(lambda: not (tmp_path / "1" / "segments.clean").exists())
            starting.cancel()
            await asyncio.wait([starting])
            await until((tmp_path / "1" / "segments.clean").exists)
        log = nodes.log_path(1)
        {"flip": lambda: flip(log, 65), "cut": lambda: log.write_bytes(b""), "remove": log.unlink}[harm]()
        await nodes.start(1, 2)
        image = nodes[2].image
        await until(lambda: 1 not in image.trusted_members(image.topics_by_name["t"].partitions[0]))
        is_confined = end != "kill"
        assert image.nodes[1].has_lost(Loss.ANY, incarnation) != is_confined
        if is_confined:
            await until(lambda: nodes.partition(1).open.id > 1)
            assert (nodes.partition(0).open.id, nodes.partition(1).open.first_offset) == (1, 1)
        await nodes.start(3)
        await until(
            lambda: all(node.image.has_leader(node.image.topics_by_name["t"].partitions[0]) for node in nodes.values())
        )
        assert await nodes.read() == {0: b"v", 1: b"v"}

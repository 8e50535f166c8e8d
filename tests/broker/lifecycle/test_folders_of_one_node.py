"""Data folders from a single-node version open unchanged, keep their data, and can grow into a cluster.

``tests/data/folders_of_one_node`` has two. One is the whole folder of a node that was killed after a group had read
some records. The other is a metadata folder with 60 topics, in two snapshots and the log after them.
"""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path
from typing import Any

import pytest
from support.embedded import Wire, fetch, running_node
from support.image_commands import create
from support.image_log import started
from support.log_group import FOLDER, LogGroup
from support.lossy_disk import LossyDisk
from support.waiting import until

from walrusmq.broker.metadata.commands import encode_command
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.protocol.records.batch import decode_batches

pytestmark = pytest.mark.timeout(60)

FOLDERS = Path(__file__).parents[2] / "data" / "folders_of_one_node"
PATIENCE_S = 60.0
TOPICS = [f"topic-{number}" for number in range(1, 61)]


def copy_of(name: str, tmp_path: Path) -> Path:
    return Path(shutil.copytree(FOLDERS / name, tmp_path / name))


async def test_a_killed_nodes_folder_opens_with_its_topic_and_all_its_records(tmp_path: Path) -> None:
    folder = copy_of("killed", tmp_path)
    for _ in range(3):
        async with running_node(folder) as node, await Wire.to(node) as wire:
            assert {"orders", "__consumer_offsets"} <= node.image.topics_by_name.keys()
            answer = await wire.ask(fetch("orders", 0), 12)
            batches = decode_batches(answer.responses[0].partitions[0].records)
            values = [record.value for batch in batches for record in batch.records]
            assert values == [b"order %d" % number for number in range(1, 21)]


async def test_a_metadata_folder_with_snapshots_survives_repeated_restarts(tmp_path: Path) -> None:
    folder = copy_of("compacted", tmp_path)
    for start in range(3):
        metadata = await started(folder)
        assert metadata.log.applied_index == 61 + start
        assert sorted(metadata.image.topics_by_name) == sorted([*TOPICS, *added(start)])
        await metadata.propose_all([create(100 + start)])
        await metadata.log.stop()


def added(count: int) -> list[str]:
    return [f"topic-{100 + number}" for number in range(count)]


class ImageMachine:
    """The cluster image as a state machine."""

    def __init__(self) -> None:
        self.image = ClusterImage()

    def apply(self, index: int, term: int, payload: bytes) -> Any:
        return self.image.apply_entry(index, term, payload)

    def snapshot(self) -> bytes:
        return self.image.snapshot()

    def restore(self, snapshot: bytes) -> None:
        self.image.load(snapshot)


@pytest.mark.parametrize("name", ["compacted", "killed/metadata"])
async def test_a_single_node_log_grows_to_three_members_without_losing_topics(name: str) -> None:
    group = LogGroup(machine=ImageMachine, snapshot_every_entries=20, log_file_bytes=1500)
    group.disks[1] = disk_with(FOLDERS / name)
    await group.start(1)
    known = set(images(group)[0].topics_by_name)
    assert known
    await group.grow(2, 3)
    await asyncio.gather(
        *(group.logs[1 + number % 3].propose(encode_command(create(200 + number))) for number in range(60))
    )
    expected = known | {f"topic-{200 + number}" for number in range(60)}
    await until(lambda: all(set(image.topics_by_name) == expected for image in images(group)))
    for node_id in (1, 2, 3):
        await group.stop(node_id)
        group.disks[node_id].crash()
        await group.start(node_id)
    await until(lambda: all(set(image.topics_by_name) == expected for image in images(group)))
    snapshots = {image.snapshot() for image in images(group)}
    await group.stop_all()
    assert len(snapshots) == 1, "all have the same image"


def images(group: LogGroup) -> list[ClusterImage]:
    machines = [group.machines[node_id] for node_id in group.logs]
    return [machine.image for machine in machines if isinstance(machine, ImageMachine)]


def disk_with(folder: Path) -> LossyDisk:
    disk = LossyDisk()
    disk.mkdir(FOLDER)
    for path in folder.iterdir():
        fd = disk.open(f"{FOLDER}/{path.name}", create=True)
        disk.pwrite(fd, path.read_bytes(), 0)
        disk.fdatasync(fd)
        disk.close(fd)
    disk.sync_folder(FOLDER)
    return disk

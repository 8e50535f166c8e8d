"""However a folder was restored or copied, no offset, leader epoch or producer id is given out again."""

import asyncio
import os
import shutil
from collections.abc import Callable
from itertools import product
from pathlib import Path
from typing import NamedTuple
from unittest.mock import patch

import pytest
from support.metadata.image_check import check_image
from support.nodes.embedded import Wire, batch_of, create_topic, produce, running_node, settings
from support.nodes.embedded_clusters import put, roll, three_nodes
from support.wire.reading import only_partition, read_compacted

from walrusmq.broker.node import Node
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.create_partitions import CreatePartitionsRequest, CreatePartitionsTopic
from walrusmq.protocol.messages.init_producer_id import InitProducerIdRequest
from walrusmq.protocol.records.batch import Producer
from walrusmq.runtime.timing.clocks import SystemClock
from walrusmq.segments.log.checkpoint import CLEAN_SHUTDOWN_FILE
from walrusmq.segments.restarts import folder_use, progress
from walrusmq.segments.rollover_reason import RolloverReason

pytestmark = [pytest.mark.asyncio, pytest.mark.slow]

TOPICS = ("used", "idle")
"""The second one gets its first record, and so its folder, after the backup."""
SALVAGE_WAIT_MS = 10
"""An old ``topics/`` has short logs, and a reader waits while they are salvaged."""
BETWEEN_RESTORES_MS = 5000
"""Epochs stay unique only while they rise less than twice a second between two restores."""


class ClockAhead(SystemClock):
    def __init__(self, ahead_ms: int) -> None:
        self._ahead_ms = ahead_ms

    def now_ms(self) -> int:
        return super().now_ms() + self._ahead_ms


class Given(NamedTuple):
    """What a new producer got for one record."""

    producer_id: int
    offset: int
    epoch: int


async def put_as_new_producer(node: Node, topic: str, value: bytes, partition: int = 0) -> Given:
    async with await Wire.to(node) as wire:
        producer_id = (await wire.ask(InitProducerIdRequest(transactional_id=None), 4)).producer_id
        batch = batch_of(value, producer=Producer(producer_id, 0, 0))
        part = only_partition(await wire.ask(produce(topic, batch, partition=partition), 9))
    assert part.error_code == 0, part.error_message
    return Given(producer_id, part.base_offset, node.led.by_name[topic][partition].leader_epoch)


async def values_from(node: Node, topic: str, offset: int = 0, max_wait_ms: int = 0) -> list[bytes | None]:
    async with await Wire.to(node) as wire:
        return [record.value for record in await read_compacted(wire, topic, offset=offset, max_wait_ms=max_wait_ms)]


async def with_backup(tmp_path: Path) -> tuple[Path, Path]:
    """A stopped node's folder and its copy."""
    async with running_node(tmp_path / "data") as node, await Wire.to(node) as wire:
        for topic in TOPICS:
            await create_topic(wire, topic)
        await put_as_new_producer(node, "used", b"saved")
    return tmp_path / "data", shutil.copytree(tmp_path / "data", tmp_path / "backup")


def replacing(*names: str) -> Callable[[Path, Path], None]:
    def restore(backup: Path, data: Path) -> None:
        for name in names:
            shutil.rmtree(data / name)
            shutil.copytree(backup / name, data / name)

    return restore


def as_documented(backup: Path, data: Path) -> None:
    shutil.rmtree(data)
    shutil.copytree(backup, data, ignore=shutil.ignore_patterns("lock", "segments.*"))


def over_the_files(backup: Path, data: Path) -> None:
    shutil.copytree(backup, data, dirs_exist_ok=True)


def into_the_emptied_folders(backup: Path, data: Path) -> None:
    for path in [path for path in data.rglob("*") if path.is_file()]:
        path.unlink()
    over_the_files(backup, data)


def from_an_older_release(backup: Path, data: Path) -> None:
    as_documented(backup, data)
    for path in data.glob("*/stamp"):
        path.unlink()


def with_emptied_stamps(backup: Path, data: Path) -> None:
    as_documented(backup, data)
    for path in data.glob("*/stamp"):
        path.write_bytes(b"")


RESTORES = {
    "with_emptied_stamps": with_emptied_stamps,
    "whole": replacing(""),
    "metadata": replacing("metadata"),
    "topics": replacing("topics"),
    **{
        each.__name__: each for each in (as_documented, over_the_files, into_the_emptied_folders, from_an_older_release)
    },
}


@pytest.mark.parametrize("restore", RESTORES)
async def test_a_backup_that_is_restored_twice_reuses_nothing(tmp_path: Path, restore: str) -> None:
    data, backup = await with_backup(tmp_path)
    last: dict[str, Given] = {}
    for run in range(3):
        if run:
            RESTORES[restore](backup, data)
        async with running_node(data, clock=ClockAhead(run * BETWEEN_RESTORES_MS)) as node:
            for topic in TOPICS:
                if run:
                    assert await values_from(node, topic, last[topic].offset + 1, SALVAGE_WAIT_MS) == [], "at the end"
                given = await put_as_new_producer(node, topic, b"new")
                if run:
                    assert given.producer_id > last[topic].producer_id
                    assert given.offset > last[topic].offset
                    assert given.epoch > last[topic].epoch
                    assert await values_from(node, topic, last[topic].offset + 1) == [b"new"]
                await node.rollovers.begin(node.led.by_name[topic][0], RolloverReason.RECOVERY)
                last[topic] = await put_as_new_producer(node, topic, b"later")
            assert (await values_from(node, "used", 0, SALVAGE_WAIT_MS))[0] == b"saved"
            check_image(node.image)


async def test_only_the_first_start_on_a_copy_leaves_a_gap(tmp_path: Path) -> None:
    data, backup = await with_backup(tmp_path)
    for folder in (data, backup):
        async with running_node(folder) as node:
            first = await put_as_new_producer(node, "used", b"x")
        assert (first.offset == 1) is (folder == data)
        for path in folder.rglob("*"):
            os.chown(path, os.getuid(), os.getgid())  # as Kubernetes does at each mount
        (folder / "segments.clean").unlink()
        async with running_node(folder.rename(tmp_path / f"renamed-{folder.name}")) as node:
            assert (await put_as_new_producer(node, "used", b"x"))[1:] == (first.offset + 1, first.epoch)


async def test_a_producer_that_outlives_the_restore_continues_and_its_retries_are_recognised(tmp_path: Path) -> None:
    async with running_node(tmp_path / "data") as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        saved = await put_as_new_producer(node, "t", b"saved")
    async with running_node(shutil.copytree(tmp_path / "data", tmp_path / "copy")) as node, await Wire.to(node) as wire:
        errors = []
        for sequence in (0, 50, 60):
            batch = batch_of(b"%d" % sequence, producer=Producer(saved.producer_id, 0, sequence))
            errors.append(only_partition(await wire.ask(produce("t", batch), 9)).error_code)
        assert errors == [0, 0, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER]
        assert await values_from(node, "t") == [b"saved", b"50"]


async def test_a_partition_that_is_added_again_reuses_no_offset(tmp_path: Path) -> None:
    data, backup = await with_backup(tmp_path)
    given = []
    for folder in (data, backup):
        async with running_node(folder) as node, await Wire.to(node) as wire:
            wanted = CreatePartitionsTopic(name="used", count=2, assignments=None)
            await wire.ask(CreatePartitionsRequest(topics=[wanted], timeout_ms=10_000), 3)
            given.append(await put_as_new_producer(node, "used", b"x", partition=1))
            check_image(node.image)
    assert all(now > before for before, now in zip(*given, strict=True))


async def test_a_log_that_comes_back_after_it_was_given_up_is_set_aside(tmp_path: Path) -> None:
    data, _ = await with_backup(tmp_path)
    (data / "segments.clean").unlink()
    (data / "topics").rename(tmp_path / "unmounted")
    async with running_node(data) as node:
        assert (await put_as_new_producer(node, "used", b"x")).offset > 0
    shutil.rmtree(data / "topics")
    (tmp_path / "unmounted").rename(data / "topics")
    async with running_node(data):
        assert [b"saved" in path.read_bytes() for path in (data / "topics/set-aside").iterdir()] == [True]


async def test_a_whole_cluster_that_is_restored_reuses_nothing(tmp_path: Path) -> None:
    async with three_nodes(tmp_path / "data") as nodes:
        async with await Wire.to(nodes[0]) as wire:
            await create_topic(wire, "t")
        await roll(nodes, "t", 2)
        await put(nodes, "t", b"saved")
        shutil.copytree(tmp_path / "data", tmp_path / "backup", ignore=shutil.ignore_patterns("*.new"))
        for leader in (3, 1, 2, 3):
            await roll(nodes, "t", leader)
        lost = await put_as_new_producer(nodes[2], "t", b"lost")
        addresses = ["{}:{}".format(*node.internal_address) for node in nodes]
    restored = [
        Node(settings(tmp_path / "backup" / str(number), internal_listen=address))
        for number, address in enumerate(addresses, 1)
    ]
    try:
        await asyncio.gather(*(node.start() for node in restored))
        given = await put_as_new_producer(restored[1], "t", b"new")
        assert all(now > before for now, before in zip(given, lost, strict=True))
        assert await values_from(restored[1], "t", lost.offset + 1) == [b"new"]
        assert await values_from(restored[1], "t") == [b"saved", b"new"]
    finally:
        await asyncio.gather(*(node.stop() for node in restored))


async def crash(node: Node) -> None:
    """`Node.kill` alone leaves new stamps, and the file of a clean shutdown."""
    with patch.object(folder_use, "stamp"), patch.object(progress.Progress, "begin"):
        await node.kill()
    os.unlink(f"{node.settings.data_dir}/{CLEAN_SHUTDOWN_FILE}")


@pytest.mark.parametrize(("part", "copy_file"), list(product(["", "topics"], [shutil.copy, shutil.copy2])))
async def test_a_backup_that_is_copied_over_a_crashed_node_reuses_nothing(tmp_path, monkeypatch, part, copy_file):
    """The files keep their ids, and the backup has the stamps of the same run."""
    monkeypatch.setattr(progress, "TIME_STEP_MS", 0)
    monkeypatch.setattr(progress, "MARK_S", 0)
    data = tmp_path / "data"
    async with running_node(data) as node, await Wire.to(node) as wire:
        await create_topic(wire, "used")
        await put_as_new_producer(node, "used", b"saved")
        shutil.copytree(data / part, tmp_path / "backup", ignore=shutil.ignore_patterns("*.new"))

        counted = {(data / progress.OUTER_PROGRESS_FILE).read_bytes()}
        while len(counted) < 3:
            lost = await put_as_new_producer(node, "used", b"lost")
            counted.add((data / progress.OUTER_PROGRESS_FILE).read_bytes())
        await crash(node)

    shutil.copytree(tmp_path / "backup", data / part, copy_function=copy_file, dirs_exist_ok=True)
    async with running_node(data) as node:
        assert (await put_as_new_producer(node, "used", b"new")).offset > lost.offset


def hand_to_group(folder: Path) -> None:
    """What Kubernetes does for ``fsGroup`` before each start. It changes each file's ctime."""
    for path in (folder, *folder.rglob("*")):
        if hasattr(os, "chown"):
            os.chown(path, -1, os.getgid())
        path.chmod(path.stat().st_mode | 0o060)


@pytest.mark.parametrize("between", [lambda _: None, hand_to_group], ids=["alone", "fsGroup"])
async def test_a_crash_alone_leaves_no_gap(tmp_path: Path, monkeypatch, between) -> None:
    for name in ("TIME_STEP_MS", "COUNT_S", "MARK_S"):
        monkeypatch.setattr(progress, name, 0)

    for offset in range(3):
        between(tmp_path)
        async with running_node(tmp_path) as node, await Wire.to(node) as wire:
            if not offset:
                await create_topic(wire, "used")
            assert (await put_as_new_producer(node, "used", b"x")).offset == offset
            await crash(node)

"""Checks a data folder: the segment chain in the metadata log must match the bytes in the files."""

import asyncio
import os
from pathlib import Path

from walrusmq.broker.metadata.image import PartitionImage
from walrusmq.broker.node import Node
from walrusmq.broker.settings import Settings
from walrusmq.protocol.records.scan import scan_verified
from walrusmq.runtime.system import native


def partition_image(data: Path, topic: str) -> PartitionImage:
    """The image of partition 0 of ``topic``, read by starting a node on the unused data folder."""

    async def look() -> PartitionImage:
        addresses = dict.fromkeys(("listen", "internal.listen", "http.listen"), "127.0.0.1:0")
        node = Node(Settings.load({"data.dir": str(data), **addresses}))
        await node.start()
        try:
            return node.image.topics_by_name[topic].partitions[0]
        finally:
            await node.stop()

    return asyncio.run(look())


def partition_folder(data: Path, topic: str) -> Path:
    """The folder of partition 0 of ``topic``, found by the small file that holds the topic's name."""
    for folder in (data / "topics").glob("*-*"):
        if folder.name.endswith("-0") and any(
            topic.encode() in file.read_bytes() for file in folder.iterdir() if not file.stem.isdigit()
        ):
            return folder
    raise AssertionError(f"no folder of {topic}")


def written(log: Path) -> tuple[int, int, int]:
    """First offset, end offset and bytes of a log file's batches, every checksum checked."""
    size = log.stat().st_size
    descriptor = os.open(log, os.O_RDONLY)
    try:
        batches = list(scan_verified(lambda count, position: native.pread(descriptor, count, position), 0, size))
    finally:
        os.close(descriptor)
    first, last = batches[0][1], batches[-1][1]
    return first.base_offset, last.last_offset + 1, batches[-1][0] + last.size_bytes


def check_chain(data: Path, topic: str, entries: int) -> int:
    """Check the sealed segments against the files and the acknowledged ``entries``. Return the segment count."""
    image = partition_image(data, topic)
    folder = partition_folder(data, topic)
    expected_offset = 0
    for position, sealed in enumerate(image.sealed):
        assert sealed.id == position + 1
        assert sealed.first_offset == expected_offset
        facts = (sealed.first_offset, sealed.end_offset, sealed.size_bytes)
        assert written(folder / f"{sealed.id:010}.log") == facts
        expected_offset = sealed.end_offset
    assert image.open.id == len(image.sealed) + 1
    assert image.open.first_offset == expected_offset
    last = folder / f"{image.open.id:010}.log"
    if last.exists() and last.stat().st_size:
        first_offset, expected_offset, _ = written(last)
        assert first_offset == image.open.first_offset
    assert expected_offset == entries
    return len(image.sealed) + 1

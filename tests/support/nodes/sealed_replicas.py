"""The sealed segments of topic ``t`` in a cluster of embedded nodes, and their files."""

import shutil
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from support.nodes.embedded import Wire, create_topic, fetch
from support.nodes.embedded_clusters import leading, put, roll
from support.waiting import PATIENCE_S, until
from support.wire.reading import found_in, only_partition

from walrusmq.broker.metadata.commands import AssignPartition
from walrusmq.broker.node import Node
from walrusmq.segments.segment import SealedSegment

SETTINGS: dict[str, Any] = {"segment_rotation": "off", "auto_leader_rebalance_enable": "false"}
VALUES = [b"%03d" % number * 30 for number in range(10)]


def sealed(node: Node) -> list[SealedSegment]:
    """The segments that have records."""
    return [each for each in node.image.topics_by_name["t"].partitions[0].sealed if each.size_bytes]


def holders(node: Node) -> list[set[int]]:
    return [set(segment.holders) for segment in sealed(node)]


def folder_of(node: Node) -> Path:
    return Path(node.store.folder_of("t", node.image.topics_by_name["t"].id, 0).path)


def log_of(node: Node, segment: SealedSegment | None = None) -> Path:
    """The first segment's log, unless another one is given."""
    return Path(node.store.folder_of("t", node.image.topics_by_name["t"].id, 0).log_of(segment or sealed(node)[0]))


def logs_of(node: Node) -> set[Path]:
    """The logs that have records."""
    found = node.store.folder_of("t", node.image.topics_by_name["t"].id, 0)
    sizes = found.log_sizes().items()
    return {Path(found.file(each, "log", key)) for each, logs in sizes for key, size in logs.items() if size}


def content(path: Path) -> bytes | None:
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return None


def copy_if_there(source: str, target: str) -> None:
    """Copy a file of a running node. Like a backup tool, skip one that the node has removed since it was listed."""
    with suppress(FileNotFoundError):
        shutil.copy2(source, target)


def flip(path: Path, position: int, bit: int = 6) -> None:
    """Change one bit in place."""
    with path.open("r+b") as file:
        file.seek(position)
        byte = file.read(1)[0]
        file.seek(position)
        file.write(bytes([byte ^ 1 << bit]))


async def create(nodes: Sequence[Node], leader: int = 1, **configs: str) -> None:
    """Create the topic, with one replica."""
    async with await Wire.to(nodes[0]) as wire:
        await create_topic(wire, "t", retention_ms="-1", **configs)
    await until(lambda: all("t" in node.image.topics_by_name for node in nodes))
    if leading(nodes, "t").node_id != leader:
        await roll(nodes, "t", leader)


async def write_segment(nodes: Sequence[Node], values: Sequence[bytes] = VALUES, next_leader: int = 1) -> None:
    """Seal a segment with a batch for each value."""
    for value in values:
        await put(nodes, "t", value)
    await roll(nodes, "t", next_leader)


async def assign(node: Node, copies: int) -> None:
    await node.proposer.propose(AssignPartition(topic_id=node.image.topics_by_name["t"].id, copies=copies))


async def copied(nodes: Sequence[Node], copies: int) -> None:
    """Give the topic this many replicas, and wait until every node knows that they are made."""
    await assign(nodes[0], copies)
    await until(lambda: all(len(each) == copies for node in nodes for each in holders(node)))


async def consume(node: Node, count: int) -> list[bytes | None]:
    """The first values. Like a consumer, ask again after an error."""
    values: list[bytes | None] = []
    offset, errors, until_s = 0, Counter[int](), time.monotonic() + PATIENCE_S
    async with await Wire.to(node) as wire:
        while time.monotonic() < until_s:
            data = only_partition(await wire.ask(fetch("t", offset, max_wait_ms=30), 12))
            errors[data.error_code] += 1
            found = [each for each in found_in(data) if each[0] >= offset]
            values += [value for _, value in found]
            offset = found[-1][0] + 1 if found else offset
            if len(values) >= count:
                break
    print(f"node {node.node_id} answered with these error codes: {dict(errors)}")
    return values

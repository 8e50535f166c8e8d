"""However a running node's folder is copied, a start on the copy has all earlier records, or is refused."""

import asyncio
import re
import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from random import Random

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, running_node
from support.nodes.embedded_clusters import leading, put, roll, three_nodes
from support.seeds import seeds
from support.waiting import until
from support.wire.producing import put_batch
from support.wire.reading import read_compacted

from walrusmq.broker.data_folder import IncompleteBackup
from walrusmq.broker.node import Node
from walrusmq.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest
from walrusmq.segments.restarts.log_ends import LOG_ENDS_FILE, read_log_ends

pytestmark = pytest.mark.medium

PARTITIONS = [("plain", 0), ("plain", 1), ("keyed", 0)]
KEYS = 5
SETTLE_S = 2.5
"""Long enough for a compaction, and for the node to note where its logs end."""
COMPACTING = {"log_cleaner_backoff_ms": 1000, "log_cleaner_min_cleanable_ratio": 0}


class Traffic:
    """Writes rising numbers, and seals segments, so that compaction replaces files."""

    def __init__(self, node: Node, wire: Wire, chance: Random) -> None:
        self._node = node
        self._wire = wire
        self._chance = chance
        self._count = 0
        self.latest: dict[tuple[str, int, bytes], int] = {}
        """The last number of each key. In the plain topic, each record has its own."""

    async def run(self, steps: int) -> None:
        chance = self._chance
        for _ in range(steps):
            topic, index = chance.choice([*PARTITIONS, PARTITIONS[-1]])
            if chance.random() < 0.3:
                await roll([self._node], topic, self._node.node_id, index)
                continue

            self._count += 1
            key = b"%d" % (chance.randrange(KEYS) if topic == "keyed" else self._count)
            await put_batch(self._wire, batch_of(b"%d" % self._count, key=key), topic, partition=index)
            self.latest[topic, index, key] = self._count
        await asyncio.sleep(SETTLE_S)


def by_topic(path: Path) -> tuple[str, str]:
    """A key for sorting. Topic ids are random, so they must not decide what a seed does."""
    name_file = (path if path.is_dir() else path.parent) / "topic"
    return name_file.read_text() if name_file.exists() else "", re.sub("[0-9a-f]{32}", "", str(path))


def copy_in_steps(source: Path, target: Path, chance: Random) -> Iterator[None]:
    """Copy like ``cp -r``: list a folder, and then read its entries in any order. Some are gone by then."""
    target.mkdir(parents=True)
    entries = sorted(source.iterdir(), key=by_topic)
    chance.shuffle(entries)
    for entry in entries:
        yield
        if entry.is_dir():
            yield from copy_in_steps(entry, target / entry.name, chance)
        else:
            with suppress(FileNotFoundError):
                shutil.copy(entry, target)


def leave_something_out(topics: Path, chance: Random) -> None:
    """As if the copying was interrupted, or had filled its disk."""
    for journal in topics.glob("journal-*"):
        if chance.random() < 0.7:
            journal.unlink()

    log = chance.choice(sorted((path for path in topics.glob("*/*.log") if path.stat().st_size), key=by_topic))
    match chance.choice(["all", "folder", "segment", "log", "end"]):
        case "all":
            shutil.rmtree(topics)
        case "folder":
            shutil.rmtree(log.parent)
        case "segment":
            for path in list(log.parent.glob(f"{log.name[:10]}*")):
                path.unlink()
        case "log":
            log.unlink()
        case "end":
            log.write_bytes(log.read_bytes()[: chance.randrange(log.stat().st_size)])


async def take_backup(kind: str, data: Path, backup: Path, chance: Random) -> dict[tuple[str, int, bytes], int]:
    """Returns what was acknowledged before the copying began."""
    delay_ms = 0 if kind == "too_slowly" else 3_600_000
    given = {**COMPACTING, "log_segment_delete_delay_ms": delay_ms}
    async with running_node(data, **given) as node, await Wire.to(node) as wire:
        await create_topic(wire, "plain", 2, retention_ms="-1")
        await create_topic(wire, "keyed", cleanup_policy="compact")
        traffic = Traffic(node, wire, chance)
        for _ in range(2):
            await traffic.run(chance.randrange(5, 15))
        promised = dict(traffic.latest)

        for part in ("topics", "metadata") if kind == "in_the_wrong_order" else ("metadata", "topics"):
            for _ in copy_in_steps(data / part, backup / part, chance):
                if part == "topics" and chance.random() < 0.1:  # metadata/ is small
                    await traffic.run(8)
            await traffic.run(chance.choice([0, 12]))
        shutil.copy(data / "node.json", backup)

    if kind == "in_part":
        leave_something_out(backup / "topics", chance)
    return promised


async def find_latest(node: Node) -> dict[tuple[str, int, bytes], int]:
    async with await Wire.to(node) as wire:
        return {
            (topic, index, record.key): int(record.value)
            for topic, index in PARTITIONS
            for record in await read_compacted(wire, topic, partition=index, max_wait_ms=100)
        }


@pytest.mark.parametrize("seed", seeds(4, 200))
@pytest.mark.parametrize("kind", ["as_documented", "in_the_wrong_order", "too_slowly", "in_part"])
async def test_a_backup_has_all_earlier_records_or_is_refused(virtual_time, tmp_path, kind, seed):
    promised = await take_backup(kind, tmp_path / "data", tmp_path / "backup", Random(seed))

    try:
        async with running_node(tmp_path / "backup") as node:
            found = await find_latest(node)
    except IncompleteBackup:
        assert kind != "as_documented"
        async with running_node(tmp_path / "backup", allow_incomplete_backup=True) as node:
            assert await put([node], "plain", b"new") >= 0
    else:
        assert [key for key, number in promised.items() if found.get(key, 0) < number] == []


def copy_as_documented(data: Path, backup: Path) -> Path:
    return shutil.copytree(data, backup, ignore=shutil.ignore_patterns("lock", "segments.*", "*.new"))


def folder_of_t(data: Path) -> Path:
    (name_file,) = data.glob("topics/*/topic")
    return name_file.parent


async def values_of_t(node: Node) -> list[bytes | None]:
    async with await Wire.to(node) as wire:
        return [record.value for record in await read_compacted(wire, "t", max_wait_ms=100)]


async def with_two_segments(data: Path, **given) -> None:
    async with running_node(data, **given) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await put([node], "t", b"a", b"b")
        await roll([node], "t", node.node_id)
        await put([node], "t", b"c")


@pytest.mark.parametrize("is_completed", [True, False])
async def test_a_refusal_names_what_is_missing_and_both_ways_on_work(tmp_path, caplog, is_completed):
    await with_two_segments(tmp_path / "data")
    backup = copy_as_documented(tmp_path / "data", tmp_path / "backup")
    shutil.rmtree(folder_of_t(backup))

    for _ in range(2):
        with pytest.raises(IncompleteBackup, match=r"t-0 lacks records of offsets 0 to 2\..*allow.incomplete.backup"):
            await running_node(backup).__aenter__()

    caplog.clear()
    if is_completed:
        shutil.copytree(tmp_path / "data/topics", backup / "topics", dirs_exist_ok=True)
    async with running_node(backup, allow_incomplete_backup=not is_completed) as node:
        assert await put([node], "t", b"new") > 2
        assert await values_of_t(node) == ([b"a", b"b", b"c", b"new"] if is_completed else [b"new"])
    assert ("the backup is incomplete: t-0 lacks" in caplog.text) is not is_completed


async def test_a_segment_that_retention_has_deleted_during_the_copy_isnt_missed(tmp_path):
    await with_two_segments(tmp_path / "data", log_retention_bytes=50)
    backup = copy_as_documented(tmp_path / "data", tmp_path / "backup")
    (folder_of_t(backup) / "0000000001.log").unlink()

    async with running_node(backup, log_retention_bytes=50) as node:
        assert await put([node], "t", b"new") > 2


async def test_a_node_names_what_an_older_topics_folder_lacks_and_goes_on(tmp_path, caplog):
    data = tmp_path / "data"
    await with_two_segments(data)
    older = shutil.copytree(data / "topics", tmp_path / "older")
    async with running_node(data) as node:
        await put([node], "t", b"d")
    shutil.rmtree(data / "topics")
    shutil.copytree(older, data / "topics")

    async with running_node(data) as node:
        assert await values_of_t(node) == [b"a", b"b", b"c"]
    assert "t-0 lacks records of offsets 2 to 3" in caplog.text


async def test_a_follower_refuses_a_backup_without_any_one_of_its_replicas(tmp_path):
    async with three_nodes(tmp_path) as nodes:
        for name in "tu":
            async with await Wire.to(nodes[0]) as wire:
                topic = CreatableTopic(name=name, num_partitions=1, replication_factor=3)
                await wire.ask(CreateTopicsRequest(topics=[topic], timeout_ms=10_000), 7)
            await put(nodes, name, b"a", b"b")
        follower = next(node for node in nodes if node not in (leading(nodes, "t"), leading(nodes, "u")))
        await until(lambda: len(read_log_ends(follower.files, follower.store.folder)) == 2)
        backups = [copy_as_documented(Path(follower.store.folder), tmp_path / name) for name in "tu"]

    for lost, backup in enumerate(backups):
        shutil.rmtree(sorted(backup.glob("topics/*/topic"))[lost].parent)
        for journal in backup.glob("topics/journal-*"):
            journal.unlink()
        with pytest.raises(IncompleteBackup, match=r"replica in topics/\w+-0 lacks records of offsets 0 to 1"):
            await running_node(backup).__aenter__()


async def test_a_held_back_node_notes_no_ends_and_still_misses_a_sealed_segment(tmp_path):
    await with_two_segments(tmp_path / "data", feature_level_max=10)
    backup = copy_as_documented(tmp_path / "data", tmp_path / "backup")
    assert not (backup / LOG_ENDS_FILE).exists()

    shutil.rmtree(folder_of_t(backup))
    with pytest.raises(IncompleteBackup, match="t-0 lacks records of offsets 0 to 1"):
        await running_node(backup, feature_level_max=10).__aenter__()

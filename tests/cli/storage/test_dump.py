"""``walrusmq dump`` on the files that a node wrote, intact and damaged."""

import asyncio
import json
import random
import shutil
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, running_node
from support.nodes.embedded_clusters import put, roll, three_nodes
from support.segments.journaled import Journaled
from support.segments.transactional_log import abort, commit, write

from walrusmq.cli import main
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.segments.log.abort_files import write_aborts
from walrusmq.segments.log.transactions import Aborts

BATCHES = 20
VALUES = b"hello", b"x" * 5000
BATCH_BYTES = len(batch_of(*VALUES))
Captured = pytest.CaptureFixture[str]


@pytest.fixture(scope="module")
def written(tmp_path_factory: pytest.TempPathFactory) -> Path:
    async def write_segments() -> None:
        async with running_node(folder) as node, await Wire.to(node) as wire:
            await create_topic(wire, "orders", retention_ms="-1")
            for batches in (1, BATCHES):
                for _ in range(batches):
                    await put([node], "orders", *VALUES)
                await roll([node], "orders", node.node_id)

    folder = tmp_path_factory.mktemp("dump")
    asyncio.run(write_segments())
    return folder


@pytest.fixture
def log(written: Path, tmp_path: Path) -> Path:
    """A copy of the second segment, which begins at offset 2."""
    return next(shutil.copytree(written, tmp_path / "data").rglob("0000000002.log"))


def dumped(capsys: Captured, path: Path, *options: str) -> dict[str, list[Any]]:
    code = main(["dump", str(path), "--json", *options])
    by_type: dict[str, list[Any]] = {}
    for line in map(json.loads, capsys.readouterr().out.splitlines()):
        by_type.setdefault(line["type"], []).append(line)
    assert code == any(segment["problems"] for segment in by_type["segment"])
    return by_type


def flip(path: Path, position: int) -> None:
    data = bytearray(path.read_bytes())
    data[position] ^= 0x40
    path.write_bytes(data)


def test_it_shows_batches_records_and_index(log: Path, capsys: Captured) -> None:
    found = dumped(capsys, log, "--records")
    places = [(2 + 2 * number, number * BATCH_BYTES) for number in range(BATCHES)]
    assert [(batch["base_offset"], batch["position"]) for batch in found["batch"]] == places
    assert [(entry["offset"], entry["position"]) for entry in found["index"]] == places[1:]
    assert [record["value"].encode() for record in found["record"]] == [*VALUES] * BATCHES
    assert main(["dump", str(log.with_suffix(".index"))]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert lines[1].split() == ["0", "2-3", "2", str(BATCH_BYTES), "2023-11-14T22:13:20.000Z", "none", "0", "-"]
    assert lines[-1] == f"ok {log}: orders/0, offsets 2-41, 40 records, {BATCHES * BATCH_BYTES:,} bytes"


@pytest.mark.parametrize("options", [["--json", "--records"], ["--export"]])
def test_json_in_a_pipe_has_the_exact_data(tmp_path: Path, capsys: Captured, options: list[str]) -> None:
    async def write_segment() -> None:
        async with running_node(folder) as node, await Wire.to(node) as wire:
            await create_topic(wire, "orders", retention_ms="-1")
            await put([node], "orders", text.encode(), b"\xff\x00")

    folder = tmp_path / "10\xa0kg \u200d"
    text = "10\xa0kg\r\n\t\x1b[31m\x7f\x85\u2028\u200d\U000e0041\\x1b é"
    asyncio.run(write_segment())
    log = next(folder.glob("topics/*/*.log"))

    assert main(["dump", str(log), *options]) == 0

    lines = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    first, second = [line for line in lines if line.get("type", "record") == "record"]
    assert (first["value"], second["value_base64"]) == (text, "/wA=")
    if "--json" in options:
        assert lines[-1]["path"] == str(log)


def test_each_of_several_files_is_named_above_its_batches(log: Path, capsys: Captured) -> None:
    logs = log.with_name("0000000001.log"), log
    assert main(["dump", *map(str, logs)]) == 0
    pairs = pairwise(capsys.readouterr().out.splitlines())
    assert [above for above, line in pairs if "CODEC" in line] == [f"==> {each} <==" for each in logs]


@pytest.mark.parametrize("number", [0, 7, BATCHES - 1])
@pytest.mark.parametrize("byte", [9, 16, 100], ids=["length", "magic", "record"])
def test_it_reports_a_damaged_batch_and_continues(log: Path, capsys: Captured, number: int, byte: int) -> None:
    flip(log, number * BATCH_BYTES + byte)
    found = dumped(capsys, log)
    assert [(each["position"], each["size_bytes"]) for each in found["damage"]] == [(number * BATCH_BYTES, BATCH_BYTES)]
    assert len(found["batch"]) == BATCHES - 1


def test_it_checks_a_data_folder_and_changes_nothing(log: Path, tmp_path: Path, capsys: Captured) -> None:
    flip(log.with_suffix(".index"), 20)
    before = {path: path.stat().st_mtime_ns for path in tmp_path.rglob("*")}
    assert [(each["topic"], each["records"], each["problems"]) for each in dumped(capsys, tmp_path)["segment"][:2]] == [
        ("orders", 2, []),
        ("orders", 40, ["the .index file is unusable from byte 0: the node rebuilds it"]),
    ]
    assert {path: path.stat().st_mtime_ns for path in tmp_path.rglob("*")} == before


@pytest.mark.parametrize("size", [1, 61, 100_000])
def test_random_bytes_are_damage(log: Path, capsys: Captured, size: int) -> None:
    log.write_bytes(random.Random(size).randbytes(size))
    assert [each["size_bytes"] for each in dumped(capsys, log)["damage"]] == [size]


def test_other_paths_get_an_explanation(written: Path, capsys: Captured) -> None:
    metadata = written / "metadata"
    for path, why in (
        (metadata, "no segments"),
        (next(metadata.glob("*.log")), "metadata log"),
        ("/dev/zero", "regular"),
    ):
        assert main(["dump", str(path)]) == 1
        assert why in capsys.readouterr().err


async def test_after_a_power_loss_it_names_the_logs_that_the_journal_will_complete(tmp_path, capsys):
    node = Journaled(tmp_path).start()
    await node.write(0)
    await node.write(0, 1)
    logs = [node[index].log.file.path for index in (0, 1)]
    assert main(["dump", str(tmp_path)]) == 0
    assert capsys.readouterr().err == "", "the logs of a running node have everything"
    await node.cut_power()
    for path, behind in ((tmp_path, logs), (tmp_path / "topics", logs), (logs[0], logs[:1])):
        assert main(["dump", str(path)]) == 0
        assert [line.split(" lacks records")[0] for line in capsys.readouterr().err.splitlines()] == behind
    assert main(["dump", str(tmp_path / "topics/journal-1")]) == 1
    assert "belongs to the journal" in capsys.readouterr().err


def test_markers_and_aborts_are_shown_and_checked(capsys: Captured, tmp_path: Path) -> None:
    async def write_transactions() -> None:
        async with running_node(tmp_path) as node, await Wire.to(node) as wire:
            await create_topic(wire, "t")
            for ending in abort, commit:
                write(node.led.find("t", 0, -1), 7, b"value")
                ending(node.led.find("t", 0, -1), 7)

    asyncio.run(write_transactions())
    (path,) = tmp_path.rglob("*.aborts")
    found = dumped(capsys, path, "--records")
    assert [each.get("marker") for each in found["batch"]] == [None, "abort", None, "commit"]
    assert [each["offset"] for each in found["record"]] == [0, 2]
    assert [(each["producer_id"], each["first_offset"], each["marker_offset"]) for each in found["abort"]] == [
        (7, 0, 1)
    ]
    assert (found["segment"][0]["records"], found["segment"][0]["problems"]) == (2, [])
    assert main(["dump", str(path)]) == 0
    assert "ABORT\n" in capsys.readouterr().out
    write_aborts(OsFiles(), str(path), Aborts(), path.with_suffix(".log").stat().st_size, 4)
    assert "differ in 1 of their aborts" in dumped(capsys, path)["segment"][0]["problems"][0]
    path.write_bytes(b"nonsense")
    assert "unusable" in dumped(capsys, path)["segment"][0]["problems"][0]


def test_a_whole_backup_lacks_nothing(log: Path, capsys: Captured) -> None:
    assert main(["dump", str(log.parents[2])]) == 0
    assert "INCOMPLETE" not in capsys.readouterr().out


@pytest.mark.parametrize(
    ("pattern", "loss"),
    [
        ("topics/*/0000000001.log", "orders-0 lacks records of offsets 0 to 1"),
        ("metadata/*.log", "its metadata can't be read"),
        ("node.json", "node.json is missing"),
    ],
)
def test_a_backup_that_lacks_a_file_fails(log: Path, capsys: Captured, pattern: str, loss: str) -> None:
    backup = log.parents[2]
    for path in backup.glob(pattern):
        path.unlink()

    assert main(["dump", str(backup)]) == 1
    assert f"INCOMPLETE {backup}: {loss}" in capsys.readouterr().out


@pytest.mark.medium
async def test_each_node_of_a_cluster_must_have_only_its_own_replicas(tmp_path: Path, capsys: Captured) -> None:
    async with three_nodes(tmp_path, default_replication_factor=1) as nodes, await Wire.to(nodes[0]) as wire:
        await create_topic(wire, "t")
        for leader in (1, 2, 3):
            await roll(nodes, "t", leader)
            await put(nodes, "t", b"x")

    assert [main(["dump", str(tmp_path / name)]) for name in "123"] == [0, 0, 0]
    for name in "23":  # one has a sealed segment, and one the open segment
        for path in (tmp_path / name).glob("topics/*/*.log"):
            path.write_bytes(b"")
        assert main(["dump", str(tmp_path / name)]) == 1
        assert "t-0 lacks records" in capsys.readouterr().out

"""Browsing and searching a topic's records through ``/browse``."""

import json
from collections.abc import Iterable
from pathlib import Path
from random import Random
from typing import Any
from urllib.parse import urlencode

import pytest
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.embedded_clusters import leading, put, three_nodes
from support.nodes.live_events import get, watching
from support.nodes.sealed_replicas import create, sealed, write_segment
from support.nodes.tiered import in_folder
from support.segments.transactional_log import abort, commit, write
from support.waiting import until
from support.wire.producing import put_batch

from walrusmq import Admin, Consumer, Producer, TopicPartition
from walrusmq.broker.metadata.commands import MoveLogStart
from walrusmq.broker.node import Node
from walrusmq.broker.record_browser import record_pages, record_walk
from walrusmq.broker.record_browser.record_forms import IN_LIST
from walrusmq.broker.record_browser.record_query import MAX_PARTITIONS
from walrusmq.client.consumer import positions
from walrusmq.client.record_search import OVERLAP_BYTES, PIECE_BYTES, Search
from walrusmq.client.records import Record as ReadRecord
from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.protocol.records.record_bytes import unpack

type Page = dict[str, Any]
GZIP: Any = {"compression_type": "gzip"}


@pytest.fixture(autouse=True)
def _full_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    """A slow machine mustn't end a page early."""
    monkeypatch.setattr(record_pages, "READING_S", 600)


async def browse(node: Node, query: Page | None = None, **more: object) -> Page:
    status, _, body = await get(node, f"/browse?{urlencode({'topic': 't'} | (query or {}) | more)}")
    assert status == 200, body
    return json.loads(body)


async def all_pages(node: Node, is_backward: bool, **query: object) -> list[Page]:
    """From one end to the other, with the oldest page first."""
    cursor, left = ("before", "older") if is_backward else ("after", "newer")
    pages = [await browse(node, {"from": "newest" if is_backward else "oldest"}, **query)]
    while pages[-1][left]:
        pages.append(await browse(node, {cursor: pages[-1][cursor]}, **query))
        assert pages[-1]["searched"]
    return pages[::-1] if is_backward else pages


def texts(*pages: Page) -> list[str]:
    return [record["value"]["text"] for page in pages for record in page["records"]]


async def put_whole_records(wire: Wire, records: Iterable[tuple[Any, ...]], partition: int = 0) -> None:
    """One batch. Each record is a time, a key, a value and headers."""
    batch = encode_batch([Record(offset, *each) for offset, each in enumerate(records)])
    await put_batch(wire, batch, partition=partition)


@pytest.mark.medium
@pytest.mark.parametrize("reading_s", [0, 600])
async def test_paging_in_either_direction_shows_each_record_once(
    tmp_path: Path, chance: Random, monkeypatch: pytest.MonkeyPatch, reading_s: int
) -> None:
    """With timestamps in disorder, values of very different sizes, and pages that run out of time."""
    monkeypatch.setattr(record_pages, "READING_S", reading_s)
    for name in ("FIRST_FETCH_BYTES", "FETCH_BYTES", "STRETCH_BYTES", "UNPACKED_BYTES"):
        monkeypatch.setattr(record_walk, name, 1000)
    async with running_node(tmp_path, fsync="never") as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", 4, retention_ms="-1")
        written: list[tuple[int, bytes]] = []
        for _ in range(14):
            partition = chance.randrange(3)
            values = [chance.choice([b"hay", b"hay" * 300, b"needle"]) for _ in range(chance.randint(1, 9))]
            await put_whole_records(wire, [(chance.randrange(1000), None, each, ()) for each in values], partition)
            written += [(partition, each) for each in values]
        for is_backward in (False, True):
            for find in ("", "needle"):
                pages = await all_pages(node, is_backward, find=find, limit=9)
                assert sum(page["searched"] for page in pages) == len(written)
                assert max(len(page["records"]) for page in pages) <= 9
                for partition in range(3):
                    values = [each.decode() for index, each in written if index == partition]
                    shown = [each for page in pages for each in page["records"] if each["partition"] == partition]
                    expected = [(offset, each) for offset, each in enumerate(values) if find in each]
                    assert [(each["offset"], each["value"]["text"]) for each in shown] == expected


async def test_a_page_begins_at_an_offset_or_a_time_and_merges_partitions_by_time(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        topic_id = await create_topic(wire, "t", 2, retention_ms="-1")
        for partition in range(2):
            await put_whole_records(
                wire, [(time, None, b"%d" % time, ()) for time in range(100 + partition, 120, 2)], partition
            )
        assert texts(await browse(node, limit=3)) == ["117", "118", "119"]
        assert texts(await browse(node, partition=1, offset=4, limit=2)) == ["109", "111"]
        page = await browse(node, time=107, limit=3)
        assert (texts(page), page["older"], page["newer"], page["reached"]) == (["107", "108", "109"], 7, 10, 109)
        assert texts(await browse(node, before=page["before"], limit=2)) == ["105", "106"]
        late = await browse(node, time=10**15)
        assert texts(late) == texts(await browse(node, offset=10**15)) == []
        await put_whole_records(wire, [(5, None, b"new", ())])
        assert texts(await browse(node, after=late["after"])) == ["new"]
        await node.proposer.propose(MoveLogStart(topic_id=topic_id, partition=1, log_start_offset=8))
        assert texts(await browse(node, partition=1, offset=0)) == ["117", "119"]


@pytest.mark.parametrize("partitions", [2, 20])
async def test_an_odd_timestamp_keeps_no_partition_off_the_newest_page(tmp_path: Path, partitions: int) -> None:
    async with running_node(tmp_path, fsync="never") as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", partitions, retention_ms="-1")
        ahead_ms = node.services.clock.now_ms() + 1_800_000
        times = {0: [ahead_ms, 9002, 9004], 1: [9003, 9005, 1]}
        for partition in range(partitions):
            stamped = [(time, None, b"%d" % time, ()) for time in times.get(partition, [5000])]
            await put_whole_records(wire, stamped, partition)

        assert texts(await browse(node, limit=4)) == ["9003", "9004", "9005", "1"]


async def test_following_takes_the_last_new_records_of_all_partitions_and_counts_the_rest(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", 3, retention_ms="-1")
        await put_whole_records(wire, [(9000, None, b"seen", ())], 2)
        seen = (await browse(node))["after"]
        assert texts(await browse(node, since=seen)) == []

        await put_whole_records(wire, [(5000 + at, None, b"fast %d" % at, ()) for at in range(9)], 0)
        await put_whole_records(wire, [(100 - at, None, b"old %d" % at, ()) for at in range(2)], 1)
        news = await browse(node, since=seen, limit=5)
        assert texts(news) == ["old 0", "old 1", "fast 6", "fast 7", "fast 8"]
        assert (news["older"], news["before"], news["after"]) == (6, "6.0.1", "9.2.1")


async def test_a_search_that_runs_out_of_time_says_how_far_it_got(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(record_pages, "READING_S", 0)
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", retention_ms="-1")
        await put_whole_records(wire, [(time, None, b"hay" if time else b"needle", ()) for time in range(200)])
        *_, first = pages = await all_pages(node, True, find="needle")
        assert (texts(first), texts(*pages)) == ([], ["needle"])
        assert 0 < first["older"] == first["reached"] == 200 - first["searched"]


async def test_a_stretch_with_more_matches_than_a_page_has_room_for_loses_none(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node:
        await create([node])
        needles = [f"needle {number}" for number in range(20)]
        await put([node], "t", *map(str.encode, needles), *[b"hay"] * 50)
        assert texts(*await all_pages(node, True, find="needle", limit=5)) == needles


@pytest.mark.parametrize("is_backward", [True, False])
@pytest.mark.parametrize("part", ["key", "value"])
async def test_a_request_unpacks_only_a_few_of_the_large_records_that_fit_into_one_fetch(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_backward: bool, part: str
) -> None:
    def counted(batch: memoryview, max_bytes: int) -> Any:
        unpacked[-1] += 1
        return unpack(batch, max_bytes)

    async def read(walk: record_walk.Walk, width: int) -> None:
        unpacked.append(0)
        await real_read(walk, width)

    unpacked, real_read = list[int](), record_walk.Walk.read
    monkeypatch.setattr(positions, "unpack", counted)
    monkeypatch.setattr(record_walk.Walk, "read", read)
    monkeypatch.setattr(record_walk, "STRETCH_BYTES", 20_000)
    monkeypatch.setattr(record_walk, "UNPACKED_BYTES", 50_000)
    async with running_node(tmp_path, fsync="never") as node, Producer(node.bootstrap_servers, **GZIP) as producer:
        for _ in range(20):
            await producer.send("t", **{"value": None, part: bytes(30_000)})
        pages = await all_pages(node, is_backward)
    assert [record["offset"] for page in pages for record in page["records"]] == list(range(20))
    assert max(unpacked) == 2


async def test_only_committed_records_are_shown(tmp_path: Path) -> None:
    async with running_node(tmp_path, fsync="never") as node:
        await create([node])
        partition = node.led.find("t", 0, -1)
        write(partition, 1, b"first")
        write(partition, 2, *[b"aborted"] * 300)
        commit(partition, 1)
        abort(partition, 2)
        write(partition, 1, b"second")
        commit(partition, 1)
        write(partition, 2, b"open")
        await put([node], "t", b"held back")
        for is_backward in (False, True):
            assert texts(*await all_pages(node, is_backward, limit=1)) == ["first", "second"]
        assert texts(await browse(node, offset=150)) == ["second"]


@pytest.mark.medium
async def test_records_on_other_nodes_are_shown_and_those_on_a_dead_one_are_named(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, offsets_topic_num_partitions=1) as nodes:
        await create(nodes)
        async with Admin(nodes[0].bootstrap_servers) as admin:
            await admin.reset_group("billing", {TopicPartition("t", 0): 2})
            dying, other = (2, 3) if (await admin.describe_group("billing")).coordinator == 3 else (3, 2)
        await write_segment(nodes, [b"a", b"b"], dying)
        await write_segment(nodes, [b"c", b"d"], other)
        await put(nodes, "t", b"e")
        assert texts(await browse(nodes[0])) == list("abcde")
        await nodes[dying - 1].stop()
        await until(lambda: not nodes[0].image.is_live(dying))
        for start in ("oldest", "newest"):
            page = await browse(nodes[0], {"from": start})
            assert texts(page) == list("abe")
            assert page["problems"] == [
                "Offsets 2 to 3 of partition 0 are left out: they are only on nodes that are down."
            ]
        assert (await get(nodes[0], "/records?topic=t"))[0] == 503
        async with watching(nodes[0]) as events:
            while "billing" not in (warnings := " ".join((await events.next())[1]["warnings"])):
                pass
            assert "behind in t. Its next records are on a node that is down." in warnings


async def test_a_partition_without_a_leader_keeps_its_place_in_the_cursor(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as nodes, await Wire.to(nodes[0]) as wire:
        await create_topic(wire, "t", 3)
        await until(lambda: all("t" in node.image.topics_by_name for node in nodes))
        led = {leading(nodes, "t", partition).node_id: partition for partition in range(3)}
        await put(nodes, "t", b"record", partition=led[1])
        await nodes[2].stop()
        await until(lambda: not nodes[0].image.is_live(3))
        page = await browse(nodes[0], after="0.0.0")
        assert texts(page) == ["record"]
        assert page["problems"] == [f"Partition {led[3]} can't be read: no leader answers."]
        for cursor in ("before", "since"):
            assert (await browse(nodes[0], {cursor: "7.7.7"}))["after"].split(".")[led[3]] == "7"


async def test_records_in_the_object_store_are_searched(tmp_path: Path) -> None:
    store = in_folder(tmp_path / "bucket", log_local_retention_bytes=1)
    async with running_node(tmp_path / "data", **store) as node:
        await create([node])
        await write_segment([node], [b"needle", b"hay"])
        await put([node], "t", b"hay")
        await until(lambda: not sealed(node)[0].holders)
        assert texts(await browse(node, find="needle")) == ["needle"]


async def test_each_kind_of_value_is_shown_as_what_it_is(tmp_path: Path) -> None:
    long = "x" + "é" * IN_LIST.value_bytes
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", retention_ms="-1")
        headers = (("a", b"1"), ("a", None), *[("b", b"")] * IN_LIST.headers)
        await put_whole_records(
            wire, [(1, b"k", each, headers) for each in (None, b"", b"\xff", b"\0\0\0A", long.encode())]
        )
        records = (await browse(node))["records"]
        assert [each["value"] for each in records] == [
            None,
            {"size": 0, "isCut": False, "text": ""},
            {"size": 1, "isCut": False, "hex": "ff"},
            {"size": 4, "isCut": False, "hex": "00000041"},
            {"size": len(long.encode()), "isCut": True, "text": long[: IN_LIST.value_bytes // 2]},
        ]
        shown = [(name["text"], value and value["text"]) for name, value in records[0]["headers"]]
        assert (shown[:2], len(shown), records[0]["headerCount"]) == ([("a", "1"), ("a", None)], 16, 18)
        assert texts(await browse(node, offset=4, whole=1)) == [long]


@pytest.mark.parametrize(
    ("text", "place", "is_found"),
    [
        ("ADA", "all", True), ("ada", "key", True), ("ada", "value", False), ("ada", "headers", False),
        ("trace", "headers", True), ("ÖL", "all", True), ("müller", "value", True), ("0x00ff", "headers", True),
        ("0xzz", "all", False), ("a.a", "all", False), ("(a+)+$", "all", False), ('say "hi"', "value", True),
    ],
)  # fmt: skip
def test_a_search_is_for_plain_text_in_any_case(text: str, place: str, is_found: bool) -> None:
    value = json.dumps({"name": "Müller", "text": 'say "hi"'}).encode()
    record = ReadRecord("t", 0, 0, 0, "Ada öl".encode(), value, (("none", None), ("Trace", b"\x00\xff")))
    assert Search(text, place).matches(record) is is_found


@pytest.mark.parametrize(
    ("text", "key", "is_found"),
    [
        ("1001", (1001).to_bytes(8), True),
        ("1001", (1001).to_bytes(4), True),
        ("-2", (-2).to_bytes(8, signed=True), True),
        ("00 00 03 e9", (1001).to_bytes(4), True),
        ("000003e9", (1001).to_bytes(4), True),
        ("AAAD6Q==", (1001).to_bytes(4), True),
        ("1001", (1002).to_bytes(8), False),
        ("9" * 30, (1001).to_bytes(8), False),
        ("41", b"A", False),
    ],
)
def test_a_search_finds_a_binary_key_as_it_is_printed(text: str, key: bytes, is_found: bool) -> None:
    record = ReadRecord("t", 0, 0, 0, key, None)
    assert Search(text, "key").matches(record) is is_found
    assert not Search(text, "value").matches(record)


def test_a_search_finds_text_across_the_pieces_of_a_large_value() -> None:
    for border in (PIECE_BYTES, PIECE_BYTES - OVERLAP_BYTES):
        value = b"x" * (border - 3) + b"needle" + b"x" * PIECE_BYTES
        assert Search("needle", "all").matches(ReadRecord("t", 0, 0, 0, None, value))


async def test_a_wrong_parameter_is_named_and_many_partitions_are_read_in_ranges(tmp_path: Path) -> None:
    async with running_node(tmp_path, fsync="never") as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", MAX_PARTITIONS + 2)
        wrong = {
            "offset=-1": "offset", "offset=%C2%B2": "offset", f"time={'9' * 5000}": "time", "limit=0": "limit",
            "partition=258": "partition", "partition=0-256": "last partition", "before=1..2": "'before'",
            "partition=1&after=1.2": "more offsets", "offset=1&time=1": "only one", "in=topic": "'in'",
            "from=x": "'from'", "ofset=1": "'ofset'", f"find={'x' * 201}": "200 characters",
        }  # fmt: skip
        for query, named in wrong.items():
            status, _, body = await get(node, f"/browse?topic=t&{query}")
            assert (status, named in body) == (400, True), body
        await put([node], "t", b"far", partition=MAX_PARTITIONS + 1)
        assert texts(await browse(node, partition="256-257")) == ["far"]


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
async def test_a_group_shows_the_partitions_of_its_members(tmp_path: Path, protocol: Any) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", 2)
        await put([node], "t", b"record")
        async with Consumer(node.bootstrap_servers, "t", group="g", group_protocol=protocol, client_id="ada") as reader:
            await reader.getone()
            (member,) = json.loads((await get(node, "/members?group=g"))[2])["members"]
            assert (member["client"], member["host"], member["partitions"]) == ("ada", "127.0.0.1", {"t": [0, 1]})
        assert (await get(node, "/members?group=none"))[0] == 404


@pytest.mark.parametrize("reading_s", [0, 600])
async def test_a_search_that_skips_most_batches_finds_each_match_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, reading_s: int
) -> None:
    monkeypatch.setattr(record_pages, "READING_S", reading_s)
    monkeypatch.setattr(record_walk, "STRETCH_BYTES", 1000)
    needles = [0, 97, 199, 250, 420, 599]
    async with running_node(tmp_path, fsync="never") as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", 3, retention_ms="-1")
        records = [(time, None, b"needle %d" % time if time in needles else b"hay", ()) for time in range(600)]
        for first in range(0, 600, 5):
            await put_whole_records(wire, records[first : first + 5], first // 200)

        pages = await all_pages(node, True, find="needle", limit=20)

    assert sorted(texts(*pages)) == sorted(f"needle {time}" for time in needles)
    assert sum(page["searched"] for page in pages) == 600

"""``walrusmq copy --keep-offsets``: each record gets its offset on the source, or the command fails."""

import asyncio
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from support.nodes.embedded import running_node
from support.nodes.embedded_clusters import three_nodes
from support.processes.copying import (
    SMALL,
    assert_same_offsets,
    bounds,
    commit,
    committed,
    delete_records,
    fill_with_gaps,
    killed_at,
    place,
    read,
)
from support.wire.placing import placed

import walrusmq
from walrusmq.blocking import Admin, Producer
from walrusmq.cli import main
from walrusmq.cli.copy import journal, kept_offsets, partitions
from walrusmq.cli.copy.sides import Side
from walrusmq.client import Acl, TopicPartition
from walrusmq.protocol.messages.describe_cluster import DescribeClusterRequest
from walrusmq.testing import Broker

pytestmark = pytest.mark.medium

type Copy = Callable[..., tuple[int, str]]
LONGEST = 2**31 - 1


@pytest.fixture
def run(source: Broker, capsys: pytest.CaptureFixture[str]) -> Copy:
    def run(to: str, *words: str) -> tuple[int, str]:
        code = main(["copy", "--from", source.bootstrap_servers, "--to", to, *words])
        return code, "".join(reversed(capsys.readouterr()))

    return run


@pytest.fixture
def copy(run: Copy, target: Broker) -> Copy:
    return lambda *words: run(target.bootstrap_servers, *words)


@pytest.fixture(autouse=True)
def small_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(journal, "TAKEOVER_S", 0)
    monkeypatch.setattr(partitions, "MAX_BATCH_RECORDS", 3)


def send(broker: Broker, values: str) -> None:
    for value in values:
        broker.send("t", value, key=value)


def remove_tombstones(source: Broker) -> None:
    for _ in range(2):
        source.send("t", "filler", key="filler")
        source.clock.advance(seconds=1)
        source.compact()


def topics_of(servers: str) -> list[str]:
    with Admin(servers) as admin:
        return list(admin.list_topics())


def test_records_bounds_and_groups_keep_their_offsets_in_all_kinds_of_topics(
    source: Broker, target: Broker, copy: Copy
) -> None:
    servers = source.bootstrap_servers
    for name in ("aged", "emptied", "new", "transactions"):
        source.create_topic(name, partitions=2)
    for name in ("aged", "emptied"):
        for value in "abcde":
            source.send(name, value, partition=0, headers={"h": b"v"})
    delete_records(servers, "aged", 2)
    delete_records(servers, "emptied", 5)
    fill_with_gaps(servers, "transactions", 5)

    source.create_topic("t")
    send(source, "xyabacbd")
    delete_records(servers, "t", 2)
    with Admin(servers) as admin:
        admin.alter_configs("t", {"cleanup.policy": "compact"})
    source.compact()

    positions = {"aged": 1, "emptied": 5, "transactions": 4, "t": 3}
    for name, offset in positions.items():
        commit(servers, name, name, offset)

    code, said = copy("--all")
    assert (code, said.splitlines()[-1]) == (0, "copied 13 records of 5 topics, and the offsets of 4 groups")
    assert "other offsets" not in said
    for name in (*positions, "new"):
        assert_same_offsets(servers, target.bootstrap_servers, name)
    assert {name: committed(target.bootstrap_servers, name) for name in positions} == positions
    assert target.send("transactions", "next", partition=0).offset == 15


async def test_huge_gaps_are_kept_through_the_gateway_of_rotating_nodes(
    source: Broker, run: Copy, tmp_path: Path
) -> None:
    servers = source.bootstrap_servers
    source.create_topic("t", retention_ms=-1, message_timestamp_after_max_ms=2**62)
    start = 2 * LONGEST
    offsets = [start + 5, start + 6, start + 300_000, start + 300_002, start + LONGEST + 400_000]
    place(servers, "t", placed(0, LONGEST), placed(LONGEST, start), placed(start, start + 400_000, *offsets[:4]))
    place(servers, "t", placed(start + 400_000, offsets[4]), placed(offsets[4], offsets[4] + 5_000, offsets[4]))
    delete_records(servers, "t", start)

    async with three_nodes(tmp_path, gateway_listen="127.0.0.1:0", **SMALL) as nodes:
        gateway = "{}:{}".format(*nodes[1].gateway_address)
        assert (await asyncio.to_thread(run, gateway, "--keep-offsets", "t"))[0] == 0

        await asyncio.to_thread(assert_same_offsets, servers, gateway, "t")
        assert [each.offset for each in await asyncio.to_thread(read, gateway, "t")] == offsets


@pytest.mark.parametrize("later", [0, 2])
def test_a_jump_is_no_lag_on_the_target(source: Broker, target: Broker, copy: Copy, capsys, later: int) -> None:
    servers = source.bootstrap_servers
    end = LONGEST + 50_000
    source.create_topic("t", retention_ms=-1)
    place(servers, "t", placed(0, 3, 0, 1, 2), placed(3, LONGEST), placed(LONGEST, end))
    if later:
        place(servers, "t", placed(end, end + later, *range(end, end + later)))
    commit(servers, "g", "t", 1)

    assert copy("t")[0] == copy("t")[0] == 0
    assert_same_offsets(servers, target.bootstrap_servers, "t")
    assert target.lag("g") == 2 + later
    assert main(["topics", "describe", "t", "-b", target.bootstrap_servers]) == 0
    assert f"t: 1 partition, {3 + later} records" in capsys.readouterr().out


def test_commands_count_no_gap_as_a_record(
    source: Broker, target: Broker, copy: Copy, capsys: pytest.CaptureFixture[str]
) -> None:
    def said(*words: str) -> str:
        assert main([*words, "-b", target.bootstrap_servers]) == 0
        return capsys.readouterr().out

    source.create_topic("t")
    fill_with_gaps(source.bootstrap_servers, "t", 4)
    commit(source.bootstrap_servers, "g", "t", 11)
    source.create_topic("sparse", retention_ms=-1)
    place(source.bootstrap_servers, "sparse", placed(0, 5_000, 7, 4_000))
    assert copy("--all")[0] == 0

    assert target.lag("g") == 0
    assert "t: 1 partition, 6 records" in said("topics", "describe", "t")
    assert "sparse: 1 partition, 5,000 offsets" in said("topics", "describe", "sparse")
    assert said("topics", "purge", "sparse", "-y") == "purged 5,000 offsets from sparse\n"


@pytest.mark.slow
@pytest.mark.parametrize("arrives", [True, False])
def test_a_copy_that_is_killed_at_any_write_keeps_all_offsets(
    source: Broker, target: Broker, copy: Copy, arrives: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kept_offsets, "MAX_EMPTY_OFFSETS", 2)
    source.create_topic("t")
    fill_with_gaps(source.bootstrap_servers, "t", 8)
    delete_records(source.bootstrap_servers, "t", 6)

    for write in range(1, 100):
        with killed_at(write, arrives=arrives) as last:
            copy("t")
        assert copy("t")[0] == 0
        assert_same_offsets(source.bootstrap_servers, target.bootstrap_servers, "t")
        if not last:
            break
        with Admin(target.bootstrap_servers) as admin:
            admin.delete_topic("t")
    assert 10 < write < 99


def test_late_batches_and_lost_answers_double_nothing(
    source: Broker, target: Broker, copy: Copy, monkeypatch: pytest.MonkeyPatch
) -> None:
    send(source, "ab")
    with killed_at(4, arrives=False) as late:
        copy("t")
    send(source, "cdefg")
    produce = Side.produce

    async def overtaken(side: Side, where: TopicPartition, batch: bytearray) -> int:
        if late and where.topic == "t":
            assert await produce(side, where, late.pop()) == 0
            target.drop_connection("Produce", after="append", times=2)
        return await produce(side, where, batch)

    monkeypatch.setattr(Side, "produce", overtaken)
    assert (copy("t")[0], late) == (0, [])
    assert_same_offsets(source.bootstrap_servers, target.bootstrap_servers, "t")


@pytest.mark.parametrize("is_purged", [False, True])
def test_it_stops_if_somebody_else_has_written_to_the_target(
    source: Broker, target: Broker, copy: Copy, is_purged: bool
) -> None:
    send(source, "ab")
    assert copy("t")[0] == 0
    send(source, "cd")
    send(target, "x")
    if is_purged:
        delete_records(target.bootstrap_servers, "t", 3)

    code, said = copy("t")
    cause = "has used up offsets 2 to 2, and lacks their records" if is_purged else "didn't write, from offset 2 on"
    assert (code, cause in said) == (1, True)
    assert bounds(target.bootstrap_servers, "t")[1] == {TopicPartition("t", 0): 3}


def test_a_record_that_slips_in_between_two_batches_moves_no_other(
    source: Broker, target: Broker, copy: Copy, monkeypatch: pytest.MonkeyPatch
) -> None:
    send(source, "abcdef")
    produce = Side.produce

    async def disturbed(side: Side, where: TopicPartition, batch: bytearray) -> int:
        offset = await produce(side, where, batch)
        if where.topic == "t":
            await asyncio.to_thread(send, target, "x")
        return offset

    monkeypatch.setattr(Side, "produce", disturbed)
    code, said = copy("t")
    assert (code, "didn't write, from offset 3 on" in said) == (1, True)
    assert [each.value for each in target.records("t")] == [b"a", b"b", b"c", b"x"]


def test_a_missed_tombstone_takes_an_offset_that_the_source_has_freed(
    source: Broker, target: Broker, copy: Copy
) -> None:
    source.create_topic("t", cleanup_policy="compact", delete_retention_ms=0)
    send(source, "abc")
    assert copy("t")[0] == 0
    source.send("t", None, key="a")
    send(source, "d")
    source.send("t", None, key="b")
    remove_tombstones(source)

    code, said = copy("t")
    assert (code, "copied 2 records" in said, "deleted 2 keys whose tombstones" in said) == (0, True, True)
    ours = read(target.bootstrap_servers, "t")
    assert {(each.offset, each.value) for each in ours if each.value is None} == {(3, None), (5, None)}
    assert {each.key for each in ours if each.value is None} == {b"a", b"b"}
    assert all(each in ours for each in read(source.bootstrap_servers, "t"))
    assert bounds(target.bootstrap_servers, "t") == bounds(source.bootstrap_servers, "t")


def test_it_stops_while_a_missed_tombstone_finds_no_free_offset(
    source: Broker, target: Broker, copy: Copy, monkeypatch: pytest.MonkeyPatch
) -> None:
    source.create_topic("t", cleanup_policy="compact", delete_retention_ms=0)
    send(source, "abc")
    source.send("t", None, key="a")
    send(source, "d")
    batches = Side.batches
    is_removed: list[None] = []

    async def singly(side: Side, where: TopicPartition, topic_id: bytes, start: int, end: int, isolation: str):
        """Fetch each batch anew, and let the source remove the tombstone after the key's value was read."""
        while start < end:
            if side.name == "source" and start == 3 and not is_removed:
                is_removed.append(await asyncio.to_thread(compact_twice))
            if (found := await anext(batches(side, where, topic_id, start, end, isolation), None)) is None:
                return
            yield found
            start = found[0].last_offset + 1

    def compact_twice() -> None:
        for value in "ef":
            send(source, value)
            source.clock.advance(seconds=1)
            source.compact()

    monkeypatch.setattr(Side, "batches", singly)
    for code, said in (copy("t"), copy("t")):
        assert (code, "1 key whose tombstones the source has removed, and no offset is free" in said) == (1, True)

    send(source, "gg")
    source.compact()
    assert copy("t")[0] == 0
    assert [(each.offset, each.value) for each in target.records("t") if each.key == b"a"] == [(0, b"a"), (7, None)]


def test_records_that_the_source_has_deleted_too_early_are_reported_and_move_no_others(
    source: Broker, target: Broker, copy: Copy
) -> None:
    send(source, "ab")
    assert copy("t")[0] == 0
    send(source, "cdef")
    delete_records(source.bootstrap_servers, "t", 4)

    code, said = copy("t")
    assert (code, "the source has deleted offsets 2 to 3 of t-0" in said) == (1, True)
    assert [(each.offset, each.value) for each in target.records("t")] == [(0, b"a"), (1, b"b"), (4, b"e"), (5, b"f")]


def test_a_copy_goes_on_only_in_the_way_in_which_it_began(source: Broker, target: Broker, run: Copy) -> None:
    there = target.bootstrap_servers
    for name in ("kept", "plain"):
        source.send(name, "a")
    assert run(there, "kept")[0] == run(there, "plain", "--renumber")[0] == 0

    for name in ("kept", "plain"):
        fill_with_gaps(source.bootstrap_servers, name, 3, 1)
    assert run(there, "kept", "--renumber")[0] == run(there, "plain")[0] == 0
    assert [[each.offset for each in target.records(name)] for name in ("kept", "plain")] == [[0, 1, 5], [0, 1, 2]]

    code, said = run(there, "plain", "--keep-offsets")
    assert (code, "began with new offsets, and goes on so" in said) == (1, True)

    with Admin(source.bootstrap_servers) as admin:
        admin.delete_topic("plain")
    source.send("plain", "b")
    code, said = run(there, "plain", "--keep-offsets")
    assert (code, "from an earlier topic of that name" in said) == (1, True)


@pytest.mark.parametrize("is_purged", [False, True])
def test_a_target_with_other_records_is_refused_before_any_write(
    source: Broker, target: Broker, copy: Copy, is_purged: bool
) -> None:
    source.send("another", "a")
    send(source, "abc")
    send(target, "x")
    if is_purged:
        delete_records(target.bootstrap_servers, "t", 1)

    code, said = copy("--all")
    assert (code, ("has had other records" if is_purged else "has records that no copy wrote") in said) == (1, True)
    assert topics_of(target.bootstrap_servers) == ["t"]


def test_another_kind_of_broker_gets_only_records_that_keep_their_offsets_unless_told(
    source: Broker, target: Broker, copy: Copy, monkeypatch: pytest.MonkeyPatch
) -> None:
    ask = Side.ask

    async def like_kafka(side: Side, request: object, **how: object) -> object:
        """Kafka ignores our tagged fields."""
        return await ask(side, DescribeClusterRequest() if type(request) is DescribeClusterRequest else request, **how)

    monkeypatch.setattr(Side, "ask", like_kafka)
    send(source, "a")
    fill_with_gaps(source.bootstrap_servers, "gaps", 1)

    code, said = copy("--all")
    assert (code, "the target is another broker, such as Kafka. Add --renumber" in said) == (1, True)
    assert topics_of(target.bootstrap_servers) == []
    assert copy("t")[0] == 0

    fill_with_gaps(source.bootstrap_servers, "t", 3, 1)
    code, said = copy("t")
    assert (code, "would get other offsets from 1 on. Add --renumber" in said) == (1, True)
    assert [each.offset for each in target.records("t")] == [0]

    assert copy("t", "--renumber")[0] == copy("t")[0] == 0
    assert [each.offset for each in target.records("t")] == [0, 1, 2]


async def test_an_older_node_is_refused_before_any_write(
    source: Broker, run: Copy, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    await asyncio.to_thread(fill_with_gaps, source.bootstrap_servers, "t", 1)
    monkeypatch.setattr(walrusmq, "__version__", "0.12.0")

    async with running_node(tmp_path, **SMALL) as node:
        code, said = await asyncio.to_thread(run, "{}:{}".format(*node.listen_address), "t", "--keep-offsets")
        assert (code, "node 1 of the target has 0.12.0, and needs 0.13" in said) == (1, True)
        assert not node.image.topics


async def test_the_jump_of_a_restored_source_is_refused_only_if_records_follow_it(
    target: Broker, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def there() -> str:
        return "{}:{}".format(*node.listen_address)

    def write() -> None:
        with Producer(there()) as producer:
            producer.send("t", "a")

    async with running_node(tmp_path / "data", **SMALL) as node:
        await asyncio.to_thread(write)
    async with running_node(shutil.copytree(tmp_path / "data", tmp_path / "restored"), **SMALL) as node:
        words = ["copy", "t", "--from", there(), "--to", target.bootstrap_servers]
        assert await asyncio.to_thread(main, words) == 0
        assert [each.offset for each in await asyncio.to_thread(target.records, "t")] == [0]

        await asyncio.to_thread(target.reset)
        await asyncio.to_thread(write)
        assert await asyncio.to_thread(main, words) == 1

    assert "can skip at most 1,000,000,000,000 offsets. Add --renumber" in capsys.readouterr().err
    assert await asyncio.to_thread(topics_of, target.bootstrap_servers) == []


@pytest.mark.parametrize(
    ("lacking", "error"),
    [(None, "copied 2 records"), ("Alter", "ALTER"), ("Delete", "the right Delete"), ("Describe", "right Describe")],
)
def test_it_needs_the_rights_in_the_manual_and_no_others(
    source: Broker, run: Copy, tmp_path: Path, lacking: str | None, error: str
) -> None:
    rights = {"Create", "Read", "Write", "Alter", "AlterConfigs", "Delete"} - {lacking}
    acls = [Acl.allow("bob", right, topic="t") for right in rights]
    acls += [Acl.allow("bob", right, topic=journal.TOPIC) for right in ("Create", "Read", "Write")]
    acls += [] if lacking == "Describe" else [Acl.allow("bob", "Describe", cluster=True)]
    (tmp_path / "password").write_text("a long secret\n")
    send(source, "abc")
    delete_records(source.bootstrap_servers, "t", 1)

    with Broker(users={"bob": "a long secret"}, acls=acls, **SMALL) as target:
        login = "--to-user", "bob", "--to-password-file", str(tmp_path / "password")
        code, said = run(target.bootstrap_servers, "t", "--keep-offsets", *login)

    assert (code, error in said) == (1 if lacking else 0, True), said

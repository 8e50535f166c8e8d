"""``walrusmq copy --renumber``: each record arrives once, and each group goes on at the same record."""

import asyncio
import json
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.nodes.embedded import running_node
from support.processes.copying import (
    SMALL,
    assert_same,
    commit,
    committed,
    delete_records,
    fill_with_gaps,
    killed_at,
    read,
)

from walrusmq import client
from walrusmq.blocking import Admin, Consumer, Producer
from walrusmq.cli import main
from walrusmq.cli.copy import chains, journal, keys, partitions, settings
from walrusmq.cli.copy.sides import Side
from walrusmq.cli.copy.waypoints import Waypoint
from walrusmq.client import Acl, TopicPartition
from walrusmq.testing import Broker

type Copy = Callable[..., tuple[int, str]]


@pytest.fixture
def copy(source: Broker, target: Broker, capsys: pytest.CaptureFixture[str]) -> Copy:
    def run(*words: str) -> tuple[int, str]:
        to = () if "--to" in words else ("--to", target.bootstrap_servers)
        code = main(["copy", "--from", source.bootstrap_servers, *to, "--renumber", *words])
        return code, "".join(reversed(capsys.readouterr()))

    return run


@pytest.fixture(autouse=True)
def quick_takeovers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(journal, "TAKEOVER_S", 0)
    monkeypatch.setattr(settings, "SPREAD_S", 0)


@pytest.fixture
def small_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(partitions, "MAX_BATCH_RECORDS", 3)
    monkeypatch.setattr(chains, "SPANS_PER_BLOCK", 2)


def test_records_and_settings_arrive_unchanged(source: Broker, target: Broker, copy: Copy) -> None:
    source.create_topic("t", partitions=3, retention_ms=-1, segment_ms=123_456, min_insync_replicas=2)
    with Producer(source.bootstrap_servers, compression_type="gzip") as producer:
        producer.send(
            "t", None, key=b"", partition=2, timestamp_ms=7, headers=[("a", None), ("a", b""), ("ä", b"\xff")]
        )
        producer.send("t", b"", partition=2, timestamp_ms=3)
        producer.send("t", bytes(3 << 20), partition=0)  # it fits only while it is compressed
    code, said = copy("--all", "--json")
    result = json.loads(said.splitlines()[-1])
    assert (code, result["records"]) == (0, {"t": 3})
    assert result["notes"] == ["t: min.insync.replicas=2 isn't copied, since it is about the source's nodes"]
    assert_same(source.bootstrap_servers, target.bootstrap_servers, "t")
    with Admin(target.bootstrap_servers) as admin:
        assert len(admin.describe_topics("t")[0].partitions) == 3
        own = {name: each.value for name, each in admin.describe_configs("t").items() if not each.is_default}
    assert own == {"retention.ms": "-1", "segment.ms": "123456"}
    assert copy("t") == (0, f"{result['notes'][0]}\ncopied 0 records of t, and the offsets of 0 groups\n")


def test_retention_on_the_target_counts_from_the_copy(source: Broker, target: Broker, copy: Copy) -> None:
    source.create_topic("t", retention_ms=86_400_000)
    source.send("t", "a")
    for broker in (source, target):
        broker.clock.advance(hours=20)
    assert copy("t")[0] == 0
    target.roll_over("t")

    for left in (1, 0):
        target.clock.advance(hours=20)
        target.apply_retention()
        assert len(target.records("t")) == left


def test_each_run_gives_the_new_ends(source: Broker, copy: Copy) -> None:
    source.create_topic("t", partitions=2)
    for value in "abcde":
        source.send("t", value, partition=0)
    delete_records(source.bootstrap_servers, "t", 2)

    assert copy("t")[0] == 0
    code, said = copy("t", "--json")
    assert (code, "the end offsets of t differ on the target (t-0: 5 is now 3)" in said) == (0, True)
    changed = json.loads(said.splitlines()[-1])["changed_ends"]
    assert changed == [{"topic": "t", "partition": 0, "source": 5, "target": 3}]


def test_the_brokers_retention_is_carried_and_what_is_not_is_named(
    source: Broker, target: Broker, copy: Copy, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["node", "set", "log.retention.ms", "-1", "-b", source.bootstrap_servers]) == 0
    source.create_topic("t", message_timestamp_type="LogAppendTime", segment_ms=5000, min_compaction_lag_ms=50)
    target.create_topic("t", segment_ms=6000, max_compaction_lag_ms=10)
    source.send("t", "a")
    target.clock.advance(hours=1)
    code, said = copy("t")
    assert code == 0
    assert "t: the target refuses min.compaction.lag.ms=50" in said
    assert "t has segment.ms=5000 on the source, and 6000 on the target" in said
    assert_same(source.bootstrap_servers, target.bootstrap_servers, "t")
    with Admin(target.bootstrap_servers) as admin:
        configs = admin.describe_configs("t")
    assert (configs["retention.ms"].value, configs["message.timestamp.type"].value) == ("-1", "LogAppendTime")

    source.send("t", "b")
    assert copy("t")[0] == 0
    assert_same(source.bootstrap_servers, target.bootstrap_servers, "t")


@pytest.mark.usefixtures("small_batches")
def test_every_offset_is_translated_exactly_though_the_source_is_compacted_later(
    source: Broker, target: Broker, copy: Copy
) -> None:
    servers = source.bootstrap_servers
    source.create_topic("t", cleanup_policy="compact,delete")
    fill_with_gaps(servers, "t", 4)
    for number, key in enumerate("abacbdda"):
        source.send("t", str(number), key=key)
    source.compact()
    delete_records(servers, "t", 1)
    source.send("t", "again", key="c")
    copied = read(servers, "t")
    assert copy("t")[0] == 0
    source.compact()
    assert len(read(servers, "t")) < len(copied)
    offsets = range(copied[-1].offset + 2)
    for offset in offsets:
        commit(servers, f"g{offset}", "t", offset)
    code, said = copy("t")
    assert (code, said.splitlines()[-1]) == (0, f"copied 0 records of t, and the offsets of {len(offsets)} groups")
    assert [each.value for each in target.records("t")] == [each.value for each in copied]
    expected = [sum(each.offset < offset for each in copied) for offset in offsets]
    assert [committed(target.bootstrap_servers, f"g{offset}") for offset in offsets] == expected


@pytest.mark.slow
@pytest.mark.usefixtures("small_batches")
@pytest.mark.parametrize("arrives", [True, False])
def test_a_copy_that_is_killed_at_any_write_loses_and_doubles_nothing(
    source: Broker, target: Broker, copy: Copy, arrives: bool
) -> None:
    source.create_topic("t")
    fill_with_gaps(source.bootstrap_servers, "t", 6)
    commit(source.bootstrap_servers, "g", "t", source.records("t")[5].offset)
    for write in range(1, 100):
        with killed_at(write, arrives=arrives) as last:
            copy("t")
        assert copy("t")[0] == 0
        assert_same(source.bootstrap_servers, target.bootstrap_servers, "t")
        assert committed(target.bootstrap_servers, "g") == 5
        if not last:
            break
        with Admin(target.bootstrap_servers) as admin:
            admin.delete_topic("t")
    assert 6 < write < 99


@pytest.mark.usefixtures("small_batches")
def test_a_late_batch_of_a_killed_run_is_not_doubled(
    source: Broker, target: Broker, copy: Copy, monkeypatch: pytest.MonkeyPatch
) -> None:
    for value in "ab":
        source.send("t", value)
    with killed_at(4, arrives=False) as late:
        copy("t")
    for value in "cd":
        source.send("t", value)
    produce = Side.produce

    async def overtaken(side: Side, where: TopicPartition, batch: bytearray) -> int:
        if late and where.topic == "t":
            assert await produce(side, where, late.pop()) == 0
        return await produce(side, where, batch)

    monkeypatch.setattr(Side, "produce", overtaken)
    target.drop_connection("Produce", after="append", times=2)
    assert (copy("t")[0], late) == (0, [])
    assert_same(source.bootstrap_servers, target.bootstrap_servers, "t")


@pytest.mark.usefixtures("small_batches")
def test_records_that_either_side_has_removed_meanwhile_do_not_confuse_it(
    source: Broker, target: Broker, copy: Copy
) -> None:
    for value in "abcdefghi":
        source.send("t", value)
    with killed_at(4):
        copy("t")
    delete_records(target.bootstrap_servers, "t", 3)
    delete_records(source.bootstrap_servers, "t", 5)
    commit(source.bootstrap_servers, "g", "t", 6)
    code, said = copy("t")
    assert (code, "the source has deleted offsets 3 to 4 of t-0 before they could be copied" in said) == (1, True)
    assert copy("t")[0] == 0  # the target has nothing from before those either
    assert [(each.offset, each.value) for each in target.records("t")] == list(enumerate([b"f", b"g", b"h", b"i"], 3))
    assert committed(target.bootstrap_servers, "g") == 4


@pytest.mark.usefixtures("small_batches")
async def test_offsets_may_jump_on_either_side_but_lost_records_are_refused(
    source: Broker, target: Broker, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def there() -> str:
        return "{}:{}".format(*node.listen_address)

    def run(first: str, second: str) -> int:
        return main(["copy", "t", "--renumber", "--from", first, "--to", second])

    def interrupted() -> None:
        with killed_at(4):
            run(source.bootstrap_servers, there())

    def resumed_and_copied_on() -> None:
        assert run(source.bootstrap_servers, there()) == 0
        assert_same(source.bootstrap_servers, there(), "t")
        offsets = [each.offset for each in read(there(), "t")]
        assert offsets[3] > 1_000_000
        assert (committed(there(), "early"), committed(there(), "late")) == (2, offsets[4])
        assert run(there(), target.bootstrap_servers) == 0
        assert_same(source.bootstrap_servers, target.bootstrap_servers, "t")
        assert committed(target.bootstrap_servers, "late") == 4

    def refused_with_newer_waypoints() -> None:
        with Producer(there()) as producer:
            for waypoint in waypoints[3:]:
                producer.send(journal.TOPIC, waypoint.value)
        assert run(source.bootstrap_servers, there()) == 1
        assert "t-0 on the target has lost records that were copied" in capsys.readouterr().err

    for value in "abcdef":
        source.send("t", value)
    await asyncio.to_thread(commit, source.bootstrap_servers, "early", "t", 2)
    await asyncio.to_thread(commit, source.bootstrap_servers, "late", "t", 4)
    async with running_node(tmp_path / "data", **SMALL) as node:
        await asyncio.to_thread(interrupted)
    async with running_node(shutil.copytree(tmp_path / "data", tmp_path / "moved"), **SMALL) as node:
        await asyncio.to_thread(resumed_and_copied_on)
        waypoints = await asyncio.to_thread(read, there(), journal.TOPIC)
    async with running_node(shutil.copytree(tmp_path / "data", tmp_path / "older"), **SMALL) as node:
        await asyncio.to_thread(refused_with_newer_waypoints)


@pytest.mark.usefixtures("small_batches")
def test_it_resumes_after_the_target_has_compacted_what_arrived(source: Broker, target: Broker, copy: Copy) -> None:
    source.create_topic("t", cleanup_policy="compact")
    for number, key in enumerate("abaaaabcd"):
        source.send("t", str(number), key=key)
    with killed_at(5):
        copy("t")
    target.compact()
    assert copy("t")[0] == 0
    assert [(each.offset, int(each.value)) for each in target.records("t")] == [(at, at) for at in (1, 5, 6, 7, 8)]


def test_a_batch_is_split_for_the_target_and_a_record_that_is_too_large_stops_the_copy(
    source: Broker, target: Broker, copy: Copy
) -> None:
    target.create_topic("t", max_message_bytes=500)
    for size in (300, 300, 300, 600, 1):
        source.send("t", bytes(size))
    code, said = copy("t")
    assert (code, "stopped at the source's offset 3: raise max.message.bytes for t on the" in said) == (1, True)
    with Admin(target.bootstrap_servers) as admin:
        admin.alter_configs("t", {"max.message.bytes": None})
    assert copy("t")[0] == 0
    assert_same(source.bootstrap_servers, target.bootstrap_servers, "t")


@pytest.mark.parametrize(
    ("setting", "strict", "lax"),
    [("cleanup.policy", "compact", "delete"), ("message.timestamp.after.max.ms", "1", "999999999")],
)
def test_a_setting_that_came_after_its_topics_records_is_named(
    source: Broker, target: Broker, copy: Copy, setting: str, strict: str, lax: str
) -> None:
    with Producer(source.bootstrap_servers) as producer, Admin(source.bootstrap_servers) as admin:
        producer.send("t", "no key", timestamp_ms=time.time_ns() // 1_000_000 + 3_000_000)
        admin.alter_configs("t", {setting: strict})
    code, said = copy("t")
    assert (code, setting in said) == (1, True)
    with Admin(target.bootstrap_servers) as admin:
        admin.alter_configs("t", {setting: lax, "retention.ms": "-1"})
    assert copy("t")[0] == 0
    assert_same(source.bootstrap_servers, target.bootstrap_servers, "t")


def test_the_guides_example_is_true(
    source: Broker, target: Broker, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    guide = (Path(__file__).parents[3] / "docs/guides/migrate.md").read_text()
    command, printed = guide.partition("```console\n$ walrusmq ")[2].partition("```")[0].split("\n", 1)
    source.create_topic("orders", partitions=3)

    async def fill() -> None:
        async with client.Producer(source.bootstrap_servers) as producer:
            for number in range(1200):
                await producer.enqueue("orders", "an order", partition=number % 3)

    asyncio.run(fill())
    for group in ("billing", "shipping"):
        commit(source.bootstrap_servers, group, "orders", 1)
    monkeypatch.setenv("WALRUS_BOOTSTRAP", target.bootstrap_servers)
    assert main(command.replace("kafka:9092", source.bootstrap_servers).split()) == 0
    assert "".join(reversed(capsys.readouterr())) == printed


def test_it_refuses_to_mix_with_other_records(source: Broker, target: Broker, copy: Copy) -> None:
    def refusal(*words: str) -> str:
        code, said = copy(*words)
        assert (code, "delete the" in said) == (1, False), said
        return said

    for topic in ("used", "t", "again", "wide"):
        source.send(topic, "a")
    target.send("used", "b")
    assert "used on the target has records that no copy wrote" in refusal("t", "used")
    with Admin(target.bootstrap_servers) as admin:
        assert admin.list_topics() == ["used"]
    assert copy("t", "again")[0] == 0
    target.send("t", "foreign")
    source.send("t", "b")
    assert "t-0 on the target has records that this copy didn't write, from offset 1" in refusal("t")
    assert [each.value for each in target.records("t")] == [b"a", b"foreign"]
    delete_records(target.bootstrap_servers, "t", 2)
    assert "has records that this copy didn't write" in refusal("t")
    with Admin(source.bootstrap_servers) as admin:
        admin.delete_topic("again")
    source.send("again", "new")
    assert "from an earlier topic of that name" in refusal("again")
    target.create_topic("wide", partitions=2)
    assert "wide has 1 partition on the source, but 2 on the target" in refusal("wide")
    assert "the same cluster" in refusal("t", "--to", f"localhost:{source.port}")
    assert "the source has no topic nope" in refusal("nope")
    target.send(journal.TOPIC, "[]")
    assert "that this version of `walrusmq copy` didn't write" in refusal("t")


def test_an_open_transaction_is_named_and_not_copied(source: Broker, target: Broker, copy: Copy) -> None:
    source.send("t", "a")
    with Producer(source.bootstrap_servers, transactional_id="open") as producer, producer.transaction():
        producer.send("t", "b")
        code, said = copy("t")
        assert (code, "an open transaction holds back the rest of t-0, from offset 1" in said) == (1, True)
        code, said = copy("t", "--allow-differences")
        assert (code, "an open transaction holds back" in said) == (0, True)
        assert copy("missing", "--allow-differences")[0] == 1
    assert [each.value for each in target.records("t")] == [b"a"]


def test_a_hole_is_named_by_each_run_and_so_are_records_that_only_the_target_has_deleted(
    source: Broker, target: Broker, copy: Copy
) -> None:
    for value in "abcd":
        source.send("t", value)
        assert value != "a" or copy("t")[0] == 0
    delete_records(source.bootstrap_servers, "t", 3)
    for code, said in (copy("t"), copy("t")):
        assert (code, said.count("the source has deleted offsets 1 to 2 of t-0")) == (1, 1)
    delete_records(target.bootstrap_servers, "t", 1)
    assert copy("t")[0] == 0
    delete_records(target.bootstrap_servers, "t", 2)
    code, said = copy("t")
    assert (code, "t-0 on the target has deleted records that the source still has" in said) == (1, True)


def test_a_topic_that_keeps_records_longer_since_the_first_run_is_named(source: Broker, copy: Copy) -> None:
    source.send("t", "a", key="k")
    assert "sooner" not in copy("t")[1]
    with Admin(source.bootstrap_servers) as admin:
        admin.alter_configs("t", {"cleanup.policy": "compact"})
    code, said = copy("t")
    assert (code, "t deletes records sooner on the target: give it cleanup.policy=compact" in said) == (1, True)


def test_a_group_that_still_reads_on_the_source_is_named(source: Broker, copy: Copy) -> None:
    source.send("t", "a")
    source.send("other", "a")
    with Consumer(source.bootstrap_servers, "t", group="g", auto_offset_reset="earliest") as consumer:
        consumer.getone()
        code, said = copy("t")
        assert (code, "group g isn't up to date: it still has members on the source" in said) == (1, True)
        assert copy("other")[0] == copy("t", "--no-groups")[0] == 0
    assert copy("t")[0] == 0


@pytest.mark.parametrize("waypoints", ["of today", "of an earlier version"])
def test_keys_whose_tombstones_are_gone_are_deleted_in_little_memory(
    source: Broker, target: Broker, copy: Copy, monkeypatch: pytest.MonkeyPatch, waypoints: str
) -> None:
    def as_earlier(waypoint: Waypoint) -> bytes:
        fields = json.loads(encode(waypoint))
        return json.dumps({name: fields[name] for name in list(fields)[:11]}).encode()

    async def unchecked(*_: object, **__: object) -> None:
        pass

    monkeypatch.setattr(keys, "MAX_KEYS_BYTES", 300)
    source.create_topic("t", cleanup_policy="compact", delete_retention_ms=0)
    encode = Waypoint.encode
    with pytest.MonkeyPatch.context() as earlier:
        if waypoints == "of an earlier version":
            earlier.setattr(Waypoint, "encode", as_earlier)
            earlier.setattr(partitions.PartitionCopy, "check_keys", unchecked)
        for key in "abcdefghij":
            source.send("t", "value", key=key)
        assert copy("t")[0] == 0
        for key in "acegi":
            source.send("t", None, key=key)
        for _ in range(2):
            source.send("t", "newer", key="b")
            source.clock.advance(seconds=1)
            source.compact()
        if waypoints == "of an earlier version":
            copy("t")
            assert list(json.loads(target.records(journal.TOPIC)[-1].value))[-1] == "room"
    code, said = copy("t")
    assert (code, "t-0: deleted 5 keys whose tombstones the source has removed" in said) == (0, True)
    assert [key for key, value in {each.key: each.value for each in target.records("t")}.items() if value] == [
        *(b"b", b"d", b"f", b"h", b"j")
    ]


@pytest.mark.usefixtures("small_batches")
@pytest.mark.slow
def test_a_run_that_wakes_up_after_another_writes_nothing_though_the_target_has_forgotten_the_producer(
    source: Broker, target: Broker, copy: Copy, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def sleepy(side: Side, where: TopicPartition) -> None:
        batches.append(where)
        if len(batches) == 2:
            other = started(source.bootstrap_servers, target.bootstrap_servers)
            assert await asyncio.to_thread(other.wait) == 0
            await asyncio.to_thread(target.clock.advance, days=2)

    def started(first: str, second: str) -> subprocess.Popen[bytes]:
        return subprocess.Popen([sys.executable, "-m", "walrusmq", "copy", "t", "--from", first, "--to", second])

    batches: list[TopicPartition] = []
    for value in "abcdefghi":
        source.send("t", value)
    monkeypatch.setattr(Side, "connect", sleepy)
    code, said = copy("t")
    assert (code, "another `walrusmq copy` is writing to t" in said) == (1, True)
    assert_same(source.bootstrap_servers, target.bootstrap_servers, "t")


@pytest.mark.usefixtures("small_batches")
def test_a_late_batch_that_takes_the_place_of_other_records_is_named_by_each_run(
    source: Broker, target: Broker, copy: Copy, monkeypatch: pytest.MonkeyPatch
) -> None:
    source.create_topic("t", cleanup_policy="compact")
    for key in "abc":
        source.send("t", "old", key=key)
    with killed_at(4, arrives=False) as late:
        copy("t")
    source.send("t", "new", key="a")
    source.compact()
    produce = Side.produce

    async def overtaken(side: Side, where: TopicPartition, batch: bytearray) -> int:
        if late and where.topic == "t":
            await produce(side, where, late.pop())
        return await produce(side, where, batch)

    monkeypatch.setattr(Side, "produce", overtaken)
    for code, said in (copy("t"), copy("t")):
        assert (code, "has a late batch of an earlier run" in said) == (1, True)


def test_each_side_has_its_own_login_and_tls_and_needs_only_the_rights_in_the_guide(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    reading = [Acl.allow("ada", right, topic="t") for right in ("Read", "DescribeConfigs")]
    reading += [Acl.allow("ada", "Describe", group="*"), Acl.allow("eve", "Read", group="g")]
    reading += [Acl.allow("eve", "Read", topic="t")]
    writing = [Acl.allow("bob", right, topic="t") for right in ("Create", "Read", "Write", "Alter", "AlterConfigs")]
    writing += [Acl.allow("bob", right, topic=journal.TOPIC) for right in ("Create", "Read", "Write")]
    writing += [Acl.allow("bob", "Read", group="g")]
    with (
        Broker(users={"ada": "first secret", "eve": "first secret"}, tls=True, acls=reading, **SMALL) as source,
        Broker(users={"bob": "second secret"}, acls=writing, **SMALL) as target,
    ):
        source.create_topic("t", retention_ms=-1)
        source.send("t", "a")
        with Admin(**source.client_config("walrusmq", "eve")) as admin:
            admin.reset_group("g", "latest", "t")
        (tmp_path / "password").write_text("first secret\n")
        properties = f"bootstrap.servers={target.bootstrap_servers}\nsasl.username=bob\nsasl.password=second secret"
        (tmp_path / "to").write_text(properties)
        words = ["copy", "t", "--from", source.bootstrap_servers, "--from-tls-ca", str(source.certificates.ca)]
        words += ["--from-user", "ada", "--to-command-config", str(tmp_path / "to")]
        monkeypatch.setenv("WALRUS_PASSWORD", "first secret")  # it may be meant for either
        assert main(words) == 1
        assert capsys.readouterr().err.endswith("there is no password for ada: add --from-password-file\n")
        assert main([*words, "--from-password-file", str(tmp_path / "password")]) == 0
        assert capsys.readouterr().out == "copied 1 record of t, and the offsets of 1 group\n"
        assert [each.value for each in target.records("t")] == [b"a"]


@pytest.mark.parametrize("words", ["--from 1", "t", "t --all --from 1", "t --from 1 -g g --no-groups", "t --from :x"])
def test_wrong_usage_is_refused(words: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["copy", *words.split()]) == 2
    assert capsys.readouterr().err.count("\n") == 1


@given(st.lists(st.integers(0, 60), unique=True, min_size=1).map(sorted), st.integers(0, 61))
def test_a_waypoint_gives_back_its_offsets(offsets: list[int], wanted: int) -> None:
    waypoint = Waypoint(("t", "", 0), 0, "", "", 0, 0, 0, 0).after(0, offsets)
    assert Waypoint.decode(waypoint.encode()) == waypoint
    assert all(waypoint.covers(written, offsets[written:]) for written in range(len(offsets)))
    assert min(waypoint.count_before(wanted), len(offsets)) == sum(offset < wanted for offset in offsets)

"""``walrusmq groups``, and the queue commands that build on groups."""

import asyncio
import contextlib
import json
import re
import subprocess
import time

import pytest
from support.processes.broker_process import installed_command
from support.waiting import PATIENCE_S, eventually
from support.wire.raw_client import RawClient

from walrusmq.blocking import Consumer, Producer, ShareConsumer
from walrusmq.broker.handlers import api_versions, offset_commit
from walrusmq.broker.monitoring import clients, unmoved_offsets
from walrusmq.broker.monitoring.clients import CLOSED_ONE_RECORD_CONNECTIONS
from walrusmq.cli import main
from walrusmq.cli.groups import lags
from walrusmq.client import Admin, Timeout, TopicPartition
from walrusmq.client.offsets import counting
from walrusmq.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from walrusmq.testing import Broker
from walrusmq.testing.nodes.local_broker import LocalBroker

DESCRIBE_GROUPS = 15


@pytest.fixture(autouse=True)
def _asked(broker: Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WALRUS_BOOTSTRAP", broker.bootstrap_servers)


def said(capsys: pytest.CaptureFixture[str], *words: str, code: int = 0) -> str:
    """What a command prints."""
    capsys.readouterr()
    assert main(words) == code
    out, err = capsys.readouterr()
    return out or err


def test_a_group_is_listed_described_reset_and_deleted(capsys: pytest.CaptureFixture[str]) -> None:
    said(capsys, "produce", "sales", "a", "b", "c")
    said(capsys, "consume", "sales", "--group", "billing", "--max", "1")
    (row,) = (each for each in json.loads(said(capsys, "groups", "list", "--json")) if each["group"] == "billing")
    assert row.pop("protocol") in ("classic", "consumer")
    assert 0 <= row.pop("lag_seconds") < 600
    assert row == {"group": "billing", "state": "Empty", "lag": 2, "unknown_partitions": 0, "topics": ["sales"]}
    assert said(capsys, "groups", "describe", "billing").startswith("billing: Empty, 0 members, lag 2")

    dry = said(capsys, "groups", "reset", "billing", "--to", "latest", "--dry-run")
    assert dry.split() == ["TOPIC", "PARTITION", "BEFORE", "AFTER", "sales", "0", "1", "3"]
    assert said(capsys, "consume", "sales", "--group", "billing", "--max", "1") == "b\n"
    said(capsys, "groups", "reset", "billing", "--to", "99", "--yes")
    assert "lag 0" in said(capsys, "groups", "describe", "billing")
    said(capsys, "groups", "reset", "billing", "--to", "1h")
    assert "lag 3" in said(capsys, "groups", "describe", "billing")

    assert said(capsys, "groups", "delete", "billing", "--yes") == "deleted billing\n"
    assert "groups describe: group billing: " in said(capsys, "groups", "describe", "billing", code=1)


def test_a_group_with_the_consumer_protocol_is_shown_with_its_members(
    broker: Broker, capsys: pytest.CaptureFixture[str]
) -> None:
    said(capsys, "produce", "news", "a", "b")
    said(capsys, "groups", "reset", "new", "--topic", "news", "--to", "1")
    joining = ConsumerGroupHeartbeatRequest(
        group_id="new", member_id="m", rebalance_timeout_ms=1000, subscribed_topic_names=["news"], topic_partitions=[]
    )
    with RawClient(broker.bootstrap_servers) as client:
        assert client.ask(joining, 1).error_code == 0
    capsys.readouterr()
    assert main(["groups", "describe", "new"]) == 0
    out, err = capsys.readouterr()
    (summary, protocol, _, row), rebalance = out.splitlines(), err.splitlines()[-1]
    assert re.fullmatch(r"new: Stable, 1 member, lag 1(, \w+ behind)?", summary)
    assert protocol == "protocol: consumer, assignor: uniform"
    assert rebalance.split()[-3:] == ["127.0.0.1", "1", "joined"]
    assert (row.split()[:5], row.split()[5]) == (["news", "0", "1", "2", "1"], "m")
    listed = {each["group"]: each["protocol"] for each in json.loads(said(capsys, "groups", "list", "--json"))}
    assert listed["new"] == json.loads(said(capsys, "groups", "describe", "new", "--json"))["protocol"] == "consumer"


def test_a_reset_with_only_back_skips_no_record(capsys: pytest.CaptureFixture[str]) -> None:
    def reset(*words: str) -> dict[str, int]:
        moves = json.loads(said(capsys, "groups", "reset", "careful", "--json", *words))["partitions"]
        return {move["topic"]: move["after"] for move in moves}

    for topic in ("lagging", "ahead", "unread"):
        said(capsys, "produce", topic, "a", "b", "c")
    reset("-t", "lagging", "--to", "1")
    reset("-t", "ahead", "--to", "3")
    assert reset("--to", "2", "--only-back") == {"lagging": 1, "ahead": 2}
    assert reset("-t", "unread", "--to", "2", "--only-back") == {}
    assert "lag 3" in said(capsys, "groups", "describe", "careful")


def test_a_reset_needs_a_valid_target_and_a_group_with_offsets(capsys: pytest.CaptureFixture[str]) -> None:
    assert "isn't earliest, latest" in said(capsys, "groups", "reset", "g", "--to", "there", code=2)
    assert "has read nothing yet" in said(capsys, "groups", "reset", "nobody", "--to", "latest", code=1)


def test_a_reset_works_with_a_broker_that_cant_describe_groups(capsys, monkeypatch) -> None:
    offered = [each for each in api_versions.OFFERED if each.api_key != DESCRIBE_GROUPS]
    monkeypatch.setattr(api_versions, "OFFERED", offered)
    with LocalBroker() as old:
        monkeypatch.setenv("WALRUS_BOOTSTRAP", old.bootstrap_servers)
        said(capsys, "produce", "plain", "a")
        assert "doesn't offer DescribeGroups" in said(capsys, "groups", "describe", "old", code=1)
        assert said(capsys, "groups", "reset", "old", "-t", "plain", "--to", "latest").split()[-1] == "1"


def test_get_returns_each_queue_entry_once(capsys: pytest.CaptureFixture[str]) -> None:
    assert said(capsys, "register", "jobs") == "OK\n"
    assert said(capsys, "register", "jobs") == "OK\n"
    assert said(capsys, "put", "jobs", "one") == "OK\n"
    assert said(capsys, "put", "jobs", "two") == "OK\n"
    assert [said(capsys, "get", "jobs") for _ in range(2)] == ["one\n", "two\n"]
    assert said(capsys, "get", "jobs", code=1) == "EMPTY\n"
    assert said(capsys, "get", "jobs", "--cursor", "other") == "one\n"
    assert "there is no topic none" in said(capsys, "put", "none", "x", code=1)


def test_a_reset_says_how_it_reads_a_number_that_is_no_offset(
    broker: Broker, capsys: pytest.CaptureFixture[str]
) -> None:
    now_s = int(time.time())
    with Producer(broker.bootstrap_servers) as producer:
        for age_s in (200, 100, 0):
            producer.send("timed", "x", timestamp_ms=(now_s - age_s) * 1000)
    for to, offset, note in (
        (3, 3, "There is no group timely"),
        (2, 2, ""),
        (99, 3, "out of range in timed-0"),
        *(((now_s - 150) * ticks, 1, "taken as a timestamp") for ticks in (1, 10**3, 10**6, 10**9)),
    ):
        assert main(["groups", "reset", "timely", "-t", "timed", "--to", str(to), "--json", "--yes"]) == 0
        out, err = capsys.readouterr()
        assert json.loads(out)["partitions"][0]["after"] == offset
        assert note in err if note else not err


def test_a_share_group_is_consumed_listed_described_reset_and_deleted(
    broker: Broker, capsys: pytest.CaptureFixture[str]
) -> None:
    said(capsys, "produce", "chores", "a", "b", "c")
    assert said(capsys, "consume", "chores", "--share-group", "latecomers") == "a\nb\nc\n"
    too_late = said(capsys, "consume", "chores", "--share-group", "latecomers", "--from-beginning")
    assert "`walrusmq groups reset latecomers --to earliest -b " in too_late
    assert said(capsys, "consume", "chores", "--share-group", "helpers", "--from-beginning", "--max", "1") == "a\n"
    (row,) = (each for each in json.loads(said(capsys, "groups", "list", "--json")) if each["group"] == "helpers")
    assert 0 <= row.pop("lag_seconds") < 600
    assert row == {
        "group": "helpers",
        "state": "Empty",
        "protocol": "share",
        "lag": 2,
        "unknown_partitions": 0,
        "topics": ["chores"],
    }
    with ShareConsumer(broker.bootstrap_servers, "chores", group="helpers") as worker:
        worker.getone()
        summary, _, _, partition, *_ = said(capsys, "groups", "describe", "helpers").splitlines()
        assert summary.startswith("helpers: Stable, 1 member, backlog 2, 1 in flight")
        assert partition.split() == ["chores", "0", "1", "2", "1", "1"]
        assert "members" in said(capsys, "groups", "reset", "helpers", "--to", "earliest", code=1)
    assert said(capsys, "consume", "chores", "--share-group", "helpers") == "b\nc\n"
    assert said(capsys, "groups", "reset", "helpers", "--to", "2").split()[-4:] == ["chores", "0", "3", "2"]
    assert json.loads(said(capsys, "groups", "describe", "helpers", "--json"))["lag"] == 1
    said(capsys, "groups", "reset", "newcomers", "--share", "--topic", "chores", "--to", "1")
    assert said(capsys, "consume", "chores", "--share-group", "newcomers", "--max", "2") == "b\nc\n"
    said(capsys, "groups", "delete", "helpers", "latecomers", "newcomers", "--yes")
    assert "helpers" not in broker.groups


def test_the_two_kinds_of_groups_are_not_mixed_up(capsys: pytest.CaptureFixture[str]) -> None:
    said(capsys, "produce", "mixed", "a")
    said(capsys, "consume", "mixed", "--group", "plain")
    assert "another kind" in said(capsys, "consume", "mixed", "--share-group", "plain", code=1)
    assert "is a consumer group" in said(capsys, "groups", "reset", "plain", "--share", "--to", "0", code=1)
    assert "goes only with" in said(capsys, "consume", "mixed", "--share-group", "s", "--last", "1", code=2)


def test_a_share_group_keeps_the_records_of_a_pipe_whose_reader_has_left(broker: Broker) -> None:
    broker.send("piped", "x" * 200_000)  # more than a pipe holds
    command = [*installed_command(), "consume", "piped", "--share-group", "pipers", "--from-beginning"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert process.stdout.read(1) == b"x"
        process.stdout.close()
        assert b"the pipe closed early" in process.stderr.read()
    assert (broker.lag("pipers"), broker.delivery_counts("pipers", "piped")) == (1, {})


def test_one_partition_is_moved_by_a_number_of_offsets(broker: Broker, capsys: pytest.CaptureFixture[str]) -> None:
    said(capsys, "topics", "create", "parts", "--partitions", "3")
    for partition in "012":
        said(capsys, "produce", "parts", "--partition", partition, "a", "b", "c")

    def moved(*words: str) -> dict[int, int]:
        rows = json.loads(said(capsys, "groups", "reset", "shifting", "--json", *words))["partitions"]
        return {row["partition"]: row["after"] for row in rows}

    assert moved("-t", "parts", "-p", "0", "-p", "1", "--to", "1") == {0: 1, 1: 1}
    assert moved("-p", "1", "--by", "1") == {1: 2}
    assert moved("--by", "-2") == {0: 0, 1: 0}
    assert moved("-p", "0", "--by", "9", "--live") == {0: 3}
    reset = ("groups", "reset", "shifting")
    assert "no offset in parts-2" in said(capsys, *reset, "-p", "2", "--by", "1", code=1)
    assert "3 partitions" in said(capsys, *reset, "-p", "3", "--by", "1", code=1)
    assert "either --to or --by" in said(capsys, *reset, "--to", "1", "--by", "1", code=2)
    assert "either --to or --by" in said(capsys, *reset, code=2)
    said(capsys, "produce", "other-parts", "a")
    moved("-t", "other-parts", "--to", "0")
    assert "with --topic" in said(capsys, *reset, "-p", "0", "--by", "1", code=1)


def test_a_move_by_one_skips_the_next_record_also_behind_a_marker(broker: Broker, capsys) -> None:
    broker.create_topic("marked")
    with Producer(broker.bootstrap_servers, transactional_id="marking") as producer:
        for value in ("good", "bad", "aborted", "last"):  # at the offsets 0, 2, 4 and 6
            with contextlib.suppress(KeyError), producer.transaction():
                producer.send("marked", value)
                if value == "aborted":
                    raise KeyError
    eventually(lambda: len(broker.records("marked")) == 3, PATIENCE_S)
    reset = ["groups", "reset", "marking", "--json", "-t", "marked"]
    said(capsys, *reset, "--to", "1")
    assert json.loads(said(capsys, *reset, "--by", "1"))["partitions"][0]["after"] == 3
    assert main([*reset, "--by", "1"]) == 0
    out, err = capsys.readouterr()
    assert json.loads(out)["partitions"][0]["after"] == 5  # the group may be one that reads aborted records
    assert "--to 7" in err


def test_a_live_reset_says_that_another_broker_cannot_do_it(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    check_offsets = offset_commit.check_offsets

    def without_our_fields(request, context, **how):
        request.is_live = request.is_reset = False
        return check_offsets(request, context, **how)

    monkeypatch.setattr(offset_commit, "check_offsets", without_our_fields)
    with LocalBroker() as other:
        monkeypatch.setenv("WALRUS_BOOTSTRAP", other.bootstrap_servers)
        said(capsys, "produce", "t", "a")
        refusal = said(capsys, "groups", "reset", "g", "-t", "t", "--to", "1", "--live", "--yes", code=1)
        assert "this broker can't reset a group while it runs" in refusal
        assert said(capsys, "groups", "list", "--json") == "[]\n"


def test_the_lag_in_seconds_is_the_age_of_the_first_unread_record(broker: Broker, capsys) -> None:
    def hours_ago(hours: float) -> int:
        return int((time.time() - 3600 * hours) * 1000)

    with Producer(broker.bootstrap_servers, transactional_id="ages") as producer:
        for hours in ([9], [5, 2.5, 1]):  # a marker follows the first, and the others share a batch
            with producer.transaction():
                for each in hours:
                    producer.enqueue("aged", b"", timestamp_ms=hours_ago(each))
    for offset, hours in ((1, 5), (3, 2.5), (5, 0)):
        said(capsys, "groups", "reset", "ageing", "-t", "aged", "--to", str(offset))
        described = json.loads(said(capsys, "groups", "describe", "ageing", "--json"))
        (row,) = (each for each in json.loads(said(capsys, "groups", "list", "--json")) if each["group"] == "ageing")
        for found in (described, described["partitions"][0], row):
            assert found["lag_seconds"] == pytest.approx(3600 * hours + 50, abs=51)
    said(capsys, "groups", "reset", "ageing", "--to", "3")
    assert re.match(r"ageing: Empty, 0 members, lag 2, 2h3\dm behind", said(capsys, "groups", "describe", "ageing"))
    heading, *lines = said(capsys, "groups", "list").splitlines()
    assert heading.split() == ["GROUP", "STATE", "LAG", "TOPICS", "BEHIND"]
    assert any(re.fullmatch(r"ageing +Empty +2 +aged +2h3\dm", line) for line in lines)


def test_consume_stops_at_a_time_and_picks_records_by_key_and_header(broker: Broker, capsys) -> None:
    with Producer(broker.bootstrap_servers) as producer:
        for number, (key, headers) in enumerate(
            [("a", {}), ("b", {"x": "1"}), ("a", {"x": "2", "y": ""}), (None, {"x": None}), ("", {}), ("a", {"x": "1"})]
        ):
            producer.send("picked", str(number), key=key, headers=headers, timestamp_ms=(1_700_000_000 + number) * 1000)

    def picked(words: str, code: int = 0) -> str:
        return said(capsys, "consume", "picked", *words.split(), code=code).replace("\n", "")

    expected = {
        "--key a": "025", "--key=": "4", "-k a --max 2": "02", "-H x": "1235", "-H x=1": "15", "-H x -H y=": "2",
        "-k a -H x=1": "5", "-k a --follow --max 3": "025", "-k none": "", "--until 1700000003": "012",
        "--since 1700000001 --until 1700000003 -k a": "2", "--until 1700000004 --last 2": "23", "--until 0": "",
        "--until 1700000002 --offset 4": "", "--until now": "012345",
    }  # fmt: skip
    assert {words: picked(words) for words in expected} == expected
    for words in ("-k a -g g", "-H x --share-group g", "--until 1h -f", "--since 1h --until 2h", "-H =1", "--until x"):
        assert "walrusmq consume" in picked(words, code=2)


def test_clients_are_listed_and_what_they_send_stays_text(broker: Broker, capsys) -> None:
    with Producer(broker.bootstrap_servers, client_id="\x1b[2Jshop\n") as producer:
        producer.send("watched", b"")
        headings, row = said(capsys, "clients", "--topic", "watched").splitlines()
        (found,) = json.loads(said(capsys, "clients", "-t", "watched", "--of-user", "ANONYMOUS", "--json"))
    assert headings.split()[:3] == ["ADDRESS", "NODE", "USER"]
    assert "\x1b" not in row
    assert row.split()[-8:-3] == ["watched", "all", "yes", "-", "-"]
    assert found["writes"] == [{"topic": "watched", "acks": -1, "idempotent": True, "transactional": False}]
    assert said(capsys, "clients", "--group", "nobody") == "No such client is connected.\n"
    assert "1 to 1000 characters" in said(capsys, "clients", "--topic", "", code=2)
    assert "there is no topic wached" in said(capsys, "clients", "--topic", "wached", code=1)


def test_clients_names_a_writer_whose_connections_have_closed_after_one_record_each(broker: Broker, capsys) -> None:
    for _ in range(CLOSED_ONE_RECORD_CONNECTIONS):
        with Producer(broker.bootstrap_servers, client_id="brief") as producer:
            producer.send("visited", b"")
    eventually(lambda: "client brief of" in said(capsys, "clients", "--topic", "visited"), PATIENCE_S)
    broker.create_topic("unvisited")
    assert "brief" not in said(capsys, "clients", "--topic", "unvisited")


def test_no_topic_is_deleted_if_one_of_those_named_is_protected(broker: Broker, capsys) -> None:
    said(capsys, "topics", "create", "loose")
    said(capsys, "topics", "create", "kept", "--config", "walrus.deletion.protection=true")
    assert "kept is protected" in said(capsys, "topics", "delete", "loose", "kept", "--yes", code=1)
    said(capsys, "topics", "describe", "loose")


def test_a_running_group_is_reset_only_with_live_and_a_dry_run_leaves_it_alone(broker: Broker, capsys) -> None:
    broker.create_topic("running", partitions=2)
    said(capsys, "produce", "running", "--partition", "0", "a", "b")
    reset = ("groups", "reset", "runners", "-p", "0", "--to", "0")
    with Consumer(broker.bootstrap_servers, "running", group="runners", enable_auto_commit=False) as consumer:
        assert [consumer.getone().value, consumer.getone().value] == [b"a", b"b"]
        consumer.commit({TopicPartition("running", 0): 2})
        assert "stop the group's members first, or add --live" in said(capsys, *reset, code=1)
        assert main([*reset, "--live", "--dry-run"]) == 0
        assert capsys.readouterr().err == "Nothing was changed.\n"  # it has no offset in running-1, which is empty
        assert [
            each["reason"] for each in json.loads(said(capsys, "groups", "describe", "runners", "--json"))["rebalances"]
        ] == ["joined"]
        said(capsys, *reset, "--live")
        assert consumer.getone().value == b"a"


def test_describe_names_the_partitions_whose_old_records_wait_at_an_unmoved_offset(capsys, monkeypatch) -> None:
    monkeypatch.setattr(clients, "UNMOVED_MS", 0)
    monkeypatch.setattr(unmoved_offsets, "UNMOVED_MS", 0)
    with LocalBroker() as local, Producer(local.bootstrap_servers) as producer:
        monkeypatch.setenv("WALRUS_BOOTSTRAP", local.bootstrap_servers)
        local.create_topic("t", partitions=2)
        producer.send("t", "bad", partition=1, timestamp_ms=int(time.time() - 600) * 1000)
        said(capsys, "groups", "reset", "g", "-t", "t", "--to", "0")

        with Consumer(local.bootstrap_servers, "t", group="g", enable_auto_commit=False) as consumer:
            consumer.getone()
            assert main(["groups", "describe", "g"]) == 0
            out, err = capsys.readouterr()

    assert "Stuck for a minute or more: t-1. `walrusmq groups skip g -b " in err
    assert " 127.0.0.1" in out


async def test_the_offsets_of_many_groups_are_not_asked_for_at_once() -> None:
    waiting = set()

    async def count_waiting(name: str) -> int:
        waiting.add(name)
        await asyncio.sleep(0)
        number = len(waiting)
        waiting.remove(name)
        return number

    found = await lags.offsets_of_groups(count_waiting, [str(number) for number in range(1050)])
    assert len(found) == 1050
    assert max(found.values()) == lags.OFFSET_FETCHES_AT_ONCE


@pytest.mark.parametrize("call", ["group_offsets", "describe_topics", "find_offsets", "count_spans", "time_spans"])
def test_groups_are_listed_although_a_request_times_out(call: str, capsys, monkeypatch) -> None:
    said(capsys, "produce", call, "unread")
    said(capsys, "groups", "reset", call, "--topic", call, "--to", "earliest")

    async def time_out(*args: object, **options: object) -> None:
        raise Timeout("no answer in time")

    monkeypatch.setattr(Admin if hasattr(Admin, call) else counting, call, time_out)
    assert main(["groups", "list", "--json"]) == 0

    out, err = capsys.readouterr()
    (row,) = (row for row in json.loads(out) if row["group"] == call)
    assert row["lag"] == (1 if call == "time_spans" else None)
    assert row["lag_seconds"] is None
    assert "no answer in time" in err


async def test_a_cluster_that_always_times_out_is_not_asked_about_every_group(capsys) -> None:
    names = [str(number) for number in range(1050)]
    asked = []

    async def time_out(name: str) -> None:
        asked.append(name)
        raise Timeout("no answer in time")

    assert await lags.offsets_of_groups(time_out, names) == dict.fromkeys(names)
    assert len(asked) == lags.MAX_UNANSWERED_BATCHES * lags.OFFSET_FETCHES_AT_ONCE
    assert "750 more groups" in capsys.readouterr().err


def test_a_share_group_that_gets_all_it_asked_for_is_not_warned(capsys: pytest.CaptureFixture[str]) -> None:
    said(capsys, "produce", "errands", "a", "b")
    words = ["consume", "errands", "--share-group", "couriers", "--from-beginning"]

    assert main([*words, "--max", "1"]) == 0
    assert capsys.readouterr() == ("a\n", "")

    assert main(words) == 0
    assert capsys.readouterr() == ("b\n", "")


def test_a_stopped_group_that_has_never_committed_has_an_unknown_lag(broker: Broker, capsys) -> None:
    said(capsys, "produce", "undone", "a", "b")
    with Consumer(broker.bootstrap_servers, "undone", group="failing", enable_auto_commit=False) as consumer:
        consumer.getone()

    assert json.loads(said(capsys, "groups", "describe", "failing", "--json"))["lag"] is None
    assert [
        each["lag"] for each in json.loads(said(capsys, "groups", "list", "--json")) if each["group"] == "failing"
    ] == [None]

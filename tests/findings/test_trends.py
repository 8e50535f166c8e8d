"""Where a lag is heading: the rules, and their evidence from a real node."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest
from support.nodes.doctor import complaints
from support.nodes.embedded import Wire, create_topic, produce, running_node
from support.timing.clocks import pausable
from support.wire.group_members import commit, make_coordinator, stable_member, subscription

from walrusmq import Admin, TopicPartition
from walrusmq.broker.activity.cluster_activity import ClusterActivity
from walrusmq.broker.diagnosis import write_rates
from walrusmq.broker.groups.read_meter import ReadMeter
from walrusmq.broker.monitoring import unmoved_offsets
from walrusmq.cli.groups.lags import GroupLag
from walrusmq.cli.groups.outlook import Outlook
from walrusmq.client import BrokerError, Producer
from walrusmq.findings.applications import Lag, behind
from walrusmq.findings.stuck_groups import Backlog, Suspect
from walrusmq.findings.trends import Trend, worst_heading
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.clients import ClientReport, ReadRate, UnmovedOffsets
from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.runtime.timing.time_slicer import run_to_end

START_MS = 10**12


@pytest.mark.parametrize(
    ("read_per_s", "heading", "words", "advice"),
    [
        (106, "catching_up", "about 100 seconds left: it reads 106 records a second, and 100 arrive", "let it work"),
        (105, "steady", "only keeping pace", "more consumers"),
        (95, "steady", "only keeping pace", "more consumers"),
        (0.5, "falling_behind", "falling behind: it reads 0.5 records", "more consumers"),
    ],
)
def test_a_moving_group_gets_its_rates_and_is_never_advised_to_skip(read_per_s, heading, words, advice):
    trend = Trend(600, read_per_s, 100)
    finding = behind(Lag("g", "t", 1, 600, 90, trend=trend))

    assert words in finding.what
    assert advice in finding.advice
    assert "skip" not in finding.advice
    assert worst_heading([Trend(1, 1, 0), trend], is_stuck=False) == heading
    assert worst_heading([trend], is_stuck=True) == "stuck"


def test_the_rate_follows_the_recent_commits_of_all_partitions():
    meter = ReadMeter()
    rates = []
    for second in range(0, 105, 5):
        for _ in range(2):
            meter.count(250 if second <= 50 else 25, START_MS + 1000 * second)
        rates.append(meter.per_s(START_MS + 1000 * second + 4000))

    assert rates[:11] == [None, *[100] * 10]
    assert rates[-1] == 10
    assert meter.per_s(START_MS + 155_000) == 5
    assert meter.per_s(START_MS + 160_001) is None


@pytest.mark.parametrize(("advance", "after_ms"), [(-1, 10_000), (2**31, 10_000), (1, 70_000)])
def test_a_reset_a_gap_and_a_long_rest_begin_the_measurement_anew(advance, after_ms):
    meter = ReadMeter()
    for offsets, at_ms in ((1, 0), (999, 5000), (advance, after_ms), (50, after_ms + 5000)):
        meter.count(offsets, START_MS + at_ms)

    assert meter.per_s(START_MS + after_ms + 5000) == 10


async def test_a_partition_is_not_stuck_while_its_member_works_on_another(tmp_path, monkeypatch):
    pause = pausable(monkeypatch)
    busy, resting = TopicPartition("t", 0), TopicPartition("t", 1)
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:

        async def write(count):
            records = [Record(offset, node.clock.now_ms(), None, b"") for offset in range(count)]
            await wire.ask(produce("t", encode_batch(records)), 9)

        await make_coordinator(wire)
        await create_topic(wire, "t", 2)
        await write(1000)
        async with Admin(node.bootstrap_servers) as admin, Producer(node.bootstrap_servers) as producer:
            await producer.send("t", b"", partition=1)
            await admin.reset_group("g", {busy: 0, resting: 0})
            await admin.reset_group("other", {busy: 0})

        member = await stable_member(wire, "g", session_timeout_ms=600_000, metadata=subscription("t"))
        identity = {"member_id": member.member_id, "generation_id_or_member_epoch": member.generation}
        for pause_s, offset in ((70, 1), (10, 500)):
            pause(pause_s)
            assert await commit(wire, "g", offset, **identity) == 0
        await write(60)

        (finding,) = [finding for finding in await complaints(node) if finding.what.startswith("group g")]
        outlook = Outlook("g")
        async with Admin(node.bootstrap_servers) as admin:
            await outlook.find(admin, GroupLag({busy: 560, resting: 1}, {}), {busy: 30, resting: 80})

            # From here on, the member keeps up in its other partition, as if it had paused one at a bad record.
            assert await commit(wire, "g", 1000, **identity) == 0
            pause(5)
            (later,) = [finding for finding in await complaints(node) if finding.what.startswith("group g")]
            paused = Outlook("g")
            await paused.find(admin, GroupLag({busy: 60, resting: 1}, {}), {busy: 29, resting: 85})

    assert "hasn't moved" in later.what
    assert "groups skip" in later.advice
    assert (paused.stuck, paused.waiting, paused.trends) == ({resting}, set(), {})

    assert "It is catching up" in finding.what
    assert "and 2 arrive. Records wait in t-1 while" in finding.what
    assert (outlook.stuck, outlook.waiting, outlook.trends["t"].records) == (set(), {resting}, 561)


def test_a_rate_needs_three_seconds_and_begins_anew_if_the_clock_is_set_back():
    meter = ReadMeter()
    rates = []
    for at_ms in (0, 2999, 3000, 1000, -100_000, -96_000):
        meter.count(300, START_MS + at_ms)
        rates.append(meter.per_s(START_MS + at_ms))

    assert rates == [None, None, 200, 300, None, 75]


@pytest.mark.parametrize(
    ("first_ms", "is_moving", "is_behind", "verdict"),
    [
        (9, True, True, "waiting"),
        (9, True, False, "stuck"),
        (9, False, True, "stuck"),
        (10, True, True, ""),
        (10, False, False, ""),
    ],
)
def test_an_old_record_only_waits_if_its_member_works_off_another_backlog(first_ms, is_moving, is_behind, verdict):
    suspect = Suspect(UnmovedOffsets(), TopicPartition("t", 0), 0, since_ms=10, is_member_moving=is_moving)
    backlog = Backlog(suspect, first_ms, is_behind_elsewhere=is_behind)
    assert (backlog.is_waiting, backlog.is_stuck) == (verdict == "waiting", verdict == "stuck")


def test_the_command_prints_each_heading(capsys):
    outlook = Outlook("g", waiting={TopicPartition("t", 1)}, trends={"t": Trend(9, 1, 2), "u": Trend(9, 2, 2)})
    outlook.show()
    assert outlook.as_json()["heading"] == "falling_behind"
    assert [trend["seconds_left"] for trend in outlook.as_json()["trends"]] == [None, None]

    said = capsys.readouterr()
    assert "In t, the group is falling behind" in said.err
    assert "works on other partitions: t-1." in said.err
    assert ("skip" in said.err, said.out) == (False, "")

    stuck = Outlook("g", stuck={TopicPartition("t", 0)})
    stuck.show()
    assert stuck.as_json() == {"heading": "stuck", "trends": []}
    assert "t-0. `walrusmq groups skip g" in capsys.readouterr().err


def test_a_slow_group_with_resting_partitions_may_have_paused_them():
    assert "paused" in behind(Lag("g", "t", 1, 600, 90, trend=Trend(600, 1, 2), waiting=(1,))).advice


@pytest.mark.parametrize("forget", [lambda offsets: offsets.drop("g"), lambda offsets: offsets.remove("g", ("t", 0))])
async def test_a_rate_goes_with_its_offsets(tmp_path, monkeypatch, forget):
    pause = pausable(monkeypatch)
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await create_topic(wire, "t")
        for offset in (1000, 1050, 1100):
            pause(5)
            assert await commit(wire, "g", offset) == 0

        offsets = node.coordinator.shard("g").offsets
        assert 0 < offsets.read_per_s("g", "t", node.clock.now_ms()) <= 10
        forget(offsets)
        assert offsets.read_per_s("g", "t", node.clock.now_ms()) is None


async def test_a_topic_grows_by_the_recent_records_of_all_its_partitions(tmp_path, monkeypatch):
    monkeypatch.setattr(write_rates, "WRITES_S", 1000)
    monkeypatch.setattr(write_rates, "MAX_PARTITIONS", 4)
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", 4)
        await create_topic(wire, "wide", 5)
        for index, ages_s in enumerate(([2000] * 5 + [0] * 7, [0] * 3, [2000])):
            for age_s in ages_s:
                record = Record(0, node.clock.now_ms() - 1000 * age_s, None, b"")
                await wire.ask(produce("t", encode_batch([record]), partition=index), 9)

        activity = ClusterActivity(node.services, node.monitoring.diagnostics._own_activity(), include_health=False)
        await activity.refresh()
        names = ["wide", "unknown", "t", "t"]
        assert await write_rates.find_write_rates(names, node.services, activity) == {"t": pytest.approx(0.01)}

        with monkeypatch.context() as patch:
            patch.setattr(activity, "silent", {2: "it doesn't answer"})
            assert await write_rates.find_write_rates(names, node.services, activity) == {}

        monkeypatch.setattr(activity, "record_times", lambda _: asyncio.sleep(0, {}))
        assert await write_rates.find_write_rates(names, node.services, activity) == {}


async def test_each_topic_that_is_behind_gets_a_trend_of_its_own(tmp_path, monkeypatch):
    first, second, recent, dropped = (TopicPartition(topic, 0) for topic in "tuvw")
    rates = [ReadRate(group_id="g", topic=topic, offsets_per_s=per_s) for per_s, topic in enumerate("tuv", 1)]
    unmoved = UnmovedOffsets(group_id="other", topic="t", indexes=[0], offsets=[0], waiting=[0])
    report = ClientReport(read_rates=rates, unmoved=[unmoved], unmoved_since_ms=2**62)
    monkeypatch.setattr("walrusmq.client.admin.activity.ask_about_clients", lambda *_: asyncio.sleep(0, report))
    monkeypatch.setattr("walrusmq.cli.groups.outlook.WRITES_S", 1000)

    async with running_node(tmp_path) as node, Admin(node.bootstrap_servers) as admin:
        async with Producer(node.bootstrap_servers) as producer:
            for topic, age_s in (("t", 2000), ("t", 0), ("u", 2000)):
                await producer.send(topic, b"", partition=0, timestamp_ms=node.clock.now_ms() - 1000 * age_s)

        lag = GroupLag({first: 10, second: 20, recent: 30, dropped: 40}, {}, subscribed={"t", "u", "v"})
        moving = Outlook("g")
        await moving.find(admin, lag, {first: 30, second: 30, recent: 29, dropped: 30})
        assert moving == Outlook("g", trends={"t": Trend(10, 1, 0.001), "u": Trend(20, 2, 0)})

        # Old records in a topic that it no longer reads don't explain why a partition rests.
        resting = Outlook("other")
        await resting.find(admin, lag, {first: 90, dropped: 90})
        assert resting == Outlook("other", stuck={first})


@pytest.mark.parametrize(
    ("code", "is_told"),
    [("UNSUPPORTED_VERSION", False), ("CLUSTER_AUTHORIZATION_FAILED", False), ("REQUEST_TIMED_OUT", True)],
)
async def test_an_unknown_heading_is_reported_unless_the_broker_never_tells(monkeypatch, capsys, code, is_told):
    async def refuse(_):
        raise BrokerError(ErrorCode[code], "asking")

    monkeypatch.setattr("walrusmq.client.admin.activity.serving_nodes", refuse)
    await Outlook("g").find(None, GroupLag({}, {}), {TopicPartition("t", 0): 90})
    assert ("is unknown" in capsys.readouterr().err) == is_told


def test_a_partition_waits_only_if_its_own_member_moves(monkeypatch):
    members = {
        name: SimpleNamespace(client_id=name, client_host="/host", assigned={"t": indexes})
        for name, indexes in (("busy", {0, 1}), ("hung", {2}))
    }
    monkeypatch.setattr(unmoved_offsets, "_find_assigned_partitions", lambda member, _: member.assigned)

    unmoved = UnmovedOffsets(topic="t", indexes=[1, 2])
    run_to_end(unmoved_offsets._add_owners({"t": unmoved}, {"t": {0}}, SimpleNamespace(members=members), None))
    assert unmoved.waiting == [1]

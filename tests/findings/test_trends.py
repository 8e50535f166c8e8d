"""Where a lag is heading: the rules, and their evidence from a real node."""

import random
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
from support.nodes.doctor import complaints, shown_by_both
from support.nodes.embedded import Wire, create_topic, produce, running_node
from support.seeds import seeds
from support.timing.clocks import pausable
from support.wire.group_members import commit, make_coordinator, stable_member, subscription

from walrusmq import Acl, Admin, TopicPartition
from walrusmq.broker.diagnosis import backlogs
from walrusmq.broker.groups.offsets import ReadMeter
from walrusmq.broker.monitoring import unmoved_offsets
from walrusmq.cli.groups.outlook import find_outlook, outlook_as_json, show_outlook
from walrusmq.client import ConnectError
from walrusmq.findings.applications import behind
from walrusmq.findings.arrivals import SPANS_S, Arrivals
from walrusmq.findings.lags import Lag
from walrusmq.findings.stuck_groups import Backlog, Suspect
from walrusmq.findings.trends import Outlook, Trend, find_trend
from walrusmq.protocol.messages.clients import UnmovedOffsets
from walrusmq.protocol.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.runtime.timing.time_slicer import run_to_end

START_MS = 10**12
STEP_S = 5
STEPS_PER_MINUTE = 60 // STEP_S


class Pipeline:
    """The topic ``t`` with two partitions, and the only member of the group ``g``. Time passes in steps."""

    def __init__(self, node, wire, admin, member, pause):
        self.node = node
        self.wire = wire
        self.admin = admin
        self.member = member
        self.pause = pause
        self.timestamp_age_s = 0
        self.ends = [0, 0]
        self.offsets = {}

    async def step(self, written=(), read=(), seconds=STEP_S):
        """Write and read so many records in each partition. A count of None commits nothing."""
        self.pause(seconds)
        timestamp = self.node.clock.now_ms() - 1000 * self.timestamp_age_s
        for index, count in enumerate(written):
            if count:
                batch = encode_batch([Record(offset, timestamp, None, b"") for offset in range(count)])
                await self.wire.ask(produce("t", batch, partition=index), 9)
                self.ends[index] += count

        for index, count in enumerate(read):
            if count is not None:
                self.offsets[index] = min(self.offsets.get(index, 0) + count, self.ends[index])

        await self._commit()
        await self.node.monitoring.diagnostics.ends.sample()

    async def _commit(self):
        partitions = [
            OffsetCommitRequestPartition(partition_index=index, committed_offset=offset)
            for index, offset in self.offsets.items()
        ]
        request = OffsetCommitRequest(
            group_id="g",
            member_id=self.member.member_id,
            generation_id_or_member_epoch=self.member.generation,
            topics=[OffsetCommitRequestTopic(name="t", partitions=partitions)],
        )
        response = await self.wire.ask(request, 8)
        assert not any(partition.error_code for topic in response.topics for partition in topic.partitions)

    async def outlook(self):
        return await find_outlook(self.admin, "g")

    async def warnings(self):
        return [finding for finding in await complaints(self.node) if finding.what.startswith("group g")]


@asynccontextmanager
async def running_pipeline(folder, monkeypatch, **given):
    pause = pausable(monkeypatch)
    async with (
        running_node(folder, fsync="never", **given) as node,
        await Wire.to(node) as wire,
        Admin(node.bootstrap_servers, request_timeout_ms=600_000) as admin,
    ):
        await node.monitoring.diagnostics.ends.stop()  # each step takes its own sample
        await make_coordinator(wire)
        await create_topic(wire, "t", 2)
        member = await stable_member(wire, "g", session_timeout_ms=600_000, metadata=subscription("t"))
        yield Pipeline(node, wire, admin, member, pause)


def plan_writes(kind, chance):
    """How many records each step writes to each partition. Unless the topic is quiet, they are 60 on average."""
    phase = chance.randrange(STEPS_PER_MINUTE)
    for step in range(3 * STEPS_PER_MINUTE):
        burst = STEPS_PER_MINUTE * (step % STEPS_PER_MINUTE == phase)
        trickle = 10 * (step >= phase)
        yield {"quiet": 0, "bursts": 60 * burst, "bursts and a trickle": trickle + 50 * burst}.get(
            kind, chance.randint(55, 65)
        )


@pytest.mark.medium
@pytest.mark.parametrize("seed", seeds(2, 40))
@pytest.mark.parametrize("kind", ["even", "quiet", "bursts", "bursts and a trickle", "replay", "uncommitted"])
async def test_a_trend_never_contradicts_the_course_of_the_lag(tmp_path, monkeypatch, kind, seed):
    chance = random.Random(f"{kind} {seed}")
    pace = chance.randint(80, 120) if seed % 2 else chance.randint(20, 45)
    gains = []
    headings = []

    async with running_pipeline(tmp_path, monkeypatch) as pipeline:
        pipeline.timestamp_age_s = chance.choice([0, 600, 86_400, -600])
        await pipeline.step(written=[5000, 5000])

        for step, count in enumerate(plan_writes(kind, chance)):
            if kind == "replay" and step == 20:
                pipeline.offsets = {0: 0, 1: 0}

            is_uncommitted = kind == "uncommitted" and step < 20
            await pipeline.step(written=[count] * 2, read=[2 * pace, None] if is_uncommitted else [pace] * 2)
            gains.append(pace - count)

            heading = (await pipeline.outlook()).heading
            real = "catching_up" if sum(gains[-STEPS_PER_MINUTE:]) > 0 else "falling_behind"
            assert heading in ((None,) if is_uncommitted else (None, real)), step
            headings.append(heading)

    assert headings[-1] or "bursts" in kind, "an even course gets a verdict"


@pytest.mark.medium
async def test_the_command_doctor_and_the_page_give_the_same_rates_for_old_timestamps(tmp_path, monkeypatch):
    async with running_pipeline(tmp_path, monkeypatch) as pipeline:
        pipeline.timestamp_age_s = 600
        for _ in range(12):
            await pipeline.step(written=[1500] * 2, read=[500] * 2, seconds=10)

        trend = (await pipeline.outlook()).trends["t"]
        assert trend == (24_000, pytest.approx(100, rel=0.3), pytest.approx(300, rel=0.3))
        await shown_by_both(pipeline.node, "It is falling behind", "more consumers")

        monkeypatch.setattr(backlogs, "MAX_PARTITIONS", 1)
        assert await pipeline.outlook() == Outlook(is_partial=True)


async def test_records_that_were_old_when_they_arrived_make_no_group_stuck_or_behind(tmp_path, monkeypatch):
    async with running_pipeline(tmp_path, monkeypatch) as pipeline:
        pipeline.timestamp_age_s = 600
        await pipeline.step(written=[10, 1], read=[5, 1])
        for _ in range(7):
            await pipeline.step(written=[10], read=[10], seconds=10)
        await pipeline.step(written=[0, 1], seconds=0)

        assert await pipeline.outlook() == Outlook()
        assert await pipeline.warnings() == []


async def test_a_record_from_the_future_makes_a_group_stuck_for_those_who_may_know(tmp_path, monkeypatch, capsys):
    open_acls = {"authorizer": "standard", "allow_everyone_if_no_acl_found": True}
    async with running_pipeline(tmp_path, monkeypatch, **open_acls) as pipeline:
        pipeline.timestamp_age_s = -600
        await pipeline.step(written=[1], read=[0])
        await pipeline.step(seconds=61)
        assert await pipeline.outlook() == Outlook(stuck={TopicPartition("t", 0)})

        await pipeline.admin.create_acls([Acl.allow("bob", "describe", topic="t")])
        assert await pipeline.outlook() == Outlook()

        await pipeline.admin.create_acls([Acl.allow("bob", "describe", group="g")])
        assert await pipeline.outlook() == Outlook()
        assert "heading is unknown" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("written_per_s", "expected"),
    [
        ([5] * 3, None),
        ([5] * 4, 5),
        ([5, 5, 5, 3], None),
        ([0] * 4, None),
        ([0] * len(SPANS_S), 0),
        ([0] + [5] * (len(SPANS_S) - 1), 5),
        ([5 + 150 / span_s for span_s in SPANS_S], None),
    ],
)
def test_a_trend_needs_all_spans_to_agree_and_a_short_history_to_be_even(written_per_s, expected):
    assert find_trend(1, 10, written_per_s) == (None if expected is None else Trend(1, 10, expected))


def heading_of(written_until, now_s, read_per_s):
    """The heading from samples of a partition's end, which are taken every five seconds."""
    times_s = [now_s, *range(now_s - now_s % STEP_S, now_s - 120, -STEP_S)]
    rates = Arrivals((1000 * (now_s - time_s), written_until(time_s)) for time_s in times_s).rates()
    trend = find_trend(1, read_per_s, rates)
    return trend and trend.heading


@pytest.mark.parametrize("period_s", [10, 20, 23, 30, 37, 40, 45, 60, 75])
def test_regular_bursts_get_a_verdict_and_never_a_wrong_one(period_s):
    def written_until(time_s):
        return 100 * period_s * ((time_s + 2) // period_s)

    for read_per_s, real in {
        20: "falling_behind",
        90: "falling_behind",
        112: "catching_up",
        400: "catching_up",
    }.items():
        headings = [heading_of(written_until, now_s, read_per_s) for now_s in range(1000, 1000 + 5 * period_s)]
        assert set(headings) <= {real, None}
        if period_s <= 45 and read_per_s in (20, 400):
            assert headings.count(real) >= 0.9 * len(headings)


@pytest.mark.parametrize(("before", "after", "read_per_s"), [(100, 200, 150), (100, 170, 140), (100, 0, 50)])
def test_a_change_of_an_even_pace_is_not_taken_for_a_rhythm(before, after, read_per_s):
    def written_until(time_s):
        return before * min(time_s, 1000) + after * max(time_s - 1000, 0)

    outdated = heading_of(written_until, 1000, read_per_s)

    assert outdated is not None
    assert outdated not in [heading_of(written_until, now_s, read_per_s) for now_s in range(1010, 1120)]


@pytest.mark.parametrize(("before", "after", "outdated"), [(100, 0, "falling_behind"), (5, 100, "catching_up")])
def test_fifteen_seconds_after_a_change_of_pace_the_old_verdict_is_gone(before, after, outdated):
    def written_until(time_s):
        return before * min(time_s, 1000) + after * max(time_s - 1000, 0)

    assert heading_of(written_until, 1000, 20) == outdated
    assert outdated not in [heading_of(written_until, now_s, 20) for now_s in range(1015, 1120)]


def test_a_topic_without_a_trend_leaves_only_bad_news():
    headings = [Outlook(trends={"t": Trend(9, read, 2)}, is_partial=True).heading for read in (1, 2, 3)]
    assert headings == ["falling_behind", None, None]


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
    assert Outlook(trends={"t": Trend(1, 1, 0), "u": trend}).heading == heading
    assert Outlook(trends={"t": trend}, stuck={TopicPartition("t", 0)}).heading == "stuck"


def test_the_rate_follows_the_recent_commits_of_all_partitions():
    meter = ReadMeter()
    rates = []
    for second in range(0, 105, 5):
        for _ in range(2):
            meter.count(250 if second <= 50 else 25, START_MS + 1000 * second)
        rates.append(meter.per_s(START_MS + 1000 * second + 4000))

    assert rates[:11] == [None] * 3 + [100] * 8
    assert rates[-1] == 10
    assert meter.per_s(START_MS + 155_000) == 5
    assert meter.per_s(START_MS + 160_001) is None


@pytest.mark.parametrize(("advance", "after_ms"), [(-1, 10_000), (2**31, 10_000), (1, 70_000)])
def test_a_reset_a_gap_and_a_long_rest_begin_the_measurement_anew(advance, after_ms):
    meter = ReadMeter()
    for offsets, at_ms in ((1, 0), (999, 5000), (advance, after_ms), (150, after_ms + 15_000)):
        meter.count(offsets, START_MS + at_ms)

    assert meter.per_s(START_MS + after_ms + 15_000) == 10


async def test_a_partition_is_not_stuck_while_its_member_works_on_another(tmp_path, monkeypatch):
    resting = TopicPartition("t", 1)
    async with running_pipeline(tmp_path, monkeypatch) as pipeline:
        pipeline.timestamp_age_s = 600
        await pipeline.step(written=[2000, 1], read=[0, 0])
        for _ in range(10):
            await pipeline.step(written=[20], read=[100], seconds=10)

        (finding,) = await pipeline.warnings()
        outlook = await pipeline.outlook()

        # From here on, the member keeps up in its other partition, as if it had paused one at a bad record.
        await pipeline.step(written=[20], read=[1210])
        (later,) = await pipeline.warnings()
        assert await pipeline.outlook() == Outlook(stuck={resting})

    assert "hasn't moved" in later.what
    assert "groups skip" in later.advice

    assert "It is catching up" in finding.what
    assert "arrive. Records wait in t-1 while" in finding.what
    assert (outlook.stuck, outlook.waiting, outlook.trends["t"].records) == (set(), {resting}, 1201)


def test_a_rate_needs_fifteen_seconds_and_begins_anew_if_the_clock_is_set_back():
    meter = ReadMeter()
    rates = []
    for at_ms in (0, 14_999, 15_000, 1000, -100_000, -80_000):
        meter.count(300, START_MS + at_ms)
        rates.append(meter.per_s(START_MS + at_ms))

    assert rates == [None, None, 40, 60, None, 15]


@pytest.mark.parametrize(
    ("is_moving", "is_behind", "is_stuck"), [(True, True, False), (True, False, True), (False, True, True)]
)
def test_an_old_record_only_waits_if_its_member_works_off_another_backlog(is_moving, is_behind, is_stuck):
    suspect = Suspect(UnmovedOffsets(), TopicPartition("t", 0), 0, unmoved_ms=10, is_member_moving=is_moving)
    assert Backlog(suspect, is_growing=False, is_behind_elsewhere=is_behind).is_stuck == is_stuck


def test_the_command_prints_each_heading(capsys):
    outlook = Outlook(waiting={TopicPartition("t", 1)}, trends={"t": Trend(9, 1, 2), "u": Trend(9, 2, 2)})
    show_outlook("g", outlook)
    assert outlook_as_json(outlook)["heading"] == "falling_behind"
    assert [trend["seconds_left"] for trend in outlook_as_json(outlook)["trends"]] == [None, None]

    said = capsys.readouterr()
    assert "In t, the group is falling behind" in said.err
    assert "works on other partitions: t-1." in said.err
    assert ("skip" in said.err, said.out) == (False, "")

    stuck = Outlook(stuck={TopicPartition("t", 0)})
    show_outlook("g", stuck)
    assert outlook_as_json(stuck) == {"heading": "stuck", "trends": []}
    assert "t-0. `walrusmq groups skip g" in capsys.readouterr().err


def test_a_slow_group_with_resting_partitions_may_have_paused_them():
    assert "paused" in behind(Lag("g", "t", 1, 600, 90, trend=Trend(600, 1, 2), waiting=(1,))).advice


@pytest.mark.parametrize("forget", [lambda offsets: offsets.drop("g"), lambda offsets: offsets.remove("g", ("t", 0))])
async def test_a_rate_goes_with_its_offsets(tmp_path, monkeypatch, forget):
    pause = pausable(monkeypatch)
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await create_topic(wire, "t")
        for offset in (1000, 1150, 1300):
            pause(15)
            assert await commit(wire, "g", offset) == 0

        offsets = node.coordinator.shard("g").offsets
        assert 0 < offsets.read_per_s("g", "t", node.clock.now_ms()) <= 10
        forget(offsets)
        assert offsets.read_per_s("g", "t", node.clock.now_ms()) is None


@pytest.mark.parametrize(("reason", "is_told"), [(ConnectError.VERSION, False), (ConnectError.REFUSED, True)])
async def test_an_unknown_heading_is_reported_unless_the_broker_never_tells(capsys, reason, is_told):
    async def refuse(_, **_options):
        raise ConnectError(reason, "", "asking")

    assert await find_outlook(SimpleNamespace(ask=refuse), "g") == Outlook()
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

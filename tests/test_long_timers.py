"""Each timer of five minutes or more is listed in ``timers.md``. Those that no other test outlasts run out here."""

import asyncio
import re
from types import SimpleNamespace

import pytest
from support.nodes.embedded import settings
from support.processes.pages import ROOT

from walrusmq.broker.groups import live_reset, rebalances
from walrusmq.broker.groups.offsets import CommittedOffset
from walrusmq.broker.handlers.records.produce_fast_path import longest_wait_s
from walrusmq.broker.metadata.restore_points import RecordsPoint, with_point
from walrusmq.broker.object_store.bucket import StoreError, Throttled, open_bucket
from walrusmq.broker.restore.retrying_bucket import RetryingBucket
from walrusmq.broker.shares.outcomes import Outcomes
from walrusmq.findings.applications import Remark, _as_remark_if_routine, behind
from walrusmq.findings.lags import Lag
from walrusmq.findings.mirrors import find_unfed
from walrusmq.protocol.messages.describe_groups import Rebalance
from walrusmq.protocol.mirrors import Mirror
from walrusmq.protocol.records.compression import Codec, CodecMissing
from walrusmq.runtime.timing.time_slicer import run_to_end
from walrusmq.runtime.work.background import BackgroundPool
from walrusmq.segments import missing_codecs
from walrusmq.segments.removals import Removals

MINUTE_S = 60
HOUR_S = 3_600
DAY_S = 86_400
NODE_FOLDERS = ("broker", "consensus", "metrics", "segments", "walrusmq/findings", "walrusmq/runtime")
DURATION = re.compile(r"^([A-Z_]+(?<!_PER)_(M?S)) = ([\d_. *]+)$", re.MULTILINE)
NO_TIMERS = {"DAY_S", "MAX_DURATION_MS", "MAX_TIMESTAMP_MS", "MOST_INTERVAL_MS", "ORIGIN_MS"}
DEFAULTS = {"DEFAULT_EXPIRATION_MS", "SNAPSHOT_MS"}
"""The page lists these as settings."""


def long_constants():
    for folder in NODE_FOLDERS:
        for path in (ROOT / folder).rglob("*.py"):
            for name, unit, value in DURATION.findall(path.read_text("utf-8")):
                if eval(value) / (1000 if unit == "MS" else 1) >= 5 * MINUTE_S and name not in NO_TIMERS | DEFAULTS:
                    yield f"{path.stem}.{name}"


def test_the_table_lists_each_long_timer_and_no_other():
    page = (ROOT / "tests" / "timers.md").read_text("utf-8")
    assert set(re.findall(r"`(\w+\.[A-Z_]+)`", page)) == set(long_constants())


@pytest.mark.parametrize(("error", "limit_s"), [(Throttled, HOUR_S), (StoreError, MINUTE_S)])
async def test_a_restore_gives_up_on_a_store_in_the_end(virtual_time, error, limit_s):
    errors = [Throttled("slow down")]

    async def fail():
        raise errors.pop() if errors else error("not now")

    with pytest.raises(error):
        await RetryingBucket(SimpleNamespace(folders=fail)).folders()
    assert limit_s <= virtual_time.elapsed_s < limit_s + 10


async def test_a_listing_of_segments_that_hangs_fails_after_a_quarter_of_an_hour(virtual_time, tmp_path):
    async def never():
        yield await asyncio.Future()

    bucket = open_bucket(tmp_path.as_uri(), settings(tmp_path))
    bucket._store = SimpleNamespace(list=lambda *_, **__: never())
    with pytest.raises(StoreError, match="doesn't answer in time"):
        await anext(bucket.list("folder/segments"))
    await bucket.close()

    assert virtual_time.elapsed_s == pytest.approx(15 * MINUTE_S, abs=1)


async def test_a_file_is_removed_after_a_day_however_long_its_delay_is(virtual_time):
    removed_s = []
    writes = BackgroundPool("writes", 1)
    removals = Removals(writes)
    removals.add("removing", lambda: removed_s.append(virtual_time.elapsed_s), delay_ms=2**63 - 1)
    await asyncio.sleep(2 * DAY_S)

    assert removed_s == [pytest.approx(DAY_S, abs=1)]
    await writes.stop()
    await removals.stop()


async def test_the_warning_about_a_missing_codec_is_repeated_every_ten_minutes(virtual_time, monkeypatch, caplog):
    monkeypatch.setattr(missing_codecs, "_quiet_until_s", {})
    for _ in range(25):
        missing_codecs.warn_of(CodecMissing(Codec.ZSTD), "a batch was refused")
        await asyncio.sleep(MINUTE_S)

    assert caplog.text.count("a batch was refused") == 3


def test_a_produce_request_waits_for_an_hour_at_most():
    assert longest_wait_s(2**31 - 1) == HOUR_S


@pytest.mark.parametrize(("minutes", "is_flapping"), [(14, True), (16, False)])
def test_members_that_time_out_rarely_make_no_group_flap(minutes, is_flapping):
    history = rebalances.History(active_since_ms=0)
    for turn in range(10):
        event = Rebalance(time_ms=turn * minutes * 60_000, member_id=str(turn))
        history.count(rebalances.Cause.JOINED, event, rebalances.Note())
        history.count(rebalances.Cause.SESSION_EXPIRED, event, rebalances.Note())

    assert history.is_flapping(event.time_ms) == is_flapping


@pytest.mark.parametrize(("minutes", "is_found"), [(4, True), (6, False)])
def test_only_a_recent_commit_without_a_member_prevents_a_live_reset(minutes, is_found):
    offsets = {
        0: CommittedOffset(1, commit_ms=0, unchecked_client="old"),
        1: CommittedOffset(1, commit_ms=minutes * 60_000),
    }
    shard = SimpleNamespace(
        offsets=SimpleNamespace(of=lambda _: {"t": offsets}), pending=SimpleNamespace(offsets_of=lambda _: [])
    )
    group = SimpleNamespace(group_id="g", members={"m": SimpleNamespace(member_id="m", client_id="", client_host="")})

    assert bool(run_to_end(live_reset._unchecked_committer(shard, group))) == is_found


@pytest.mark.parametrize(("hours", "is_routine"), [(25, True), (27, False)])
def test_the_lag_of_a_nightly_job_is_routine_until_it_misses_a_night(hours, is_routine):
    lag = Lag("report", "orders", members=0, records=10, seconds=hours * HOUR_S)
    assert isinstance(_as_remark_if_routine(behind(lag), [lag]), Remark) == is_routine


@pytest.mark.parametrize(("count", "seconds", "unfed"), [(1, 89, 0), (150, 91, 150), (1000, 259, 0), (1000, 261, 1000)])
def test_a_mirror_counts_as_unfed_a_minute_after_its_report_was_due(count, seconds, unfed):
    mirrors = {f"t{number}": Mirror("kafka:9092", 0, 0) for number in range(count)}

    assert len(find_unfed(mirrors, seconds * 1000)) == unfed


def test_a_queues_failures_stop_counting_after_five_minutes():
    outcomes = Outcomes()
    outcomes.opened("workers", "jobs", 0)
    outcomes.add("workers", "jobs", 0, accepted=0, failed=3)
    assert [next(outcomes.report(age_s * 1000)).failures for age_s in (5 * MINUTE_S - 1, 5 * MINUTE_S)] == [3, 0]


@pytest.mark.parametrize(("later_s", "points"), [(DAY_S - 1, 1), (DAY_S, 2)])
def test_what_a_lowered_retention_deletes_within_a_day_shares_a_restore_point(later_s, points):
    first, later = RecordsPoint(0, 5, 0, 0, cause=7), RecordsPoint(5, 9, later_s * 1000, later_s * 1000, cause=7)
    assert len(with_point([first], later)) == points

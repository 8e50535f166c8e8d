"""The kit's calls for share groups, and what a share consumer does about the faults that the kit causes."""

import asyncio
from functools import partial
from pathlib import Path

import pytest
from freezegun import freeze_time
from support.clients.kit import send_each
from support.external.foreign_broker import foreign_broker
from support.timing.long_leases import LONG_LEASES
from support.waiting import until

from walrusmq import Acl, Admin, Consumer, ShareConsumer, ShareRecord, blocking
from walrusmq.client import BrokerError, ConnectError, NotAcknowledged, Timeout
from walrusmq.client.share import session
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.testing import Broker, Cluster


def worker(kit: Broker | Cluster, **settings: object) -> ShareConsumer:
    return ShareConsumer(kit.bootstrap_servers, "jobs", group="g", auto_offset_reset="earliest", **settings)


async def holding(consumer: ShareConsumer, count: int) -> list[ShareRecord]:
    return [await consumer.getone() for _ in range(count)]


async def test_an_expired_lock_fails_only_its_own_answer(walrus: Broker, caplog: pytest.LogCaptureFixture) -> None:
    send_each(walrus, "jobs", *range(7))
    async with worker(walrus) as consumer:
        jobs = await holding(consumer, 7)
        assert walrus.expire_locks("g", jobs[4]) == 1
        for job in jobs:
            consumer.accept(job)
        with pytest.raises(NotAcknowledged, match="couldn't accept jobs-0 at offset 4") as failed:
            await consumer.commit()
        ((*where, answer, error),) = failed.value.failures
        assert (where, answer, error.code) == (["jobs", 0, 4], "accept", ErrorCode.INVALID_RECORD_STATE)
        assert "couldn't accept jobs-0 at offset 4" in caplog.text
        await consumer.commit()
        assert (walrus.lag("g"), walrus.delivery_counts("g", "jobs")) == (1, {4: 1})
        assert (await consumer.getone()).delivery_count == 2
    assert walrus.delivery_counts("g", "jobs") == {4: 2}
    assert (walrus.groups["g"].is_share_group, walrus.groups["g"].offsets) == (True, {("jobs", 0): 4})


async def test_the_answer_for_an_earlier_delivery_does_not_count_for_the_next(walrus: Broker) -> None:
    send_each(walrus, "jobs", 0)
    consumer = worker(walrus)
    await consumer.start()
    first = await consumer.getone()
    walrus.expire_locks("g")
    second = await consumer.getone()
    assert (first.is_held, second.is_held) == (False, True)
    consumer.accept(first)
    with pytest.raises(NotAcknowledged, match="its lock has expired"):
        await consumer.close()
    assert walrus.lag("g") == 1


async def test_the_kit_says_why_it_cannot_help(walrus: Broker) -> None:
    async with worker(walrus), Consumer(walrus.bootstrap_servers, "jobs", group="readers"):
        for call, message in [
            (lambda: walrus.expire_locks("g"), "no member of 'g' holds any record"),
            (lambda: walrus.expire_locks("nobody"), "there is no group"),
            (lambda: walrus.expire_locks("readers"), "is a consumer group"),
            (lambda: walrus.delivery_counts("g", "jobs", 7), "there is no partition jobs-7"),
            (lambda: walrus.rebalance("g"), "never rebalances"),
        ]:
            with pytest.raises(LookupError, match=message):
                call()
    walrus.reset()
    assert walrus.groups == {}


async def test_a_member_that_was_dropped_joins_again_and_keeps_its_locks(walrus: Broker) -> None:
    send_each(walrus, "jobs", 0)
    async with worker(walrus) as consumer:
        job = await consumer.getone()
        walrus.expire_session(walrus.groups["g"].members[0])
        await until(lambda: walrus.groups["g"].members)
        consumer.accept(job)
    assert walrus.lag("g") == 0


@pytest.mark.parametrize("error", [None, "SHARE_SESSION_NOT_FOUND"])
async def test_a_lost_session_is_reported_and_its_records_come_again(walrus: Broker, error: str | None) -> None:
    send_each(walrus, "jobs", *range(2))
    async with worker(walrus) as consumer:
        answered, other = await holding(consumer, 2)
        walrus.fail("ShareAcknowledge", error=error) if error else walrus.drop_connection("ShareAcknowledge")
        consumer.accept(answered)
        with pytest.raises(NotAcknowledged, match=error or "connection"):
            await consumer.commit()
        assert not other.is_held
        assert sorted(each.offset for each in await holding(consumer, 2)) == [0, 1]


async def test_a_refusal_is_raised_and_a_long_outage_too(walrus: Broker) -> None:
    async with worker(walrus, unreachable_timeout_ms=300) as consumer:
        walrus.fail("ShareFetch", error="GROUP_AUTHORIZATION_FAILED")
        with pytest.raises(BrokerError, match="GROUP_AUTHORIZATION_FAILED"):
            await consumer.getone()
        with (
            walrus.fail("ShareFetch", error="SHARE_SESSION_LIMIT_REACHED", times=None),
            pytest.raises(BrokerError, match="SHARE_SESSION_LIMIT_REACHED"),
        ):
            await anext(consumer.batches(idle_timeout_ms=1))


async def test_a_broker_without_share_groups_is_named_as_the_cause(walrus: Broker) -> None:
    walrus.fail("ShareGroupHeartbeat", error="UNSUPPORTED_VERSION")
    with pytest.raises(ConnectError, match="the broker has no share groups"):
        await worker(walrus).start()
    with foreign_broker() as old, pytest.raises(ConnectError, match=r"no share groups: .* Kafka 4\.2 or later"):
        await ShareConsumer(old.address, "t", group="g").start()


@pytest.mark.walrus(users={"root": "a", "ada": "b"}, acls=[Acl.consumer("ada", topic="jobs", group="g")])
async def test_a_worker_needs_only_a_consumers_rights_unless_it_sets_the_start(walrus: Broker) -> None:
    walrus.create_topic("jobs")
    login = walrus.client_config("walrusmq", "ada")
    servers = login.pop("bootstrap_servers")
    with pytest.raises(BrokerError, match="or leave auto_offset_reset out"):
        await ShareConsumer(servers, "jobs", group="g", auto_offset_reset="earliest", **login).start()
    async with ShareConsumer(servers, "jobs", group="g", **login) as consumer:
        send_each(walrus, "jobs", 0)
        consumer.accept(await consumer.getone())
    assert walrus.lag("g") == 0


async def test_a_worker_goes_on_with_a_topic_that_was_created_again(walrus: Broker) -> None:
    send_each(walrus, "jobs", 0)
    async with worker(walrus) as consumer, Admin(walrus.bootstrap_servers) as admin:
        consumer.accept(await consumer.getone())
        await consumer.commit()
        await admin.delete_topic("jobs")
        walrus.send("jobs", "new")
        assert (await consumer.getone()).value == b"new"


@pytest.mark.parametrize("is_real", [False, pytest.param(True, marks=pytest.mark.soak)])
async def test_process_renews_the_lock_of_slow_work(
    walrus: Broker, is_real: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Either the work really outlasts its lock, or a long lock is renewed early."""
    send_each(walrus, "jobs", 0)
    renewals = walrus.delay("ShareAcknowledge", 0, times=None)
    if is_real:
        async with Admin(walrus.bootstrap_servers) as admin:
            await admin.alter_group_configs("g", {"share.record.lock.duration.ms": "3000"})
    else:
        monkeypatch.setattr(session, "RENEW_AT", 0)
        monkeypatch.setattr(session, "RETRY_RENEWAL_AT", 0.005)
    outlasted = asyncio.Event()

    async def slow(job: ShareRecord) -> None:
        await until(lambda: renewals.used >= 4)
        assert (job.is_held, walrus.delivery_counts("g", "jobs")) == (True, {0: 1})
        outlasted.set()

    async with worker(walrus) as consumer:
        await consumer.process(slow, concurrency=2, idle_timeout_ms=1)
    assert (outlasted.is_set(), walrus.lag("g")) == (True, 0)


@pytest.mark.walrus(**LONG_LEASES)
async def test_a_worker_takes_one_record_at_a_time_from_three_leaders(walrus_cluster: Cluster) -> None:
    walrus_cluster.create_topic("jobs", partitions=3)
    for partition in (0, 1, 2, 0, 1, 2):
        walrus_cluster.send("jobs", "x", partition=partition)
    async with worker(walrus_cluster) as consumer:
        jobs = []
        while len(jobs) < 6:
            jobs.append(await consumer.getone())
            assert sum(len(walrus_cluster.delivery_counts("g", "jobs", each)) for each in range(3)) == len(jobs)
        async with Admin(walrus_cluster.bootstrap_servers) as admin:
            assert list((await admin.share_group_offsets("g")).values()) == [(0, 2, 2)] * 3
        assert walrus_cluster.expire_locks("g") == walrus_cluster.lag("g") == 6


def test_the_test_in_the_guide_passes(walrus: Broker) -> None:
    source = (
        (Path(__file__).parents[2] / "docs/guides/queues.md").read_text().rpartition("```python")[2].split("```")[0]
    )
    names: dict[str, object] = {}
    exec(source, names)
    names["test_a_job_comes_again_when_its_lock_expires"](walrus)


def test_a_worker_does_not_hang_while_the_clock_is_frozen(walrus: Broker) -> None:
    send_each(walrus, "jobs", 0)
    servers = walrus.bootstrap_servers
    with freeze_time(), blocking.ShareConsumer(servers, "jobs", group="g", auto_offset_reset="earliest") as consumer:
        consumer.accept(consumer.getone())
        assert consumer.getmany(timeout_ms=20) == {}
    assert walrus.lag("g") == 0


@pytest.mark.parametrize(("strict", "real_asyncio"), [(False, False), (True, True)])
async def test_a_new_group_starts_with_a_frozen_clock(strict: bool, real_asyncio: bool) -> None:
    with Broker(strict=strict) as broker:
        send_each(broker, "jobs", 0)
        with freeze_time(real_asyncio=real_asyncio):
            async with worker(broker) as consumer:
                assert (await consumer.getone()).offset == 0


async def test_a_start_that_must_wait_for_a_frozen_clock_raises_with_advice() -> None:
    with Broker(strict=True) as broker:
        send_each(broker, "jobs", 0)
        with freeze_time(), pytest.raises(Timeout, match=r"group g has no partition .* real_asyncio=True"):
            await worker(broker).start()


async def test_a_renewal_that_fails_is_tried_again(walrus: Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    send_each(walrus, "jobs", 0)
    monkeypatch.setattr(session, "RENEW_AT", 0)
    monkeypatch.setattr(session, "RETRY_RENEWAL_AT", 0)

    async def slow(job: ShareRecord) -> None:
        with monkeypatch.context() as patch:
            patch.setattr(session, "_outcome", lambda _: (ErrorCode.NOT_LEADER_OR_FOLLOWER, "no lease"))
            await until(lambda: not job.is_held)
        await until(lambda: job.is_held)
        deliveries.append(job.delivery_count)

    deliveries: list[int] = []
    async with worker(walrus) as consumer:
        await consumer.process(slow, idle_timeout_ms=1)
    assert (deliveries, walrus.lag("g")) == ([1], 0)


async def test_a_handler_that_hangs_or_awaits_something_cancelled_is_logged(
    walrus: Broker, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    send_each(walrus, "jobs", 0)
    monkeypatch.setattr(session, "RENEW_AT", 0)
    monkeypatch.setattr(session, "FIRST_WARNING_S", 0)

    async def handle(job: ShareRecord) -> None:
        if job.delivery_count == 1:
            cancelled = asyncio.get_running_loop().create_future()
            cancelled.cancel()
            await cancelled
        await until(lambda: "still waiting for the handler of jobs-0 at offset 0" in caplog.text)

    async with worker(walrus) as consumer:
        await consumer.process(handle, retry_delay_ms=0, idle_timeout_ms=1)
    assert "failed in delivery 1: 'CancelledError" in caplog.text
    assert "failed in delivery 2" not in caplog.text


async def test_a_plain_function_ends_process_before_it_uses_up_the_queue(walrus: Broker) -> None:
    send_each(walrus, "jobs", *range(3))
    async with worker(walrus) as consumer:
        with pytest.raises(TypeError, match="needs an async def"):
            await consumer.process(print, retry_delay_ms=0, idle_timeout_ms=1)
    assert walrus.lag("g") == 3


def test_a_blocking_client_takes_no_record_as_done_whose_handler_was_never_awaited(walrus: Broker) -> None:
    send_each(walrus, "jobs", *range(3))
    servers, settings = walrus.bootstrap_servers, {"auto_offset_reset": "earliest"}

    refused = partial(pytest.raises, TypeError, match="can't await")

    async def handle(job: object) -> None:
        raise AssertionError("it can't run")

    with blocking.ShareConsumer(servers, "jobs", group="g", **settings) as sharer, refused():
        sharer.process(handle, idle_timeout_ms=1)
    with blocking.Consumer(servers, "jobs", group="readers", **settings) as consumer, refused():
        consumer.process(handle, until="end")
    assert walrus.lag("g") == 3
    with blocking.Consumer(servers, "jobs", group="readers", **settings) as consumer:
        assert len(list(consumer.read(until="end"))) == 3

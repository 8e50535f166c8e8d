"""The kit works whatever a test does to its process: a frozen clock, a fork, or gevent."""

import multiprocessing
import socket
import subprocess
import sys
import threading
import time
from datetime import UTC, datetime
from functools import partial

import pytest
import time_machine
from confluent_kafka import Consumer, Producer
from freezegun import freeze_time
from support.waiting import PROCESS_PATIENCE_S

from walrusmq.client import BrokerError
from walrusmq.testing import Broker, Cluster
from walrusmq.testing.nodes import broker_thread
from walrusmq.testing.nodes.local_broker import LocalBroker

pytestmark = pytest.mark.medium

PAST, FUTURE = datetime(2020, 1, 1, tzinfo=UTC), datetime(2090, 1, 1, tzinfo=UTC)
CLOCKS = {
    "freezegun, past": partial(freeze_time, PAST),
    "freezegun, future, ticking": partial(freeze_time, FUTURE, tick=True),
    "freezegun, an hour for each look": partial(freeze_time, PAST, auto_tick_seconds=3600),
    "time-machine, past, ticking": partial(time_machine.travel, PAST),
    "time-machine, future": partial(time_machine.travel, FUTURE, tick=False),
}


def run(program: str) -> str:
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=110, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout


@pytest.mark.parametrize("clock", CLOCKS)
def test_brokers_go_by_the_real_clock(clock: str) -> None:
    began_ms = int(time.time() * 1000)
    with Broker() as earlier, CLOCKS[clock](), Broker() as later:
        for broker in (earlier, later):
            broker.create_topic("orders", cleanup_policy="compact,delete")
            producer = Producer({"bootstrap.servers": broker.bootstrap_servers})
            producer.produce("orders", b"1", key=b"a")
            assert producer.flush(PROCESS_PATIENCE_S) == 0
            broker.send("orders", b"2", key=b"b")
            broker.apply_retention()
            assert [0 <= each.timestamp - began_ms < 120_000 for each in broker.records("orders")] == [True, True]
            with pytest.raises(AssertionError, match="had 2 of 3"):
                broker.wait_for_records("orders", 3, timeout=0.01)
            broker.clock.advance(days=8)
            broker.apply_retention()
            assert broker.records("orders") == []


@pytest.mark.parametrize("clock", ["freezegun, past", "freezegun, future, ticking", "time-machine, future"])
@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_a_timestamp_may_fit_the_real_clock_or_the_tests(clock: str, policy: str) -> None:
    real_ms = int(time.time() * 1000)
    with Broker() as broker, CLOCKS[clock]():
        broker.create_topic("usual", cleanup_policy=policy)
        broker.create_topic("strict", message_timestamp_before_max_ms="10m", message_timestamp_after_max_ms="10m")
        frozen_ms = int(datetime.now().timestamp() * 1000)
        for topic, too_much_ms in (("usual", 7_200_000), ("strict", 1_200_000), ("strict", -1_200_000)):
            for at_ms in (real_ms, frozen_ms):
                broker.send(topic, b"1", key=b"a", timestamp_ms=at_ms)
            with pytest.raises(BrokerError, match="INVALID_TIMESTAMP"):
                broker.send(topic, b"1", key=b"a", timestamp_ms=max(real_ms, frozen_ms) + too_much_ms)


def test_a_jump_of_the_clock_ends_no_lease_and_no_session() -> None:
    with freeze_time(PAST) as frozen, Cluster() as cluster:
        cluster.send("orders", b"1")
        config = {"bootstrap.servers": cluster.bootstrap_servers, "group.id": "g", "auto.offset.reset": "earliest"}
        consumer = Consumer(config)
        consumer.subscribe(["orders"])
        assert consumer.poll(PROCESS_PATIENCE_S).value() == b"1"
        members = cluster.groups["g"].members
        frozen.move_to(FUTURE)
        cluster.send("orders", b"2")
        assert consumer.poll(PROCESS_PATIENCE_S).value() == b"2"
        assert cluster.groups["g"].members == members
        consumer.close()


def test_waits_end_if_the_kit_is_first_imported_while_the_clock_is_frozen() -> None:
    program = """
import asyncio, freezegun
with freezegun.freeze_time("2020-01-01"):
    from walrusmq.testing import Broker
    async def main():
        async with Broker() as broker:
            for wait in (broker.wait_for_async(asyncio.Event().wait, timeout=0.05),
                         broker.wait_for_records_async("orders", timeout=0.05),
                         asyncio.to_thread(broker.wait_for, bool, timeout=0.05)):
                try:
                    await wait
                except AssertionError:
                    print("timed out")
    asyncio.run(main())
"""
    assert run(program) == "timed out\n" * 3


@pytest.mark.slow
def test_nodes_reach_each_other_if_the_kit_is_first_imported_while_the_clock_races() -> None:
    program = """
import freezegun
with freezegun.freeze_time("2020-01-01", auto_tick_seconds=3600) as racing:
    from walrusmq.testing import Cluster
    with Cluster() as cluster:
        before = racing.time_to_freeze
        for broker in cluster.brokers:
            broker.create_topic(f"orders-{broker.port}")
        print("looks at the test's clock:", racing.time_to_freeze - before)
"""
    assert run(program) == "looks at the test's clock: 0:00:00\n"


@pytest.mark.slow
@pytest.mark.posix("it forks")
def test_a_forked_process_gets_advice_and_leaves_the_broker_alone() -> None:
    program = """
import os, sys, warnings
from walrusmq.testing import Broker, Cluster
warnings.simplefilter("ignore", DeprecationWarning)
with Broker() as broker, Cluster(nodes=1) as cluster:
    broker.send("orders", b"1")
    if os.fork() == 0:
        for call in (broker.summary, broker.restart, broker.pause, broker.kill, cluster.summary,
                     lambda: broker.send("orders"), lambda: broker.wait_for(broker.summary, timeout=600)):
            try:
                call()
            except RuntimeError as error:
                print("connect a client" in str(error))
        with Broker() as own:
            print(own.send("orders").offset)
        sys.exit()
    os.wait()
    broker.restart()
    print(len(broker.records("orders")))
"""
    assert run(program).split() == ["True"] * 7 + ["0", "1"]


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@pytest.mark.posix("it forks")
def test_a_forked_process_holds_neither_the_port_nor_the_folder() -> None:
    forks = multiprocessing.get_context("fork")
    meeting = forks.Barrier(2, timeout=PROCESS_PATIENCE_S)
    with Broker() as broker:
        child = forks.Process(target=lambda: (meeting.wait(), meeting.wait()), daemon=True)
        child.start()
        meeting.wait()
        broker.kill()
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(("127.0.0.1", broker.port))
        broker.restart()
        meeting.wait()
        child.join()


@pytest.mark.slow
@pytest.mark.posix("gevent isn't installed under Wine")
def test_the_kit_works_under_gevent_even_with_a_client_that_blocks_all_greenlets() -> None:
    program = """
from gevent import monkey
monkey.patch_all()
from confluent_kafka import Producer
from walrusmq.testing import Cluster
with Cluster() as cluster:
    producer = Producer({"bootstrap.servers": cluster.bootstrap_servers, "log_level": 0})
    producer.produce("orders", b"1")
    assert producer.flush(20) == 0
    with cluster.brokers[0].pause():
        pass
    cluster.brokers[0].restart()
    cluster.send("orders", b"2")
    print(len(cluster.wait_for_records("orders", 2)))
"""
    assert run(program) == "2\n"


@pytest.mark.parametrize("call", ["summary", "restart", "pause", "kill", "stop"])
def test_no_call_waits_for_ever_for_a_stuck_broker(call: str, monkeypatch: pytest.MonkeyPatch) -> None:
    may_go_on = threading.Event()

    async def stick() -> None:
        may_go_on.wait(PROCESS_PATIENCE_S)

    with LocalBroker() as broker:
        thread = broker._host.thread
        thread.submit(stick())
        with monkeypatch.context() as patch:
            patch.setattr(broker_thread, "RESPONSE_TIMEOUT_S", 0.01)
            with pytest.raises(TimeoutError, match="didn't answer"):
                getattr(broker, call)()
        may_go_on.set()

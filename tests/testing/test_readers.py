"""The waits for a group: until it reads, and until it has caught up."""

import threading

import pytest
from aiokafka import AIOKafkaConsumer
from support.clients.services import Service, running_service
from support.waiting import PATIENCE_S, eventually

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def orders(walrus):
    walrus.create_topic("orders", partitions=2)


@pytest.mark.parametrize("kind", ["classic", "consumer", "share"])
@pytest.mark.walrus(assert_faults_used=False)
def test_a_group_that_begins_at_the_end_gets_the_next_record(walrus, kind):
    walrus.delay("ListOffsets", 0.3, times=None)  # the group is Stable long before it knows where to begin
    config = {} if kind == "share" else {"group.protocol": kind}
    with running_service(walrus, lambda *_: None, config, is_shared=kind == "share") as service:
        walrus.wait_until_reading("billing")
        for partition in (0, 1):
            walrus.send("orders", b"42", partition=partition)
        eventually(lambda: len(service.got) == 2, PATIENCE_S)


def test_the_fetches_of_another_group_with_the_same_client_id_do_not_count(walrus):
    with running_service(walrus, consumer={"group.id": "shipping"}):
        walrus.wait_until_reading("shipping")
        with walrus.delay("OffsetFetch", 1, group="billing"), running_service(walrus) as service:
            walrus.wait_until_reading("billing")
            walrus.send("orders", b"42")
            eventually(lambda: service.got, PATIENCE_S)


async def test_a_consumer_whose_fetch_waits_for_long_counts_at_once(walrus):
    patient = {"fetch_max_wait_ms": 30_000, "group_id": "billing"}
    async with AIOKafkaConsumer("orders", bootstrap_servers=walrus.bootstrap_servers, **patient) as consumer:
        await walrus.wait_until_reading_async("billing")
        await walrus.wait_until_reading_async("billing")
        walrus.send("orders", b"42")
        await consumer.getone()
        await consumer.commit()
        await walrus.wait_until_caught_up_async()


def test_a_group_that_does_not_read_is_explained(walrus):
    with running_service(walrus) as service:
        walrus.wait_until_reading("billing")
        walrus.send("orders", b"42")
        walrus.wait_until_caught_up("billing")
        with walrus.delay("Fetch", PATIENCE_S, times=None) as fault:
            walrus.wait_for(lambda: fault.used)
            with pytest.raises(AssertionError, match="'rdkafka' doesn't fetch orders-0"):
                walrus.wait_until_reading("billing", timeout=0.2)
        service.is_over.set()
        walrus.wait_for(lambda: not walrus.groups["billing"].members)
    with pytest.raises(AssertionError, match="it has no members"):
        walrus.wait_until_reading("billing", timeout=0)


def test_without_a_name_all_groups_must_catch_up(walrus):
    may_commit = threading.Event()

    def slowly(service, record):
        may_commit.wait(PATIENCE_S)
        Service.commit(service, record)

    with pytest.raises(AssertionError, match="no group reads yet"):
        walrus.wait_until_caught_up(timeout=0)
    with running_service(walrus), running_service(walrus, slowly, {"group.id": "shipping"}):
        walrus.wait_until_reading("billing")
        walrus.wait_until_reading("shipping")
        walrus.send("orders", b"42")
        walrus.wait_until_caught_up("billing")
        with pytest.raises(AssertionError, match=r"after 0\.1 s: 'shipping' has a lag of 1;"):
            walrus.wait_until_caught_up(timeout=0.1)
        may_commit.set()
        walrus.wait_until_caught_up()
        assert walrus.lag("shipping") == 0

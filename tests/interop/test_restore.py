"""All nodes and disks are deleted. After `serve --restore`, confluent-kafka's groups go on where they were."""

import shutil
import time

import pytest
from confluent_kafka import Consumer
from confluent_kafka.admin import AdminClient, NewTopic
from support.clients.confluent import produce_numbers
from support.external.buckets import SECRET_KEY, s3_settings, seaweed_server
from support.processes.broker_process import BrokerProcess, free_port
from support.waiting import PROCESS_PATIENCE_S, eventually

pytestmark = pytest.mark.slow

QUICK = {
    "remote.snapshot.interval.ms": 300,
    "offsets.topic.num.partitions": 3,
    "group.initial.rebalance.delay.ms": 0,
    "monitor.check.ms": 50,
}


@pytest.fixture(params=["folder", "s3"])
def store(request, tmp_path):
    if request.param == "folder":
        yield {"remote.storage.url": f"file://{tmp_path}/bucket"}
    else:
        with seaweed_server(tmp_path) as port:
            yield s3_settings(port)


def member(broker, protocol):
    config = {"group.id": protocol, "group.protocol": protocol, "enable.auto.commit": False}
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "auto.offset.reset": "earliest", **config})
    consumer.subscribe(["t"])
    return consumer


def take(consumer, count):
    messages = consumer.consume(count, PROCESS_PATIENCE_S)
    assert [each.error() for each in messages] == [None] * count
    consumer.commit(messages[-1], asynchronous=False)
    return [int(each.value()) for each in messages]


def test_groups_go_on_where_they_were_and_skip_no_new_record(tmp_path, store):
    old = BrokerProcess(tmp_path / "old", {**QUICK, **store}).start()
    new = BrokerProcess(tmp_path / "new", {**QUICK, **store, "restore": store["remote.storage.url"]})
    consumers = []
    try:
        admin = AdminClient({"bootstrap.servers": old.bootstrap})
        admin.create_topics([NewTopic("t", 1, config={"walrus.segment.entries": "100"})])["t"].result()
        produce_numbers(old.bootstrap, "t", range(100))
        eventually(lambda: old.metric("walrus_store_uploads_total") == 1)
        produce_numbers(old.bootstrap, "t", range(100, 120))  # the snapshot asks for these, from the open segment
        consumers += [member(old, "classic"), member(old, "consumer")]
        assert [take(consumers[0], 40)[-1], take(consumers[1], 120)[-1]] == [39, 119]
        since_s = time.monotonic()
        eventually(lambda: time.monotonic() - since_s > old.metric("walrus_store_snapshot_age_seconds") > 0)
        old.kill()  # the members are still in their groups
        shutil.rmtree(old.folder)

        new.start()
        produce_numbers(new.bootstrap, "t", range(200, 250))
        consumers += [member(new, "classic"), member(new, "consumer")]
        assert take(consumers[2], 130) == [*range(40, 120), *range(200, 250)]
        assert take(consumers[3], 50) == list(range(200, 250))
        assert "segments 2, bytes" in new.log_text()
        assert "level=error" not in new.log_text()
    finally:
        while len(consumers) > 2:
            consumers.pop().close()
        for broker in (old, new):
            if broker.is_up:
                broker.kill()


def test_a_store_that_cannot_be_reached_is_one_line_without_the_key(tmp_path):
    store = s3_settings(free_port())
    broker = BrokerProcess(tmp_path, {**store, "restore": store["remote.storage.url"]})
    broker.launch()
    assert broker.wait_ended() == 1
    assert broker.log_text().splitlines()[-1].startswith("walrusmq serve: can't restore from s3://records/cluster: ")
    assert SECRET_KEY not in broker.log_text()

"""confluent-kafka's ShareConsumer works off a queue."""

from contextlib import closing

import pytest
from confluent_kafka import AcknowledgeType, ShareConsumer
from support.waiting import eventually

from walrusmq.blocking import Admin
from walrusmq.testing import Broker


@pytest.mark.slow
def test_a_released_record_comes_again_and_the_others_are_done(walrus: Broker) -> None:
    for job in ("accept", "release", "reject"):
        walrus.send("jobs", job)
    with Admin(walrus.bootstrap_servers) as admin:
        admin.reset_share_group("workers", "earliest", "jobs")
    config = {"bootstrap.servers": walrus.bootstrap_servers, "group.id": "workers"}
    verdicts = {(b"release", 1): AcknowledgeType.RELEASE, (b"reject", 1): AcknowledgeType.REJECT}
    deliveries = []

    with closing(ShareConsumer(config | {"share.acknowledgement.mode": "explicit"})) as worker:

        def is_done() -> bool:
            for message in worker.poll(0.1):
                deliveries.append((message.value(), message.delivery_count()))
                worker.acknowledge(message, verdicts.get(deliveries[-1], AcknowledgeType.ACCEPT))
            assert not any(worker.commit_sync().values())
            return walrus.lag("workers") == 0

        worker.subscribe(["jobs"])
        eventually(is_done)
    assert sorted(deliveries) == [(b"accept", 1), (b"reject", 1), (b"release", 1), (b"release", 2)]


@pytest.mark.slow
def test_an_idle_worker_takes_the_jobs_of_all_partitions_while_another_is_stuck(walrus: Broker) -> None:
    walrus.create_topic("jobs", partitions=2)
    with Admin(walrus.bootstrap_servers) as admin:
        admin.reset_share_group("workers", "earliest", "jobs")
    config = {"bootstrap.servers": walrus.bootstrap_servers, "group.id": "workers"}
    done = set()
    with closing(ShareConsumer(config)) as stuck, closing(ShareConsumer(config)) as idle:
        walrus.send("jobs", "slow", partition=0)
        stuck.subscribe(["jobs"])
        eventually(lambda: len(stuck.poll(0.1)))
        idle.subscribe(["jobs"])
        for number in range(10):
            walrus.send("jobs", str(number), partition=number % 2)
        eventually(lambda: done.update(message.value() for message in idle.poll(0.1)) or len(done) >= 10)
    assert done == {b"%d" % number for number in range(10)}

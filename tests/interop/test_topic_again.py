"""A topic is repeatedly deleted and recreated, with kills in between. Its old records must never reappear."""

from typing import NamedTuple

import pytest
from confluent_kafka import Consumer, KafkaError, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from support.clients.confluent import consume_to_end, end_offset, produce
from support.clients.samples import Sample
from support.processes.broker_process import BrokerProcess, StartBroker
from support.waiting import PROCESS_PATIENCE_S


class Life(NamedTuple):
    """One incarnation of the topic: how many records it gets, and when the broker is killed."""

    records: int
    kill_before_delete: bool = False
    kill_after_delete: bool = False


#: Every combination of kills. The last life only checks what the one before it left behind.
LIVES = (
    Life(3),
    Life(30),
    Life(7, kill_before_delete=True),
    Life(12, kill_after_delete=True),
    Life(5, kill_before_delete=True, kill_after_delete=True),
    Life(1),
)
TOPIC = "again"
GONE = (KafkaError.UNKNOWN_TOPIC_OR_PART, KafkaError.UNKNOWN_TOPIC_ID)

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


def make(admin: AdminClient) -> None:
    config = {"walrus.segment.entries": "5"}
    admin.create_topics([NewTopic(TOPIC, 1, 1, config=config)])[TOPIC].result(PROCESS_PATIENCE_S)


def delete(admin: AdminClient) -> None:
    admin.delete_topics([TOPIC])[TOPIC].result(PROCESS_PATIENCE_S)


class Lasting:
    """A consumer that keeps running while the topic is deleted and recreated."""

    def __init__(self, broker: BrokerProcess) -> None:
        self._consumer = Consumer(
            {
                "bootstrap.servers": broker.bootstrap,
                "group.id": "lasting",
                "auto.offset.reset": "earliest",
                "topic.metadata.refresh.interval.ms": 200,
                "reconnect.backoff.max.ms": 100,
            }
        )
        self._consumer.assign([TopicPartition(TOPIC, 0, 0)])
        self._newest = -1, -1

    def sees_nothing_older_than(self, life: int) -> None:
        """Poll briefly, and check that no record of an earlier incarnation of the topic comes back.

        The client may still hold some that it fetched in time. Those are newer than all that it has delivered.
        """
        for message in self._consumer.consume(50, 0.5):
            if message.error() is None:
                place = int(message.value().removeprefix(b"life ")), message.offset()
                assert place[0] == life or place > self._newest
                self._newest = max(self._newest, place)
            else:
                assert message.error().code() in GONE, str(message.error())

    def close(self) -> None:
        self._consumer.close()


@pytest.mark.soak
def test_a_recreated_topic_never_shows_old_records(start_broker: StartBroker) -> None:
    broker = start_broker()
    admin = AdminClient({"bootstrap.servers": broker.bootstrap, "reconnect.backoff.max.ms": 100})
    lasting = Lasting(broker)
    for life, (count, kill_before_delete, kill_after_delete) in enumerate(LIVES):
        make(admin)
        assert end_offset(broker.bootstrap, TOPIC) == 0
        assert consume_to_end(broker.bootstrap, TOPIC) == []
        produce(broker.bootstrap, TOPIC, [Sample(None, b"life %d" % life, ())] * count, enable_idempotence=True)
        lasting.sees_nothing_older_than(life)
        if kill_before_delete:
            broker.kill()
            broker.start()
        assert [each.value() for each in consume_to_end(broker.bootstrap, TOPIC)] == [b"life %d" % life] * count
        delete(admin)
        if kill_after_delete:
            broker.kill()
            broker.start()
    lasting.close()

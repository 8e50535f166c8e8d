"""The usual rules are enough for confluent-kafka, and patterns find only what a user may see."""

from collections.abc import Iterator
from contextlib import closing
from functools import partial
from typing import Any

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer
from support.waiting import PATIENCE_S, eventually

from walrusmq import Acl
from walrusmq.blocking import Admin
from walrusmq.testing import Broker, Cluster
from walrusmq.testing.nodes.local_cluster import LocalCluster

RULES = [
    Acl.producer("shop", topic="orders", transactional_id="till"),
    Acl.consumer("billing", topic="orders", group="bill", prefixed=True),
    Acl.allow("admin", "alter", cluster=True),
]


@pytest.fixture(scope="module")
def guarded() -> Iterator[Broker]:
    users = dict.fromkeys(("shop", "billing", "admin"), "secret")
    with Broker(users=users, acls=RULES, group_consumer_heartbeat_interval_ms=50) as broker:
        yield broker


def client(broker: Broker | Cluster, kind: Any, user: str, **more: Any) -> Any:
    return kind(broker.client_config("confluent-kafka", user) | {key.replace("_", "."): more[key] for key in more})


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_producer_and_a_consumer_need_only_their_usual_rules(guarded: Broker, protocol: str) -> None:
    producer = client(guarded, Producer, "shop", transactional_id="till")
    producer.init_transactions(PATIENCE_S)
    producer.begin_transaction()
    producer.produce("orders", b"one")
    producer.commit_transaction(PATIENCE_S)
    with pytest.raises(KafkaException) as refused:
        client(guarded, Producer, "billing", transactional_id="till").init_transactions(PATIENCE_S)
    assert refused.value.args[0].code() == KafkaError.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    given = {"group_id": f"bill-{protocol}", "group_protocol": protocol, "auto_offset_reset": "earliest"}
    with closing(client(guarded, Consumer, "billing", **given)) as consumer:
        consumer.subscribe(["orders"])
        assert consumer.poll(PATIENCE_S).value() == b"one"
        assert [each.error for each in consumer.commit(asynchronous=False)] == [None]


def test_a_pattern_follows_what_its_member_may_see(guarded: Broker) -> None:
    for name in ("orders-eu", "other-eu"):
        guarded.create_topic(name)
    rule = Acl.allow("billing", "read", topic="other-eu")
    with (
        Admin(**guarded.client_config("walrusmq", "admin")) as admin,
        closing(client(guarded, Consumer, "billing", group_id="bill-all", group_protocol="consumer")) as consumer,
    ):

        def assigned() -> set[str]:
            consumer.poll(0.01)
            return {each.topic for each in consumer.assignment()}

        consumer.subscribe(["^.*-eu"])
        eventually(lambda: assigned() == {"orders-eu"})
        admin.create_acls([rule])
        eventually(lambda: assigned() == {"orders-eu", "other-eu"})
        admin.delete_acls([rule])
        eventually(lambda: assigned() == {"orders-eu"})


def test_the_gateway_carries_each_user_to_all_nodes_over_tls() -> None:
    users = dict.fromkeys(("shop", "billing"), "secret")
    with LocalCluster(nodes=2, users=users, tls=True, acls=RULES, gateway_listen=0) as cluster:
        cluster.create_topic("orders", partitions=2, replication_factor=1)

        async def gateway_of(node: Any) -> str:
            return "{}:{}".format(*node.gateway_address)

        outcomes: dict[str, list[int]] = {user: [] for user in users}
        for user, codes in outcomes.items():
            producer = client(cluster, Producer, user, bootstrap_servers=cluster.brokers[0]._ask(gateway_of))
            for index in range(2):
                note = partial(lambda codes, error, _: codes.append(error.code() if error else 0), codes)
                producer.produce("orders", user, partition=index, on_delivery=note)
            producer.flush(PATIENCE_S)
        assert outcomes == {"shop": [0, 0], "billing": [KafkaError.TOPIC_AUTHORIZATION_FAILED] * 2}
        assert [record.value for record in cluster.records("orders")] == [b"shop"] * 2

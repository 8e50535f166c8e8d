"""Brokers and clusters with users, TLS and ACLs."""

import pytest

from walrusmq import Acl
from walrusmq.blocking import Admin, Producer
from walrusmq.client import BrokerError, ConnectError
from walrusmq.testing import Broker, Cluster

USERS = {"alice": "secret", "bob": "other"}


def send_as(broker, topic, *user, **how):
    with Producer(**broker.client_config("walrusmq", *user, **how)) as producer:
        producer.send(topic, b"x")


@pytest.mark.walrus(users=USERS, tls=True, acls=[Acl.producer("alice", topic="orders")], super_users="User:root")
def test_the_mark_gives_a_broker_users_tls_and_rules(walrus):
    walrus.create_topic("orders")
    send_as(walrus, "orders")
    with pytest.raises(BrokerError, match="AUTHORIZATION_FAILED"):
        send_as(walrus, "orders", "bob")
    with pytest.raises(ConnectError, match="Invalid username or password"):
        send_as(walrus, "orders", "alice", password="wrong")
    with pytest.raises(ConnectError):
        Admin(walrus.bootstrap_servers).start()
    walrus.set_user("root", "all")
    send_as(walrus, "orders", "root")
    walrus.send("orders", b"the kit needs no rule")
    assert len(walrus.records("orders")) == 3


def test_users_and_certificates_last_through_a_restart_and_end_with_the_broker():
    with Broker(users=USERS, tls=True) as broker:
        config, ca = broker.client_config("walrusmq", "bob"), broker.certificates.ca
        broker.delete_user("alice")
        broker.restart()
        with Admin(**config) as admin:
            assert list(admin.list_users()) == ["bob"]
        broker.send("orders", b"x")
    assert not ca.exists()


@pytest.mark.slow
def test_a_cluster_has_the_same_users_and_ca_on_all_nodes():
    with Cluster(users=USERS, tls=True, acls=[Acl.producer("bob", topic="orders")]) as cluster:
        cluster.create_topic("orders", partitions=3)
        for partition, broker in enumerate(cluster.brokers):
            config = cluster.client_config("walrusmq", "bob") | {"bootstrap_servers": broker.bootstrap_servers}
            with Producer(**config) as producer:
                producer.send("orders", b"x", partition=partition)
            cluster.send("orders", b"y", partition=partition)
        assert len(cluster.records("orders")) == 6


def test_mistakes_are_named(walrus):
    assert walrus.client_config("confluent_kafka")["security.protocol"] == "PLAINTEXT"
    for mistake, complaint in (
        (lambda: walrus.client_config("sarama"), "one of confluent-kafka"),
        (lambda: walrus.client_config("java", "alice"), "no logins"),
        (lambda: walrus.certificates, "tls=True"),
        (lambda: walrus.delete_user("alice"), "no user"),
        (lambda: Broker(users=["alice"]), "maps names to passwords"),
        (lambda: Broker(users={"alice": ""}), "isn't empty"),
        (lambda: Broker(acls=["alice"]), "list of rules"),
    ):
        with pytest.raises((ValueError, TypeError, LookupError, RuntimeError), match=complaint):
            mistake()

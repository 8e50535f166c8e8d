"""Stores the kinds of data that 0.3.0 and later releases have added in a cluster, and reads them back.

`record_release` runs this program with the release's own clients: ``python -P released_cluster.py SERVERS [REGISTRY]``.
It prints what the cluster serves. The tests call `served` with today's clients, and compare.
"""

import json
import os
import sys
import time
from base64 import b64encode
from typing import Any
from urllib.request import Request, urlopen

from walrusmq.blocking import Admin, Consumer, Producer, ShareConsumer
from walrusmq.client import Acl, TopicPartition

USER, PASSWORD = "ada", "a password for tests"
LOGIN = {"sasl_mechanism": "SCRAM-SHA-256", "sasl_plain_username": USER, "sasl_plain_password": PASSWORD}
SETTINGS = {
    "authorizer": "standard",
    "super.users": f"User:{USER}",
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "group.consumer.session.timeout.ms": 600_000,
    "group.consumer.max.session.timeout.ms": 600_000,
    "monitor.check.ms": 100,
    "log.cleaner.backoff.ms": 200,
    "log.retention.check.interval.ms": 500,
}
TOPICS = {
    "copied": {"remote.storage.enable": "false"},
    "jobs": {"remote.storage.enable": "false"},
    "payments": {"remote.storage.enable": "false"},
    "tiered": {"local.retention.ms": "1"},
}
RECORDS = 5
TABLE = "table"
"""Only the recordings of 0.6.0 and later have this topic."""
TABLE_KEYS = 40
SMALL = "small-batches"
"""Only the recordings of 0.10.0 and later have this topic. Its logs have running checksums."""
SMALL_BATCHES = 250
PATIENCE_S = 60
COMMITS_FOR_A_SNAPSHOT = 280
"""With `LONG_GROUP`, this many commits exceed the 64 kB after which a coordinator writes a snapshot."""
LONG_GROUP = "g" * 240


def fill(servers: str) -> list[object]:
    """Returns the clients that must stay open: a member of a group, and a producer with an open transaction."""
    with Admin(servers, **LOGIN) as admin, Producer(servers, **LOGIN) as producer:
        admin.set_user("bob", PASSWORD, iterations=5000)
        admin.create_acls([*Acl.producer("bob", topic="jobs"), Acl.deny("*", "delete", topic="pay", prefixed=True)])
        admin.alter_quotas({"producer_byte_rate": 1_000_000}, user="bob", client_id="importer")
        for topic, configs in TOPICS.items():
            admin.create_topic(topic, configs={"walrus.segment.entries": "3", **configs})
            for number in range(RECORDS):
                producer.send(topic, f"{topic} {number}")
        _merge_a_table(admin, producer)
        _send_small_batches(admin, producer)
        _answer_some_jobs(servers)
        clients = _make_payments(servers)
        for number in range(COMMITS_FOR_A_SNAPSHOT):
            admin.reset_group(LONG_GROUP, {TopicPartition("copied", 0): number % RECORDS})
        deadline = time.monotonic() + PATIENCE_S
        while admin.describe_segments("tiered")[0].nodes:
            assert time.monotonic() < deadline, "the first segment should be only in the object store"
            time.sleep(0.1)
    return clients


def _merge_a_table(admin: Admin, producer: Producer) -> None:
    """Fill a protected, compacted topic with small segments, and wait until compaction has merged some."""
    configs = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0", "walrus.deletion.protection": "true"}
    admin.create_topic(TABLE, configs={"walrus.segment.entries": "4", **configs})
    for number in range(TABLE_KEYS):
        for key in (f"key {number}", "hot", "hot", "hot"):
            producer.send(TABLE, str(number), key=key)
        time.sleep(0.15)

    deadline = time.monotonic() + PATIENCE_S
    while len(admin.describe_segments(TABLE)) > TABLE_KEYS * 3 // 4:
        assert time.monotonic() < deadline, "the table's segments should be merged"
        time.sleep(0.1)
    producer.send(TABLE, "uploaded as a tail", key="last")


def _send_small_batches(admin: Admin, producer: Producer) -> None:
    admin.create_topic(SMALL, configs={"walrus.segment.entries": "200", "remote.storage.enable": "false"})
    for number in range(SMALL_BATCHES):
        producer.send(SMALL, str(number))


def _answer_some_jobs(servers: str) -> None:
    """The job at offset 1 is left for its second delivery, and the one at offset 4 for its first."""
    with ShareConsumer(servers, "jobs", group="workers", auto_offset_reset="earliest", **LOGIN) as worker:
        jobs = [worker.getone() for _ in range(4)]
        for answer, job in zip((worker.accept, worker.release, worker.accept, worker.reject), jobs, strict=True):
            answer(job)
        worker.commit()


def _make_payments(servers: str) -> list[object]:
    consumer = Consumer(servers, "copied", group="payers", group_protocol="consumer", enable_auto_commit=False, **LOGIN)
    producer = Producer(servers, transactional_id="payer", transaction_timeout_ms=900_000, **LOGIN)
    consumer.start()
    producer.start()
    for value, end in (("aborted", producer.abort_transaction), ("committed", producer.commit_transaction)) * 2:
        consumer.getone()
        producer.begin_transaction(consumer)
        producer.send("payments", value)
        end()
    producer.begin_transaction()
    producer.send("payments", "open")
    return [consumer, producer]


def fill_registry(url: str) -> None:
    """Register a schema of each format and one with a reference, delete a version, and set a level and a mode."""
    money = {"type": "record", "name": "Money", "fields": [{"name": "cents", "type": "long"}]}
    order = {"type": "record", "name": "Order", "fields": [{"name": "price", "type": "Money"}]}
    for subject, schema in (
        ("money", {"schema": json.dumps(money)}),
        ("order", {"schema": json.dumps(order), "references": [{"name": "Money", "subject": "money", "version": 1}]}),
        ("json", {"schemaType": "JSON", "schema": '{"type": "integer"}'}),
        ("json", {"schemaType": "JSON", "schema": '{"type": "number"}'}),
        ("protobuf", {"schemaType": "PROTOBUF", "schema": 'syntax = "proto3"; message A { map<string, A> a = 1; }'}),
    ):
        ask_registry(url, "POST", f"subjects/{subject}/versions", schema)
    ask_registry(url, "DELETE", "subjects/json/versions/1")
    ask_registry(url, "PUT", "config/order", {"compatibility": "FULL"})
    ask_registry(url, "PUT", "mode/money", {"mode": "READONLY"})


def ask_registry(url: str, method: str, path: str, body: object = None) -> Any:
    login = b64encode(f"{USER}:{PASSWORD}".encode()).decode()
    headers = {"Authorization": f"Basic {login}", "Content-Type": "application/json"}
    request = Request(f"{url}/{path}", None if body is None else json.dumps(body).encode(), headers, method=method)
    with urlopen(request, timeout=PATIENCE_S) as response:
        return json.load(response)


def records_of(servers: str, topic: str, isolation_level: str = "read_committed") -> list[str]:
    with Consumer(servers, topic, isolation_level=isolation_level, **LOGIN) as consumer:
        return [f"{each.offset} at {each.timestamp}: {each.value.decode()}" for each in consumer.read(until="end")]


def served(servers: str, registry_url: str | None) -> dict[str, Any]:
    """What clients can read without changing anything, as JSON values."""
    found: dict[str, Any] = {f"topic {topic}": records_of(servers, topic) for topic in TOPICS}
    found["uncommitted"] = records_of(servers, "payments", "read_uncommitted")
    with Admin(servers, **LOGIN) as admin:
        transaction, group = admin.describe_transaction("payer"), admin.describe_group("payers")
        found |= {
            "users": admin.list_users(),
            "acls": admin.list_acls(),
            "quotas": admin.list_quotas(),
            "transaction": transaction._replace(coordinator=None),
            "group": [group.protocol, [(each.member_id, each.partitions) for each in group.members]],
            "offsets": [list(admin.group_offsets(name).items()) for name in ("payers", LONG_GROUP)],
            "share group": [each.start_offset for each in admin.share_group_offsets("workers").values()],
            "group config": admin.describe_group_configs("workers")["share.auto.offset.reset"].value,
        }
        if TABLE in admin.list_topics():
            with Consumer(servers, TABLE, **LOGIN) as consumer:
                records = list(consumer.read(until="end"))
            found["table"] = {record.key.decode(): [record.offset, record.value.decode()] for record in records}
        if SMALL in admin.list_topics():
            found[SMALL] = records_of(servers, SMALL)
    if registry_url is not None:
        for path in ("schemas?deleted=true", "subjects/json/versions", "config/order", "mode/money"):
            found[f"registry {path}"] = ask_registry(registry_url, "GET", path)
    return json.loads(json.dumps(found))


def main(servers: str, registry_url: str | None = None) -> None:
    if registry_url is not None:
        fill_registry(registry_url)
    _open_clients = fill(servers)
    print(json.dumps(served(servers, registry_url)), flush=True)
    os._exit(0)  # a normal exit would abort the transaction


if __name__ == "__main__":
    main(*sys.argv[1:])

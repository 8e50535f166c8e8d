"""Three services move from Apache Kafka to three nodes under load, one at a time, and then back."""

import threading
import time
from contextlib import ExitStack
from itertools import count
from typing import NamedTuple

import confluent_kafka
import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from support.external.apache_kafka import JAVA_OPTIONS, PROPERTIES
from support.processes.broker_process import free_address
from support.processes.copying import SMALL
from support.processes.forked_command import ForkedCommand
from support.waiting import eventually

from benchmarks.apache_kafka import KafkaUnavailable, prepare_kafka
from benchmarks.starting import started
from walrusmq.blocking import Admin
from walrusmq.client import Acl
from walrusmq.testing import Broker, Cluster

pytestmark = [pytest.mark.soak, pytest.mark.timeout(900)]

PASSWORD = "a long secret"
USERS = "mover", "shop", "invoicer", "mailer"
SCHEMA = '{"type": "record", "name": "%s", "fields": [{"name": "number", "type": "long"}]}'
MOVER = [
    *(Acl.allow("mover", "All", **{kind: "*"}) for kind in ("topic", "group")),
    Acl.allow("mover", "All", cluster=True),
]
RULES = [
    Acl.allow("shop", "Write", topic="orders"),
    Acl.allow("invoicer", "Read", topic="orders"),
    Acl.allow("invoicer", "Write", topic="invoices"),
    Acl.allow("invoicer", "Read", group="invoicer"),
    Acl.allow("invoicer", "Write", transactional_id="invoicer"),
    Acl.allow("mailer", "Read", topic="invoices"),
    Acl.allow("mailer", "Read", group="mailer"),
]
SECURED = """
listeners=PLAINTEXT://{open},SASL_PLAINTEXT://{secured},CONTROLLER://{controller}
advertised.listeners=PLAINTEXT://{open},SASL_PLAINTEXT://{secured}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
sasl.enabled.mechanisms=SCRAM-SHA-256
listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
"""  # noqa: E501


class Site(NamedTuple):
    servers: str
    registry: str
    has_own_registry: bool

    def config(self, user, **more):
        login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256", "sasl.username": user}
        return {"bootstrap.servers": self.servers, **login, "sasl.password": PASSWORD, "log_level": 0, **more}

    def consumer(self, user, topic):
        own = {"group.id": user, "auto.offset.reset": "earliest", "enable.auto.commit": False}
        consumer = confluent_kafka.Consumer(self.config(user, **own))
        consumer.subscribe([topic])
        return consumer

    def schemas(self):
        login = {"basic.auth.user.info": f"mover:{PASSWORD}"} if self.has_own_registry else {}
        return SchemaRegistryClient({"url": self.registry, **login})

    def writer(self, topic):
        serialize = AvroSerializer(self.schemas(), SCHEMA % topic.title())
        return lambda number: serialize({"number": number}, SerializationContext(topic, MessageField.VALUE))

    def reader(self, topic):
        parse = AvroDeserializer(self.schemas())
        return lambda message: parse(message.value(), SerializationContext(topic, MessageField.VALUE))["number"]


class Services:
    """Each runs in a thread, on one site at a time."""

    def __init__(self):
        self.numbers = count()
        self.ordered, self.mailed, self.waits_s, self.errors = [], [], [], []
        self._running = {}

    def start(self, name, site):
        stop = threading.Event()
        self._running[name] = stop, threading.Thread(target=getattr(self, name), args=(site, stop))
        self._running[name][1].start()

    def stop(self, *names):
        for name in names or list(self._running):
            stop, thread = self._running.pop(name)
            stop.set()
            thread.join()

    def go_on(self):
        mailed = len(self.mailed)
        eventually(lambda: len(self.mailed) > mailed + 200, 120)

    def shop(self, site, stop):
        def delivered(error, message):
            self.waits_s.append(message.latency() or 0)
            self.errors += [error] if error else []

        producer = confluent_kafka.Producer(site.config("shop", **{"enable.idempotence": True}))
        write = site.writer("orders")
        while not stop.wait(0.005):
            self.ordered.append(next(self.numbers))
            producer.produce("orders", write(self.ordered[-1]), on_delivery=delivered)
            producer.poll(0)
        assert producer.flush(60) == 0

    def invoicer(self, site, stop):
        consumer = site.consumer("invoicer", "orders")
        producer = confluent_kafka.Producer(site.config("invoicer", **{"transactional.id": "invoicer"}))
        producer.init_transactions()
        read, write = site.reader("orders"), site.writer("invoices")

        while not stop.is_set():
            if orders := [each for each in consumer.consume(100, 0.1) if not each.error()]:
                producer.begin_transaction()
                for order in orders:
                    producer.produce("invoices", write(read(order)))
                ends = {each.partition(): each.offset() + 1 for each in orders}
                offsets = [confluent_kafka.TopicPartition("orders", *end) for end in ends.items()]
                producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata())
                producer.commit_transaction()
        consumer.close()

    def mailer(self, site, stop):
        consumer = site.consumer("mailer", "invoices")
        read = site.reader("invoices")
        ends = {}

        while not stop.is_set():
            for invoice in (each for each in consumer.consume(100, 0.1) if not each.error()):
                self.mailed.append(read(invoice))
                ends[invoice.partition()] = invoice.offset() + 1
            offsets = [confluent_kafka.TopicPartition("invoices", *end) for end in ends.items()]
            if offsets:
                consumer.commit(offsets=offsets, asynchronous=not stop.is_set())
        consumer.commit(offsets=offsets, asynchronous=False)
        consumer.close()


class Migration:
    """The guide's commands, from one site to another."""

    def __init__(self, folder, stack, source, target, *more):
        self._folder, self._stack, self._words = folder, stack, [*more]
        for side, site in (("from", source), ("to", target)):
            self._words += f"--{side}", site.servers, f"--{side}-user", "mover"
            self._words += f"--{side}-password-file", str(folder / "password")
            if site.has_own_registry:
                self._words += f"--{side}-registry-user", "mover"
                self._words += f"--{side}-registry-password-file", str(folder / "password")
            else:
                self._words += f"--{side}-registry", site.registry

    def start(self, *words):
        command = ForkedCommand(["copy", *self._words, *words], {}, self._folder, self._folder / "copy.log")
        self._stack.callback(command.kill)
        return command

    def succeeds(self, *words):
        return self.start(*words).wait(120) == 0

    def said(self):
        return (self._folder / "copy.log").read_text()


@pytest.fixture
def kafka(tmp_path):
    addresses = {name: free_address() for name in ("open", "secured", "controller")}
    (folder := tmp_path / "kafka").mkdir()
    try:
        properties = PROPERTIES + SECURED.format(**addresses)
        command = prepare_kafka(folder, addresses["open"], addresses["controller"], JAVA_OPTIONS, properties)
    except KafkaUnavailable as error:
        pytest.skip(str(error))

    with started(command, addresses["open"], folder), Admin(addresses["open"]) as admin, Broker() as registry:
        for user in USERS:
            admin.set_user(user, PASSWORD)
        admin.create_acls(MOVER + RULES)
        for topic in ("orders", "invoices"):
            admin.create_topic(topic, partitions=2)
        yield Site(addresses["secured"], registry.schema_registry_url, has_own_registry=False)


def test_no_record_is_lost_or_doubled_and_no_producer_waits_long(kafka, tmp_path):
    (tmp_path / "password").write_text(PASSWORD)
    (tmp_path / "copy.log").touch()
    services = Services()

    with ExitStack() as stack:
        nodes = stack.enter_context(Cluster(nodes=3, users=dict.fromkeys(USERS, PASSWORD), acls=MOVER, **SMALL))
        walrus = Site(nodes.bootstrap_servers, nodes.schema_registry_url, has_own_registry=True)
        stack.callback(services.stop)
        for name in ("shop", "invoicer", "mailer"):
            services.start(name, kafka)
        services.go_on()

        forth = Migration(tmp_path, stack, kafka, walrus, "--acls")
        follower = forth.start("--all", "--follow")
        eventually(lambda: "caught up" in forth.said(), 120)

        services.stop("mailer")
        eventually(lambda: forth.succeeds("--check", "--group", "mailer"), 60)
        services.start("mailer", walrus)
        services.go_on()

        follower.kill()
        victim = nodes.leader("invoices")
        victim.kill()
        follower = forth.start("--all", "--follow")
        services.go_on()
        victim.restart()
        services.go_on()

        services.stop("invoicer")
        eventually(lambda: forth.succeeds("--check", "--group", "invoicer"), 60)
        assert forth.succeeds("invoices", "--promote"), forth.said()
        services.start("invoicer", walrus)
        services.go_on()

        services.stop("shop")
        stopped_s = time.monotonic()
        assert forth.succeeds("orders", "--promote"), forth.said()
        services.waits_s.append(time.monotonic() - stopped_s)
        services.start("shop", walrus)
        services.go_on()
        assert forth.succeeds("--all", "--verify"), forth.said()
        follower.kill()

        back = Migration(tmp_path, stack, walrus, kafka, "--renumber")
        back.start("--all", "--follow")
        for name, written in (("mailer", None), ("invoicer", "invoices"), ("shop", "orders")):
            services.go_on()
            stopped_s = time.monotonic()
            services.stop(name)
            if written:
                assert back.succeeds(written, "--promote"), back.said()
                services.waits_s.append(time.monotonic() - stopped_s)
            if name != "shop":
                eventually(lambda name=name: back.succeeds("--check", "--group", name), 60)
            services.start(name, kafka)

        services.go_on()
        services.stop("shop")
        eventually(lambda: len(services.mailed) >= len(services.ordered), 60)

    print(f"{len(services.ordered)} orders, and the longest wait was {max(services.waits_s):.1f} s")
    assert sorted(services.mailed) == services.ordered
    assert services.errors == []
    assert max(services.waits_s) < 10

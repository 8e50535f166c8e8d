"""A broker for tests serves every client from its own process, and leaves nothing behind."""

import asyncio
import gc
import importlib
import os
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from confluent_kafka import Consumer, KafkaError, TopicPartition
from freezegun import freeze_time
from kafka import KafkaProducer
from support.clients.confluent import produce_values
from support.clients.kit import values_in
from support.nodes.leftovers import Belongings
from support.processes.broker_process import free_port
from support.processes.kit_process import keep_data_in, kit_process
from support.waiting import PATIENCE_S, eventually

from walrusmq.broker.assembly.startup import Startup
from walrusmq.broker.settings.sources import SettingError
from walrusmq.client import BrokerError
from walrusmq.testing import Broker, Record
from walrusmq.testing.nodes.host import Host
from walrusmq.testing.nodes.local_broker import LocalBroker


async def produce_and_consume(broker: Broker) -> None:
    """Send and read with a client that lives in the running loop."""
    async with AIOKafkaProducer(bootstrap_servers=broker.bootstrap_servers) as producer:
        await producer.send_and_wait("greetings", b"hello")
    async with AIOKafkaConsumer(
        "greetings", bootstrap_servers=broker.bootstrap_servers, auto_offset_reset="earliest"
    ) as consumer:
        assert (await asyncio.wait_for(consumer.getone(), PATIENCE_S)).value == b"hello"


def test_records_keep_all_their_fields() -> None:
    with Broker() as broker:
        broker.create_topic("orders", partitions=2)
        producer = KafkaProducer(bootstrap_servers=broker.bootstrap_servers)
        headers = [("a", b"1"), ("a", b""), ("b", b"\xff")]
        producer.send("orders", key=b"k", value=b"first", headers=headers, partition=1, timestamp_ms=1_700_000_000_000)
        producer.send("orders", key=b"k", value=None, partition=1, timestamp_ms=1_700_000_000_001)
        producer.send("orders", value=b"other", partition=0, timestamp_ms=1_700_000_000_002)
        producer.close()
        assert broker.records("orders") == [
            Record("orders", 0, 0, 1_700_000_000_002, None, b"other"),
            Record("orders", 1, 0, 1_700_000_000_000, b"k", b"first", tuple(headers)),
            Record("orders", 1, 1, 1_700_000_000_001, b"k", None),
        ]


def test_records_are_read_across_segments_and_batches() -> None:
    with Broker(max_segment_entries=3, monitor_check_ms=10) as broker:
        sent = [str(number) for number in range(20)]
        for value in sent:
            produce_values(broker.bootstrap_servers, "numbers", [value])
        assert values_in(broker, "numbers") == [value.encode() for value in sent]


def test_a_topic_that_does_not_exist_has_no_records() -> None:
    with Broker() as broker:
        assert broker.records("nothing") == []


def test_a_failed_topic_creation_raises_with_the_reason() -> None:
    with Broker() as broker:
        broker.create_topic("orders")
        with pytest.raises(BrokerError, match="'orders' already exists"):
            broker.create_topic("orders")
        with pytest.raises(BrokerError, match="INVALID_TOPIC"):
            broker.create_topic("or ders")


def test_a_client_may_block_the_thread_of_a_running_loop() -> None:
    """As in a notebook."""

    async def cell() -> None:
        with Broker() as broker:
            produce_values(broker.bootstrap_servers, "greetings", ["hello"])
            assert values_in(broker, "greetings") == [b"hello"]

    asyncio.run(cell())


@pytest.mark.parametrize("library", ["asyncio", pytest.param("uvloop", marks=pytest.mark.posix("it has no uvloop"))])
def test_it_serves_clients_in_the_running_loop(library: str) -> None:
    loop_factory = importlib.import_module(library).new_event_loop

    async def program() -> None:
        async with Broker() as broker:
            await produce_and_consume(broker)

    with asyncio.Runner(loop_factory=loop_factory) as runner:  # type: ignore[arg-type]
        runner.run(program())


def test_long_polls_time_out_while_time_is_frozen() -> None:
    """The broker answers a consumer that is at the end after half a second, whatever the test's clock says."""
    with freeze_time("2020-01-01"), Broker() as broker:
        produce_values(broker.bootstrap_servers, "greetings", ["hello"])
        consumer = Consumer(
            {"bootstrap.servers": broker.bootstrap_servers, "group.id": "none", "enable.partition.eof": True}
        )
        consumer.assign([TopicPartition("greetings", 0, 1)])
        message = consumer.poll(PATIENCE_S)
        consumer.close()
    assert message is not None
    assert message.error().code() == KafkaError._PARTITION_EOF


@pytest.mark.linux("the holder of a port is found in /proc")
def test_a_given_port_is_used_and_a_port_in_use_is_reported() -> None:
    port = free_port()
    with (
        Broker(port=port),
        pytest.raises(OSError, match=f"can't listen on 127.0.0.1:{port} .* process {kit_process().pid} .another test"),
    ):
        Broker(port=port).start()
    with Broker(port=port) as second:
        assert second.bootstrap_servers == f"127.0.0.1:{port}"
        produce_values(second.bootstrap_servers, "greetings", ["hello"])


def test_two_brokers_are_independent() -> None:
    with Broker() as one, Broker() as other:
        produce_values(one.bootstrap_servers, "greetings", ["hello"])
        assert values_in(one, "greetings") == [b"hello"]
        assert other.records("greetings") == []


@contextmanager
def no_leak_in_the_child() -> Iterator[None]:
    if os.name != "posix":  # there are no descriptors to count
        yield
        return
    child = kit_process()
    threads, files = child.num_threads(), child.num_fds()
    yield
    eventually(lambda: child.num_threads() <= threads and child.num_fds() <= files)


@contextmanager
def nothing_left_behind(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Assert that the block leaks no thread, file descriptor or temporary folder."""

    async def belongings() -> Belongings:
        return Belongings.now()

    keep_data_in(tmp_path, monkeypatch)
    with Broker():  # warm up
        pass
    gc.collect()
    before = asyncio.run(belongings())
    with no_leak_in_the_child():
        yield
    gc.collect()
    after = asyncio.run(belongings())
    assert after.threads <= before.threads
    assert len(after.descriptors) <= len(before.descriptors)
    assert list(tmp_path.iterdir()) == []


def test_it_leaves_nothing_behind(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with nothing_left_behind(tmp_path, monkeypatch), Broker() as broker:
        port = broker.port
        with socket.create_connection(("127.0.0.1", port)):
            produce_values(broker.bootstrap_servers, "greetings", ["hello"])
            assert len(list(tmp_path.iterdir())) == 1


@pytest.mark.parametrize("is_async", [False, True], ids=["start", "async with"])
@pytest.mark.parametrize(
    ("setting", "error", "message"),
    [
        ("no_such_setting", SettingError, r"no\.such\.setting"),
        ("listen", OSError, "can't listen"),
        ("internal_listen", OSError, "can't listen"),
    ],
)
def test_a_broker_that_fails_to_start_is_not_running_and_leaves_nothing_behind(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, setting: str, error: type[Exception], message: str, is_async: bool
) -> None:
    with nothing_left_behind(tmp_path, monkeypatch), socket.create_server(("127.0.0.1", 0)) as taken:
        settings: dict[str, Any] = {setting: "{}:{}".format(*taken.getsockname())}
        broker = Broker(**settings)
        with pytest.raises(error, match=message):
            asyncio.run(broker.__aenter__()) if is_async else broker.start()
    with pytest.raises(RuntimeError, match="isn't running"):
        _ = broker.bootstrap_servers


def test_a_stopped_broker_starts_again_empty() -> None:
    broker = Broker()
    with broker:
        produce_values(broker.bootstrap_servers, "greetings", ["hello"])
        with pytest.raises(RuntimeError, match="already running"):
            broker.start()
    with broker:
        assert broker.records("greetings") == []


@pytest.mark.linux("only Linux lets a broker reserve its ports")
def test_a_killed_broker_refuses_connections_but_keeps_its_ports() -> None:
    """Otherwise the system could give them to the broker of a parallel test."""
    with Broker() as broker:
        broker.kill()
        for port in (broker.port, int(broker.internal_address.rpartition(":")[2])):
            with socket.socket() as other, pytest.raises(OSError, match="Address already in use"):
                other.bind(("127.0.0.1", port))
            with socket.socket() as client, pytest.raises(ConnectionRefusedError):
                client.connect(("127.0.0.1", port))
        broker.restart()
        broker.create_topic("orders")


def test_a_half_started_node_leaves_nothing_behind(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    is_half_started, is_closed = threading.Event(), threading.Event()

    async def close_slowly() -> None:
        await asyncio.sleep(0.1)
        is_closed.set()

    open_logs = Startup.open_logs

    async def hang(startup: Startup, stop_log) -> None:
        await open_logs(startup, stop_log)
        startup._opened.push_async_callback(close_slowly)
        is_half_started.set()
        await asyncio.Future()

    def interrupt(_: Host) -> None:
        assert is_half_started.wait(PATIENCE_S)
        raise KeyboardInterrupt

    with nothing_left_behind(tmp_path, monkeypatch):
        monkeypatch.setattr(Startup, "open_logs", hang)  # by then, its logs and its internal port are open
        monkeypatch.setattr(Host, "wait_until_started", interrupt)
        with pytest.raises(KeyboardInterrupt):
            LocalBroker().start()
        assert is_closed.is_set(), "the folder was removed before the node had closed its parts"


def test_a_cancelled_start_leaves_nothing_behind(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        starting = asyncio.create_task(broker.__aenter__())
        asyncio.get_running_loop().call_soon(starting.cancel)
        with pytest.raises(asyncio.CancelledError):
            await starting

    broker = Broker()
    with nothing_left_behind(tmp_path, monkeypatch):
        asyncio.run(scenario())
    assert broker.node_id == 1, "it had begun to start"


def test_a_data_folder_is_ignored_with_a_warning(tmp_path, caplog):
    with Broker(data_dir=tmp_path / "kept"):
        assert "data_dir is ignored" in caplog.text
    assert not (tmp_path / "kept").exists()


def test_a_topic_may_have_the_tiny_segments_of_kafka_3(walrus: Broker) -> None:
    walrus.create_topic("orders", segment_bytes=1024)
    for _ in range(3):
        walrus.send("orders", bytes(900))
    walrus.restart()
    assert len(walrus.records("orders")) == 3

"""The broker really syncs, as seen by the kernel. Concurrent requests may share a sync, but none is skipped."""

import shutil
import subprocess
import threading
import time
from collections.abc import Sequence
from pathlib import Path

import pytest
from support.clients.topics import make_topic
from support.processes.broker_process import BrokerProcess, StartBroker
from support.waiting import PROCESS_PATIENCE_S, eventually
from support.wire.raw_client import RawClient, produce_request

from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.segments.restarts.progress import PROGRESS_FILE

CONNECTIONS = 32
REQUESTS_EACH = 50
BATCH = encode_batch([Record(0, 1_700_000_000_000, None, b"value")])
STRACE = shutil.which("strace")

pytestmark = pytest.mark.slow


def may_trace() -> bool:
    """Whether this machine lets strace attach."""
    if STRACE is None:
        return False
    return subprocess.run([STRACE, "-c", "true"], capture_output=True, check=False).returncode == 0


def produce_on_all_connections(bootstrap: str, topic: str, connections: int = CONNECTIONS) -> None:
    """One request after the other on each connection, each waiting for its acknowledgement."""
    failures: list[str] = []

    def run() -> None:
        with RawClient(bootstrap) as client:
            for _ in range(REQUESTS_EACH):
                result = client.ask(produce_request(topic, BATCH), 9).responses[0].partition_responses[0]
                if result.error_code:
                    failures.append(result.error_message)

    threads: Sequence[threading.Thread] = [threading.Thread(target=run) for _ in range(connections)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert failures == []


def traced_syncs(broker: BrokerProcess, topic: str, connections: int, out: Path) -> int:
    """The calls of fdatasync in all threads of the broker while the requests ran.

    The progress file doesn't count: it is synced every few seconds, whatever the requests.
    """
    assert STRACE is not None
    command = [STRACE, "-f", "-y", "-e", "trace=fdatasync,fsync", "-o", str(out), "-p", str(broker.pid)]
    tracer = subprocess.Popen(command, stderr=subprocess.PIPE)
    assert tracer.stderr is not None
    assert b"attached" in tracer.stderr.readline()
    produce_on_all_connections(broker.bootstrap, topic, connections)
    tracer.terminate()
    tracer.wait(PROCESS_PATIENCE_S)
    return sum("sync(" in line and f"/{PROGRESS_FILE}>" not in line for line in out.read_text().splitlines())


@pytest.mark.skipif(not may_trace(), reason="needs strace, and leave to use it")
@pytest.mark.parametrize(
    ("settings", "configs"), [({"fsync": "batch"}, {}), ({"fsync": "never"}, {"flush_messages": "1"})], ids=str
)
def test_the_kernel_sees_a_sync_for_each_lone_request_and_fewer_for_concurrent_ones(
    start_broker: StartBroker, settings: dict[str, str], configs: dict[str, str], tmp_path: Path
) -> None:
    broker = start_broker(settings)
    topic = make_topic(broker, walrus_segment_entries="1000000", **configs)
    produce_on_all_connections(broker.bootstrap, topic, 1)  # the first request also creates files

    before = broker.metric("walrus_fsyncs_total")
    assert traced_syncs(broker, topic, 1, tmp_path / "lone") == REQUESTS_EACH
    assert broker.metric("walrus_fsyncs_total") - before == REQUESTS_EACH

    before = broker.metric("walrus_fsyncs_total")
    syncs = traced_syncs(broker, topic, CONNECTIONS, tmp_path / "concurrent")
    assert syncs == broker.metric("walrus_fsyncs_total") - before
    assert REQUESTS_EACH <= syncs < CONNECTIONS * REQUESTS_EACH


def test_appends_are_not_synced_with_fsync_never(start_broker: StartBroker) -> None:
    broker = start_broker({"fsync": "never"})
    topic = make_topic(broker, walrus_segment_entries="1000000")
    before = broker.metric("walrus_fsyncs_total")
    produce_on_all_connections(broker.bootstrap, topic)
    assert broker.metric("walrus_fsyncs_total") == before


@pytest.mark.parametrize(
    ("configs", "least", "most"),
    [
        ({"flush_messages": "100"}, 2, CONNECTIONS * REQUESTS_EACH // 100),
        ({"flush_ms": "600000"}, 0, 0),
    ],
    ids=str,
)
def test_a_topics_flush_settings_decide_when_it_is_synced(
    start_broker: StartBroker, configs: dict[str, str], least: int, most: int
) -> None:
    """They add syncs to those of the node's `fsync`."""
    broker = start_broker({"fsync": "never"})
    topic = make_topic(broker, walrus_segment_entries="1000000", **configs)
    before = broker.metric("walrus_fsyncs_total")
    produce_on_all_connections(broker.bootstrap, topic)

    eventually(lambda: broker.metric("walrus_fsyncs_total") - before >= least)
    assert broker.metric("walrus_fsyncs_total") - before <= most


@pytest.mark.parametrize(
    ("settings", "configs"),
    [({"fsync": "interval", "fsync.interval.ms": 50}, {}), ({"fsync": "never"}, {"flush_ms": "50"})],
    ids=str,
)
def test_an_interval_syncs_at_most_once_in_each_interval(start_broker: StartBroker, settings, configs) -> None:
    broker = start_broker(settings)
    topic = make_topic(broker, walrus_segment_entries="1000000", **configs)
    began = time.monotonic()
    before = broker.metric("walrus_fsyncs_total")
    produce_on_all_connections(broker.bootstrap, topic)

    eventually(lambda: broker.metric("walrus_fsyncs_total") > before)
    syncs = broker.metric("walrus_fsyncs_total") - before
    assert syncs <= 1 + (time.monotonic() - began) / 0.05

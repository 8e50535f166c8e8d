"""A distributed Kafka Connect worker: it keeps configs, offsets and states in compacted topics, and forms a group."""

from pathlib import Path

import pytest
from confluent_kafka.admin import AdminClient, ConfigResource, ResourceType
from interop.compat.programs import Client, NotHere, Workshop
from support.clients.confluent import consume_values, end_offset
from support.external.connect import CONNECTOR, INTERNAL, WORKER_START_S, a_worker, wait_for
from support.processes.broker_process import StartBroker

CONNECT = Client("Kafka Connect", lambda: "as in build.sh", "connect", "connect")

pytestmark = [pytest.mark.slow, pytest.mark.soak, pytest.mark.timeout(800)]


@pytest.fixture
def command(workshop: Workshop) -> list[str]:
    """The command that runs a worker."""
    try:
        return workshop.command(CONNECT)
    except NotHere as reason:
        pytest.skip(str(reason))


@pytest.mark.parametrize("exactly_once", ["disabled", "enabled"])
def test_a_killed_worker_resumes_where_it_left_off(
    start_broker: StartBroker, command: list[str], tmp_path: Path, exactly_once: str
) -> None:
    """A file source; the broker is restarted too."""
    broker, more = start_broker(), {"exactly.once.source.support": exactly_once}
    file = tmp_path / "lines.txt"
    file.write_text("one\ntwo\nthree\n")
    config = {
        "connector.class": "org.apache.kafka.connect.file.FileStreamSourceConnector",
        "tasks.max": "1",
        "file": str(file),
        "topic": "lines",
    }
    with a_worker(command, broker.bootstrap, tmp_path, more) as worker:
        wait_for(lambda: worker.ask(f"{CONNECTOR}/config", config), tmp_path)
        wait_for(lambda: worker.position() == file.stat().st_size, tmp_path)
        assert consume_values(broker.bootstrap, "lines", 3) == [b"one", b"two", b"three"]
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    for resource, described in admin.describe_configs(
        [ConfigResource(ResourceType.TOPIC, topic) for topic in INTERNAL]
    ).items():
        assert described.result(WORKER_START_S)["cleanup.policy"].value == "compact", resource
    broker.kill()
    broker.start()
    with file.open("a") as lines:
        lines.write("four\n")
    with a_worker(command, broker.bootstrap, tmp_path, more) as worker:
        wait_for(lambda: worker.position() == file.stat().st_size, tmp_path)
        wait_for(lambda: worker.states() == {"RUNNING"}, tmp_path)
    assert exactly_once == "enabled" or end_offset(broker.bootstrap, "lines") == 4, "none twice"
    assert consume_values(broker.bootstrap, "lines", 4) == [b"one", b"two", b"three", b"four"]

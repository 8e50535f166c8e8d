"""The address that the broker advertises to clients.

A remote client is simulated in a separate network namespace, whose loopback device has an extra address.
"""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from support.processes.broker_process import BrokerProcess, StartBroker
from support.wire.raw_client import RawClient

from walrusmq.protocol.messages.metadata import MetadataRequest

#: From the range reserved for documentation, so no real machine has it.
ELSEWHERE = "192.0.2.1"
TESTS = Path(__file__).parents[1]

#: Starts a broker on all interfaces, connects as a remote client, and prints the advertised address.
PROGRAM = f"""
import json, sys
from pathlib import Path
sys.path.insert(0, {str(TESTS)!r})
from support.processes.broker_process import BrokerProcess
from support.wire.raw_client import RawClient
from walrusmq.protocol.messages.metadata import MetadataRequest
settings = json.loads(sys.argv[2])
broker = BrokerProcess(Path(sys.argv[1]), {{"listen": "0.0.0.0:0", **settings}}).start()
port = broker.bootstrap.rsplit(":", 1)[1]
with RawClient("{ELSEWHERE}:" + port) as client:
    (node,) = client.ask(MetadataRequest(topics=[]), 8).brokers
broker.stop()
print(json.dumps([f"{{node.host}}:{{node.port}}", port]))
"""


def told_elsewhere(folder: Path, **settings: str) -> tuple[str, str]:
    """The address advertised to a remote client, and the broker's port."""
    if shutil.which("ip") is None or shutil.which("unshare") is None:
        pytest.skip("needs ip and unshare")
    inside = f'ip link set lo up && ip addr add {ELSEWHERE}/32 dev lo && exec "$@"'
    names = {name.replace("_", "."): value for name, value in settings.items()}
    python = [sys.executable, "-c", PROGRAM, str(folder), json.dumps(names)]
    if subprocess.run(["unshare", "-rn", "true"], capture_output=True, check=False).returncode:
        pytest.skip("may not make a network namespace here")
    done = subprocess.run(
        ["unshare", "-rn", "sh", "-c", inside, "sh", *python], capture_output=True, text=True, timeout=60, check=False
    )
    assert done.returncode == 0, done.stderr
    told, port = json.loads(done.stdout)
    return told, port


def told_here(broker: BrokerProcess) -> str:
    with RawClient(broker.bootstrap) as client:
        (node,) = client.ask(MetadataRequest(topics=[]), 8).brokers
    return f"{node.host}:{node.port}"


def test_by_default_a_client_gets_the_address_it_connected_to(broker: BrokerProcess) -> None:
    assert told_here(broker) == broker.bootstrap


@pytest.mark.slow
def test_by_default_a_remote_client_gets_the_address_it_connected_to(tmp_path: Path) -> None:
    told, port = told_elsewhere(tmp_path)
    assert told == f"{ELSEWHERE}:{port}"


def test_a_configured_address_is_advertised(start_broker: StartBroker) -> None:
    broker = start_broker({"advertised.listener": "kafka.example:9999"})
    assert told_here(broker) == "kafka.example:9999"


@pytest.mark.slow
def test_a_loopback_address_with_another_port_is_not_advertised_on_the_network_address(tmp_path: Path) -> None:
    told, port = told_elsewhere(tmp_path, advertised_listener="localhost:9092")
    assert told == f"{ELSEWHERE}:{port}"

"""Who reaches each form of ``listeners``, and what they are told. The comments say where Kafka 4.4 differs."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.external.namespaces import Namespace, new_namespace
from support.processes.broker_process import BrokerProcess, installed_command
from support.wire.raw_client import RawClient

from walrusmq.protocol.messages.metadata import MetadataRequest

pytestmark = pytest.mark.slow

FOUR = "10.9.0.1"
SIX = "fd09::1"
TARGETS = ("127.0.0.1", "::1", FOUR, SIX)
HOSTS_FILE = f"127.0.0.1 localhost\n{FOUR} both\n{SIX} both six\n"

#: Without a host, Kafka advertises the machine's name to all. We advertise the address that the client has reached.
AS_REACHED = {"127.0.0.1": "127.0.0.1", "::1": "127.0.0.1", FOUR: FOUR, SIX: SIX}
#: For each host in ``listeners``: the addresses that answer, and the host that is advertised there.
FORMS = {
    "": AS_REACHED,
    "0.0.0.0": AS_REACHED,
    "[::]": AS_REACHED | {"::1": "::1"},
    "127.0.0.1": {"127.0.0.1": "127.0.0.1", "::1": "127.0.0.1"},  # Kafka doesn't answer on ::1
    "localhost": {"127.0.0.1": "localhost", "::1": "localhost"},  # likewise
    "[::1]": {"::1": "::1"},
    "::1": {"::1": "::1"},
    FOUR: {FOUR: FOUR},
    f"[{FOUR}]": {FOUR: FOUR},
    f"[{SIX}]": {SIX: SIX},
    "both": {FOUR: "both"},
    "six": {SIX: "six"},
}
PORTS = {host: 9100 + number for number, host in enumerate(FORMS)}


@pytest.fixture(scope="module")
def machine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Namespace]:
    """A machine whose node has all the listeners."""
    folder = tmp_path_factory.mktemp("listeners")
    (folder / "hosts").write_text(HOSTS_FILE)

    addresses = {f"L{port}": f"{host}:{port}" for host, port in PORTS.items()} | {"NO_HOST": ":9200", "ZERO": ":9201"}
    settings = {
        "listen": "0.0.0.0:9092",
        "gateway.listen": ":9095",
        "listeners": ",".join(f"{name}://{address}" for name, address in addresses.items()),
        "advertised.listeners": "NO_HOST://:7,ZERO://kafka:0",
        "listener.security.protocol.map": ",".join(f"{name}:PLAINTEXT" for name in addresses),
    }

    with new_namespace() as namespace:
        if not Path("/proc/net/if_inet6").exists():
            pytest.skip("needs IPv6")
        namespace.ip(f"address add {FOUR}/32 dev lo", f"address add {SIX}/128 dev lo")

        with_hosts = ["unshare", "-m", "sh", "-c", 'mount --bind hosts /etc/hosts && exec "$@"', "sh"]
        broker = BrokerProcess(folder, settings, [*namespace.enter, *with_hosts, *installed_command()])
        try:
            broker.start()
            yield namespace
        finally:
            broker.kill()


def ask_at_each_address(machine: Namespace, port: int) -> dict[str, tuple[str, int]]:
    told = {}
    for target in TARGETS:
        with contextlib.suppress(ConnectionRefusedError), RawClient(machine.connect(target, port)) as client:
            (node,) = client.ask(MetadataRequest(topics=[]), 8).brokers
            told[target] = node.host, node.port
    return told


@pytest.mark.parametrize("host", FORMS)
def test_a_listener_answers_where_kafkas_does(machine: Namespace, host: str) -> None:
    expected = {target: (told, PORTS[host]) for target, told in FORMS[host].items()}
    assert ask_at_each_address(machine, PORTS[host]) == expected


def test_an_advertised_listener_may_leave_its_host_or_its_port_open(machine: Namespace) -> None:
    assert ask_at_each_address(machine, 9200)[FOUR] == (FOUR, 7)
    assert ask_at_each_address(machine, 9201)[FOUR] == ("kafka", 9201)


def test_our_own_settings_accept_ipv6_from_the_network_only_without_a_host(machine: Namespace) -> None:
    assert ask_at_each_address(machine, 9092).keys() == {"127.0.0.1", "::1", FOUR}
    assert ask_at_each_address(machine, 9095).keys() == set(TARGETS)

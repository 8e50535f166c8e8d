"""What went wrong only on macOS or Windows. `.ci/profile` runs these tests with those systems imitated."""

import asyncio
import errno
import io
import os
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack
from itertools import permutations
from pathlib import Path

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, produce, running_node, settings
from support.nodes.embedded_clusters import others, three_nodes
from support.processes.broker_process import BrokerProcess, free_address, free_port, installed_command
from support.systems import PROFILE
from support.waiting import PATIENCE_S, PROCESS_PATIENCE_S, eventually, until
from support.wire.reading import only_partition

from walrusmq.broker.cluster.founding import listening_time_s
from walrusmq.cli.consume.record_output import Output
from walrusmq.cli.processes.streams import run_server
from walrusmq.client.network.connection import ConnectError, Connection
from walrusmq.client.registry.http import RegistryHttp
from walrusmq.consensus.transport.errors import ConnectTimedOut
from walrusmq.consensus.transport.limits import TransportTimes
from walrusmq.consensus.transport.link import CLOSED_PORT_RETRY_MS, Link
from walrusmq.protocol.messages.internal import Purpose
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.runtime.network import sockets
from walrusmq.runtime.system import system
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.timing.backoff import Backoff
from walrusmq.segments.log.checkpoint import CLEAN_SHUTDOWN_FILE
from walrusmq.segments.restarts.folder_use import FolderStamps
from walrusmq.testing import Broker

pytestmark = [pytest.mark.laptop, pytest.mark.slow]

profile = sys.modules.get(f"{PROFILE}_profile")
needs_macos_profile = pytest.mark.skipif(PROFILE != "macos", reason="needs the macOS profile")
needs_windows_profile = pytest.mark.skipif(PROFILE != "windows", reason="needs the Windows profile")
MANY_CLIENTS = """
import socket
from walrusmq.testing import Broker
with Broker() as broker:
    clients = [socket.create_connection(("127.0.0.1", broker.port)) for _ in range(50)]
    for client in clients:
        client.sendall(bytes.fromhex("0000000a 0012 0000 00000001 ffff"))  # ApiVersions
    print(sum(bool(client.recv(1)) for client in clients))
"""


def output_of(*words):
    return subprocess.check_output(words, text=True, timeout=PROCESS_PATIENCE_S).strip()


@pytest.fixture
def serve(tmp_path):
    """Starts `walrusmq serve`, with the arguments of `BrokerProcess`."""
    brokers = []

    def start(*arguments, **named):
        brokers.append(BrokerProcess(tmp_path / str(len(brokers)), *arguments, **named))
        return brokers[-1].start()

    yield start
    for broker in brokers:
        if broker.is_up:
            broker.kill()


@pytest.mark.skipif(PROFILE is None, reason="needs a profile")
def test_the_profile_reaches_child_processes():
    program = "from walrusmq.runtime.system import system; print(type(system).__name__.lower())"
    assert output_of(sys.executable, "-c", program) == PROFILE


def test_the_fixture_serves_many_clients_with_a_limit_of_256_files():
    assert output_of("sh", "-c", 'ulimit -n 256 && exec "$0" "$@"', sys.executable, "-c", MANY_CLIENTS) == "50"


def test_a_kill_does_not_count_as_a_power_loss(serve):
    broker = serve()
    broker.kill()
    assert not FolderStamps(OsFiles(), str(broker.data)).gather(had_lock=True).is_new_boot


async def test_a_restart_does_not_count_as_a_restore(tmp_path):
    for start in range(3):
        async with running_node(tmp_path) as node, await Wire.to(node) as wire:
            if not start:
                await create_topic(wire, "t")
            assert only_partition(await wire.ask(produce("t", batch_of(b"x")), 9)).base_offset == start


@needs_macos_profile
@pytest.mark.parametrize("fsync", ["batch", "never"])
async def test_a_stop_flushes_the_drive_a_few_times_however_many_partitions_are_busy(tmp_path, fsync):
    async with running_node(tmp_path, fsync=fsync) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", 100)
        for index in range(100):
            wire.send(produce("t", batch_of(b"x"), partition=index), 9)
        await until(lambda: node.metrics.entries_appended == 100)
        before = profile.full_syncs
    assert profile.full_syncs - before < 50
    assert (tmp_path / CLEAN_SHUTDOWN_FILE).exists()


def test_serve_stops_at_a_sigint_that_its_shell_has_set_to_be_ignored(serve):
    broker = serve(command=["sh", "-c", 'trap "" INT && exec "$0" "$@"', *installed_command()])
    os.kill(broker.pid, signal.SIGINT)
    eventually(lambda: "stopping" in broker.log_text())


async def test_bytes_that_stay_in_a_pipe_do_not_count_as_delivered(monkeypatch):
    reading, writing = os.pipe()
    with io.FileIO(writing, "w") as pipe:
        monkeypatch.setattr(sys, "stdout", pipe)
        output = Output()
        with io.FileIO(reading) as reader:
            await output.write(b"one\ntwo\n")
            reader.read(4)
            assert output.consumed_bytes() == 4
        assert output.consumed_bytes() == 4


def test_a_certificate_can_be_given_as_text(tmp_path):
    with Broker(tls=True) as broker:
        broker.send("t", b"x")
        text = Path(broker.certificates.ca).read_text().replace("\n", " ")
        (file := tmp_path / "client.properties").write_text(f"security.protocol=SSL\nssl.ca.pem={text}\n")
        words = ["consume", "t", "--bootstrap", broker.bootstrap_servers, "--command-config", file]
        assert output_of(*installed_command(), *words) == "x"


@pytest.mark.parametrize(("theirs", "ours"), list(permutations(["127.0.0.1", "0.0.0.0", "::"], 2)))
def test_a_port_is_refused_if_another_server_has_it_on_an_overlapping_address(theirs, ours):
    port, is_ipv6 = free_port(), theirs == "::"
    if "::" in (theirs, ours) and not socket.has_dualstack_ipv6():
        pytest.skip("needs IPv6")
    family = socket.AF_INET6 if is_ipv6 else socket.AF_INET
    other = socket.create_server((theirs, port), family=family, dualstack_ipv6=is_ipv6)
    with other, pytest.raises(OSError, match=str(errno.EADDRINUSE)):
        sockets.bound_socket(ours, port).close()
    sockets.bound_socket(ours, port).close()


def test_a_port_is_free_again_while_its_old_connections_linger():
    port = free_port()
    for _ in range(2):
        with ExitStack() as opened:
            for server in [opened.enter_context(each) for each in sockets.bound_sockets("127.0.0.1", port)]:
                server.settimeout(PATIENCE_S)
                server.listen()
                with socket.create_connection(server.getsockname()[:2]):
                    server.accept()[0].close()  # the end that closes first stays in TIME_WAIT


@needs_windows_profile
async def test_clients_reach_localhost_without_a_refusal_if_it_has_only_ipv4(tmp_path, monkeypatch):
    monkeypatch.setenv("SLOW_REFUSALS", "always")
    monkeypatch.setattr(sockets, "LOCALHOST_IN_IPV4", ())
    async with running_node(tmp_path, schema_registry=True, schema_registry_listen="127.0.0.1:0") as node:
        before = profile.slow_refusals
        (await Connection.open("localhost", node.listen_address[1], client_id="c", timeout_s=PATIENCE_S)).close()
        registry = RegistryHttp(f"http://localhost:{node.registry.port.address[1]}")
        assert await asyncio.to_thread(registry.request, "GET", "/subjects") == []
        assert profile.slow_refusals == before


@needs_windows_profile
async def test_a_client_learns_at_once_that_nothing_listens():
    before = profile.slow_refusals
    with pytest.raises(ConnectError, match="nothing listens"):
        await Connection.open("localhost", free_port(), client_id="c", timeout_s=PATIENCE_S)
    assert profile.slow_refusals == before


async def test_the_closed_port_of_a_killed_node_proves_that_it_is_gone(tmp_path):
    async with three_nodes(tmp_path) as (one, _, three), asyncio.timeout(PATIENCE_S):
        await three.kill()
        while not await others(one).peers.transport.is_gone(three.node_id):  # noqa: ASYNC110
            await asyncio.sleep(0.01)


@needs_windows_profile
def test_a_nodes_loop_watches_more_sockets_than_one_select_takes():
    async def receive_all(ends):
        receiving = asyncio.gather(*(asyncio.get_running_loop().sock_recv(each, 1) for each in ends))
        await asyncio.sleep(0)
        for each in ends:
            each.send(b"x")
        return await receiving

    with ExitStack() as opened:
        ends = [opened.enter_context(each) for _ in range(300) for each in socket.socketpair()]
        for each in ends:
            each.setblocking(False)
        assert run_server(receive_all(ends)) == [b"x"] * 600


@needs_windows_profile
async def test_a_wiped_founder_listens_for_longer_than_a_node_takes_to_dial_it_again(tmp_path):
    """If Windows doesn't refuse in time, each attempt times out, and the next one must follow without a backoff."""
    attempts = []

    async def time_out(*arguments):
        attempts.append(arguments)
        raise ConnectTimedOut

    founder = settings(tmp_path, internal_listen=free_address())
    link = Link(1, founder.internal_listen, Purpose.CONTROL, time_out, Backoff(1e6, 1e6), print, lambda _: False)
    link.start()
    await until(lambda: len(attempts) > 2)
    link.stop()
    await link.wait_closed()
    assert listening_time_s(founder) * 1000 > TransportTimes().connect_ms + CLOSED_PORT_RETRY_MS


def test_a_mac_times_durations_with_the_clock_that_counts_its_sleep():
    assert (clocks.steady_s is system.lease_clock) == (PROFILE == "macos" or sys.platform == "darwin")

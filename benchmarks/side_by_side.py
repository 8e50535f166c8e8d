"""Starts WalrusMQ and Apache Kafka side by side, measures them alternately, and formats the rows that compare them."""

import contextlib
import os
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from pathlib import Path

from benchmarks.apache_kafka import DELETE_AT_ONCE, JAVA_OPTIONS, prepare_kafka
from benchmarks.local_cluster import LocalNode
from benchmarks.report import UNITS, number
from benchmarks.starting import free_addresses, started
from benchmarks.target import Target, own_broker, serve_command
from benchmarks.throughput import Figure

#: Time for a broker to delete its topic before the other's turn.
PAUSE_S = 0.3
#: A client that uses this much of its core is the limit of a rate.
CLIENT_LIMIT = 0.85
KAFKA_TLS = """
listeners=PLAINTEXT://{{address}},CONTROLLER://{{controller}},SSL://{address}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:SSL
ssl.keystore.type=PEM
ssl.keystore.location={pem}
"""

#: The figures of one round: WalrusMQ's, then Kafka's if it was measured.
type Round = Sequence[Figure]
#: A command that starts a broker, its address, and its folder.
type Launch = tuple[list[str], str, Path]


@contextlib.contextmanager
def new_brokers(settings: Mapping[str, str], cpu: int, properties: str = "") -> Iterator[tuple[Launch, Launch]]:
    """How to start WalrusMQ with ``settings`` and Kafka with ``properties``, each on a new data folder."""
    with tempfile.TemporaryDirectory() as our_folder, tempfile.TemporaryDirectory() as kafka_folder:
        our_address, kafka_address, controller = free_addresses(3)
        ours = serve_command(Path(our_folder), {"listen": our_address, **settings})
        kafka = prepare_kafka(Path(kafka_folder), kafka_address, controller, JAVA_OPTIONS, DELETE_AT_ONCE + properties)
        pin = _pinned_to(cpu)
        yield ([*pin, *ours], our_address, Path(our_folder)), ([*pin, *kafka], kafka_address, Path(kafka_folder))


@contextlib.contextmanager
def single_nodes(fsync: str, cpu: int) -> Iterator[tuple[Target, Target, Target]]:
    """Run WalrusMQ with its defaults, WalrusMQ with ``fsync``, and Kafka. The last two also listen for TLS."""
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as running:
        pem = _self_signed(Path(folder))
        addresses = free_addresses(5)[3:]  # `new_brokers` takes the first three
        settings = {"fsync": fsync, "listeners": f"SSL://{addresses[0]}", "ssl.certificate.location": pem}
        launches = running.enter_context(new_brokers(settings, cpu, KAFKA_TLS.format(address=addresses[1], pem=pem)))
        targets = []
        for launch, address in zip(launches, addresses, strict=True):
            process, _ = running.enter_context(started(*launch))
            tls = {"bootstrap.servers": address, "security.protocol": "ssl", "ssl.ca.location": pem}
            targets.append(Target(launch[1], process.pid, tls=tls))
        yield running.enter_context(own_broker({}, _pinned_to(cpu))), targets[0], targets[1]


def as_one(nodes: Sequence[LocalNode]) -> Target:
    """Combine the nodes of a cluster into one benchmark target."""
    return Target(nodes[0].target.bootstrap, nodes[0].pid, [node.pid for node in nodes[1:]])


def pin_threads(pid: int, cpus: Collection[int]) -> None:
    """Move a running process to these cores."""
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(ProcessLookupError):  # the thread has ended
            os.sched_setaffinity(int(thread.name), cpus)


def _pinned_to(cpu: int) -> list[str]:
    return ["taskset", "-c", str(cpu)]


def _self_signed(folder: Path) -> str:
    """Write a file with a key and its certificate for 127.0.0.1, and return its path."""
    pem = folder / "node.pem"
    command = "openssl req -x509 -newkey rsa:2048 -nodes -keyout - -subj /CN=node -addext subjectAltName=IP:127.0.0.1"
    pem.write_bytes(subprocess.run(command.split(), capture_output=True, check=True).stdout)
    return str(pem)


def one_round(index: int, measures: Sequence[Callable[[], Figure]]) -> Round:
    """Measure both brokers. In every other round, Kafka goes first."""
    step = -1 if index % 2 else 1
    figures = []
    for measure in measures[::step]:
        figures.append(measure())
        time.sleep(PAUSE_S)
    return figures[::step]


def row(name: str, key: str, rounds: Sequence[Round]) -> str:
    """One line of a table: each broker's median, their ratio, and the range of the ratios within a round."""
    cells = [_cell(key, figures) for figures in zip(*rounds, strict=True)]
    if len(cells) > 1:
        ratios = [_value(ours, key) / _value(kafkas, key) for ours, kafkas in rounds]
        our_median, kafkas_median = (_median(key, figures) for figures in zip(*rounds, strict=True))
        cells.append(f"{our_median / kafkas_median:.2f} ({min(ratios):.2f} to {max(ratios):.2f})")
    return f"| {name} | {UNITS[key]} | {' | '.join(cells)} |"


def _cell(key: str, figures: Sequence[Figure]) -> str:
    median = number(_median(key, figures))
    client_busy = statistics.median(figure.get("client_busy") or 0 for figure in figures)
    return f"{median} (the client's limit)" if key.endswith("_per_s") and client_busy >= CLIENT_LIMIT else median


def _median(key: str, figures: Sequence[Figure]) -> float:
    return statistics.median(_value(figure, key) for figure in figures)


def _value(figure: Figure, key: str) -> float:
    value = figure[key]
    assert value is not None, "all process ids are known"
    return value

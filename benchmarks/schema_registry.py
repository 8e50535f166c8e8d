"""The schema registry with few and with many schemas: ``python -m benchmarks.schema_registry``."""

import argparse
import asyncio
import contextlib
import json
import random
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterable
from functools import partial
from http.client import HTTPConnection
from typing import Any

from confluent_kafka.cimpl import NewTopic, Producer

from benchmarks.local_cluster import NODES, LocalNode, local_cluster
from benchmarks.target import PATIENCE_S
from walrusmq.broker.registry.content import Content
from walrusmq.broker.registry.records import schema_record
from walrusmq.client import Admin

FEW, MANY = 100, 10_000
LOOK_UPS = 300
REGISTRATIONS = 30
BATCH_RECORDS = 20
TOPIC = "_schemas"
SETTLING_S = 3.0
"""How long restarted nodes are given to bring their replicas back in sync."""
RETRY_S = 0.01
FIRST_USES = 3
FIRST_USE = """
import time
from http.client import HTTPConnection
from walrusmq.testing import Broker

with Broker() as walrus:
    began = time.perf_counter()
    connection = HTTPConnection(walrus.schema_registry_url.removeprefix("http://"))
    connection.request("POST", "/subjects/s/versions", {body!r}, {{"Content-Type": "application/json"}})
    assert connection.getresponse().status == 200
    print(time.perf_counter() - began)
"""


class Refused(Exception):
    """The registry answered with an error."""


def schema(number: int) -> str:
    """A request's body with an Avro record of ten fields."""
    fields = [{"name": f"field{each}", "type": "string"} for each in range(10)]
    record = {"type": "record", "name": f"Record{number}", "fields": fields}
    return json.dumps({"schema": json.dumps(record, separators=(",", ":"))})


def connected(node: LocalNode) -> contextlib.closing[HTTPConnection]:
    """A connection to the node's registry."""
    return contextlib.closing(HTTPConnection(node.schema_registry, timeout=PATIENCE_S))


def ask(connection: HTTPConnection, path: str, body: str | None = None) -> Any:
    """Send a GET request, or a POST request if there is a body. Raises Refused."""
    connection.request("GET" if body is None else "POST", path, body, {"Content-Type": "application/json"})
    response = connection.getresponse()
    answer = json.load(response)
    if response.status != 200:
        raise Refused(answer)
    return answer


def register(connection: HTTPConnection, number: int) -> None:
    """Register a schema in a subject of its own. Raises Refused."""
    ask(connection, f"/subjects/s{number}/versions", schema(number))


def fill(node: LocalNode, count: int) -> None:
    """Write schemas straight to the registry's topic while the registry is off. Registering would take a minute."""
    node.create([NewTopic(TOPIC, 1, NODES, config={"cleanup.policy": "compact"})])
    producer = Producer({"bootstrap.servers": node.target.bootstrap, "batch.num.messages": BATCH_RECORDS})
    for number in range(1, count + 1):
        content = Content.of(json.loads(schema(number)))
        record = schema_record(f"s{number}", 1, number, content.guid(), content)
        producer.produce(TOPIC, record.value, record.key)
    if producer.flush(PATIENCE_S):
        raise RuntimeError("the schemas weren't stored in time")


def median_ms(work: Callable[[int], object], numbers: Iterable[int]) -> str:
    """Call ``work`` with each number, and return the median duration as text."""
    times_s = []
    for number in numbers:
        began = time.perf_counter()
        work(number)
        times_s.append(time.perf_counter() - began)
    return f"{statistics.median(times_s) * 1000:.2f} ms"


def requests(node: LocalNode, count: int) -> str:
    """Measure how long it takes to find one of ``count`` schemas, and to register a new schema."""
    numbers = random.Random(0).choices(range(1, count + 1), k=LOOK_UPS)
    with connected(node) as connection:
        by_id = median_ms(lambda number: ask(connection, f"/schemas/ids/{number}"), numbers)
        by_text = median_ms(lambda number: ask(connection, f"/subjects/s{number}", schema(number)), numbers)
        new = median_ms(partial(register, connection), range(count + 1, count + 1 + REGISTRATIONS))
    return f"by id {by_id}, by text {by_text}, registering {new}"


def failover_s(leader: LocalNode, other: LocalNode, number: int) -> float:
    """Measure the time from killing the leader of ``_schemas`` until another node has registered a schema."""
    began = time.perf_counter()
    with leader.failing(getattr(signal, "SIGKILL", signal.SIGTERM)):
        while time.perf_counter() < began + PATIENCE_S:
            with contextlib.suppress(Refused), connected(other) as connection:
                register(connection, number)
                return time.perf_counter() - began
            time.sleep(RETRY_S)
    raise RuntimeError("no node has taken over")


async def leader_of(nodes: list[LocalNode]) -> LocalNode:
    """The node that leads ``_schemas``."""
    async with Admin(nodes[0].target.bootstrap) as admin:
        return nodes[(await admin.describe_topics(TOPIC))[0].partitions[0].leader - 1]


def first_use_s() -> float:
    """Measure, in new processes, how long a test's broker needs to start its registry and register a schema."""
    command = [sys.executable, "-c", FIRST_USE.format(body=schema(0))]
    return statistics.median(float(subprocess.check_output(command)) for _ in range(FIRST_USES))


def measure(count: int) -> str:
    """Start a cluster with this many schemas, and time requests to a node that doesn't lead ``_schemas``."""
    with local_cluster() as nodes:
        fill(nodes[0], count)
        for node in nodes:
            node.stop()
            node.start({"schema.registry": "true", "schema.registry.listen": "127.0.0.1:0"})
        time.sleep(SETTLING_S)
        leader = asyncio.run(leader_of(nodes))
        other = next(each for each in nodes if each is not leader)
        return f"{requests(other, count)}, failover {failover_s(leader, other, 0):.2f} s"


def main() -> None:
    """Measure, and print a line for each figure."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.schema_registry", description=__doc__)
    parser.add_argument("--schemas", type=int, default=MANY, help="how many are many (default: %(default)s)")
    for count in (FEW, max(1, parser.parse_args().schemas)):
        print(f"{count:,} schemas: {measure(count)}", flush=True)
    print(f"first use in a test: {first_use_s():.2f} s")


if __name__ == "__main__":
    main()

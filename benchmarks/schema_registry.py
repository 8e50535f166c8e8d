"""The schema registry with few and with many schemas: ``python -m benchmarks.schema_registry``."""

from __future__ import annotations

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
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection
from typing import Any

from benchmarks.local_cluster import LocalNode, local_cluster
from benchmarks.target import PATIENCE_S
from walrusmq.client import Admin

FEW, MANY = 100, 10_000
LOOK_UPS = 300
WRITERS = 8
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
    return json.dumps({"schema": json.dumps({"type": "record", "name": f"Record{number}", "fields": fields})})


def connected(node: LocalNode) -> contextlib.closing[HTTPConnection]:
    """A connection to the node's registry."""
    return contextlib.closing(HTTPConnection(node.schema_registry, timeout=PATIENCE_S))


def ask(connection: HTTPConnection, path: str, body: str | None = None) -> Any:
    """A GET, or with a body a POST. Raises Refused."""
    connection.request("GET" if body is None else "POST", path, body, {"Content-Type": "application/json"})
    response = connection.getresponse()
    answer = json.load(response)
    if response.status != 200:
        raise Refused(answer)
    return answer


def register(node: LocalNode, numbers: range) -> list[int]:
    """Register a schema for each number, in a subject of its own. Returns the ids."""
    with connected(node) as connection:
        return [ask(connection, f"/subjects/s{each}/versions", schema(each))["id"] for each in numbers]


def fill(node: LocalNode, numbers: range) -> list[int]:
    """The same, on several connections."""
    with ThreadPoolExecutor(WRITERS) as threads:
        parts = threads.map(lambda first: register(node, numbers[first::WRITERS]), range(WRITERS))
        return [each for part in parts for each in part]


def look_up_ms(node: LocalNode, ids: list[int]) -> tuple[float, float]:
    """The median times to find a random schema by its id, and by its text."""
    chance, by_id, by_text = random.Random(0), [], []
    with connected(node) as connection:
        for number in chance.choices(range(len(ids)), k=LOOK_UPS):
            body, began = schema(number), time.perf_counter()
            ask(connection, f"/schemas/ids/{ids[number]}")
            by_id.append((between := time.perf_counter()) - began)
            ask(connection, f"/subjects/s{number}", body)
            by_text.append(time.perf_counter() - between)
    return statistics.median(by_id) * 1000, statistics.median(by_text) * 1000


def failover_s(leader: LocalNode, other: LocalNode, number: int) -> float:
    """From the leader's kill until another node has registered a schema."""
    began = time.perf_counter()
    with leader.failing(getattr(signal, "SIGKILL", signal.SIGTERM)):
        while time.perf_counter() < began + PATIENCE_S:
            with contextlib.suppress(Refused):
                register(other, range(number, number + 1))
                return time.perf_counter() - began
            time.sleep(RETRY_S)
    raise RuntimeError("no node has taken over")


async def leader_of(nodes: list[LocalNode]) -> LocalNode:
    """The node that leads ``_schemas``."""
    async with Admin(nodes[0].target.bootstrap) as admin:
        return nodes[(await admin.describe_topics("_schemas"))[0].partitions[0].leader - 1]


def first_use_s() -> float:
    """From asking a test's broker for its registry until a schema is registered, in new processes."""
    command = [sys.executable, "-c", FIRST_USE.format(body=schema(0))]
    return statistics.median(float(subprocess.check_output(command)) for _ in range(FIRST_USES))


def main() -> None:
    """Measure, and print a line for each figure."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.schema_registry", description=__doc__)
    parser.add_argument("--schemas", type=int, default=MANY, help="how many are many (default: %(default)s)")
    many = max(FEW, parser.parse_args().schemas)
    with local_cluster(settings={"schema.registry": "true", "schema.registry.listen": "127.0.0.1:0"}) as nodes:
        ids = register(nodes[0], range(1))
        for size in (FEW, many):
            ids += fill(asyncio.run(leader_of(nodes)), range(len(ids), size))
            leader = asyncio.run(leader_of(nodes))
            other = next(each for each in nodes if each is not leader)
            for name, node in (("the leader", leader), ("another node", other)):
                by_id, by_text = look_up_ms(node, ids)
                print(f"{size:,} schemas, at {name}: {by_id:.2f} ms by id, {by_text:.2f} ms by text", flush=True)
        print(f"failover with {many:,} schemas: {failover_s(leader, other, many):.2f} s", flush=True)
    print(f"first use in a test: {first_use_s():.2f} s")


if __name__ == "__main__":
    main()

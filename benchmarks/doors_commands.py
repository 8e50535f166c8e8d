"""The CPU time of our commands, beside plain scripts on confluent-kafka: ``python -m benchmarks.doors_commands``.

Each figure is the least CPU time of a whole process, with its start. The sides take turns, so that a busy machine
affects them alike, and each run's result is counted. It exits with 1 if a command takes more than twice its peer's.
"""

import argparse
import itertools
import json
import os
import random
import resource
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

from walrusmq.blocking import Admin, Producer
from walrusmq.testing import Broker

MAX_RATIO = 2.0
PARTITIONS = 3
SIZES = {"ten": (10, 1), "small": (20_000, 1), "large": (200, 200)}
"""How many records each input has, and how many scans each record."""
WANTED = "Reykjavik"
"""One record in a hundred has this text."""

SCAN = {"depot": "string", "at": "long", "celsius": "double", "remark": ["null", "string"]}
AVRO = {
    "type": "record",
    "name": "Parcel",
    "fields": [
        {"name": "id", "type": "string"},
        {"name": "town", "type": "string"},
        {"name": "grams", "type": "int"},
        {"name": "state", "type": {"type": "enum", "name": "State", "symbols": ["PACKED", "SHIPPED", "LOST"]}},
        {"name": "labels", "type": {"type": "map", "values": "string"}},
        {
            "name": "scans",
            "type": {
                "type": "array",
                "items": {
                    "type": "record",
                    "name": "Scan",
                    "fields": [{"name": n, "type": t} for n, t in SCAN.items()],
                },
            },
        },
    ],
}
JSON = {
    "title": "Parcel",
    "type": "object",
    "required": ["id", "town", "state"],
    "additionalProperties": False,
    "properties": {
        "id": {"type": "string", "pattern": "^[0-9a-f]+$"},
        "town": {"type": "string", "maxLength": 50},
        "grams": {"type": "integer", "minimum": 0},
        "state": {"enum": ["PACKED", "SHIPPED", "LOST"]},
        "labels": {"type": "object", "additionalProperties": {"type": "string"}},
        "scans": {"type": "array", "items": {"$ref": "#/definitions/scan"}},
    },
    "definitions": {
        "scan": {
            "type": "object",
            "properties": {
                "depot": {"type": "string"},
                "at": {"type": "integer"},
                "celsius": {"type": "number"},
                "remark": {"type": ["null", "string"]},
            },
        }
    },
}
PROTO = """syntax = "proto3";
message Parcel {
  string id = 1; string town = 2; int32 grams = 3; State state = 4;
  map<string, string> labels = 5; repeated Scan scans = 6;
}
message Scan { string depot = 1; int64 at = 2; double celsius = 3; optional string remark = 4; }
enum State { PACKED = 0; SHIPPED = 1; LOST = 2; }
"""
FILES = {"avro": ("parcel.avsc", json.dumps(AVRO)), "json": ("parcel.json", json.dumps(JSON))}
FILES["protobuf"] = "parcel.proto", PROTO

# The plain scripts. Each is put together from a start, the lines for a format, and its work.
START = """
import json, sys
from confluent_kafka import Consumer, KafkaError, Producer
servers, url, source, target = sys.argv[1:]
"""
REGISTRY = """
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.serialization import SerializationContext
registry, context = SchemaRegistryClient({"url": url}), SerializationContext(target, "value")
"""
FORMATS = {
    "plain": "encode = decode = None",
    "avro": f"""{REGISTRY}
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
write, read = AvroSerializer(registry, open("parcel.avsc").read()), AvroDeserializer(registry)
encode, decode = lambda value: write(value, context), lambda data: read(data, context)
""",
    "json": f"""{REGISTRY}
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
write, read = JSONSerializer(open("parcel.json").read(), registry), JSONDeserializer(None, None, registry)
encode, decode = lambda value: write(value, context), lambda data: read(data, context)
""",
    "protobuf": f"""{REGISTRY}
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from google.protobuf.json_format import MessageToDict, ParseDict
from parcel_pb2 import Parcel
write, read = ProtobufSerializer(Parcel, registry), ProtobufDeserializer(Parcel)
encode = lambda value: write(ParseDict(value, Parcel()), context)
decode = lambda data: MessageToDict(read(data, context), True, preserving_proto_field_name=True)
""",
}
SENDING = """
producer = Producer({"bootstrap.servers": servers, "enable.idempotence": True, "compression.type": "%s"})
def send(*arguments, **options):
    while True:
        try:
            return producer.produce(*arguments, **options)
        except BufferError:
            producer.poll(0.1)
"""
READING = f"""
settings = {{"group.id": target, "auto.offset.reset": "earliest", "enable.partition.eof": True}}
consumer = Consumer({{"bootstrap.servers": servers, "enable.auto.commit": False, **settings}})
consumer.subscribe([source])
def records():
    ended = set()
    while len(ended) < {PARTITIONS}:
        if (record := consumer.poll(1)) is None:
            continue
        if record.error() is None:
            yield record
        elif record.error().code() == KafkaError._PARTITION_EOF:
            ended.add(record.partition())
"""
PRODUCE = f"""{SENDING % "lz4"}
for line in open(source, "rb"):
    send(target, line.rstrip() if encode is None else encode(json.loads(line)))
sys.exit(producer.flush())
"""
CONSUME = f"""{READING}
for record in records():
    line = record.value() if decode is None else json.dumps(decode(record.value()), ensure_ascii=False).encode()
    if %s:
        sys.stdout.buffer.write(line + b"\\n")
consumer.close()
"""
COPY = f"""{READING}
servers = url
{SENDING % "lz4"}
for record in records():
    kept = dict(timestamp=record.timestamp()[1], headers=record.headers())
    send(source, record.value(), record.key(), record.partition(), **kept)
consumer.close()
sys.exit(producer.flush())
"""
REDRIVE = f"""{READING}{SENDING % "gzip"}
for record in records():
    origin = dict(record.headers())
    headers = [(name, value) for name, value in record.headers() if not name.startswith("dead-letter-")]
    topic, partition = origin["dead-letter-topic"].decode(), int(origin["dead-letter-partition"])
    send(topic, record.value(), record.key(), partition, headers=headers)
assert not producer.flush()
consumer.commit(asynchronous=False)
consumer.close()
"""
OUR_DICTS = """
import asyncio, json, sys
from walrusmq.client import SchemaDeserializer, SchemaSerializer
servers, url, source, target = sys.argv[1:]
write, decode = SchemaSerializer(url, "parcel.proto"), SchemaDeserializer(url)
encode = lambda value: write(value, target)
asyncio.run(write.load(target))
asyncio.run(decode.decode(encode({})))
"""
DICTS = """
import time
values = [json.loads(line) for line in open(source)]
work, inputs = (encode, values) if %r == "write" else (decode, list(map(encode, values)))
work(inputs[0])
began_s = time.process_time()
for each in inputs:
    work(each)
print(time.process_time() - began_s)
"""


def parcel(chance: random.Random, number: int, scans: int) -> dict[str, Any]:
    """A value that fits all three schemas."""

    def word() -> str:
        return "".join(chance.choices("abcdefghijklmnopqrstuvwxyzäé ", k=chance.randrange(4, 24)))

    def scan() -> dict[str, Any]:
        at = 1_900_000_000_000 + chance.randrange(10**9)
        return {"depot": word(), "at": at, "celsius": chance.randrange(-99, 400) / 10, "remark": chance.choice(remarks)}

    remarks = None, None, word()
    return {
        "id": chance.randbytes(12).hex(),
        "town": word() if number % 100 else WANTED,
        "grams": chance.randrange(30_000),
        "state": chance.choice(["PACKED", "SHIPPED", "LOST"]),
        "labels": {word(): word() for _ in range(chance.randrange(3))},
        "scans": [scan() for _ in range(scans)],
    }


class Job(NamedTuple):
    """One row. ``run`` takes the Python that has WalrusMQ, or None for the plain script, and returns the CPU time."""

    name: str
    run: Callable[[str | None], float]


class Bench:
    """Runs the jobs for one input. Each run that writes gets a new topic, and deletes it afterwards."""

    def __init__(self, broker: Broker, other: Broker, folder: Path, size: str, seed: int) -> None:
        self._servers = broker.bootstrap_servers
        self._url = broker.schema_registry_url
        self._other = other.bootstrap_servers
        self._folder = folder
        self._size = size
        self._numbers = itertools.count()
        self._filled: set[str] = set()

        self._count, scans = SIZES[size]
        chance = random.Random(seed)
        self._lines = [json.dumps(parcel(chance, number, scans), ensure_ascii=False) for number in range(self._count)]
        (folder / "input.jsonl").write_text("".join(line + "\n" for line in self._lines), encoding="utf-8")

    def jobs(self) -> Iterator[Job]:
        """Every job, in the order of the table."""
        for kind in FORMATS:
            yield Job(f"produce {kind}", lambda python, kind=kind: self._produce(python, kind))
        for kind in FORMATS:
            yield Job(f"consume {kind}", lambda python, kind=kind: self._consume(python, kind, None))
        yield Job("consume --find avro", lambda python: self._consume(python, "avro", WANTED))
        yield Job("redrive", self._redrive)
        yield Job("copy", self._copy)
        for way in ("write", "read") if self._size != "ten" else ():
            yield Job(f"protobuf dicts {way}", lambda python, way=way: self._dicts(python, way))

    def _run(self, python: str, *words: str) -> tuple[float, bytes]:
        """Returns the CPU time and the output."""
        environment = {name: text for name, text in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        done = subprocess.run(
            [python, *words], cwd=self._folder, env=environment, stdin=subprocess.DEVNULL, capture_output=True
        )
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        if done.returncode:
            raise RuntimeError(f"{words} failed:\n{done.stderr.decode()}")
        return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime, done.stdout

    def _command(self, python: str, *words: str) -> tuple[float, bytes]:
        return self._run(python, "-m", "walrusmq", *words, "-b", self._servers)

    def _script(self, text: str, source: str, target: str, url: str | None = None) -> tuple[float, bytes]:
        return self._run(sys.executable, "-c", START + text, self._servers, url or self._url, source, target)

    def _new_name(self) -> str:
        return f"{self._size}-{next(self._numbers)}"

    def _create(self, topic: str, servers: str | None = None) -> str:
        with Admin(servers or self._servers) as admin:
            admin.create_topic(topic, partitions=PARTITIONS)
        return topic

    def _count_and_delete(self, topic: str, servers: str | None = None) -> None:
        with Admin(servers or self._servers) as admin:
            _expect(sum(admin.find_offsets(topic).values()), self._count)
            admin.delete_topic(topic)

    def _send(self, python: str, kind: str, topic: str) -> float:
        schema = () if kind == "plain" else ("--schema", kind)
        return self._command(python, "produce", topic, "-i", "input.jsonl", *schema)[0]

    def _source(self, kind: str) -> str:
        """A topic with the input, in this format."""
        topic = f"{self._size}-{kind}"
        if topic not in self._filled:
            self._send(sys.executable, kind, self._create(topic))
            self._filled.add(topic)
        return topic

    def _produce(self, python: str | None, kind: str) -> float:
        topic = self._create(self._new_name())
        if python is None:
            cpu_s, _ = self._script(FORMATS[kind] + PRODUCE, "input.jsonl", topic)
        else:
            cpu_s = self._send(python, kind, topic)
        self._count_and_delete(topic)
        return cpu_s

    def _consume(self, python: str | None, kind: str, text: str | None) -> float:
        topic = self._source(kind)
        if python is None:
            condition = "True" if text is None else f"{text.lower().encode()} in line.lower()"
            cpu_s, output = self._script(FORMATS[kind] + CONSUME % condition, topic, self._new_name())
        else:
            cpu_s, output = self._command(python, "consume", topic, *(() if text is None else ("--find", text)))
        _expect(output.count(b"\n"), sum((text or "") in line for line in self._lines))
        return cpu_s

    def _redrive(self, python: str | None) -> float:
        topic = self._create(self._new_name())
        dead_letters = self._create(f"dlq.{topic}")
        with Producer(self._servers) as producer:
            for number, line in enumerate(self._lines):
                partition = number % PARTITIONS
                origin = {"topic": topic, "partition": partition, "offset": number, "error": "ValueError('no depot')"}
                headers = [(f"dead-letter-{name}", str(value).encode()) for name, value in origin.items()]
                producer.enqueue(dead_letters, line, partition=partition, headers=headers)

        if python is None:
            cpu_s, _ = self._script(REDRIVE, dead_letters, topic)
        else:
            cpu_s, _ = self._command(python, "redrive", dead_letters)
        self._count_and_delete(topic)
        self._count_and_delete(dead_letters)
        return cpu_s

    def _copy(self, python: str | None) -> float:
        topic = self._source("plain")
        if python is None:
            cpu_s, _ = self._script(COPY, self._create(topic, self._other), self._new_name(), url=self._other)
        else:
            words = "copy", topic, "--no-groups", "--from", self._servers, "--to", self._other
            cpu_s, _ = self._run(python, "-m", "walrusmq", *words)
            with Admin(self._other) as admin:
                admin.delete_topic("_walrusmq_copy")  # The next run must not build on this one's progress.
        self._count_and_delete(topic, self._other)
        return cpu_s

    def _dicts(self, python: str | None, way: str) -> float:
        """The serializers alone, without the start of their process."""
        start = START + FORMATS["protobuf"] if python is None else OUR_DICTS
        arguments = self._servers, self._url, "input.jsonl", self._new_name()
        return float(self._run(python or sys.executable, "-c", start + DICTS % way, *arguments)[1])


def _expect(count: int, wanted: int) -> None:
    if count != wanted:
        raise RuntimeError(f"there are {count:,} records instead of {wanted:,}")


def register_schemas(broker: Broker, folder: Path) -> None:
    """Save and register each schema, and generate the Protobuf class for the plain scripts."""
    for kind, (name, text) in FILES.items():
        (folder / name).write_text(text)
        words = ["schemas", "register", name, "--subject", kind, "--schema-registry", broker.schema_registry_url]
        subprocess.run([sys.executable, "-m", "walrusmq", *words], cwd=folder, check=True, capture_output=True)
    protoc = [sys.executable, "-m", "grpc_tools.protoc", "-I.", "--python_out=.", "parcel.proto"]
    subprocess.run(protoc, cwd=folder, check=True)


def main() -> int:
    """Print a line for each job and input."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.doors_commands", description=__doc__)
    parser.add_argument("jobs", nargs="*", help="only the jobs whose names begin like this")
    parser.add_argument("--size", action="append", choices=SIZES, help="only this input")
    parser.add_argument("--before", metavar="PYTHON", help="also time the WalrusMQ that this Python has")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()

    sides = {"before": options.before} if options.before else {}
    sides |= {"ours": sys.executable, "script": None}
    print(f"{'CPU seconds':<30}{''.join(f'{side:>9}' for side in sides)}{'ratio':>9}")

    worst = 0.0
    with Broker(schema_registry=True) as broker, Broker() as other, tempfile.TemporaryDirectory() as folder:
        register_schemas(broker, Path(folder))
        for size in options.size or SIZES:
            for job in Bench(broker, other, Path(folder), size, options.seed).jobs():
                if job.name.startswith(tuple(options.jobs) or ""):
                    rounds = [[job.run(python) for python in sides.values()] for _ in range(options.rounds)]
                    least_s = [min(times_s) for times_s in zip(*rounds, strict=True)]
                    ratio = least_s[-2] / least_s[-1]
                    worst = max(worst, ratio)
                    figures = "".join(f"{figure:9.2f}" for figure in (*least_s, ratio))
                    print(f"{f'{job.name}, {size}':<30}{figures}", flush=True)

    return int(worst > MAX_RATIO)


if __name__ == "__main__":
    sys.exit(main())

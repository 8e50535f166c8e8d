"""Our serializers' CPU time ÷ confluent-kafka's, for schemas that a seed draws: ``python -m benchmarks.drawn_schemas``.

Each side must read the other's records as equal. The sides take turns, and each one's least time counts. It exits with
1 if the worst ratio is above 1, or the median above 0.4.
"""

import argparse
import json
import random
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

from benchmarks.drawn_shapes import Shape, as_avro, as_json_schema, as_protobuf_class, draw, value_of
from benchmarks.ratios import Result, compared, report
from walrusmq.client import SchemaDeserializer, SchemaSerializer
from walrusmq.testing import Broker

FORMATS = ("avro", "json", "protobuf")
VALUES = 20
ROUNDS = 5
ROUND_S = 0.01
"""A round repeats its values until it has taken this long."""


class Side(NamedTuple):
    """One library's serializer and deserializer for one schema."""

    write: Callable[[Any], Any]
    read: Callable[[Any], Any]


def _sides(url: str, topic: str, form: str, schema: Any) -> tuple[Side, Side]:
    """Ours, and confluent-kafka's."""
    from confluent_kafka.schema_registry import SchemaRegistryClient, avro, json_schema, protobuf
    from confluent_kafka.serialization import SerializationContext

    registry, context = SchemaRegistryClient({"url": url}), SerializationContext(topic, "value")
    if form == "avro":
        write, read = avro.AvroSerializer(registry, schema), avro.AvroDeserializer(registry)
    elif form == "json":
        write, read = json_schema.JSONSerializer(schema, registry), json_schema.JSONDeserializer(None, None, registry)
    else:
        write, read = protobuf.ProtobufSerializer(schema, registry), protobuf.ProtobufDeserializer(schema)

    is_class = form == "protobuf"
    our_write = SchemaSerializer(url, schema)
    our_read = SchemaDeserializer(url, into=schema if is_class else None)
    return (
        Side(lambda value: our_write(value, topic), lambda data: our_read(data)),
        Side(lambda value: write(value, context), lambda data: read(data, context)),
    )


def _inputs(form: str, shape: Shape, chance: random.Random) -> tuple[Any, list[Any]]:
    """The schema, and values for it."""
    values = [value_of(shape, chance, for_protobuf=form == "protobuf") for _ in range(VALUES)]
    if form != "protobuf":
        return json.dumps((as_avro if form == "avro" else as_json_schema)(shape)), values

    from google.protobuf.json_format import ParseDict

    message = as_protobuf_class(shape)
    return message, [ParseDict(value, message()) for value in values]


def _cpu_s(work: Callable[[Any], Any], inputs: Sequence[Any]) -> float:
    """For one input."""
    count = 0
    began_s = time.thread_time()
    while (used_s := time.thread_time() - began_s) < ROUND_S:
        for each in inputs:
            work(each)
        count += len(inputs)
    return used_s / count


def measure(url: str, seed: int, count: int, forms: Sequence[str] = FORMATS) -> Iterator[Result]:
    """Raises RuntimeError if a value doesn't come back equal."""
    for number in range(count):
        shape = draw(random.Random(f"{seed}-{number}"))
        for form in forms:
            schema, values = _inputs(form, shape, random.Random(seed))
            ours, theirs = _sides(url, f"{form}-{seed}-{number}", form, schema)
            records = list(map(theirs.write, values))
            if not values == list(map(ours.read, records)) == [theirs.read(ours.write(value)) for value in values]:
                raise RuntimeError(f"a value of {form} schema {number} of seed {seed} has changed")

            name = f"schema {number}, {sum(map(len, records)) // VALUES:,} bytes"
            for way, inputs in (("write", values), ("read", records)):
                rounds = [[_cpu_s(getattr(side, way), inputs) for side in (ours, theirs)] for _ in range(ROUNDS)]
                yield compared(f"{form} {way}", name, rounds)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--schemas", type=int, default=30, help="how many shapes to draw")
    parser.add_argument("--format", choices=FORMATS, action="append")
    options = parser.parse_args()

    with Broker() as broker:
        results = list(measure(broker.schema_registry_url, options.seed, options.schemas, options.format or FORMATS))
    return report(results)


if __name__ == "__main__":
    sys.exit(main())

"""Avro's fast paths give the same values, bytes and errors as the plain ways."""

import io
import json
import random

import fastavro
import pytest
from support.random_avro import damaged_bytes
from support.seeds import seeds

from walrusmq.schemas.avro import AvroSchema, runs
from walrusmq.schemas.errors import DoesNotFit

SYMBOLS = [f"S{number}" for number in range(70)]
ITEMS = {
    "int": lambda rng, bits: rng.randrange(-(2 ** min(bits, 31)), 2 ** min(bits, 31)),
    "long": lambda rng, bits: rng.randrange(-(2**bits), 2**bits),
    "boolean": lambda rng, _: rng.random() < 0.5,
    "enum": lambda rng, bits: rng.choice(SYMBOLS[: bits + 7]),
}


def parse(kind):
    return AvroSchema.parse(json.dumps(kind), {})


def array_of(name):
    return {"type": "array", "items": {"type": "enum", "name": "E", "symbols": SYMBOLS} if name == "enum" else name}


def fastavros(kind, value):
    fastavro.schemaless_writer(data := io.BytesIO(), kind, value)
    return data.getvalue()


def outcome(schema, data):
    try:
        return repr(schema.decode(data))
    except DoesNotFit as error:
        return str(error)


def looping(kind, monkeypatch):
    """A schema that reads its items one by one."""
    with monkeypatch.context() as patch:
        patch.setattr(runs, "MIN_ITEMS", 10**9)
        schema = parse(kind)
        schema.decode(b"\0")
    return schema


def test_numbers_at_the_edges_of_each_width_are_fastavros():
    edges = {sign * 2**bits + step for bits in range(64) for sign in (1, -1) for step in (-1, 0, 1)}
    numbers = sorted(number for number in edges if -(2**63) <= number < 2**63)
    single, several = parse("long"), parse(array_of("long"))

    for number in numbers:
        assert single.encode(number) == fastavros("long", number)
        assert single.decode(fastavros("long", number)) == number
    assert several.decode(fastavros(array_of("long"), numbers)) == numbers


@pytest.mark.parametrize("name", ITEMS)
@pytest.mark.parametrize("seed", seeds(1, 20))
def test_items_that_are_read_at_once_are_those_of_the_loop(seed, name, monkeypatch):
    rng = random.Random(seed)
    kind = array_of(name)
    schema, plain = parse(kind), looping(kind, monkeypatch)

    for _ in range(100):
        most_bits = rng.choice((5, 20, 63))
        items = [ITEMS[name](rng, rng.randint(0, most_bits)) for _ in range(rng.choice((7, 8, 9, 63, 64, 256, 600)))]
        data = fastavros(kind, items)
        assert schema.encode(items) == data
        assert outcome(schema, data) == repr(items)

        for bad in (damaged_bytes(rng, data), data[: rng.randrange(len(data))]):
            assert outcome(schema, bad) == outcome(plain, bad)


@pytest.mark.parametrize("name", ["int", "long"])
@pytest.mark.parametrize("size_bytes", [5, 9, 10, 11, 16, 17, 40])
@pytest.mark.parametrize(("filler", "last"), [(0x80, 0), (0x80, 1), (0xFF, 2), (0xFF, 0x10)])
def test_a_number_that_is_too_long_or_large_is_found_among_others(name, size_bytes, filler, last, monkeypatch):
    others = b"\x81\x01" * 10
    data = bytes([2 * 21]) + others + bytes([filler] * (size_bytes - 1) + [last]) + others + b"\0"

    assert outcome(parse(array_of(name)), data) == outcome(looping(array_of(name), monkeypatch), data)


def record_of(name, fields):
    return {"type": "record", "name": name, "fields": [{"name": key, "type": kind} for key, kind in fields.items()]}


@pytest.mark.parametrize("seed", seeds(1, 20))
def test_a_dict_takes_the_first_record_that_fits_it(seed):
    rng = random.Random(seed)
    kinds = ["long", "string", ["null", "long"]]

    def fits(branch, value):
        try:
            parse(branch).encode(value)
        except DoesNotFit:
            return False
        return True

    for _ in range(30):
        names = [rng.sample("abc", rng.randint(1, 3)) for _ in range(5)]
        union = [record_of(f"R{at}", {key: rng.choice(kinds) for key in keys}) for at, keys in enumerate(names)]
        schema = parse(union)
        for keys in names * 2:
            value = {key: rng.choice((1, 2, "text", None)) for key in keys}
            if fitting := [at for at, branch in enumerate(union) if fits(branch, value)]:
                assert schema.encode(value)[0] == 2 * fitting[0]
            else:
                assert not fits(union, value)

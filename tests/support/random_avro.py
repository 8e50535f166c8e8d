"""Random Avro schemas of every kind, with values, later versions and classes for them."""

import copy
from dataclasses import field as class_field
from dataclasses import make_dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any, Literal, Optional, Union
from uuid import UUID

import pydantic
from support.avro_schemas import array, enum, field, fixed, logical, mapping, record

EDGES = [0, 1, -1, 63, 64, -64, -65, 8191, 8192, 2**20, -(2**20) - 1, 2**27, 2**31 - 1, -(2**31)]
MOMENT = datetime(2030, 1, 31, 9, 30, 0, 5000, UTC)
SAMPLES = {
    "null": [None],
    "boolean": [True, False],
    "int": EDGES,
    "long": [*EDGES, 2**31, 2**42, 2**63 - 1, -(2**63)],
    "float": [0.0, 0.5, -1.25, float("inf")],
    "double": [0.1, -2.0, 1e300],
    "string": ["", "A", "é", "x" * 63, "y" * 64, "z" * 200],
    "bytes": [b"", b"\xff", b"b" * 64],
    "decimal": [Decimal("0.00"), Decimal("-1.28"), Decimal("9999.99")],
    "uuid": [UUID(int=5)],
    "date": [date(1969, 7, 20), date.max],
    "time-millis": [time(23, 59, 59, 999_000)],
    "time-micros": [time(0, 0, 0, 1)],
    "timestamp-millis": [MOMENT, MOMENT - timedelta(days=30_000)],
    "timestamp-micros": [MOMENT],
    "local-timestamp-millis": [MOMENT.replace(tzinfo=None)],
}
LOGICAL = [
    logical("decimal", "bytes", precision=6, scale=2),
    logical("uuid", "string"),
    logical("date", "int"),
    logical("time-millis", "int"),
    *(logical(name, "long") for name in SAMPLES if name.endswith("micros") or "timestamp" in name),
]
PRIMITIVES = list(SAMPLES)[:8]
DEFAULTS = [
    ("long", 5),
    (["null", "string"], None),
    (["int", "string"], "é"),
    ("bytes", "\xff"),
    ("float", 0.1),
    (logical("date", "int"), 3),
    (array("int"), [1, 2]),
    (mapping(array("null")), {"k": []}),
]


class Phase(Enum):
    A = "a"
    OTHER = "B"


ODD = [None, True, 1, 2**31, 2**70, 1.5, 1e39, "", "A", "NaN", "\ud800", "2030-01-31", b"ab", bytearray(b"a"), [], [1]]
ODD += [(), ("int", 1), ("string", "a"), {1}, {}, {"a": 1}, {1: 1}, {"long": 1}, Phase.A, Phase.OTHER, MOMENT]
ODD += [UUID(int=1), Decimal("0.001"), date.min]


def label(kind):
    return kind if isinstance(kind, str) else kind.get("name", kind["type"])


def some_type(rng, name="T", depth=0, *, in_union=False):
    """Records are sometimes too wide for one function, unions too, and types may nest too deeply for one."""
    shapes = ["primitive"] * 4 + ["logical", "logical", "enum", "fixed"]
    if depth < 3:
        shapes += ["record", "record", "array", "map", *([] if in_union else ["optional", "optional", "union"])]
        shapes += ["nested"] * (rng.random() < 0.2)

    match "record" if depth == 0 and rng.random() < 0.7 else rng.choice(shapes):
        case "primitive":
            return rng.choice(PRIMITIVES)
        case "logical":
            return rng.choice([*LOGICAL, LOGICAL[0] | fixed(4, name=name)])
        case "enum":
            return enum("A", "B", *(f"S{n}" for n in range(rng.choice([0, 0, 70]))), name=name)
        case "fixed":
            return fixed(rng.choice([1, 2, 70]), name=name)
        case "array":
            return array(some_type(rng, name + "i", depth + 1))
        case "map":
            return mapping(some_type(rng, name + "v", depth + 1))
        case "nested":
            return array(mapping(array(array(mapping(array(array(some_type(rng, name + "n", 3))))))))
        case "optional":
            inner = some_type(rng, name + "o", depth, in_union=True)
            return ["null"] if inner == "null" else rng.sample(["null", inner], 2)
        case "union":
            count = rng.choice([2, 3, 5, 5, 150])
            below = depth + 1 if count < 10 else 3
            branches = [some_type(rng, f"{name}u{n}", below, in_union=True) for n in range(count)]
            branches += [fixed(1, name=f"{name}x{n}") for n in range(count // 4)]
            return list({label(branch): branch for branch in branches}.values())

    count = rng.choice([0, 1, 2, 3, 4, 4, 20 if depth < 2 else 2])
    below = depth + (1 if count < 10 else 2)
    fields = [field(f"f{n}", some_type(rng, f"{name}f{n}", below)) for n in range(count)]
    if rng.random() < 0.3:
        kind, default = rng.choice(DEFAULTS)
        fields.insert(rng.randint(0, count), field("given", kind, default=default))
    if rng.random() < 0.15:
        fields.append(field("again", ["null", name]))
    return record(*fields, name=name)


def some_value(rng, kind, named=None, depth=0):
    named = named or {}
    if isinstance(kind, list):
        return some_value(rng, rng.choice(kind), named, depth)
    if isinstance(kind, str):
        if kind in SAMPLES:
            return rng.choice(SAMPLES[kind])
        return some_value(rng, named[kind], named, depth) if depth < 3 else None
    if "logicalType" in kind:
        return rng.choice(SAMPLES[kind["logicalType"]])

    inner = kind.get("items", kind.get("values"))
    count = rng.choice([0, 1, 2, 300 if inner in PRIMITIVES and rng.random() < 0.2 else 1])
    match kind["type"]:
        case "record":
            named = named | {kind["name"]: kind}
            return {each["name"]: some_value(rng, each["type"], named, depth + 1) for each in kind["fields"]}
        case "array":
            return [some_value(rng, inner, named, depth + 1) for _ in range(count)]
        case "map":
            return {str(n): some_value(rng, inner, named, depth + 1) for n in range(count)}
    return rng.choice(kind["symbols"]) if kind["type"] == "enum" else b"z" * kind["size"]


def damaged(rng, value):
    """The value with one part replaced, left out or added."""
    if isinstance(value, dict | list) and value and rng.random() < 0.9:
        key = rng.choice(list(value)) if isinstance(value, dict) else rng.randrange(len(value))
        value = copy.copy(value)
        if rng.random() < 0.15:
            del value[key]
        elif isinstance(value, dict) and rng.random() < 0.1:
            value["unknown"] = value[key]
        else:
            value[key] = damaged(rng, value[key])
        return value
    return copy.deepcopy(rng.choice(ODD))


def damaged_bytes(rng, data):
    at = rng.randint(0, len(data))
    odd = rng.choice([b"", b"\1", b"\2", b"\x7e", b"\x80", b"\x80\0", b"\xff" * 11, b"\xfe\xff\xff\xff\x1f"])
    return data[:at] + odd + rng.choice([b"", data[at:], data[at + 1 :]])


def evolved(rng, kind):
    """A reader's schema, which can read most values."""
    if isinstance(kind, list):
        branches = [evolved(rng, branch) for branch in kind if rng.random() < 0.9]
        branches = [branch for branch in branches if not isinstance(branch, list)]
        return list({label(branch): branch for branch in rng.sample(branches, len(branches))}.values())
    if kind in PRIMITIVES or kind in LOGICAL:
        other = rng.choice([*PRIMITIVES, *LOGICAL, "long", "double", "string"])
        if rng.random() < 0.1:
            return other
        return [kind, other] if rng.random() < 0.1 and label(other) != label(kind) else kind
    if isinstance(kind, str) or kind["type"] == "fixed":
        return kind
    if kind["type"] == "enum":
        return kind | rng.choice([{}, {"symbols": ["B"], "default": "B"}, {"symbols": ["A"]}])
    if kind["type"] != "record":
        return kind | {key: evolved(rng, kind[key]) for key in ("items", "values") if key in kind}

    fields = []
    for each in rng.sample(kind["fields"], len(kind["fields"])):
        if "default" in each:
            fields.append(each)
        elif rng.random() < 0.9:
            renamed = {"name": each["name"] + "x", "aliases": [each["name"]]} if rng.random() < 0.1 else {}
            fields.append(each | {"type": evolved(rng, each["type"])} | renamed)
    for number in range(rng.choice([0, 0, 1, 2, 18])):
        new, default = rng.choice(DEFAULTS)
        fields.append(field(f"new{number}", new, **({"default": default} if rng.random() < 0.98 else {})))
    return kind | {"fields": fields}


def some_hint(rng, kind, *, is_model):
    """An annotation that most values of a type fit. A record gets a class."""
    if rng.random() < 0.03 and not (isinstance(kind, dict) and kind.get("name") == "T"):
        return rng.choice([Any, int, str, Optional[date], dict, list, Phase])  # noqa: UP045
    if isinstance(kind, list):
        return Union[tuple(some_hint(rng, branch, is_model=is_model) for branch in kind[:6])] if kind else Any  # noqa: UP007
    if isinstance(kind, str) or "logicalType" in kind:
        name = kind if isinstance(kind, str) else kind["logicalType"]
        others = {"int": [float], "double": [Decimal], "uuid": [str]}.get(name, [])
        return rng.choice([type(SAMPLES[name][0]), *others]) if name in SAMPLES else Any

    match kind["type"]:
        case "array":
            item = some_hint(rng, kind["items"], is_model=is_model)
            return rng.choice([list[item], list[item], tuple[item, ...], *([set[int]] * (item is int))])
        case "map":
            return dict[rng.choice([str, str, int]), some_hint(rng, kind["values"], is_model=is_model)]
        case "enum":
            return rng.choice([str, Enum("Moon", kind["symbols"]), Literal["A", "B"], Phase])
        case "fixed":
            return bytes
    return _some_class(rng, kind, is_model=is_model if rng.random() < 0.9 else not is_model)


def _some_class(rng, kind, *, is_model):
    fields = [
        (each["name"], some_hint(rng, each["type"], is_model=is_model), 7 if rng.random() < 0.1 else ...)
        for each in kind["fields"]
        if rng.random() < 0.95
    ]
    fields += rng.choice([[], [], [], [("more", int, 3)], [("more", int | None, ...)]])
    if rng.random() < 0.2:
        rng.shuffle(fields)
    if is_model:
        return pydantic.create_model(kind["name"], **{name: (hint, default) for name, hint, default in fields})

    declared = [
        (name, hint) if default is ... else (name, hint, class_field(default=default)) for name, hint, default in fields
    ]
    if rng.random() < 0.8:
        return make_dataclass(kind["name"], sorted(declared, key=len))
    return make_dataclass(kind["name"], declared, kw_only=True)

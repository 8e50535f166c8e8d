"""Dataclasses and pydantic models as values with a schema."""

import json
from dataclasses import InitVar, dataclass, field, make_dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from enum import Enum, IntEnum
from typing import Any
from uuid import UUID

import pydantic
import pytest

from walrusmq import blocking
from walrusmq.client import SchemaDeserializer, SchemaSerializer, Unreadable
from walrusmq.schemas import building
from walrusmq.schemas.building import Builder
from walrusmq.schemas.errors import DoesNotFit
from walrusmq.schemas.formats import schema_class
from walrusmq.schemas.limits import Budget


class State(Enum):
    NEW = "new"
    PAID = "paid"


class Size(IntEnum):
    SMALL = 7


@dataclass(frozen=True)
class Line:
    item: str
    price: Decimal
    note: str | None = None


@dataclass
class Order:
    id: int
    token: UUID
    at: datetime
    state: State
    lines: list[Line]
    by_shelf: dict[int, Line]
    tags: set[str]
    gift: Line | None
    coupon: int | None = None


class LineModel(pydantic.BaseModel):
    name: str = pydantic.Field(alias="item")
    price: Decimal
    note: str | None = None


class OrderModel(pydantic.BaseModel, strict=True):
    id: int
    token: UUID
    at: datetime
    state: State
    lines: list[LineModel]
    by_shelf: dict[int, LineModel]
    tags: set[str]
    gift: LineModel | None
    coupon: int | None = None


def record(name, **fields):
    return {"type": "record", "name": name, "fields": [{"name": key, "type": each} for key, each in fields.items()]}


PRICE = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}
JSON_LINE = {"$ref": "#/$defs/Line"}
SCHEMAS = {
    "AVRO": record(
        "Order",
        id="long",
        token="string",
        at={"type": "long", "logicalType": "timestamp-micros"},
        state={"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]},
        lines={"type": "array", "items": record("Line", item="string", price=PRICE, note=["null", "string"])},
        by_shelf={"type": "map", "values": "Line"},
        tags={"type": "array", "items": "string"},
        gift=["null", "Line"],
        coupon=["null", "long"],
    ),
    "JSON": {
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "type": "object",
        "properties": {
            "id": {"type": "integer"},
            "state": {"enum": ["new", "paid"]},
            "lines": {"type": "array", "items": JSON_LINE},
            "by_shelf": {"additionalProperties": JSON_LINE},
            "gift": JSON_LINE,
            "coupon": {"type": ["integer", "null"]},
        },
        "required": ["id", "coupon"],
        "$defs": {"Line": {"type": "object", "properties": {"note": {"type": "string"}}}},
    },
    "PROTOBUF": """syntax = "proto3"; package shop; import "google/protobuf/timestamp.proto";
        message Order {
          int64 id = 1; string token = 2; google.protobuf.Timestamp at = 3; State state = 4; repeated Line lines = 5;
          map<int32, Line> by_shelf = 6; repeated string tags = 7; Line gift = 8; optional int64 coupon = 9;
        }
        message Line { string item = 1; string price = 2; optional string note = 3; }
        enum State { NEW = 0; PAID = 1; }""",
}


def orders(order, line):
    tea, milk = line(item="thé", price=Decimal("3.50")), line(item="", price=Decimal("0.00"), note="")
    same = {"token": UUID(int=5), "at": datetime(2030, 1, 31, 9, 30, 0, 5, UTC)}
    return [
        order(id=2**60, state=State.PAID, lines=[tea, milk], by_shelf={3: tea}, tags={"a", "b"}, gift=milk, **same),
        order(id=0, state=State.NEW, lines=[], by_shelf={}, tags=set(), gift=None, coupon=0, **same),
    ]


def parsed(kind, schema):
    return schema_class(kind).parse(schema if isinstance(schema, str) else json.dumps(schema), {})


def there_and_back(schema, value, into=None):
    into = into or type(value)
    return schema.build(schema.encode(value), Builder(into))


@pytest.mark.parametrize("kind", SCHEMAS)
def test_objects_are_sent_and_come_back_as_either_kind_of_class(walrus, kind):
    servers, url = walrus.bootstrap_servers, walrus.schema_registry_url
    expected = {Order: orders(Order, Line), OrderModel: orders(OrderModel, LineModel)}
    with blocking.Producer(servers, value_serializer=SchemaSerializer(url, SCHEMAS[kind])) as producer:
        for order in (*expected[Order], *expected[OrderModel]):
            producer.send("orders", order, partition=0)
        with pytest.raises(ValueError, match=r"\bid\b"):
            producer.send("orders", Order(**vars(expected[Order][0]) | {"id": "many"}))
    for into, values in expected.items():
        with blocking.Consumer(servers, "orders", value_deserializer=SchemaDeserializer(url, into=into)) as consumer:
            assert [each.value for each in consumer.read(until="end")] == values * 2
    reading = SchemaDeserializer(url, into=make_dataclass("Newer", [("id", int), ("customer", str)]))
    with (
        blocking.Consumer(servers, "orders", value_deserializer=reading) as consumer,
        pytest.raises(Unreadable, match=r"Newer\.customer: the record lacks it"),
    ):
        consumer.getone()


@pytest.mark.parametrize("kind", SCHEMAS)
def test_a_dict_may_hold_objects(kind):
    schema, order = parsed(kind, SCHEMAS[kind]), orders(Order, Line)[0]
    plain = schema.decode(schema.encode(order))
    assert schema.decode(schema.encode(plain | {"lines": order.lines, "gift": order.gift})) == plain


def test_a_model_fits_the_json_schema_that_pydantic_writes_for_it():
    schema = parsed("JSON", OrderModel.model_json_schema())
    for order in orders(OrderModel, LineModel):
        assert there_and_back(schema, order) == order


def test_none_is_not_left_out_if_it_would_be_read_as_another_default():
    retries = make_dataclass("Job", [("retries", int | None, 3)])
    with pytest.raises(DoesNotFit, match="retries: expected integer, got null"):
        parsed("JSON", {"properties": {"retries": {"type": "integer"}}}).encode(retries(None))
    proto = parsed("PROTOBUF", 'syntax = "proto3"; message Job { optional int32 retries = 1; }')
    assert there_and_back(proto, retries(None)) == retries(None)
    assert there_and_back(proto, retries(None), make_dataclass("Job", [("retries", int, 3)])).retries == 3


def model(name, fields):
    return pydantic.create_model(name, **{key: (hint, ...) for key, hint in fields})


@pytest.mark.parametrize("define", [make_dataclass, model])
def test_the_name_of_a_class_chooses_between_avro_records_with_the_same_fields(define):
    cat, dog = (define(name, [("called", str)]) for name in ("Cat", "Dog"))
    home = define("Home", [("pets", list[cat | dog])])
    pets = {"type": "array", "items": [record(name, called="string") for name in ("Cat", "Dog")]}
    schema = parsed("AVRO", record("Home", pets=pets))
    value = home(pets=[dog(called="a"), cat(called="b")])
    assert schema.encode(value) == schema.encode({"pets": [("Dog", {"called": "a"}), ("Cat", {"called": "b"})]})
    assert there_and_back(schema, value) == value


@pytest.mark.parametrize("define", [make_dataclass, model])
def test_protobuf_fields_are_python_values_and_the_name_of_a_class_chooses_its_message(define):
    schema = parsed(
        "PROTOBUF",
        """syntax = "proto3"; import "google/protobuf/duration.proto"; import "google/protobuf/wrappers.proto";
        import "google/protobuf/struct.proto";
        message First { bytes data = 1; }
        message Job {
          bytes data = 1; google.protobuf.Duration wait = 2; google.protobuf.Int64Value most = 3; Size size = 4;
          google.protobuf.Struct more = 5; double limit = 6; oneof by { string name = 7; uint64 id = 8; }
        }
        enum Size { UNKNOWN = 0; SMALL = 1; }""",
    )
    values = {"data": b"\xff", "wait": timedelta(seconds=-1.5), "most": 2**60, "size": Size.SMALL}
    values |= {"more": {"a": [1]}, "limit": float("inf"), "name": None, "id": 2**63}
    job = define("Job", [(key, str | None if each is None else type(each)) for key, each in values.items()])(**values)
    assert there_and_back(schema, job) == job
    with pytest.raises(DoesNotFit, match="the record holds a Job, not a First"):
        there_and_back(schema, job, define("First", [("data", bytes)]))
    for name, complaint in (("data", "expected bytes, got str"), ("date", "First has no such field")):
        with pytest.raises(DoesNotFit, match=f"First.{name}: {complaint}"):
            schema.encode(define("First", [(name, str)])(**{name: "abcd"}))


@pytest.mark.parametrize("define", [make_dataclass, model])
def test_what_a_format_stores_in_another_form_comes_back(define):
    unset = define("Visit", [("at", datetime | None)])(at=None)
    assert there_and_back(parsed("PROTOBUF", 'syntax = "proto3"; message Visit { string at = 1; }'), unset) == unset
    as_text = define("Visit", [("id", str)])(id=str(UUID(int=5)))
    schema = parsed("AVRO", record("Visit", id={"type": "string", "logicalType": "uuid"}))
    assert there_and_back(schema, as_text) == as_text


@pytest.mark.parametrize(
    ("hint", "value", "complaint"),
    [
        (int, "1", "x: expected int, got '1'"),
        (int, 1.5, "x: expected int, got 1.5"),
        (int, None, "x: expected int, got null"),
        (datetime | None, "soon", "x: expected datetime, got 'soon'"),
        (State, "lost", "x: expected State, got 'lost'"),
        (list[Line], [{"item": "tea", "price": "a lot"}], r"x\[0\].price: expected Decimal"),
        (list[str], "tea", "x: expected list"),
        (tuple[int, int], [1], "x: expected 2 items, got 1"),
        (LineModel, {"item": "tea"}, "price\n +Field required"),
        ("Unknown", {}, "name 'Unknown' is not defined. Define or import it"),
    ],
)
def test_a_value_that_does_not_fit_its_annotation_is_refused(hint, value, complaint):
    with pytest.raises(DoesNotFit, match=complaint):
        Builder(make_dataclass("Holder", [("x", hint)])).build({"x": value})


@dataclass
class Tree:
    children: list[Tree] = field(default_factory=list)
    size: int = field(init=False, default=0)


def test_a_class_may_refer_to_itself_but_a_value_may_not():
    schema, tree = parsed("JSON", {}), Tree([Tree()])
    tree.size = 2
    assert there_and_back(schema, tree) == tree
    tree.children.append(tree)
    with pytest.raises(DoesNotFit, match="nests more than"):
        schema.encode(tree)


@dataclass
class Left:
    inner: Left | Right


@dataclass
class Right:
    inner: Left | Right


def test_nested_unions_cannot_take_forever(monkeypatch):
    monkeypatch.setattr(building, "Budget", lambda: Budget(10_000))
    value = "neither"
    for _ in range(60):
        value = {"inner": value}
    with pytest.raises(DoesNotFit, match="Left: it takes more than"):
        Builder(Left).build(value)


@dataclass
class Envelope:
    content: dict[str, Any]


@dataclass
class Converting:
    raw: InitVar[dict]
    content: Any = None

    def __post_init__(self, raw):
        self.content = raw


@dataclass
class WithOwnConstructor:
    content: Any

    def __init__(self, decoded):
        self.content = decoded


async def test_a_class_that_takes_the_whole_value_still_gets_it(walrus):
    url = walrus.schema_registry_url

    async def read(schema, value, into):
        serializer = SchemaSerializer(url, schema)
        await serializer.load(topic := f"topic-{len(schema)}")
        return await SchemaDeserializer(url, into=into).decode(serializer(value, topic))

    proto = 'syntax = "proto3"; message Order { int64 id = 1; }'
    for into in (Envelope, Converting, WithOwnConstructor):
        assert (await read(proto, {"id": 1}, into)).content == {"id": "1"}
    assert (await read(proto, {"id": 1}, pydantic.RootModel[dict])).root == {"id": "1"}
    assert await read(proto, {"id": 1}, lambda decoded: decoded) == {"id": "1"}
    only_id = make_dataclass("OrderId", [("id", int)])
    assert await read('"long"', 7, only_id) == await read(proto, {"id": 7}, only_id) == only_id(7)
    assert (await read(proto, {"id": 7}, make_dataclass("Newer", [("count", int, 1)]))).count == 1


@pytest.mark.parametrize(
    ("avro_type", "value", "complaint"),
    [
        (PRICE, 3.5, "expected a Decimal, or bytes, got 3.5"),
        (["null", PRICE], 3.5, r"expected a Decimal, or one of \[null, bytes\], got 3.5"),
        ({"type": "long", "logicalType": "timestamp-millis"}, "today", "expected a datetime, or long"),
    ],
)
def test_a_wrong_value_for_a_logical_type_names_the_class_to_use(avro_type, value, complaint):
    with pytest.raises(DoesNotFit, match=complaint):
        parsed("AVRO", avro_type).encode(value)

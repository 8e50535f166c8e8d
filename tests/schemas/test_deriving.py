"""The schemas that dataclasses and pydantic models give."""

import json
import os
import subprocess
import sys
from dataclasses import InitVar, dataclass, field, make_dataclass
from datetime import UTC, date, datetime, time
from decimal import Decimal
from enum import Enum, Flag
from typing import Annotated, Any, Literal, NewType, TypedDict
from uuid import UUID, uuid4

import avro.schema
import fastavro
import jsonschema
import pydantic
import pytest

from walrusmq.client import Digits
from walrusmq.schemas.building import Builder
from walrusmq.schemas.deriving.derived import Derived
from walrusmq.schemas.errors import DoesNotFit, InvalidSchema
from walrusmq.schemas.formats import schema_class

State = Enum("State", {"NEW": "new", "UNDER_WAY": "under way"})
type Price = Annotated[Decimal, Digits(9, 2)]
type Endless = list[Endless]
FORMATS = ("AVRO", "JSON")


@dataclass(frozen=True)
class Line:
    item: NewType("Item", str)
    price: Price = Decimal("1.50")


@dataclass
class Order:
    id: UUID
    lines: list[Line]
    state: State = State.UNDER_WAY
    gift: Line | None = None
    replaces: Order | None = None
    note: str | int = "none"
    tags: frozenset[str] = frozenset("abcdef")
    at: datetime = field(default_factory=lambda: datetime.now(UTC))


def dataclass_of(name, **fields):
    return make_dataclass(name, [(key, *each) if type(each) is tuple else (key, each) for key, each in fields.items()])


def model_of(name, **fields):
    return pydantic.create_model(name, **fields)


def parsed(kind, schema_type):
    return schema_class(schema_type).parse(Derived([kind], schema_type).text, {})


def there_and_back(value, schema_type):
    Derived([type(value)], schema_type).check(value)
    schema = parsed(type(value), schema_type)
    return schema.build(schema.encode(value), Builder(type(value)))


def test_the_avro_schema_has_only_standard_types():
    price = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}
    fields = [{"name": "item", "type": "string"}, {"name": "price", "type": price, "default": "\0\x96"}]
    state = {"type": "enum", "name": "State", "symbols": ["new", "UNDER_WAY"]}
    text = Derived([Order], "AVRO").text

    assert json.loads(text)["fields"] == [
        {"name": "id", "type": {"type": "string", "logicalType": "uuid"}},
        {"name": "lines", "type": {"type": "array", "items": {"type": "record", "name": "Line", "fields": fields}}},
        {"name": "state", "type": state, "default": "UNDER_WAY"},
        {"name": "gift", "type": ["null", "Line"], "default": None},
        {"name": "replaces", "type": ["null", "Order"], "default": None},
        {"name": "note", "type": ["string", "long"], "default": "none"},
        {"name": "tags", "type": {"type": "array", "items": "string"}, "default": list("abcdef")},
        {"name": "at", "type": ["null", {"type": "long", "logicalType": "timestamp-micros"}], "default": None},
    ]
    avro.schema.parse(text)
    fastavro.parse_schema(json.loads(text))


def test_another_validator_takes_the_json_schema_and_its_records():
    schema = json.loads(Derived([Order], "JSON").text)
    order = Order(uuid4(), [Line("tea")], replaces=Order(uuid4(), []))

    jsonschema.Draft7Validator.check_schema(schema)
    jsonschema.validate(json.loads(parsed(Order, "JSON").encode(order)), schema)
    assert (schema["title"], schema["required"]) == ("Order", ["id", "lines"])
    assert there_and_back(order, "JSON") == there_and_back(order, "AVRO") == order


@pytest.mark.medium
def test_a_schema_is_the_same_in_each_run():
    program = f"from runpy import run_path; names = run_path({__file__!r})\n"
    program += "for each in names['FORMATS']: print(names['Derived']([names['Order']], each).text)"
    for seed in "12":
        done = subprocess.run(
            [sys.executable, "-c", program], env=os.environ | {"PYTHONHASHSEED": seed}, capture_output=True, text=True
        )
        assert done.stdout.splitlines() == [Derived([Order], each).text for each in FORMATS], done.stderr


@pytest.mark.parametrize("schema_type", FORMATS)
def test_the_order_of_a_union_and_the_kind_of_class_make_no_difference(schema_type):
    texts = {
        Derived([define("Holder", x=hint)], schema_type).text
        for define in (dataclass_of, model_of)
        for hint in (int | str | None, None | str | int)
    }
    assert len(texts) == 1


@pytest.mark.parametrize("schema_type", FORMATS)
@pytest.mark.parametrize("define", [dataclass_of, model_of])
@pytest.mark.parametrize(
    ("hint", "default"),
    [
        (int, 1),
        (float, 0),
        (int | None, 5),
        (str | None, None),
        (Price, Decimal("-0.05")),
        (State, State.NEW),
        (Literal["a"], "a"),
        (date, date(2030, 1, 2)),
        (time, time(1, 2, 3, 4)),
        (datetime, datetime(2030, 1, 2, tzinfo=UTC)),
        (UUID, UUID(int=5)),
        (tuple[int | None, ...], (1, None)),
        (tuple[State, ...], (State.UNDER_WAY,)),
        (Line, Line("tea")),
        (Line | None, Line("tea")),
        (dict[str, int], dict),
        (list[int], lambda: [1]),
    ],
)
def test_a_field_with_a_default_can_be_added(schema_type, define, hint, default):
    if callable(default):
        default = (field if define is dataclass_of else pydantic.Field)(default_factory=default)
    old, new = define("Job", id=int), define("Job", id=int, added=(hint, default))
    writer, reader = parsed(old, schema_type), parsed(new, schema_type)

    assert reader.problems(writer) == []
    assert writer.build(writer.encode(old(id=1)), Builder(new)) == new(id=1)
    assert reader.build(reader.encode(new(id=1)), Builder(old)) == old(id=1)
    assert there_and_back(new(id=1), schema_type) == new(id=1)
    if schema_type == "AVRO" and hint != Line | None:
        assert writer.read_as(reader).build(writer.encode(old(id=1)), Builder(new)) == new(id=1)


@pytest.mark.parametrize("schema_type", FORMATS)
def test_a_default_that_json_cannot_spell_stays_out_of_the_schema(schema_type):
    assert "Infinity" not in parsed(dataclass_of("Job", limit=(float, float("inf"))), schema_type).canonical()


@pytest.mark.parametrize("schema_type", FORMATS)
def test_a_field_without_a_default_cannot_be_added(schema_type):
    old, new = (parsed(each, schema_type) for each in (model_of("Job", id=int), model_of("Job", id=int, added=int)))
    assert [problem.field for problem in new.problems(old)] == ["Job.added"]


@pytest.mark.parametrize("schema_type", FORMATS)
@pytest.mark.parametrize("define", [dataclass_of, model_of])
@pytest.mark.parametrize(
    ("hint", "complaint"),
    [
        (complex, "no schema is known for complex"),
        (TypedDict("Typed", {"a": int}), "no schema is known for Typed"),
        (tuple[int, str], r"use a class, or tuple\[X, \.\.\.\]"),
        (str | UUID, "couldn't tell str from UUID"),
        (State | str, "couldn't tell str from State"),
        (int | datetime, "couldn't tell int from datetime"),
        (list[int] | set[int], "couldn't tell list from set"),
        (Line | dict[str, int], "couldn't tell dict from Line"),
        (set[Line], "use a list"),
        (dict[float, int], "keys are stored as text"),
        (Literal["a", 1], "must all be text"),
        (Flag("Rights", ["READ"]), "use an int"),
        (pydantic.RootModel[int], "subclass with a name"),
        (Endless, "only a class may refer to itself"),
        (dataclass_of("Holder", y=int), "two classes have the name Holder"),
        ((int, None), "its default doesn't fit: expected int, got None"),
    ],
)
def test_a_type_that_would_lose_something_is_refused_with_its_field_and_remedy(schema_type, define, hint, complaint):
    with pytest.raises(InvalidSchema, match=rf"^Outer\.inner\.x: .*{complaint}"):
        Derived([define("Outer", inner=list[define("Holder", x=hint)])], schema_type)


@pytest.mark.parametrize(
    ("kind", "complaint"),
    [
        (model_of("Holder", x=Decimal), r"Field\(max_digits=12, decimal_places=2\).*Digits\(12, 2\)"),
        (model_of("Holder", x=(Decimal, pydantic.Field(decimal_places=2))), "must know a decimal's digits"),
        (dataclass_of("Holder", x=Annotated[Decimal, Digits(2, 3)]), "not 2 and 3"),
        (dataclass_of("Holder", x=(Price, Decimal("0.001"))), "more than 2 digits"),
        (dataclass_of("Holder", x=Enum("Clash", {"A": "B", "B": 2})), "a name or a value of its own"),
        (dataclass_of("Holder", x=InitVar[int]), "make it a field"),
        (dataclass_of("Holder", x=pydantic.HttpUrl), "make its class a pydantic model"),
        (model_of("Holder", x=(int, pydantic.Field(0, serialization_alias="y"))), "use one alias for both"),
        (model_of("Holder", x=(int, pydantic.Field(alias="x-y"))), "Avro has no name like 'x-y'"),
        (model_of("Holder", x=(int, pydantic.Field(exclude=True))), "give it a default"),
    ],
)
def test_a_field_that_avro_could_not_give_back_is_refused(kind, complaint):
    with pytest.raises(InvalidSchema, match=rf"^Holder\.x: .*{complaint}"):
        Derived([kind], "AVRO")


@pytest.mark.parametrize("schema_type", FORMATS)
def test_a_model_may_have_aliases_excluded_fields_and_the_values_of_enums(schema_type):
    class Job(pydantic.BaseModel, use_enum_values=True, alias_generator=str.upper):
        state: State
        first: State = State.NEW
        price: Decimal | None = pydantic.Field(None, max_digits=4, decimal_places=1)
        prices: list[Annotated[Decimal, pydantic.Field(max_digits=4, decimal_places=1)]] = []
        word: pydantic.SecretStr | None = pydantic.Field(None, exclude=True)

    job = Job(STATE=State.UNDER_WAY, FIRST=State.NEW, PRICE="1.5", PRICES=["2.5"])
    assert there_and_back(job, schema_type) == job
    assert parsed(Job, schema_type).field_names() == {"STATE", "FIRST", "PRICE", "PRICES"}


@pytest.mark.parametrize("schema_type", FORMATS)
def test_a_dataclass_of_pydantic_gives_a_schema(schema_type):
    @pydantic.dataclasses.dataclass
    class Link:
        url: pydantic.HttpUrl
        price: Decimal = pydantic.Field(Decimal(1), max_digits=4, decimal_places=1)

    assert there_and_back(Link("https://a.example"), schema_type) == Link("https://a.example")


class Animal(pydantic.BaseModel):
    name: str


class Bird(Animal):
    wings: int


@pytest.mark.parametrize(
    ("hint", "value", "complaint"),
    [
        (list[Animal], [Bird(name="a", wings=2)], r"\[0\]: a Bird would come back as a Animal: name it in a union"),
        (datetime, datetime.fromisoformat("2030-01-02"), ": .* has no time zone"),
        (datetime, datetime.fromisoformat("0001-01-01T00:00+01:00"), ": in UTC"),
        (datetime, 5, ": expected datetime, got int"),
        (date, datetime(2030, 1, 2, tzinfo=UTC), ": .* would lose its time of day"),
        (float, 2**53 + 1, ": .* would be rounded"),
        (Literal["a"], "b", ": 'b' is not one of 'a'"),
        (dict[int, str], {"a": "b"}, r"\.a: expected int, got str"),
        (dict[str, Any], {"a": (1,)}, r"\.a: a tuple would come back as something else"),
        ((UUID, field(default_factory=uuid4)), None, ": expected UUID, got None"),
    ],
)
def test_a_value_that_would_come_back_as_another_is_refused(hint, value, complaint):
    holder = dataclass_of("Holder", x=hint)
    with pytest.raises(DoesNotFit, match=rf"^Holder\.x{complaint}"):
        Derived([holder], "JSON").check(holder(value))


def test_a_subclass_that_a_union_names_keeps_its_fields():
    value = model_of("Zoo", x=list[Animal | Bird])(x=[Bird(name="a", wings=2), Animal(name="b")])
    assert there_and_back(value, "AVRO") == value


def test_a_value_that_holds_itself_is_refused():
    order = Order(uuid4(), [])
    order.replaces = order
    with pytest.raises(DoesNotFit, match="levels deep"):
        Derived([Order], "AVRO").check(order)


@pytest.mark.parametrize("schema_type", FORMATS)
@pytest.mark.parametrize("when_used", ["always", "json"])
def test_a_serializer_of_the_model_is_refused_if_the_format_would_use_it(schema_type, when_used):
    class ByMethod(pydantic.BaseModel):
        at: datetime

        @pydantic.field_serializer("*", when_used=when_used)
        def seconds(self, at):
            return int(at.timestamp())

    class Whole(pydantic.BaseModel):
        at: datetime

        @pydantic.model_serializer(when_used=when_used)
        def seconds(self):
            return {"at": int(self.at.timestamp())}

    noted = Annotated[datetime, pydantic.PlainSerializer(lambda at: int(at.timestamp()), when_used=when_used)]
    for kind in (ByMethod, Whole, model_of("Noted", at=noted | None)):
        value = kind(at=datetime(2030, 1, 2, tzinfo=UTC))
        if (schema_type, when_used) == ("AVRO", "json"):
            assert there_and_back(value, schema_type) == value
            continue
        with pytest.raises(InvalidSchema, match=r"\.at: a serializer decides"):
            there_and_back(value, schema_type)

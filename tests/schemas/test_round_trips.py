"""In each format, each value of each supported type comes back equal, or is refused with its field."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, make_dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum, IntEnum, StrEnum
from ipaddress import IPv4Address, IPv6Network
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple
from uuid import UUID

import pydantic
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from walrusmq.client import Digits
from walrusmq.schemas.building import Builder
from walrusmq.schemas.deriving.derived import Derived
from walrusmq.schemas.errors import DoesNotFit, InvalidSchema
from walrusmq.schemas.formats import schema_class

State = Enum("State", {"NEW": "new", "UNDER_WAY": "under way", "new": "Other"})
Size = IntEnum("Size", ["SMALL", "LARGE"])
Colour = StrEnum("Colour", ["RED", "BLUE"])


@dataclass
class Cat:
    kind: Literal["cat"]
    name: str


@dataclass
class Dog:
    kind: Literal["dog"]
    name: str


class Left(pydantic.BaseModel):
    id: int


class Right(pydantic.BaseModel):
    id: int


class Case(NamedTuple):
    hint: Any
    values: st.SearchStrategy
    protobuf: str | None
    """The field's type. None if Protobuf has none for it."""
    refused_by: str = ""
    """The formats that give no schema for the type. All others must."""
    needs_model: bool = False


def pydantics(hint, inputs, protobuf="string", refused_by=""):
    return Case(hint, inputs, protobuf, refused_by, needs_model=True)


INTEGERS = st.integers(-(2**65), 2**65) | st.integers(-3, 3) | st.sampled_from([2**53 + 1, 2**63 - 1, -(2**63)])
FLOATS = st.floats(allow_nan=False)
TEXT = st.text(max_size=5) | st.sampled_from(["2030-01-02", "1", "true", "*" * 10])
OFFSETS = st.sampled_from([UTC, timezone(timedelta(hours=-5, minutes=-30)), timezone(timedelta(seconds=3601))])
AWARE = st.datetimes(timezones=OFFSETS)
PRICES = st.decimals(-(10**7) + 1, 10**7 - 1, places=2)
PETS = st.builds(Cat, st.just("cat"), TEXT) | st.builds(Dog, st.just("dog"), TEXT)
SIDES = st.builds(Left, id=st.just(1)) | st.builds(Right, id=st.just(1))
ANY = st.recursive(
    st.none() | INTEGERS | FLOATS | TEXT | st.dates() | st.tuples(st.just(1)),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(TEXT | st.just(1), inner, max_size=2),
    max_leaves=3,
)
TIMESTAMP = "google.protobuf.Timestamp"

CASES = {
    "bool": Case(bool, st.booleans(), "bool"),
    "int": Case(int, INTEGERS, "int64"),
    "int as double": Case(int, st.integers(-(2**62), 2**62), "double"),
    "float": Case(float, FLOATS, "double"),
    "str": Case(str, TEXT, "string"),
    "bytes": Case(bytes, st.binary(max_size=5), "bytes", "JSON"),
    "Decimal": Case(Annotated[Decimal, Digits(9, 2)], PRICES | st.decimals(-9, 9, places=3), "string"),
    "Decimal as double": Case(Decimal, PRICES | st.decimals(-9, 9, places=20), "double", "AVRO"),
    "UUID": Case(UUID, st.uuids(), "string"),
    "date": Case(date, st.dates(), "string"),
    "time": Case(time, st.times(timezones=st.none() | st.just(UTC)), "string"),
    "datetime": Case(datetime, AWARE, TIMESTAMP),
    "naive datetime": Case(datetime, st.datetimes() | st.datetimes(timezones=st.just(UTC)), "string"),
    "timedelta": Case(timedelta, st.timedeltas(), "google.protobuf.Duration", "AVRO JSON"),
    "Path": Case(Path, st.sampled_from([Path("a/b"), Path()]), "string"),
    "address": Case(IPv4Address, st.ip_addresses(v=4), "string"),
    "network": Case(IPv6Network, st.just(IPv6Network("2001:db8::/32")), "string"),
    "Enum": Case(State, st.sampled_from(State), "string"),
    "IntEnum": Case(Size, st.sampled_from(Size), "Size"),
    "StrEnum": Case(Colour | None, st.sampled_from([*Colour, None]), "optional string"),
    "Literal": Case(Literal["a", "b c", None], st.sampled_from(["a", "b c", None]), "optional string"),
    "optional": Case(int | None, st.none() | INTEGERS, "optional int64"),
    "list": Case(list[date], st.lists(st.dates(), max_size=3), "repeated string"),
    "Sequence": Case(Sequence[Size], st.lists(st.sampled_from(Size), max_size=3), "repeated Size"),
    "tuple": Case(tuple[int, ...], st.lists(INTEGERS, max_size=3).map(tuple), "repeated int64"),
    "set": Case(frozenset[UUID], st.frozensets(st.uuids(), max_size=3), "repeated string"),
    "dict": Case(dict[int, float], st.dictionaries(INTEGERS, FLOATS, max_size=3), "map<int64, double>"),
    "keys": Case(Mapping[State, bool], st.dictionaries(st.sampled_from(State), st.booleans()), "map<string, bool>"),
    "dated": Case(dict[date, str], st.dictionaries(st.dates(), TEXT, max_size=2), "map<string, string>"),
    "class": Case(Cat | None, st.none() | st.builds(Cat, st.just("cat"), TEXT), "Cat"),
    "numbers": Case(float | int | bool | str, INTEGERS | FLOATS | st.booleans() | TEXT, None),
    "days": Case(date | datetime | str, st.dates() | AWARE | TEXT, None, "JSON"),
    "money": Case(Annotated[Decimal, Digits(9, 2)] | float | int, PRICES | FLOATS | INTEGERS, None, "JSON"),
    "tagged": Case(list[Cat | Dog] | str, st.lists(PETS, max_size=2) | TEXT, None),
    "alike": Case(dict[str, Left | Right] | int, st.dictionaries(TEXT, SIDES, max_size=2) | INTEGERS, None, "JSON"),
    "Any": Case(Any, ANY, None, "AVRO"),
    "AwareDatetime": pydantics(pydantic.AwareDatetime, AWARE, TIMESTAMP),
    "NaiveDatetime": pydantics(pydantic.NaiveDatetime, st.datetimes()),
    "PastDate": pydantics(pydantic.PastDate, st.dates(max_value=date(2000, 1, 1))),
    "condecimal": pydantics(pydantic.condecimal(max_digits=9, decimal_places=2), PRICES),
    "StrictInt": pydantics(pydantic.StrictInt, INTEGERS, "int64"),
    "UUID4": pydantics(pydantic.UUID4, st.uuids(version=4)),
    "HttpUrl": pydantics(pydantic.HttpUrl, st.sampled_from(["https://a.example", "http://é.example/a b?c"])),
    "PostgresDsn": pydantics(pydantic.PostgresDsn, st.just("postgres://a:b@one.example,two.example/db")),
    "IPvAnyInterface": pydantics(pydantic.IPvAnyInterface, st.sampled_from(["192.0.2.1/24", "2001:db8::1/64"])),
    "IPvAnyNetwork": pydantics(pydantic.IPvAnyNetwork, st.just("192.0.2.0/24")),
    "ByteSize": pydantics(pydantic.ByteSize, st.sampled_from(["1KiB", 3]), "int64"),
    "Base64Bytes": pydantics(pydantic.Base64Bytes, st.sampled_from([b"", b"/w=="]), "bytes"),
    "Base64Str": pydantics(pydantic.Base64Str, st.just("w6k=")),
    "Json": pydantics(pydantic.Json[list[int]], st.lists(INTEGERS, max_size=2).map(json.dumps)),
    "JsonValue": pydantics(pydantic.JsonValue, st.lists(FLOATS | TEXT | st.none(), max_size=2), None, "AVRO"),
    "SecretStr": pydantics(pydantic.SecretStr, TEXT, refused_by="AVRO JSON"),
}
PROTO = """syntax = "proto3"; import "google/protobuf/timestamp.proto"; import "google/protobuf/duration.proto";
    message Holder { %s field = 1; } message Cat { string kind = 1; string name = 2; }
    enum Size { NONE = 0; SMALL = 1; LARGE = 2; }"""
EVERY_CASE = [
    pytest.param(case, schema_type, is_model, id=f"{name}-{schema_type}-{'model' if is_model else 'dataclass'}")
    for name, case in CASES.items()
    for schema_type in ("AVRO", "JSON", "PROTOBUF")
    for is_model in (False, True)
    if (is_model or not case.needs_model) and (case.protobuf or schema_type != "PROTOBUF")
]


@pytest.mark.parametrize(("case", "schema_type", "is_model"), EVERY_CASE)
def test_a_value_comes_back_equal_or_is_refused_with_its_field(case, schema_type, is_model):
    if is_model:
        holder = pydantic.create_model("Holder", field=(case.hint, ...))
    else:
        holder = make_dataclass("Holder", [("field", case.hint)])
    if schema_type in case.refused_by:
        with pytest.raises(InvalidSchema, match=r"^Holder\.field: .+: "):
            Derived([holder], schema_type)
        return

    derived = None if schema_type == "PROTOBUF" else Derived([holder], schema_type)
    schema = schema_class(schema_type).parse(derived.text if derived else PROTO % case.protobuf, {})
    builder = Builder(holder)
    refusals, kept = [], []

    @settings(max_examples=15, derandomize=True, database=None, deadline=None, suppress_health_check=list(HealthCheck))
    @given(case.values)
    def there_and_back(value):
        sent = holder(field=value)
        try:
            if derived:
                derived.check(sent)
            data = schema.encode(sent)
        except DoesNotFit as error:
            refusals.append(str(error))
            return

        read = schema.build(data, builder)
        assert read == sent
        is_beyond_long = type(sent.field) is int and sent.field.bit_length() >= 64  # A union's double may hold it.
        assert type(read.field) is type(sent.field) or is_beyond_long
        kept.append(value)

    there_and_back()
    assert all("Holder.field" in refusal or "parse field field" in refusal for refusal in refusals), refusals
    assert kept or case.hint is pydantic.SecretStr

"""Decoded values become objects as their annotations say, and objects are taken apart again."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import InitVar, dataclass, field, make_dataclass
from datetime import date
from decimal import Decimal
from enum import Enum
from pathlib import PurePath
from typing import Annotated, Any, Literal, NewType, TypeVar
from uuid import UUID

import pydantic
import pytest

from walrusmq.schemas.building import Builder
from walrusmq.schemas.errors import DoesNotFit
from walrusmq.schemas.objects import Fields, taken_apart

DAY = date(2030, 1, 31)
SOME_UUID = UUID(int=1)


class Moon(Enum):
    NEW = "dark"
    FULL = "NEW"


@dataclass
class Port:
    depth: int


@dataclass
class Bay:
    depth: int
    width: int = 0


def dataclass_with(hint, **default):
    return make_dataclass("Tide", [("a", hint, field(**default))])


def model_with(hint, **default):
    return pydantic.create_model("Tide", a=(hint, default.get("default", ...)))


both_kinds = pytest.mark.parametrize("class_with", [dataclass_with, model_with])


@both_kinds
@pytest.mark.parametrize(
    ("hint", "decoded", "built"),
    [
        (int, 2.0, 2),
        (float, 2, 2.0),
        (Decimal, 0.1, Decimal("0.1")),
        (str, SOME_UUID, str(SOME_UUID)),
        (date, "2030-01-31", DAY),
        (date | None, "", None),
        (str | None, "", ""),
        (Moon, "dark", Moon.NEW),
        (Moon, "FULL", Moon.FULL),
        (Moon, "NEW", Moon.FULL),
        (Annotated[Moon | None, "note"], "FULL", Moon.FULL),
        (NewType("Phase", Moon), "FULL", Moon.FULL),
        (Literal["a", "b"], "b", "b"),
        (list[Moon], ["FULL"], [Moon.FULL]),
        (frozenset[int], [1, 1], frozenset([1])),
        (tuple[Moon, ...], ["FULL", "dark"], (Moon.FULL, Moon.NEW)),
        (tuple[str, Moon], ["FULL", "FULL"], ("FULL", Moon.FULL)),
        (list, [Fields("Port", {"depth": 1})], [{"depth": 1}]),
        (dict, {"k": Fields("Port", {"depth": 1})}, {"k": {"depth": 1}}),
        (dict[int, Moon], {"-1": "FULL"}, {-1: Moon.FULL}),
        (dict[bool, int], {"true": 1, "false": 0}, {True: 1, False: 0}),
        (Any, [Fields("Port", {"depth": 1})], [{"depth": 1}]),
        (float | int, 1, 1),
        (Port, {"depth": 1, "unknown": 2}, Port(1)),
        (Port | Bay, Fields("Bay", {"depth": 1}), Bay(1)),
    ],
)
def test_a_value_gets_the_type_of_its_annotation(class_with, hint, decoded, built):
    found = Builder(class_with(hint)).build({"a": decoded}).a
    assert repr(found) == repr(built)
    assert not isinstance(found, list | dict) or Fields not in map(
        type, found.values() if isinstance(found, dict) else found
    )


@pytest.mark.parametrize(
    ("hint", "decoded", "built"),
    [
        (Port | Bay, {"depth": 1, "width": 2}, Bay(1, 2)),
        (Port | dict, {"depth": 1, "width": 2}, {"depth": 1, "width": 2}),
        (date | str, "2030-01-31", "2030-01-31"),
        (int | date, "2030-01-31", DAY),
        (Literal[Moon.NEW], "NEW", Moon.NEW),
        (Literal[Moon.NEW], "dark", Moon.NEW),
        (Sequence[int], [1], [1]),
        (complex, "as it is", "as it is"),
    ],
)
def test_a_dataclass_takes_the_branch_that_loses_nothing(hint, decoded, built):
    assert repr(Builder(dataclass_with(hint)).build({"a": decoded}).a) == repr(built)


@pytest.mark.parametrize(
    ("hint", "decoded", "complaint"),
    [
        (int, 1.5, "Tide.a: expected int, got 1.5."),
        (int, True, "Tide.a: expected int, got true."),
        (str, 1, "Tide.a: expected str, got 1."),
        (date, 1, "Tide.a: expected date, got 1."),
        (date, "", "Tide.a: expected date, got ''."),
        (None | int, "", "Tide.a: expected int, got ''."),
        (Moon, "HALF", "Tide.a: expected Moon, got 'HALF'."),
        (Literal["a", 1], "b", "Tide.a: 'b' is not one of 'a', 1."),
        (list[int], "1", "Tide.a: expected list, got '1'."),
        (dict[str, int], [], "Tide.a: expected dict, got an array."),
        (dict[int, int], {"one": 1}, "Tide.a: expected int, got 'one'."),
        (tuple[int, int], [1], "Tide.a: expected 2 items, got 1."),
        (set[list], [[]], "Tide.a: "),
        (list[Port], [{}], "Tide.a[0].depth: the record lacks it, and the class has no default."),
        (Port, 1, "Tide.a: expected Port, got 1."),
        (Port | dict, Fields("Port", {"depth": ""}), "Tide.a.depth: expected int, got ''."),
        ("Nowhere", 1, "the annotations of Tide can't be read"),
    ],
)
def test_a_value_that_cannot_get_that_type_is_refused_at_its_place(hint, decoded, complaint):
    with pytest.raises(DoesNotFit, match=f"^{re.escape(complaint)}"):
        Builder(dataclass_with(hint)).build({"a": decoded})


@both_kinds
@pytest.mark.parametrize(
    ("hint", "default", "if_missing", "if_null"),
    [
        (int, {"default": 5}, 5, 5),
        (int | None, {"default": 5}, 5, None),
        (int | None, {}, None, None),
        (Any, {}, None, None),
    ],
)
def test_a_missing_value_and_a_null_get_the_default_or_none(class_with, hint, default, if_missing, if_null):
    builder = Builder(class_with(hint, **default))
    assert [builder.build(value).a for value in ({}, {"a": None})] == [if_missing, if_null]


def test_fields_outside_the_constructor_are_set_afterwards():
    @dataclass(frozen=True)
    class Tide:
        day: InitVar[date]
        year: int = field(init=False)
        note: str = field(init=False, default="")

        def __post_init__(self, day):
            object.__setattr__(self, "year", day.year)

    built = Builder(Tide).build({"day": "2030-01-31", "note": "high"})
    assert (built.year, built.note) == (2030, "high")


@pytest.mark.parametrize(
    ("kind", "value", "is_wrapped"),
    [
        (dataclass_with(int), 1, True),
        (dataclass_with(int), {"b": 1}, False),
        (dataclass_with(dict), {"a": 1}, False),
        (dataclass_with(dict), {}, True),
        (dataclass_with(dict), {"a": 1, "b": 2}, True),
        (dataclass_with(Mapping[str, int] | None), {"b": 1}, True),
        (dataclass_with(Any), {"b": 1}, True),
        (dataclass_with(TypeVar("T")), {"b": 1}, True),
        (dataclass_with("Nowhere"), 1, True),
        (dataclass_with("Nowhere"), {"b": 1}, True),
        (dataclass_with("Nowhere"), {"a": 1, "b": 1}, False),
        (make_dataclass("Pair", ["a", "b"]), 1, False),
        (model_with(dict), {"b": 1}, False),
        (pydantic.RootModel[dict], {"b": 1}, True),
        (pydantic.RootModel[int], 1, False),
    ],
)
def test_a_class_gets_the_whole_value_only_if_that_is_not_its_fields(kind, value, is_wrapped):
    assert Builder(kind).wraps(value) == is_wrapped


@pytest.mark.parametrize(
    ("value", "plain", "for_json"),
    [
        ({3, 1, 2}, [1, 2, 3], [1, 2, 3]),
        ((DAY, Moon.NEW), [DAY, Moon.NEW], ["2030-01-31", "dark"]),
        (
            {True: PurePath("a"), Moon.NEW: 1, DAY: 2},
            {"true": PurePath("a"), "dark": 1, "2030-01-31": 2},
            {"true": "a", "dark": 1, "2030-01-31": 2},
        ),
    ],
)
def test_containers_become_lists_and_keys_become_text(value, plain, for_json):
    assert (taken_apart(value), taken_apart(value, for_json=True)) == (plain, for_json)


def test_a_model_is_taken_apart_by_its_aliases_and_keeps_the_names_of_its_parts():
    class Tide(pydantic.BaseModel):
        ports: dict[int, list[Port]] = pydantic.Field(alias="byNumber")
        text: pydantic.Json[list[int]]
        day: date | None = None
        height: int = 3

    tide = Tide(byNumber={1: [Port(2)]}, text="[1]", day=DAY)
    parts = taken_apart(pydantic.RootModel[Tide](tide))

    assert parts == {"byNumber": {"1": [{"depth": 2}]}, "text": "[1]", "day": DAY, "height": 3}
    assert (parts.name, parts["byNumber"]["1"][0].name, parts.with_other_defaults) == ("Tide", "Port", {"height"})
    assert taken_apart(tide, for_json=True)["day"] == "2030-01-31"
    assert Builder(Tide).build(parts) == tide

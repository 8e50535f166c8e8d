"""Validates values within a limit on the work.

A node's keywords are compiled at its first use, into a list of checks for each class of value. Each node that is
visited uses up part of a `Budget`. No library that we know can be stopped like that, and a few lines of schema can ask
for any amount of work.
"""

import operator
from collections.abc import Callable, Iterable, Iterator
from decimal import Decimal
from functools import partial
from itertools import repeat
from types import NoneType
from typing import Any

from walrusmq.schemas.json_schema.branches import Branches
from walrusmq.schemas.json_schema.node import ANYTHING, NOTHING, Node, identity
from walrusmq.schemas.json_schema.patterns import Matcher
from walrusmq.schemas.json_text import Fraction, shown, step_to
from walrusmq.schemas.limits import BASE_STEPS, MAX_STEPS, STEPS_PER_BYTE, Budget, LimitExceeded

ITEMS_PER_STEP = 4
"""Looking at an item that needs no check, or at a name, is cheaper than a visit."""
RECORD_STEPS_PER_BYTE = 16
"""An item of two bytes may pass through several references and unions. Large records get only ``STEPS_PER_BYTE``."""
BITS_PER_STEP = 256
"""The cost of dividing long numbers."""
MAX_UNINDEXED = 4
"""With this few branches, trying each is as quick as looking them up."""

_NUMBERS = (int, float, Fraction)
_CLASSES: dict[str, tuple[type, ...]] = {
    "null": (NoneType,),
    "boolean": (bool,),
    "integer": (int,),
    "number": _NUMBERS,
    "string": (str,),
    "array": (list,),
    "object": (dict,),
}
_ANY = (NoneType, bool, str, list, dict, *_NUMBERS)


class _Failure:
    """Why a value doesn't fit. Most failures are those of a union's other branches, so the reason is worded late."""

    __slots__ = ("keys", "keyword", "value", "wanted")

    def __init__(self, keyword: str, wanted: Any, value: Any, *keys: Any) -> None:
        self.keyword = keyword
        self.wanted = wanted
        self.value = value
        self.keys = list(keys)
        """The path to the value, innermost key first."""

    def reason(self) -> str:
        value = shown(self.value)
        wanted = self.wanted
        match self.keyword:
            case "type":
                return f"expected {' or '.join(wanted)}, got {value}" if wanted else "the schema allows no value here"
            case "enum":
                listed = ", ".join(map(shown, list(wanted.values())[:8]))
                return f"{value} is not one of {listed}{', ...' if len(wanted) > 8 else ''}"
            case "required":
                return "it is required, but missing"
            case "dependentRequired":
                return f"{shown(wanted)} is a dependency of {value}"
            case "additionalProperties":
                return "the schema has no such property, and allows no others"
            case "branches":
                return f"{value} fits none of the {wanted:,} branches"
            case "oneOf":
                return f"{value} fits more than one branch of oneOf"
        return f"{value} breaks {self.keyword}" + ("" if isinstance(wanted, Node) else f": {shown(wanted)}")


type _Check = Callable[[Validation, Any], _Failure | None]


class Validation:
    """Validates what `json_text.read` returns, within one budget. Its methods raise ``LimitExceeded``."""

    def __init__(self, size_bytes: int, *, is_record: bool = False, as_python: bool = False) -> None:
        """With ``as_python``, patterns and ``multipleOf`` mean what they do in Python's ``jsonschema``."""
        if is_record:
            steps = BASE_STEPS + RECORD_STEPS_PER_BYTE * size_bytes
            self.budget = Budget(steps if steps < MAX_STEPS else max(MAX_STEPS, STEPS_PER_BYTE * size_bytes))
        else:
            self.budget = Budget.for_input(size_bytes)
        self.matcher = Matcher(size_bytes if is_record else 0, as_python=as_python)
        self.as_python = as_python

    def complaint(self, node: Node, value: Any) -> str | None:
        """The path and the reason if the value doesn't fit, as in ``.lines[2].price: expected number, got 'x'``."""
        try:
            failure = self.failure(node, value)
        except RecursionError:
            raise LimitExceeded("it nests too deeply") from None
        except OverflowError:
            raise LimitExceeded("a number is too large") from None
        return None if failure is None else f"{''.join(map(step_to, reversed(failure.keys)))}: {failure.reason()}"

    def failure(self, node: Node, value: Any) -> _Failure | None:
        """The failure of the first keyword that the value breaks."""
        checks = (node.checks or _compiled(node))[type(value)]
        self.budget.spend(len(checks) or 1)
        for check in checks:
            if failure := check(self, value):
                return failure
        return None

    def failure_inside(self, value: Any, parts: Iterable[tuple[Any, Node]]) -> _Failure | None:
        """Like `failure`, for some items of an object or array. Each key comes with its schema."""
        self.budget.spend(len(value) // ITEMS_PER_STEP)
        for key, node in parts:
            item = value[key]
            if (node.checks or _compiled(node))[type(item)] and (failure := self.failure(node, item)):
                failure.keys.append(key)
                return failure
        return None

    def fits(self, node: Node, value: Any) -> bool:
        return self.failure(node, value) is None

    def property_schemas(self, node: Node, name: str) -> list[Node]:
        """The subschemas in ``properties`` and ``patternProperties`` that apply to the property ``name``."""
        patterns = node.get("patternProperties", {})
        self.budget.spend(len(patterns))
        found = [schema for pattern, schema in patterns.items() if self.matcher.matches(pattern, name)]
        return [node["properties"][name], *found] if name in node.get("properties", ()) else found


def _compiled(node: Node) -> dict[type, list[_Check]]:
    checks: dict[type, list[_Check]] = {kind: [] for kind in _ANY}
    for keyword, wanted in node.items():
        if keyword == "type":
            allowed = {kind for name in wanted for kind in _CLASSES[name]}
            classes, check = tuple(kind for kind in _ANY if kind not in allowed), _type
        elif keyword in _KEYWORDS:
            classes, check = _KEYWORDS[keyword]
            if keyword in ("allOf", "anyOf", "oneOf") and len(wanted) > MAX_UNINDEXED:
                check = partial(_indexed, check)
        else:
            continue
        for kind in classes:
            checks[kind].append(partial(check, wanted, node))

    node.checks = checks
    return checks


def _index_of(node: Node, parts: list[Node]) -> Branches:
    """A node has only one of ``allOf``, ``anyOf`` and ``oneOf``."""
    if node.branches is None:
        node.branches = Branches([*map(_condition_of, parts)] if "allOf" in node else parts)
    index: Branches = node.branches
    return index


def _condition_of(part: Node) -> Node:
    """A part of ``allOf`` can only refuse the values that fit this schema."""
    while part.keys() == {"allOf"} and len(part["allOf"]) == 1:
        (part,) = part["allOf"]
    return part["if"] if part.keys() == {"if", "then"} else ANYTHING


def _indexed(
    check: Callable[..., _Failure | None], parts: list[Node], node: Node, validation: Validation, value: Any
) -> _Failure | None:
    """Check a wide ``allOf``, ``anyOf`` or ``oneOf`` with only the parts that can matter."""
    index = _index_of(node, parts)
    numbers = index.candidates(value, validation.budget)
    if check is _all_of or index.first_marked is None or not index.has_only_unmarked(numbers):
        return check([parts[number] for number in numbers], node, validation, value)

    failure = check([parts[number] for number in (index.first_marked, *numbers)], node, validation, value)
    if failure and failure.keyword == "enum":  # that names the constants of only one branch
        failure.keyword, failure.wanted = "branches", len(parts)
    return failure


# Each function below checks one keyword. It gets the keyword's value, its node, the validation and the value to check.


def _type(names: list[str], node: Node, validation: Validation, value: Any) -> _Failure | None:
    """It runs only for the classes that the names don't allow outright. 1.0 is an integer too."""
    is_whole = isinstance(value, float) and value.is_integer()
    return None if is_whole and "integer" in names else _Failure("type", names, value)


def _enum(values: dict[Any, Any], node: Node, validation: Validation, value: Any) -> _Failure | None:
    key = value if type(value) is str else identity(value, validation.budget)
    return None if key in values else _Failure("enum", values, value)


def _bound(keyword: str, holds: Callable[[Any, Any], bool]) -> Callable[..., _Failure | None]:
    return lambda bound, node, validation, value: None if holds(value, bound) else _Failure(keyword, bound, value)


def _size(keyword: str, holds: Callable[[Any, Any], bool]) -> Callable[..., _Failure | None]:
    return lambda bound, node, validation, value: None if holds(len(value), bound) else _Failure(keyword, bound, value)


def _multiple_of(factor: float, node: Node, validation: Validation, value: float) -> _Failure | None:
    if validation.as_python:
        is_multiple = (value / factor).is_integer() if isinstance(factor, float) else value % factor == 0
    else:
        (above, below), (factor_above, factor_below) = _decimal_ratio(value), _decimal_ratio(factor)
        dividend, divisor = above * factor_below, below * factor_above
        validation.budget.spend((dividend.bit_length() + divisor.bit_length()) // BITS_PER_STEP)
        is_multiple = dividend % divisor == 0
    return None if is_multiple else _Failure("multipleOf", factor, value)


def _decimal_ratio(number: float) -> tuple[int, int]:
    """JSON's numbers are decimal, so a float stands for its shortest spelling."""
    if isinstance(number, int):
        return number, 1
    return Decimal(number.spelling if isinstance(number, Fraction) else repr(number)).as_integer_ratio()


def _pattern(pattern: str, node: Node, validation: Validation, value: str) -> _Failure | None:
    return None if validation.matcher.matches(pattern, value) else _Failure("pattern", pattern, value)


def _prefix_items(schemas: list[Node], node: Node, validation: Validation, value: list[Any]) -> _Failure | None:
    return validation.failure_inside(value, zip(range(len(value)), schemas, strict=False))


def _items(schema: Node, node: Node, validation: Validation, value: list[Any]) -> _Failure | None:
    return validation.failure_inside(value, zip(range(len(node.get("prefixItems", ())), len(value)), repeat(schema)))


def _unique_items(is_unique: bool, node: Node, validation: Validation, value: list[Any]) -> _Failure | None:
    if not is_unique:
        return None
    validation.budget.spend(len(value) // ITEMS_PER_STEP)
    count = len({identity(item, validation.budget) for item in value})
    return None if count == len(value) else _Failure("uniqueItems", is_unique, value)


def _contains(schema: Node, node: Node, validation: Validation, value: list[Any]) -> _Failure | None:
    count = sum(validation.fits(schema, item) for item in value)
    if count > node.get("maxContains", count):
        return _Failure("maxContains", node["maxContains"], value)
    if count < node.get("minContains", 1):
        return _Failure("minContains", node.get("minContains"), value) if count else _Failure("contains", schema, value)
    return None


def _unevaluated_items(schema: Node, node: Node, validation: Validation, value: list[Any]) -> _Failure | None:
    indexes: Iterable[int] = range(len(value))
    for part in _applied(validation, node, value):
        if "items" in part or (part is not node and "unevaluatedItems" in part):
            return None
        first = len(part.get("prefixItems", ()))
        indexes = [index for index in indexes if index >= first]
        if "contains" in part:
            indexes = [index for index in indexes if not validation.fits(part["contains"], value[index])]
    return validation.failure_inside(value, zip(indexes, repeat(schema)))


def _required(names: list[str], node: Node, validation: Validation, value: dict[str, Any]) -> _Failure | None:
    if len(names) > ITEMS_PER_STEP:
        validation.budget.spend(len(names) // ITEMS_PER_STEP**2)
    for name in names:
        if name not in value:
            return _Failure("required", names, value, name)
    return None


def _dependent_required(
    needs: dict[str, list[str]], node: Node, validation: Validation, value: dict[str, Any]
) -> _Failure | None:
    for name in _present(needs, validation, value):
        if missing := _required(needs[name], node, validation, value):
            return _Failure("dependentRequired", missing.keys[0], name)
    return None


def _dependent_schemas(
    schemas: dict[str, Node], node: Node, validation: Validation, value: dict[str, Any]
) -> _Failure | None:
    return _all_of([schemas[name] for name in _present(schemas, validation, value)], node, validation, value)


def _present(names: dict[str, Any], validation: Validation, value: dict[str, Any]) -> Iterator[str]:
    validation.budget.spend(len(value) // ITEMS_PER_STEP)
    return filter(names.__contains__, value)


def _properties(schemas: dict[str, Node], node: Node, validation: Validation, value: dict[str, Any]) -> _Failure | None:
    return validation.failure_inside(value, [(name, schemas[name]) for name in value if name in schemas])


def _pattern_properties(
    schemas: dict[str, Node], node: Node, validation: Validation, value: dict[str, Any]
) -> _Failure | None:
    only_patterns = Node(patternProperties=schemas)
    parts = [(name, schema) for name in value for schema in validation.property_schemas(only_patterns, name)]
    return validation.failure_inside(value, parts)


def _additional_properties(schema: Node, node: Node, validation: Validation, value: dict[str, Any]) -> _Failure | None:
    return _other_properties(schema, _unnamed_by(node, validation, value), validation, value)


def _unevaluated_properties(schema: Node, node: Node, validation: Validation, value: dict[str, Any]) -> _Failure | None:
    names = list(value)
    for part in _applied(validation, node, value):
        if "additionalProperties" in part or (part is not node and "unevaluatedProperties" in part):
            return None
        names = _unnamed_by(part, validation, names)
    return _other_properties(schema, names, validation, value)


def _unnamed_by(node: Node, validation: Validation, names: Iterable[str]) -> list[str]:
    known = node.get("properties", ())
    others = [name for name in names if name not in known]
    if "patternProperties" in node:
        return [name for name in others if not validation.property_schemas(node, name)]
    return others


def _other_properties(schema: Node, names: list[str], validation: Validation, value: dict[str, Any]) -> _Failure | None:
    failure = validation.failure_inside(value, zip(names, repeat(schema)))
    return _Failure("additionalProperties", schema, value, names[0]) if failure and schema is NOTHING else failure


def _applied(validation: Validation, node: Node, value: list[Any] | dict[str, Any]) -> Iterator[Node]:
    """Yield the node, and each subschema that applies to the same value, for the keywords that begin "unevaluated"."""
    validation.budget.spend(1 + len(value) // ITEMS_PER_STEP)
    yield node

    parts = node.get("allOf") or node.get("anyOf") or node.get("oneOf") or []
    if len(parts) > MAX_UNINDEXED:
        parts = [parts[number] for number in _index_of(node, parts).candidates(value, validation.budget)]
    parts = [part for part in parts if "allOf" in node or validation.fits(part, value)]
    if isinstance(value, dict):
        schemas = node.get("dependentSchemas", {})
        parts += [schemas[name] for name in value if name in schemas]
    if "if" in node:
        keys = ("if", "then") if validation.fits(node["if"], value) else ("else",)
        parts += [node[key] for key in keys if key in node]
    for part in parts:
        yield from _applied(validation, part, value)


def _property_names(schema: Node, node: Node, validation: Validation, value: dict[str, Any]) -> _Failure | None:
    return next(filter(None, map(partial(validation.failure, schema), value)), None)


def _all_of(schemas: list[Node], node: Node, validation: Validation, value: Any) -> _Failure | None:
    for schema in schemas:
        if failure := validation.failure(schema, value):
            return failure
    return None


def _any_of(branches: list[Node], node: Node, validation: Validation, value: Any) -> _Failure | None:
    failures = []
    for branch in branches:
        if (failure := validation.failure(branch, value)) is None:
            return None
        failures.append(failure)
    return _cause(failures, value)


def _one_of(branches: list[Node], node: Node, validation: Validation, value: Any) -> _Failure | None:
    failures = [failure for branch in branches if (failure := validation.failure(branch, value))]
    if len(failures) == len(branches):
        return _cause(failures, value)
    return None if len(failures) == len(branches) - 1 else _Failure("oneOf", branches, value)


def _cause(failures: list[_Failure], value: Any) -> _Failure:
    """Pick the most useful failure of a union: the deepest, among the branches that allow the value's type."""
    if causes := [failure for failure in failures if failure.keys or failure.keyword != "type"]:
        return max(causes, key=lambda failure: len(failure.keys))
    return _Failure("type", {name: None for failure in failures for name in failure.wanted}, value)


def _not(schema: Node, node: Node, validation: Validation, value: Any) -> _Failure | None:
    return _Failure("not", schema, value) if validation.fits(schema, value) else None


def _if(condition: Node, node: Node, validation: Validation, value: Any) -> _Failure | None:
    schema = node.get("then" if validation.fits(condition, value) else "else")
    return None if schema is None else validation.failure(schema, value)


_BOUNDS = {
    "minimum": operator.ge,
    "maximum": operator.le,
    "exclusiveMinimum": operator.gt,
    "exclusiveMaximum": operator.lt,
}
_KEYWORDS: dict[str, tuple[tuple[type, ...], Any]] = {
    **{keyword: (_NUMBERS, _bound(keyword, holds)) for keyword, holds in _BOUNDS.items()},
    **{
        side + noun: ((kind,), _size(side + noun, holds))
        for side, holds in (("min", operator.ge), ("max", operator.le))
        for noun, kind in (("Length", str), ("Items", list), ("Properties", dict))
    },
    "enum": (_ANY, _enum),
    "multipleOf": (_NUMBERS, _multiple_of),
    "pattern": ((str,), _pattern),
    "prefixItems": ((list,), _prefix_items),
    "items": ((list,), _items),
    "uniqueItems": ((list,), _unique_items),
    "contains": ((list,), _contains),
    "unevaluatedItems": ((list,), _unevaluated_items),
    "required": ((dict,), _required),
    "dependentRequired": ((dict,), _dependent_required),
    "dependentSchemas": ((dict,), _dependent_schemas),
    "properties": ((dict,), _properties),
    "patternProperties": ((dict,), _pattern_properties),
    "additionalProperties": ((dict,), _additional_properties),
    "unevaluatedProperties": ((dict,), _unevaluated_properties),
    "propertyNames": ((dict,), _property_names),
    "allOf": (_ANY, _all_of),
    "anyOf": (_ANY, _any_of),
    "oneOf": (_ANY, _one_of),
    "not": (_ANY, _not),
    "if": (_ANY, _if),
}
"""The classes of values that each keyword is about, and its check."""

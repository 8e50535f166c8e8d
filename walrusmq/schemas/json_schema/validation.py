"""Validates values with the ``jsonschema`` library, within a limit on the work.

Each keyword that is evaluated uses up part of a `Budget`. Where the library's implementation of a keyword could take
unbounded time, as for ``pattern`` and ``uniqueItems``, we replace it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextvars import ContextVar
from typing import Any

from jsonschema import Draft202012Validator, ValidationError, validators

from walrusmq.schemas.json_schema.node import NOTHING, Node, identity
from walrusmq.schemas.json_schema.patterns import Matcher
from walrusmq.schemas.json_text import shown, step_to
from walrusmq.schemas.limits import Budget, LimitExceeded

_Errors = Iterator[ValidationError]
_Keyword = Callable[[Any, Any, Any, Node], _Errors]


class Validation:
    """Validates values within one budget. Its methods raise ``LimitExceeded``."""

    def __init__(self, size_bytes: int) -> None:
        self.budget = Budget.for_input(size_bytes)
        self.matcher = Matcher()

    def complaint(self, node: Node, value: Any) -> str | None:
        """The path and the reason if the value doesn't fit, as in ``.lines[2].price: expected number, got 'x'``."""
        token = _current.set(self)
        try:
            first = next(_Validator(node).iter_errors(value), None)
        except RecursionError:
            raise LimitExceeded("it nests too deeply") from None
        except OverflowError:
            raise LimitExceeded("a number is too large") from None
        finally:
            _current.reset(token)
        if first is None:
            return None
        error = _cause(first)
        return f"{''.join(map(step_to, error.absolute_path))}: {_reason(error)}"

    def property_schemas(self, node: Node, name: str) -> list[Node]:
        """The subschemas in ``properties`` and ``patternProperties`` that apply to the property ``name``."""
        patterns = node.get("patternProperties", {})
        self.budget.spend(len(patterns))
        found = [schema for pattern, schema in patterns.items() if self.matcher.matches(pattern, name)]
        return [node["properties"][name], *found] if name in node.get("properties", ()) else found


_current: ContextVar[Validation] = ContextVar("validation")


def _cause(error: ValidationError) -> ValidationError:
    """Pick the most useful error of a failed union: the deepest, among the branches that allow the value's type."""
    while causes := [cause for cause in error.context or () if cause.path or cause.validator != "type"]:
        error = max(causes, key=lambda cause: len(cause.path))
    return error


def _reason(error: ValidationError) -> str:
    keyword = str(error.validator)
    value = shown(error.instance)
    wanted: Any = error.validator_value
    if error.context:
        types: list[Any] = [cause.validator_value for cause in error.context]
        keyword = "type"
        wanted = {name: None for names in types for name in names}

    if keyword == "type":
        return f"expected {' or '.join(wanted)}, got {value}" if wanted else "the schema allows no value here"
    if keyword == "enum":
        listed = ", ".join(map(shown, list(wanted.values())[:8]))
        return f"{value} is not one of {listed}{', ...' if len(wanted) > 8 else ''}"
    if keyword in ("required", "dependentRequired", "additionalProperties", "unevaluatedProperties"):
        return error.message[:200]
    if keyword == "oneOf":
        return f"{value} fits more than one branch of oneOf"
    return f"{value} breaks {keyword}" + ("" if isinstance(wanted, Node) else f": {shown(wanted)}")


def _enum(validator: Any, values: Any, instance: Any, node: Node) -> _Errors:
    if identity(instance, _current.get().budget) not in values:
        yield ValidationError("")


def _unique_items(validator: Any, is_unique: bool, instance: Any, node: Node) -> _Errors:
    if is_unique and isinstance(instance, list):
        budget = _current.get().budget
        if len({identity(item, budget) for item in instance}) < len(instance):
            yield ValidationError("")


def _pattern(validator: Any, pattern: str, instance: Any, node: Node) -> _Errors:
    if isinstance(instance, str) and not _current.get().matcher.matches(pattern, instance):
        yield ValidationError("")


def _required(validator: Any, names: list[str], instance: Any, node: Node) -> _Errors:
    if not isinstance(instance, dict):
        return

    for name in names:
        if name not in instance:
            yield ValidationError("it is required, but missing", path=[name])


def _pattern_properties(validator: Any, patterns: dict[str, Node], instance: Any, node: Node) -> _Errors:
    if not isinstance(instance, dict):
        return

    for name in instance:
        for schema in _current.get().property_schemas(Node(patternProperties=patterns), name):
            yield from validator.descend(instance[name], schema, path=name)


def _additional_properties(validator: Any, schema: Node, instance: Any, node: Node) -> _Errors:
    if not isinstance(instance, dict):
        return

    for name in instance:
        if not _current.get().property_schemas(node, name):
            yield from _other_property(validator, schema, instance, name)


def _unevaluated_properties(validator: Any, schema: Node, instance: Any, node: Node) -> _Errors:
    if not isinstance(instance, dict):
        return
    names = list(instance)
    for part in _applied(validator, node, instance):
        if "additionalProperties" in part or (part is not node and "unevaluatedProperties" in part):
            return
        names = [name for name in names if not _current.get().property_schemas(part, name)]
    for name in names:
        yield from _other_property(validator, schema, instance, name)


def _applied(validator: Any, node: Node, instance: dict[str, Any]) -> Iterator[Node]:
    """Yield the node, and each subschema that applies to the same object, for ``unevaluatedProperties``."""
    _current.get().budget.spend(1 + len(instance) // 4)
    yield node

    def fits(schema: Node) -> bool:
        return next(validator.descend(instance, schema), None) is None

    parts = [*node.get("allOf", ()), *filter(fits, node.get("anyOf", node.get("oneOf", ())))]
    parts += [schema for name, schema in node.get("dependentSchemas", {}).items() if name in instance]
    if "if" in node:
        parts += [node[key] for key in (("if", "then") if fits(node["if"]) else ("else",)) if key in node]
    for part in parts:
        yield from _applied(validator, part, instance)


def _other_property(validator: Any, schema: Node, instance: dict[str, Any], name: str) -> _Errors:
    if schema is NOTHING:
        yield ValidationError("the schema has no such property, and allows no others", path=[name])
    else:
        yield from validator.descend(instance[name], schema, path=name)


def _paid(keyword: _Keyword) -> _Keyword:
    def run(validator: Any, wanted: Any, instance: Any, node: Node) -> _Errors:
        budget = _current.get().budget
        budget.spend(1 + len(instance) // 4 if isinstance(instance, dict | list) else 1)
        if isinstance(wanted, dict | list) and keyword is not _enum:
            budget.spend(len(wanted) // 32)
        for error in keyword(validator, wanted, instance, node) or ():
            budget.spend(1 + len(error.message) // 256)  # The library's messages repeat the whole value.
            yield error

    return run


_KEYWORDS: dict[str, Any] = {
    **Draft202012Validator.VALIDATORS,
    "enum": _enum,
    "uniqueItems": _unique_items,
    "pattern": _pattern,
    "required": _required,
    "patternProperties": _pattern_properties,
    "additionalProperties": _additional_properties,
    "unevaluatedProperties": _unevaluated_properties,
}
_Validator: Any = validators.extend(  # type: ignore[no-untyped-call]
    Draft202012Validator, {name: _paid(keyword) for name, keyword in _KEYWORDS.items()}
)

"""Whether a reader's JSON Schema accepts every value that a writer's does. The rules have Confluent's names.

The *writer* is the schema that the data was written with, and the *reader* is the schema that must accept the data. If
compatibility can't be proved, we report a problem. Like Confluent's registry, we allow two changes that can break some
values:

- A property may become required if it has a ``default``.
- A ``oneOf`` may gain or widen a branch, even if a value could then fit two.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from fractions import Fraction
from itertools import islice
from typing import Any

from walrusmq.schemas.errors import Problem
from walrusmq.schemas.json_schema.node import ANYTHING, NOTHING, Node
from walrusmq.schemas.json_schema.validation import Validation
from walrusmq.schemas.json_text import shown, step_to
from walrusmq.schemas.limits import MAX_PROBLEMS, LimitExceeded

type _Problems = Iterator[Problem]
type _Parts = Sequence[Node]
"""Schemas that a value must all satisfy, as in ``allOf``."""

_ONLY = {kind: Node(type=[kind]) for kind in ("null", "boolean", "integer", "number", "string", "array", "object")}
_SIZES = {"string": "Length", "array": "Items", "object": "Properties"}
# Keywords that we can't analyse, and that therefore must not change. The key is the rule that a change breaks.
_OPAQUE = {
    "CONDITION_CHANGED": ("if", "then", "else"),
    "CONTAINS_CHANGED": ("contains", "minContains", "maxContains"),
    "REFERENCE_CHANGED": ("unresolved",),
}
_CLOSE_IT = (
    "An open object allows any value under a name that it doesn't list. "
    'Set "additionalProperties": false from the first version on, or choose a level that checks the other direction.'
)


class Comparison:
    """Compares two schemas within one budget. The paths of its problems start at the schemas that were compared."""

    def __init__(self, size_bytes: int) -> None:
        self._validation = Validation(size_bytes)
        self._budget = self._validation.budget
        self._compatible: dict[Any, None] = {}
        """The compatible (reader, writers) pairs, oldest first. A pair is assumed to be compatible while it is being
        compared, so that recursive schemas don't recurse forever.
        """
        self._incompatible: dict[Any, list[Problem]] = {}
        self._equal: set[tuple[int, int]] = set()
        self._known_traits: dict[int, set[Any]] = {}

    def all_problems(self, reader: Node, writer: Node, root: str) -> _Problems:
        try:
            yield from _under(root, self._problems([reader], [writer]))
        except RecursionError:
            raise LimitExceeded("the schemas nest too deeply") from None

    def _problems(self, readers: _Parts, writers: _Parts) -> list[Problem]:
        parts = self._flat(writers)
        found = []
        for reader in self._flat(readers):
            found += self._remembered(reader, parts)
        return list(dict.fromkeys(found))[:MAX_PROBLEMS]

    def _flat(self, nodes: _Parts) -> list[Node]:
        """Flatten the nodes' ``allOf`` lists. Duplicates and nodes without constraints are left out."""
        found: dict[int, Node] = {}
        waiting = list(nodes)
        for node in waiting:
            self._budget.spend()
            if id(node) not in found:
                found[id(node)] = node
                waiting += node.get("allOf", ())
        return [node for node in found.values() if node.keys() - {"allOf"}]

    def _remembered(self, reader: Node, writers: _Parts) -> list[Problem]:
        self._budget.spend(len(writers))
        pair = id(reader), frozenset(map(id, writers))
        if pair in self._compatible or pair in self._incompatible:
            return self._incompatible.get(pair, [])
        known = len(self._compatible)
        self._compatible[pair] = None
        found = list(islice(self._compare(reader, writers), MAX_PROBLEMS))
        if found:
            self._incompatible[pair] = found
            while len(self._compatible) > known:  # These proofs may rest on the assumption that has just failed.
                self._compatible.popitem()
        return found

    def _compare(self, reader: Node, writers: _Parts) -> _Problems:
        kinds = _kinds(writers)
        if not kinds or any(self._are_equal(reader, writer) for writer in writers):
            return
        if enums := _values(writers, "enum"):
            yield from self._listed_values(reader, writers, min(enums, key=len).values())
        elif choice := next((writer for writer in writers if _branches(writer)), None):
            yield from self._each_branch(reader, writers, choice)
        elif _branches(reader):
            for kind in kinds:
                yield from self._some_branch(reader, writers, kind)
        else:
            yield from self._plain(reader, writers, kinds)

    def _are_equal(self, first: Any, second: Any) -> bool:
        """Whether two graphs of nodes have the same keywords and values, apart from defaults."""
        seen = set()
        waiting = [(first, second)]
        for count, (one, other) in enumerate(waiting):
            self._budget.spend(count % 8 == 0)
            pair = id(one), id(other)
            if pair in seen or pair in self._equal or one is other:
                continue

            if isinstance(one, Node) and isinstance(other, Node):
                seen.add(pair)
                keys = one.keys() - {"default"}
                if keys != other.keys() - {"default"} or one.get("enum", {}).keys() != other.get("enum", {}).keys():
                    return False
                below = [(one[key], other[key]) for key in one if key not in ("default", "enum")]
            elif isinstance(one, dict) and isinstance(other, dict) and one.keys() == other.keys():
                below = [(one[key], other[key]) for key in one]
            elif isinstance(one, list) and isinstance(other, list) and len(one) == len(other):
                below = list(zip(one, other, strict=True))
            elif isinstance(one, dict | list) or one != other:
                return False
            else:
                continue

            self._budget.spend(len(below) // 64)
            waiting += below

        self._equal |= seen
        return True

    def _listed_values(self, reader: Node, writers: _Parts, values: Iterable[Any]) -> _Problems:
        for value in values:
            complaint = self._validation.complaint(reader, value)
            if complaint and not any(self._validation.complaint(writer, value) for writer in writers):
                reason = f"The writer allows {shown(value)}, and the reader doesn't ({complaint.lstrip(':. ')})."
                yield Problem("ENUM_ARRAY_NARROWED", "", reason, "Keep the value in the reader's schema.")

    def _each_branch(self, reader: Node, writers: _Parts, choice: Node) -> _Problems:
        if "oneOf" in reader and len(reader["oneOf"]) > 1 and len(choice.get("anyOf", ())) > 1:
            reason = "The reader has oneOf where the writer has anyOf, which lets a value fit several branches."
            yield Problem("COMBINED_TYPE_CHANGED", "", reason, "Keep anyOf.")
            return
        others = [writer for writer in writers if writer is not choice]
        for branch in _branches(choice):
            parts = {id(part): part for part in (*others, *self._flat([branch]))}
            yield from self._remembered(reader, list(parts.values()))

    def _some_branch(self, reader: Node, writers: _Parts, kind: str) -> _Problems:
        parts = [*(writer for writer in writers if writer is not _ONLY[kind]), _ONLY[kind]]
        attempts = []
        traits = {trait for writer in writers for trait in self._traits(writer)}
        self._budget.spend(len(_branches(reader)) * (1 + len(traits) // 32))

        for branch in sorted(_branches(reader), key=lambda branch: -len(traits & self._traits(branch))):
            readers = self._flat([branch])
            if kind not in _kinds(readers):
                continue
            attempts.append([problem for part in readers for problem in self._remembered(part, parts)])
            if not attempts[-1]:
                return

        if len(attempts) != 1:
            reason = f"No branch of the reader's {next(iter(reader))} takes every {kind} that the writer allows."
            yield Problem("SUM_TYPE_NARROWED", "", reason, "Keep the branch, and add a new one beside it.")
        yield from min(attempts, key=len, default=())

    def _traits(self, node: Node) -> set[Any]:
        """A node's property names and enum values. They let us try the most similar branch of a union first."""
        if id(node) not in self._known_traits:
            traits = self._known_traits[id(node)] = set()
            for properties in _values(self._flat([node]), "properties"):
                for name, schema in properties.items():
                    listed = [value for values in _values(self._flat([schema]), "enum") for value in values]
                    self._budget.spend(len(listed) // 8)
                    traits |= {name, *((name, value) for value in listed)}
        return self._known_traits[id(node)]

    def _plain(self, reader: Node, writers: _Parts, kinds: list[str]) -> _Problems:
        shared = _kinds([reader, *writers])
        if lost := [kind for kind in kinds if kind not in shared]:
            wanted = " or ".join(reader["type"]) or "nothing"
            reason = f"The writer allows {_spoken(lost)}, and the reader takes {wanted}."
            way_out = "Keep the type, or list both types in the reader's schema."
            yield Problem("TYPE_NARROWED" if shared else "TYPE_CHANGED", "", reason, way_out)

        if "enum" in reader and set(kinds) <= {"null", "boolean"}:
            yield from self._listed_values(reader, writers, (None, False, True))
        elif "enum" in reader:
            reason = "The reader takes only listed values, and the writer allows others."
            yield Problem("ENUM_ARRAY_NARROWED", "", reason, "Remove the reader's enum or const.")

        for kind in filter(_SIZES.__contains__, shared):
            yield from _sizes(reader, writers, _SIZES[kind])
        if "integer" in shared:
            yield from _numbers(reader, writers, is_whole="number" not in shared)
        if "string" in shared and "pattern" in reader and reader["pattern"] not in _values(writers, "pattern"):
            yield _tightened(reader, writers, "pattern", "CHANGED")
        if "array" in shared:
            yield from self._array(reader, writers)
        if "object" in shared:
            yield from self._object(reader, writers)

        if "not" in reader:
            yield from self._negation(reader["not"], writers, kinds)
        for rule, keys in _OPAQUE.items():
            wanted_values = [reader.get(key) for key in keys]
            is_kept = (self._are_equal(wanted_values, [writer.get(key) for key in keys]) for writer in writers)
            if keys[0] in reader and not any(is_kept):
                reason = f"The reader's {'/'.join(keys)} is new or differs from the writer's."
                yield Problem(rule, "", reason, "Keep it as it is, or remove it from the reader's schema.")

    def _negation(self, excluded: Node, writers: _Parts, kinds: list[str]) -> _Problems:
        if not set(kinds) & set(_kinds(self._flat([excluded]))):
            return
        if all(self._problems([other], [excluded]) for other in _values(writers, "not")):
            reason = 'The reader\'s "not" excludes values that the writer allows.'
            yield Problem("NOT_TYPE_EXTENDED", "", reason, "Exclude no more than the writer's schema does.")

    def _array(self, reader: Node, writers: _Parts) -> _Problems:
        if reader.get("uniqueItems") and not any(_values(writers, "uniqueItems")):
            yield _tightened(reader, [], "uniqueItems", "ADDED")

        read = len(reader.get("prefixItems", ()))
        written = max(map(len, _values(writers, "prefixItems")), default=0)
        most = min(_values(writers, "maxItems"), default=float("inf"))
        for index in range(max(read, written) + 1):
            given = [_item(writer, index, "items") for writer in writers]
            if index >= most or any(item is NOTHING for item in given):
                return

            wanted = _item(reader, index, "items" if "items" in reader else "unevaluatedItems")
            found = self._problems([wanted], given)
            step = f"[{index}]" if index < max(read, written) else "[]"
            if found and (read or written) and index >= min(read, written):
                yield self._content_model("ITEM", step, index < read, index < written, [wanted], given)
            else:
                yield from _under(step, found)

    def _object(self, reader: Node, writers: _Parts) -> _Problems:
        read = reader.get("properties", {})
        written = {name: None for properties in _values(writers, "properties") for name in properties}
        for name in {**read, **written}:
            wanted = self._validation.property_schemas(reader, name) or [_others(reader)]
            given = [schema for writer in writers for schema in self._property(writer, name)]
            found = self._problems(wanted, given)
            if found and (name in read) != (name in written):
                yield self._content_model("PROPERTY", step_to(name), name in read, name in written, wanted, given)
            else:
                yield from _under(step_to(name), found)

        yield from self._unlisted_properties(reader, writers)
        yield from self._requirements(reader, writers, written)
        if "propertyNames" in reader:
            names = [_ONLY["string"], *_values(writers, "propertyNames")]
            yield from _under(" (its names)", self._problems([reader["propertyNames"]], names))

    def _property(self, writer: Node, name: str) -> list[Node]:
        return self._validation.property_schemas(writer, name) or [writer.get("additionalProperties", ANYTHING)]

    def _unlisted_properties(self, reader: Node, writers: _Parts) -> _Problems:
        """Compare the properties that neither schema lists. Different patterns are assumed to overlap."""
        patterns = reader.get("patternProperties", {})
        for pattern, wanted in (*patterns.items(), (None, _others(reader))):
            attempts = []
            for writer in writers or [ANYTHING]:
                own = writer.get("patternProperties", {})
                given = [schema for other, schema in own.items() if pattern is not None or other not in patterns]
                given = [own[pattern]] if pattern in own else [*given, writer.get("additionalProperties", ANYTHING)]
                attempts.append([problem for schema in given for problem in self._problems([wanted], [schema])])
            if not all(attempts):
                continue

            if pattern is None:
                yield self._content_model("PROPERTY", ".*", False, False, [wanted], [])
            else:
                reason = f"The reader's patternProperties for {shown(pattern)} refuse values that the writer allows."
                yield Problem("PATTERN_PROPERTIES_NARROWED", ".*", reason, _CLOSE_IT)

    def _requirements(self, reader: Node, writers: _Parts, written: dict[str, None]) -> _Problems:
        present = {name for names in _values(writers, "required") for name in names}
        self._budget.spend((len(present) + len(reader.get("required", ()))) // 8)

        for name in reader.get("required", ()):
            if name in present or _values(self._flat([reader.get("properties", {}).get(name, ANYTHING)]), "default"):
                continue
            is_new = name not in written and any(self._property(writer, name)[0] is NOTHING for writer in writers)
            rule = "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL" if is_new else "REQUIRED_ATTRIBUTE_ADDED"
            reason = "The reader requires the property, and the writer may leave it out."
            yield Problem(rule, step_to(name), reason, 'Take it out of "required", or give it a "default".')

        for name, needed in reader.get("dependentRequired", {}).items():
            self._budget.spend(1 + len(needed) // 8)
            given = {other for table in _values(writers, "dependentRequired") for other in table.get(name, ())}
            if missing := sorted(set(needed) - given - present - {name}):
                reason = f"With this property the reader also requires {shown(missing[0])}, and the writer doesn't."
                rule = "DEPENDENCY_ARRAY_EXTENDED" if given else "DEPENDENCY_ARRAY_ADDED"
                yield Problem(rule, step_to(name), reason, "Remove the dependency.")

        for name, wanted in reader.get("dependentSchemas", {}).items():
            schemas = [table[name] for table in _values(writers, "dependentSchemas") if name in table]
            found = self._problems([wanted], [_ONLY["object"], *schemas])
            if found and not schemas:
                reason = "With this property the reader applies a further schema, and the writer doesn't."
                yield Problem("DEPENDENCY_SCHEMA_ADDED", step_to(name), reason, "Remove the dependency.")
            else:
                yield from found

    def _content_model(
        self, noun: str, step: str, is_read: bool, is_written: bool, wanted: _Parts, given: _Parts
    ) -> Problem:
        """The problem with a property or a tuple's item that at least one side doesn't list."""
        plural, keyword = ("PROPERTIES", "additionalProperties") if noun == "PROPERTY" else ("ITEMS", "additionalItems")
        is_closed = not _kinds(self._flat(wanted))
        partly = "NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL"

        if is_read:
            rule = f"{noun}_ADDED_{partly if self._flat(given) else 'TO_OPEN_CONTENT_MODEL'}"
            reason = (
                f"Only the reader lists this {noun.lower()}, and the writer's {keyword} allow values that it refuses."
            )
            way_out = _CLOSE_IT if noun == "PROPERTY" else "Close the tuple from the first version on."
        elif is_written:
            rule = f"{noun}_REMOVED_{'FROM_CLOSED_CONTENT_MODEL' if is_closed else partly}"
            reason = f"Only the writer lists this {noun.lower()}, and the reader's {keyword} refuse its values."
            way_out = f"Keep the {noun.lower()} in the reader's schema."
        else:
            rule = f"ADDITIONAL_{plural}_{'REMOVED' if is_closed else 'NARROWED'}"
            reason = f"The reader's {keyword} refuse values that the writer allows."
            way_out = f"Keep {keyword} at least as open as in the writer's schema."
        return Problem(rule, step, reason, way_out)


def _under(step: str, problems: list[Problem]) -> list[Problem]:
    return [replace(problem, field=step + problem.field) for problem in problems]


def _values(nodes: _Parts, keyword: str) -> list[Any]:
    return [node[keyword] for node in nodes if keyword in node]


def _branches(node: Node) -> _Parts:
    return node.get("anyOf") or node.get("oneOf") or ()


def _kinds(nodes: _Parts) -> list[str]:
    """The types that all nodes allow. Wherever ``number`` is among them, so is ``integer``."""
    kinds = list(_ONLY)
    for allowed in _values(nodes, "type"):
        kinds = [kind for kind in kinds if kind in allowed or (kind == "integer" and "number" in allowed)]
    return kinds


def _spoken(kinds: list[str]) -> str:
    return " or ".join(kind for kind in kinds if kind != "integer" or "number" not in kinds)


def _others(reader: Node) -> Node:
    """The reader's schema for unlisted properties.

    Treating ``unevaluatedProperties`` like ``additionalProperties`` only makes the reader stricter, so no
    incompatibility is missed.
    """
    found: Node = reader.get("additionalProperties", reader.get("unevaluatedProperties", ANYTHING))
    return found


def _item(node: Node, index: int, rest: str) -> Node:
    first: _Parts = node.get("prefixItems", ())
    return first[index] if index < len(first) else node.get(rest, ANYTHING)


def _tightened(reader: Node, writers: _Parts, keyword: str, change: str) -> Problem:
    before = _values(writers, keyword)
    rule = f"{re.sub('(?=[A-Z])', '_', keyword).upper()}_{change if before else 'ADDED'}"
    written = shown(before[0]) if before else "none"
    reason = f"The reader's {keyword} is {shown(reader[keyword])}, and the writer has {written}."
    return Problem(rule, "", reason, f"Keep the writer's {keyword}, or remove the reader's.")


def _sizes(reader: Node, writers: _Parts, noun: str) -> _Problems:
    most = f"max{noun}"
    least = f"min{noun}"
    if most in reader and not any(limit <= reader[most] for limit in _values(writers, most)):
        yield _tightened(reader, writers, most, "DECREASED")
    if reader.get(least, 0) > max(_values(writers, least), default=0):
        yield _tightened(reader, writers, least, "INCREASED")


def _numbers(reader: Node, writers: _Parts, *, is_whole: bool) -> _Problems:
    for sign, inclusive, exclusive, change in (
        (1, "maximum", "exclusiveMaximum", "DECREASED"),
        (-1, "minimum", "exclusiveMinimum", "INCREASED"),
    ):
        bounds = [(sign * bound, key == inclusive) for key in (inclusive, exclusive) for bound in _values(writers, key)]
        for key in (inclusive, exclusive):
            if key in reader and not any(bound <= (sign * reader[key], key == inclusive) for bound in bounds):
                yield _tightened(reader, writers, key, change)

    if "multipleOf" in reader:
        steps = list(_values(writers, "multipleOf"))
        if is_whole:
            steps.append(1)
        if all(Fraction(str(step)) % Fraction(str(reader["multipleOf"])) for step in steps):
            yield _tightened(reader, writers, "multipleOf", "CHANGED")

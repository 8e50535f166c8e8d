"""A schema's *content*: its text, references, metadata and rules. The registry gives each distinct content an id."""

import hashlib
import json
from collections.abc import Iterator
from typing import Any, NamedTuple

from walrusmq.broker.registry.errors import Code, Refused

type Json = dict[str, Any]

MAX_NUMBER = 2**31 - 1
"""The highest id or version. Records have four bytes for an id."""
LATEST = -1
MAX_REFERENCES = 1000
"""How many other schemas one schema may refer to, directly or indirectly."""

_RULE_LISTS = ("migrationRules", "domainRules", "encodingRules")
_RULE_FIELDS = ("name", "doc", "kind", "mode", "type", "tags", "params", "expr", "onSuccess", "onFailure")


class Reference(NamedTuple):
    """A reference to another schema. ``name`` is the name by which the referring schema's text imports it."""

    name: str
    subject: str
    version: int


class Content(NamedTuple):
    """Equal contents share an id within a context. ``metadata`` and ``rules`` are JSON, or empty if there are none."""

    schema_type: str
    text: str
    references: tuple[Reference, ...] = ()
    metadata: str = ""
    rules: str = ""

    @classmethod
    def of(cls, fields: Json) -> Content:
        """Build the content from the JSON of a request or of a stored record. Raises Refused."""
        schema_type = fields.get("schemaType") or "AVRO"
        text = fields.get("schema") or ""
        if not isinstance(schema_type, str) or not isinstance(text, str):
            raise Refused(Code.INVALID_SCHEMA, "Invalid schema: schema and schemaType must be strings.")
        if not (fields.get("references") or "metadata" in fields or "ruleSet" in fields):
            return cls(schema_type, text)
        metadata = checked_metadata(fields.get("metadata"))
        rules = checked_rules(fields.get("ruleSet"))
        return cls(
            schema_type, text, _references(fields.get("references") or []), pack_json(metadata), pack_json(rules)
        )

    def fields(self) -> Json:
        """The reverse of `of`."""
        optional = {
            "references": [reference._asdict() for reference in self.references],
            "metadata": unpack_json(self.metadata),
            "ruleSet": unpack_json(self.rules),
        }
        present = {name: value for name, value in optional.items() if value}
        return {"schemaType": self.schema_type, **present, "schema": self.text}

    @property
    def properties(self) -> dict[str, str]:
        """The ``properties`` in the schema's metadata."""
        return dict(unpack_json(self.metadata).get("properties", {}))

    @property
    def size(self) -> int:
        """About how many bytes it takes."""
        names = sum(len(reference.name) + len(reference.subject) for reference in self.references)
        return len(self.text) + len(self.metadata) + len(self.rules) + names

    def guid(self) -> str:
        """Compute the schema's GUID: the MD5 digest of its text, references, metadata and rules."""
        digest = hashlib.md5(self.text.encode(), usedforsecurity=False)
        for name, subject, version in self.references:
            digest.update(name.encode() + subject.encode() + version.to_bytes(4, "big", signed=True))
        if self.metadata or self.rules:
            digest.update(self._annotations().encode())
        text = digest.hexdigest()  # formatted by hand: `uuid` would be slower than the digest itself
        return f"{text[:8]}-{text[8:12]}-{text[12:16]}-{text[16:20]}-{text[20:]}"

    def _annotations(self) -> str:
        metadata = unpack_json(self.metadata)
        rules = unpack_json(self.rules)
        parts = [metadata.get(name) for name in ("tags", "properties", "sensitive")]
        for rule in (rule for name in _RULE_LISTS for rule in rules.get(name, ())):
            parts += [*map(rule.get, _RULE_FIELDS), "\1" if rule.get("disabled") else "\0"]
        return "".join(_strings(parts))


def pack_json(value: Json) -> str:
    """Encode JSON canonically, so that equal values give equal strings. An empty value gives the empty string."""
    return json.dumps(value, sort_keys=True, separators=(",", ":")) if value else ""


def unpack_json(text: str) -> Json:
    """The reverse of `pack_json`."""
    return dict(json.loads(text)) if text else {}


def checked_metadata(given: Any) -> Json:
    """Metadata without its empty parts. Raises Refused."""
    if given is None:
        return {}

    if isinstance(given, dict):
        tags = given.get("tags") or {}
        properties = _texts_by_name(given.get("properties") or {})
        sensitive = given.get("sensitive") or []
        if isinstance(tags, dict) and properties is not None and all(map(_is_texts, [sensitive, *tags.values()])):
            tags = {path: sorted(set(names)) for path, names in tags.items()}
            parts = {"tags": tags, "properties": properties, "sensitive": sorted(set(sensitive))}
            return {name: part for name, part in parts.items() if part}

    why = "metadata has tags (lists of strings by path), properties (strings by name) and sensitive (a list of names)"
    raise Refused(Code.INVALID_SCHEMA, f"Invalid schema: {why}.")


def checked_rules(given: Any) -> Json:
    """A rule set without its empty parts. Clients run the rules, and the registry only keeps them. Raises Refused."""
    if given is None:
        return {}
    if not isinstance(given, dict) or not all(isinstance(given.get(name) or [], list) for name in _RULE_LISTS):
        raise Refused(Code.INVALID_RULES, f"A rule set has the lists {', '.join(_RULE_LISTS)}.")

    rules: Json = {name: [_rule(rule) for rule in given[name]] for name in _RULE_LISTS if given.get(name)}
    if any(len({rule["name"] for rule in listed}) < len(listed) for listed in rules.values()):
        raise Refused(Code.INVALID_RULES, "Two rules have the same name.")

    if rules and isinstance(given.get("enableAt"), str):
        rules["enableAt"] = given["enableAt"]
    return rules


def merged_metadata(*layers: Json) -> Json:
    """Merge several sets of metadata. For each tag and property, the last layer that has it wins."""
    return checked_metadata(
        {
            "tags": {path: tags for layer in layers for path, tags in layer.get("tags", {}).items()},
            "properties": {name: text for layer in layers for name, text in layer.get("properties", {}).items()},
            "sensitive": [name for layer in layers for name in layer.get("sensitive", ())],
        }
    )


def merged_rules(*layers: Json) -> Json:
    """Merge several rule sets. Of rules with the same name, the one in the last layer wins."""
    merged = {name: value for layer in layers for name, value in layer.items()}
    for name in merged.keys() & _RULE_LISTS:
        merged[name] = list({rule["name"]: rule for layer in layers for rule in layer.get(name, ())}.values())
    return merged


def is_number(value: Any, lowest: int = 1) -> bool:
    """Whether a JSON value is a valid schema id or version number."""
    return type(value) is int and lowest <= value <= MAX_NUMBER


def _references(given: Any) -> tuple[Reference, ...]:
    if isinstance(given, list) and len(given) <= MAX_REFERENCES and all(isinstance(item, dict) for item in given):
        found = tuple(Reference(*map(item.get, Reference._fields)) for item in given)
        if all(_is_texts([name, subject]) and is_number(version, LATEST) for name, subject, version in found):
            return found
    why = f"references is a list of at most {MAX_REFERENCES} objects, each with a name, a subject and a version number"
    raise Refused(Code.INVALID_SCHEMA, f"Invalid schema: {why}.")


def _rule(given: Any) -> Json:
    if isinstance(given, dict) and given.get("name"):
        rule = {name: given[name] for name in _RULE_FIELDS if given.get(name) not in (None, [], {})}
        tags = rule.pop("tags", [])
        params = _texts_by_name(rule.pop("params", {}))
        if _is_texts(tags) and params is not None and _is_texts(list(rule.values())):
            rule |= {name: part for name, part in (("tags", sorted(set(tags))), ("params", params)) if part}
            return {**rule, "disabled": given.get("disabled") is True}
    raise Refused(Code.INVALID_RULES, "A rule needs a name. Its fields are strings, except tags, params and disabled.")


def _is_texts(value: Any) -> bool:
    return isinstance(value, list) and all(isinstance(item, str) for item in value)


def _texts_by_name(value: Any) -> dict[str, str] | None:
    """Convert the values of a flat JSON object to strings. Returns None for anything but such an object."""
    if not isinstance(value, dict) or any(isinstance(item, dict | list) for item in value.values()):
        return None
    return {name: item if isinstance(item, str) else json.dumps(item) for name, item in value.items()}


def _strings(value: Any) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif value is not None:
        items = value.items() if isinstance(value, dict) else value
        for item in items:
            yield from _strings(item)

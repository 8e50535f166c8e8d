"""Translates JSON Schema of any draft into nodes, and resolves each ``$ref``.

A ``$ref`` leads into its own document, into one of the references, or to a draft's meta-schema. Nothing is fetched.
"""

from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import cache
from typing import Any
from urllib.parse import unquote, urljoin

from jsonschema_specifications import REGISTRY  # type: ignore[import-untyped]

from walrusmq.schemas.errors import InvalidSchema
from walrusmq.schemas.json_schema import patterns
from walrusmq.schemas.json_schema.node import ANYTHING, NOTHING, Node, identity
from walrusmq.schemas.json_schema.validation import Validation
from walrusmq.schemas.json_text import shown
from walrusmq.schemas.limits import Budget, LimitExceeded

MAX_ADDRESS_CHARACTERS = 2000
"""The longest allowed ``$id`` or ``$ref``."""
DEFAULT_DRAFT = 7
"""For a schema without a known ``$schema``, as in Confluent's registry."""

_META_SCHEMAS = {
    4: "http://json-schema.org/draft-04/schema",
    6: "http://json-schema.org/draft-06/schema",
    7: "http://json-schema.org/draft-07/schema",
    2019: "https://json-schema.org/draft/2019-09/schema",
    2020: "https://json-schema.org/draft/2020-12/schema",
}
_DRAFTS = {address.partition(":")[2]: draft for draft, address in _META_SCHEMAS.items()}
_STANDARD_HOSTS = ("//json-schema.org/", "//www.json-schema.org/")
_PLAIN = (
    *("maximum", "minimum", "exclusiveMaximum", "exclusiveMinimum", "multipleOf", "maxLength", "minLength", "pattern"),
    *("maxItems", "minItems", "uniqueItems", "maxProperties", "minProperties", "required", "default"),
)
# The draft that introduced each other keyword. The tables are grouped by the kind of value that a keyword has.
_NEWER_PLAIN = {"maxContains": 2019, "minContains": 2019, "dependentRequired": 2019}
_ONE_SCHEMA = {"not": 4, "additionalProperties": 4, "contains": 6, "propertyNames": 6, "if": 7, "then": 7, "else": 7}
_ONE_SCHEMA |= {"unevaluatedItems": 2019, "unevaluatedProperties": 2019}
_NAMED_SCHEMAS = {"properties": 4, "patternProperties": 4, "dependentSchemas": 2019}
_REFERENCES = {"$ref": 4, "$recursiveRef": 2019, "$dynamicRef": 2020}
_ANNOTATIONS = ("title", "description", "examples", "$comment", "deprecated", "readOnly", "writeOnly", "format")


@dataclass(frozen=True, slots=True, eq=False)
class Document:
    """One schema's JSON, and the documents that it may name."""

    content: Any
    references: Mapping[str, Document] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class _Place:
    """A subschema's context: its document, its base URI, and its draft."""

    document: Document
    base: str
    draft: int


def link(document: Document, size_bytes: int, *, is_strict: bool) -> Node:
    """Translate a document into a `Node`.

    Raises ``InvalidSchema``. Unless ``is_strict``, an unresolvable ``$ref`` is accepted, and allows any value.
    """
    validation = Validation(size_bytes)
    try:
        _check(validation, document.content, _draft_of(document.content, DEFAULT_DRAFT), "schema")
        return _Linker(validation, is_strict=is_strict).link(document)
    except LimitExceeded as error:
        raise InvalidSchema(f"The schema is too complex: {error}.") from None


def check_dialect(content: Any) -> None:
    """Raise ``InvalidSchema`` if a schema names a meta-schema of its own, whose vocabularies may have other rules."""
    address = content.get("$schema") if isinstance(content, dict) else None
    if isinstance(address, str) and ":" in address and not address.partition(":")[2].startswith(_STANDARD_HOSTS):
        raise InvalidSchema(
            f"The $schema {shown(address)} is no standard draft, so its vocabularies can't be followed. "
            f'Name the draft that it is based on, such as "{_META_SCHEMAS[2020]}".'
        )


@cache
def _meta_schema(draft: int) -> Node:
    """A draft's meta-schema, relaxed to allow harmless flaws such as duplicates in lists or malformed annotations."""
    linker = _Linker(None, is_strict=True)
    root = linker.link(Document(REGISTRY.contents(_META_SCHEMAS[draft])))
    for node in linker.nodes.values():
        node.pop("uniqueItems", None)
        if "allOf" not in node.get("items", ()):  # Lists of names or values may be empty, unlike those of subschemas.
            node.pop("minItems", None)
        for keyword in _ANNOTATIONS:
            node.get("properties", {}).pop(keyword, None)
    return root


def _check(validation: Validation, content: Any, draft: int, where: str) -> None:
    if not isinstance(content, bool) and (complaint := validation.complaint(_meta_schema(draft), content)):
        name = {2019: "2019-09", 2020: "2020-12"}.get(draft, draft)
        raise InvalidSchema(f"This is no JSON Schema of draft {name}. {where}{complaint}.")


def _draft_of(content: Any, otherwise: int) -> int:
    address = content.get("$schema") if isinstance(content, dict) else None
    return _DRAFTS.get(address.partition(":")[2].rstrip("#"), otherwise) if isinstance(address, str) else otherwise


def _joined(base: str, address: str) -> str:
    if len(base) + len(address) > MAX_ADDRESS_CHARACTERS:
        raise InvalidSchema(f"The address {shown(address)} is longer than {MAX_ADDRESS_CHARACTERS} characters.")
    try:
        return urljoin(base, address).removeprefix("./")
    except ValueError:
        raise InvalidSchema(f"{shown(address)} is no valid address.") from None


class _Linker:
    """Links one schema. Its input has been validated against a meta-schema, so each keyword has the right type."""

    def __init__(self, validation: Validation | None, *, is_strict: bool) -> None:
        self._validation = validation
        """Validates subschemas. It is None while a meta-schema itself is being linked."""
        self._is_strict = is_strict
        self._budget = Budget()

        self.nodes: dict[int, Node] = {}
        """The translated nodes, by the ``id()`` of their JSON objects."""
        self._loaded: set[Document] = set()
        self._targets: dict[tuple[Document, str], tuple[Any, _Place]] = {}
        """The target of each address in a document: its root, a subschema with an ``$id``, or an anchor."""
        self._anywhere: dict[str, _Place] = {}
        """The same addresses across all documents. The first one wins."""

        self._waiting: deque[tuple[Node, str, str, tuple[_Place, ...]]] = deque()
        """References that are not yet resolved, with the places from which to look for their targets."""
        self._dynamic: dict[int, list[tuple[str, Node]]] = {}
        """The dynamic references of some nodes: the anchor, and the target if no outer resource has that anchor."""
        self._anchors: dict[tuple[Document, str], dict[str, Node]] = {}
        """The dynamic anchors of each resource, by its base address. ``$recursiveAnchor`` has the empty name."""
        self._anchors_around: dict[int, dict[str, Node]] = {}
        """Those of each node's resource."""

    def link(self, document: Document) -> Node:
        root = self._node(document.content, self._load(document, ""))
        while self._waiting:
            self._resolve(*self._waiting.popleft())
        self._refuse_cycles()
        if self._dynamic:
            root = self._in_scopes(root)
            self._refuse_cycles()
        return root

    def _refuse_cycles(self) -> None:
        heights: dict[int, int | None] = {}
        for node in self.nodes.values():
            self._height(node, heights, 0)

    def _load(self, document: Document, name: str) -> _Place:
        place = _Place(document, name, _draft_of(document.content, DEFAULT_DRAFT))
        self._name(name, document.content, place)
        self._loaded.add(document)
        self._node(document.content, place)
        place = self._inside(document.content, place)

        waiting = [(place, document)]
        for outer, referrer in waiting:
            for address, referenced in referrer.references.items():
                self._budget.spend()
                address = _joined(outer.base, address.partition("#")[0])
                inner = _Place(referenced, address, _draft_of(referenced.content, DEFAULT_DRAFT))
                self._targets.setdefault((referrer, address), (referenced.content, inner))
                if referenced not in self._loaded:
                    self._loaded.add(referenced)
                    self._name(address, referenced.content, inner)
                    self._node(referenced.content, inner)
                    waiting.append((self._inside(referenced.content, inner), referenced))
        return place

    def _name(self, address: str, content: Any, place: _Place) -> None:
        """Register ``content`` as an address's target.

        ``place`` is the context of the enclosing schema, before any ``$id`` in ``content`` is applied.
        """
        self._targets.setdefault((place.document, address), (content, place))
        self._anywhere.setdefault(address, place)

    def _inside(self, content: Any, place: _Place) -> _Place:
        own_id = content.get("$id" if place.draft > 4 else "id") if isinstance(content, dict) else None
        if not isinstance(own_id, str) or own_id.startswith("#"):
            return place
        return replace(place, base=_joined(place.base, own_id.partition("#")[0]))

    def _node(self, content: Any, outer: _Place) -> Node:
        if isinstance(content, bool):
            return ANYTHING if content else NOTHING
        if id(content) in self.nodes:
            return self.nodes[id(content)]

        self._budget.spend(10)
        node = self.nodes[id(content)] = Node()
        place = self._inside(content, outer)
        self._name_subschema(content, outer, place)
        self._name_dynamic_anchor(content, node, outer, place)
        for key in ("definitions", "$defs") if place.draft >= 2019 else ("definitions",):
            for definition in content.get(key, {}).values():
                self._node(definition, place)

        if "$ref" not in content or place.draft >= 2019:  # Older drafts ignore the keywords next to a $ref.
            self._translate(content, node, place)
        elif "default" in content:
            node["default"] = content["default"]

        for keyword, since in _REFERENCES.items():
            if place.draft >= since and keyword in content:
                if not isinstance(content[keyword], str):
                    raise InvalidSchema(f"A {keyword} must be a string, not {shown(content[keyword])}.")
                node.setdefault("allOf", [])
                # Older drafts ignore an $id next to a $ref too. At the top, that is the document's own address.
                bases = (outer, place) if place.draft < 2019 and content is not place.document.content else (place,)
                self._waiting.append((node, keyword, content[keyword], bases))

        _simplify(node)
        return node

    def _name_subschema(self, content: dict[str, Any], outer: _Place, place: _Place) -> None:
        if place is not outer:
            self._name(place.base, content, outer)
        old_anchor = content.get("$id" if place.draft > 4 else "id", "").partition("#")[2]
        for anchor in (old_anchor, content.get("$anchor"), content.get("$dynamicAnchor")):
            if anchor and isinstance(anchor, str):
                self._name(f"{place.base}#{anchor}", content, outer)

    def _name_dynamic_anchor(self, content: dict[str, Any], node: Node, outer: _Place, place: _Place) -> None:
        anchors = self._anchors_around[id(node)] = self._anchors.setdefault((place.document, place.base), {})
        is_resource = place is not outer or content is place.document.content
        if place.draft == 2019 and content.get("$recursiveAnchor") is True and is_resource:
            anchors.setdefault("", node)
        if place.draft >= 2020 and isinstance(name := content.get("$dynamicAnchor"), str):
            anchors.setdefault(name, node)

    def _translate(self, content: dict[str, Any], node: Node, place: _Place) -> None:
        def has(keywords: dict[str, int]) -> list[str]:
            return [key for key in content if key in keywords and place.draft >= keywords[key]]

        if "type" in content:
            node["type"] = [content["type"]] if isinstance(content["type"], str) else content["type"]
        if isinstance(content.get("format"), str):
            node.format = content["format"]
        node.update({key: content[key] for key in (*_PLAIN, *has(_NEWER_PLAIN)) if key in content})

        for key in has(_NAMED_SCHEMAS):
            node[key] = {name: self._node(schema, place) for name, schema in content[key].items()}
        for key in has(_ONE_SCHEMA):
            node[key] = self._node(content[key], place)

        parts = [self._node(schema, place) for schema in content.get("allOf", ())]
        for key in has({"anyOf": 4, "oneOf": 4}):
            parts.append(Node({key: [self._node(schema, place) for schema in content[key]]}))
        if "enum" in content:
            node["enum"] = self._enum(content["enum"])
        if has({"const": 6}):
            parts.append(Node(enum=self._enum([content["const"]])))
        if parts:
            node["allOf"] = parts

        self._translate_items(content, node, place)
        self._translate_older_keywords(content, node, place)
        for pattern in (*node.get("patternProperties", ()), *([node["pattern"]] if "pattern" in node else ())):
            self._check_pattern(pattern)

    def _enum(self, values: list[Any]) -> dict[Any, Any]:
        return {identity(value, self._budget): value for value in values}

    def _translate_items(self, content: dict[str, Any], node: Node, place: _Place) -> None:
        first = "prefixItems"
        rest = "items"
        if place.draft < 2020:
            first, rest = ("items", "additionalItems") if isinstance(content.get("items"), list) else ("", "items")
        if first and first in content:
            node["prefixItems"] = [self._node(schema, place) for schema in content[first]]
        if rest in content:
            node["items"] = self._node(content[rest], place)

    def _translate_older_keywords(self, content: dict[str, Any], node: Node, place: _Place) -> None:
        for bound, exclusive in (("maximum", "exclusiveMaximum"), ("minimum", "exclusiveMinimum")):
            if place.draft == 4 and node.pop(exclusive, False):
                node[exclusive] = node.pop(bound)
        dependencies = content.get("dependencies", {}) if place.draft < 2019 else {}
        for name, needed in dependencies.items():
            if isinstance(needed, list):
                node.setdefault("dependentRequired", {})[name] = needed
            else:
                node.setdefault("dependentSchemas", {})[name] = self._node(needed, place)

    def _check_pattern(self, pattern: str) -> None:
        try:
            if self._validation is not None:
                self._budget.spend(20 + 5 * patterns.size_of(pattern))
                patterns.compiled(pattern, as_python=False)
        except ValueError as error:
            raise InvalidSchema(f"The pattern {shown(pattern)} can't be used: {error}.") from None

    def _resolve(self, node: Node, keyword: str, address: str, bases: tuple[_Place, ...]) -> None:
        self._budget.spend(10)
        found = next(filter(None, (self._find(address, place) for place in bases)), None)
        if found is None and not self._is_strict:
            node["allOf"].insert(0, Node(unresolved=address))
            return
        if found is None:
            raise InvalidSchema(
                f"The {keyword} {shown(address)} leads nowhere. Nothing is ever fetched: "
                "define it in this schema, or register it and list it under that name in the references."
            )

        content, place = found
        # A target under an unknown keyword hasn't been checked against the meta-schema yet.
        if id(content) not in self.nodes and self._validation is not None:
            _check(self._validation, content, place.draft, shown(address))
        target = self._node(content, place)

        anchor = address.partition("#")[2]
        if keyword != "$ref" and self._anchors_around.get(id(target), {}).get(anchor) is target:
            self._dynamic.setdefault(id(node), []).append((anchor, target))
        else:
            node["allOf"].insert(0, target)

    def _in_scopes(self, root: Node) -> Node:
        """Resolve the dynamic references, and replace ``nodes``.

        Their targets depend on the resources that lead to them. So a node is copied for each *scope* in which it can be
        reached: the outermost target of each anchor.
        """
        used = {anchor for references in self._dynamic.values() for anchor, _ in references}
        copies: dict[object, Node] = {}
        pending: list[tuple[Node, Node, dict[str, Node]]] = []

        def copy_of(node: Node, scope: dict[str, Node]) -> Node:
            if node is ANYTHING or node is NOTHING:
                return node
            anchors = self._anchors_around.get(id(node), {})
            self._budget.spend(2 + len(scope) + len(anchors))
            scope = {name: target for name, target in anchors.items() if name in used} | scope

            key = id(node), frozenset((name, id(target)) for name, target in scope.items())
            if key not in copies:
                copies[key] = Node(node)
                copies[key].format = node.format
                pending.append((node, copies[key], scope))
            return copies[key]

        root = copy_of(root, {})
        for node, copy, scope in pending:
            for key in node.keys() & {*_ONE_SCHEMA, "items"}:
                copy[key] = copy_of(node[key], scope)
            for key in node.keys() & {"allOf", "anyOf", "oneOf", "prefixItems"}:
                copy[key] = [copy_of(part, scope) for part in node[key]]
            for key in node.keys() & _NAMED_SCHEMAS:
                copy[key] = {name: copy_of(part, scope) for name, part in node[key].items()}
            for anchor, target in self._dynamic.get(id(node), ()):
                copy["allOf"].insert(0, copy_of(scope.get(anchor, target), scope))

        self.nodes = dict(enumerate(copies.values()))
        return root

    def _find(self, address: str, place: _Place) -> tuple[Any, _Place] | None:
        location, _, fragment = address.partition("#")
        location = _joined(place.base, location)
        found = self._targets.get((place.document, location))
        if found is None and location not in self._anywhere and location in REGISTRY:
            if "draft-03" in location:
                return None
            self._load(Document(REGISTRY.contents(location)), location)
        if found is None and location in self._anywhere:
            found = self._targets[self._anywhere[location].document, location]
        if found is None or not fragment:
            return found
        if fragment.startswith("/"):
            return self._follow(unquote(fragment), *found)
        place = self._inside(*found)
        return self._targets.get((place.document, f"{place.base}#{fragment}"))

    def _follow(self, pointer: str, content: Any, place: _Place) -> tuple[Any, _Place] | None:
        for step in pointer.split("/")[1:]:
            self._budget.spend()
            place = self._inside(content, place)
            key = step.replace("~1", "/").replace("~0", "~")
            if isinstance(content, dict) and key in content:
                content = content[key]
            elif isinstance(content, list) and key.isdecimal() and len(key) < 10 and int(key) < len(content):
                content = content[int(key)]
            else:
                return None
        return content, place

    def _height(self, node: Node, heights: dict[int, int | None], depth: int) -> int:
        """How deeply subschemas nest for the same value. Raises for a cycle, on which validation would never end."""
        self._budget.spend(depth=depth)
        if id(node) not in heights:
            heights[id(node)] = None
            heights[id(node)] = 1 + max([self._height(part, heights, depth + 1) for part in node.in_place()], default=0)
        height = heights[id(node)]
        if height is None:
            raise InvalidSchema("A $ref leads back to itself without passing through a property or an item.")
        self._budget.spend(depth=height)
        return height


def _simplify(node: Node) -> None:
    """Replace ``unevaluatedProperties`` and ``unevaluatedItems`` with simpler keywords where that is equivalent."""
    if node.keys() & {"allOf", "if", "dependentSchemas", "contains"}:
        return
    for newer, older in (("unevaluatedProperties", "additionalProperties"), ("unevaluatedItems", "items")):
        if newer in node:
            node.setdefault(older, node.pop(newer))

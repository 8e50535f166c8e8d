"""Leaves out the fields of objects that are None, where the schema allows no null. That is how JSON says "optional"."""

from typing import Any

from walrusmq.schemas.json_schema.node import Node
from walrusmq.schemas.json_schema.validation import Validation
from walrusmq.schemas.objects import Fields


def drop_refused_nulls(value: Any, nodes: list[Node], validation: Validation) -> None:
    """Change a value that has been taken apart. ``nodes`` may apply to it. Raises ``LimitExceeded``."""
    if not isinstance(value, dict | list):
        return
    nodes = _with_parts(nodes, validation)
    for key, item in list(value.items() if isinstance(value, dict) else enumerate(value)):
        if isinstance(item, dict | list):
            drop_refused_nulls(item, _schemas_at(nodes, key, validation), validation)
        elif item is None and isinstance(value, Fields) and key not in value.with_other_defaults:
            schemas = _schemas_at(nodes, key, validation)
            if schemas and all(validation.complaint(schema, None) for schema in schemas):
                del value[str(key)]


def _with_parts(nodes: list[Node], validation: Validation) -> list[Node]:
    found: dict[int, Node] = {}
    pending = list(nodes)
    while pending:
        validation.budget.spend()
        if id(node := pending.pop()) not in found:
            found[id(node)] = node
            pending += [part for part in node.in_place() if part is not node.get("not") and part is not node.get("if")]
    return list(found.values())


def _schemas_at(nodes: list[Node], key: Any, validation: Validation) -> list[Node]:
    found = []
    for node in nodes:
        if isinstance(key, str):
            own = validation.property_schemas(node, key)
            other = node.get("additionalProperties")
        else:
            own = node.get("prefixItems", [])[key : key + 1]
            other = node.get("items")
        found += own or ([] if other is None else [other])
    return found

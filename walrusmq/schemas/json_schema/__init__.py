"""JSON Schema, from draft 4 to 2020-12. The ``jsonschema`` library has the meta-schemas, and validates.

- ``schema`` is the format's class.
- ``node`` is a subschema in the one dialect that the other modules know.
- ``linker`` translates every draft into that dialect, and resolves ``$ref`` without fetching anything.
- ``validation`` runs the library's validator within a budget.
- ``patterns`` compiles and runs regular expressions within limits.
- ``compatibility`` says why one schema doesn't accept all that another does.
"""

from walrusmq.schemas.json_schema.schema import JsonSchema

__all__ = ["JsonSchema"]

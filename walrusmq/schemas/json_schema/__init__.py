"""JSON Schema, from draft 4 to 2020-12. The ``jsonschema-specifications`` library has the meta-schemas.

- ``schema`` is the format's class.
- ``node`` represents a subschema in a normalized dialect, which validation and comparison work on.
- ``linker`` translates every draft into that dialect, and resolves ``$ref`` without fetching anything.
- ``validation`` compiles the nodes into checks, and runs them within a budget.
- ``branches`` finds the branches of a wide union that a value can fit.
- ``nulls`` leaves out the fields of objects that are None, where the schema allows no null.
- ``patterns`` compiles and runs regular expressions within limits. ``ecmascript`` gives them their meaning.
- ``compatibility`` says why one schema rejects some values that another schema accepts.
"""

from walrusmq.schemas.json_schema.schema import JsonSchema

__all__ = ["JsonSchema"]

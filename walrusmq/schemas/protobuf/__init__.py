"""Protobuf schemas, on the descriptors of the ``protobuf`` library.

- ``parser`` turns ``.proto`` text into a descriptor.
- ``linker`` resolves a descriptor's imports, type names and options, and has the library validate it.
- ``positions`` is how a record names its message, and which maps may be printed in their short form.
- ``printer`` turns a descriptor into its canonical text.
- ``compatibility`` compares two schemas.
- ``python_values`` converts between messages and the fields of dataclasses and pydantic models.
- ``schema`` is ``ProtobufSchema``, which also encodes and decodes records.
"""

from walrusmq.schemas.protobuf.schema import ProtobufSchema

__all__ = ["ProtobufSchema"]

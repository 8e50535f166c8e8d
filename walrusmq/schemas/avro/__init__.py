"""Avro. The ``avro`` library says which primitives read which, and reads and writes the binary primitives.

The walks over records, collections and unions are ours, since they must be bounded and must name the field.

- ``schema`` is the format's class.
- ``model`` has the types that a schema consists of.
- ``parser`` checks a schema's text and builds its types.
- ``printer`` prints them as Java does.
- ``compatibility`` says why one type can't read another's data.
- ``encoder`` and ``decoder`` turn values into bytes and back.
- ``logical`` converts dates, times, decimals and UUIDs.
"""

from walrusmq.schemas.avro.schema import AvroSchema

__all__ = ["AvroSchema"]

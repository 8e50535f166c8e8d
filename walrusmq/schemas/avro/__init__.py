"""Avro. The ``avro`` library encodes the primitive types, and knows which of them can be promoted to which.

We traverse records, collections and unions ourselves, to limit the work and to name the field in each error.

- ``schema`` is the format's class.
- ``model`` has the types that a schema consists of.
- ``parser`` checks a schema's text and builds its types.
- ``printer`` prints those types as Avro's Java library does.
- ``compatibility`` says why one type can't read another's data.
- ``encoder`` and ``decoder`` turn values into bytes and back.
- ``resolver`` decodes one schema's data as another schema describes it.
- ``logical`` converts dates, times, decimals and UUIDs.
"""

from walrusmq.schemas.avro.schema import AvroSchema

__all__ = ["AvroSchema"]

"""Avro. It needs no library: a schema's encoder and decoder are Python code that is generated from it.

- ``schema`` is the format's class.
- ``model`` has the types that a schema consists of.
- ``parser`` checks a schema's text and builds its types.
- ``printer`` prints those types as Avro's Java library does.
- ``compatibility`` says why one type can't read another's data, and ``logical_changes`` what a registry overlooks.
  ``renames`` finds the fields that may have lost their old values.
- ``encoder`` and ``decoder`` generate the code, with the help of ``generating``. Begin there.
- ``binary`` reads and writes long numbers for that code. ``runs`` reads many items of an array at once. ``values``
  checks unusual values, and ``unions`` chooses a branch.
- ``resolver`` decides how a reader's schema takes a writer's data.
- ``logical`` converts dates, times, decimals and UUIDs.
"""

from walrusmq.schemas.avro.schema import AvroSchema

__all__ = ["AvroSchema"]

"""Avro, JSON Schema and Protobuf, as a schema registry and its clients need them. Nothing here does I/O.

- ``schema`` is the interface that every format implements, and ``errors`` has what they raise.
- ``framing`` is how a record names its schema.
- ``formats`` finds a format's class by its name, and says what to install if a library is missing.
- ``sources`` parses and compares schemas for the registry, with a cache.
- ``objects`` takes dataclasses and pydantic models apart, and ``building`` builds them from decoded values.
  For that, ``hints`` reads their annotations, and ``conversions`` turns a value into what an annotation names.
- ``deriving`` writes the schema of such a class, and ``kinds`` chooses a record's class from a union of them.
- ``numbers`` knows which numbers a float would round.
- ``mismatch`` is the error that collects the path to a field.
- ``limits`` has the limits on size, depth and steps that all formats share.
- ``json_text`` reads and prints the JSON in which two of the formats are written.
- ``avro`` is the Avro format.
- ``json_schema`` is the JSON Schema format.
- ``protobuf`` is the Protobuf format.

Importing this package imports no format's library.
"""

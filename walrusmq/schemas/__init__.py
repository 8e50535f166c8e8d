"""Avro, JSON Schema and Protobuf, as a schema registry and its clients need them. Nothing here does I/O.

- ``schema`` is the contract: what every format can do with a parsed schema, and the errors.

Importing this package imports no format's library.
"""

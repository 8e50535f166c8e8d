"""Finds a format's class by Confluent's name for it, and imports its libraries only then."""

from importlib import import_module
from importlib.util import find_spec

from walrusmq._extras import the_extra
from walrusmq.schemas.errors import InvalidSchema
from walrusmq.schemas.schema import Schema

# For each format: its module, its class, and the libraries that the module imports.
_FORMATS = {
    "AVRO": ("walrusmq.schemas.avro", "AvroSchema", ()),
    "JSON": ("walrusmq.schemas.json_schema", "JsonSchema", ("jsonschema_specifications",)),
    "PROTOBUF": ("walrusmq.schemas.protobuf", "ProtobufSchema", ("google.protobuf", "google.type")),
}
SCHEMA_TYPES = tuple(_FORMATS)


class MissingExtra(ImportError):
    """A format's library isn't installed. The message says what to install."""


def require(*schema_types: str) -> None:
    """Raise ``MissingExtra`` unless the libraries for these formats (by default all) are installed.

    The libraries are only located, not imported.
    """
    for schema_type in schema_types or SCHEMA_TYPES:
        if schema_type not in _FORMATS:
            raise InvalidSchema(f"{schema_type!r} is no schema type. Use one of {', '.join(SCHEMA_TYPES)}.")
        for library in _FORMATS[schema_type][2]:
            if not _is_installed(library):
                raise MissingExtra(f"{schema_type} schemas need {library}, from {the_extra('schema-registry')}")


def schema_class(schema_type: str) -> type[Schema]:
    """Import and return a format's class. Raises ``InvalidSchema`` for an unknown format, and ``MissingExtra``."""
    require(schema_type)
    module, name, _ = _FORMATS[schema_type]
    found: type[Schema] = getattr(import_module(module), name)
    return found


def _is_installed(library: str) -> bool:
    try:
        return find_spec(library) is not None
    except ModuleNotFoundError:  # Its parent package is missing.
        return False

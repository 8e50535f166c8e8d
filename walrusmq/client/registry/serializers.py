"""Serializers and deserializers that use a schema registry. They use the same wire format as Confluent's."""

import threading
from collections.abc import Callable, Hashable, Mapping, Sequence
from os import PathLike
from typing import Any, NamedTuple, Never
from uuid import UUID

from walrusmq.client.consumer.deserializers import HeaderPairs, LoadingDeserializer
from walrusmq.client.errors import ClientError
from walrusmq.client.records import LoadingSerializer
from walrusmq.client.registry.http import NOT_FOUND, RegistryUnavailable
from walrusmq.client.registry.imports import Imports, NotRegistered, parsed
from walrusmq.client.registry.registry import RegistryError, SchemaRegistry, SchemaText
from walrusmq.client.registry.schema_files import SchemaFile, avro_schema_from, parse_file, schema_from
from walrusmq.runtime.limits.bounded_dict import BoundedDict
from walrusmq.runtime.timing import clocks
from walrusmq.schemas.building import Builder
from walrusmq.schemas.errors import DoesNotFit, InvalidSchema
from walrusmq.schemas.formats import require
from walrusmq.schemas.framing import frame, unframe
from walrusmq.schemas.objects import has_fields
from walrusmq.schemas.schema import FieldForm, Schema

MAX_LOADED_SCHEMAS = 10_000
"""The size of a deserializer's cache. It is large enough that no schema is evicted between its loading and its use."""
UNKNOWN_FOR_S = 10.0
"""How long a deserializer believes that the registry lacks a schema."""
DESERIALIZERS_CALL = "SchemaDeserializer(url, into=Order, reader_schema=schema)"


class Loaded(NamedTuple):
    """The schema that a serializer writes with."""

    id: int
    text: SchemaText
    schema: Any


def _message_of(generated: object) -> str | None:
    """The full name of a generated Protobuf class, or of an instance's class."""
    return getattr(getattr(generated, "DESCRIPTOR", None), "full_name", None)


def _registry_from(registry: str | SchemaRegistry, right_call: str) -> SchemaRegistry:
    """Raises ValueError for what Confluent's classes take first: their own client, a schema or a Protobuf class."""
    is_schema = isinstance(registry, Mapping | PathLike | type) or (isinstance(registry, str) and _is_json(registry))
    if is_schema or type(registry).__module__.startswith("confluent_kafka."):
        raise ValueError(f"the first argument is the registry's URL, or a walrusmq SchemaRegistry: {right_call}")
    return SchemaRegistry(registry) if isinstance(registry, str) else registry


def _is_json(text: str) -> bool:
    return text.lstrip().startswith(("{", "[", '"'))


async def _parse_schema(registry: SchemaRegistry, text: SchemaText, count_map_entries: bool | None) -> Any:
    schema: Any = await parsed(registry, text)
    if text.schema_type == "PROTOBUF" and count_map_entries is not None:
        schema.settle(count_map_entries)
    return schema


class SchemaSerializer(LoadingSerializer):
    """A producer's ``key_serializer`` or ``value_serializer`` for Avro, JSON Schema and Protobuf.

    Values may be dicts, dataclasses, pydantic models or instances of generated Protobuf classes.

    Args:
        registry: The schema registry's URL, or a `SchemaRegistry` if it needs authentication.
        schema: A file's path, a schema's text, a dict, or a generated Protobuf class. The default is the version that
            is the subject's latest when the first record is sent.
        subject: The schema's subject. The default is ``TOPIC-value`` or ``TOPIC-key``.
        auto_register: Whether to register the schema and its imports before a topic's first record. If False, they must
            be registered already.
        message: The Protobuf message that dicts and objects are encoded as. The default is the top-level message with
            the name of an object's class, or else the file's first message.
        count_map_entries: How all readers number a nested Protobuf message that follows a map. See
            `SchemaDeserializer`.
    """

    def __init__(
        self,
        registry: str | SchemaRegistry,
        schema: str | PathLike[str] | Mapping[str, Any] | type | None = None,
        *,
        subject: str | None = None,
        auto_register: bool = True,
        message: str | None = None,
        count_map_entries: bool | None = None,
    ) -> None:
        self._registry = _registry_from(registry, "SchemaSerializer(url, schema)")
        self._file = None if schema is None else schema_from(schema)
        if self._file is not None:
            require(self._file.schema_type)
        self._subject = subject
        self._auto_register = auto_register
        self._message = message or _message_of(schema)
        self._count_map_entries = count_map_entries
        self._loaded: dict[str, Loaded] = {}
        self._loaded_for_class: dict[tuple[str, str | None], Loaded] = {}
        """The schema for each subject and Protobuf class. A nested message that follows a map may need its own id."""

    def _subject_of(self, topic: str, is_key: bool) -> str:
        return self._subject or f"{topic}-{'key' if is_key else 'value'}"

    async def load(self, topic: str, *, is_key: bool = False) -> None:
        """Register or find a topic's schema, unless that is done. You need this only before ``send_nowait``."""
        subject = self._subject_of(topic, is_key)
        if subject in self._loaded:
            return
        if self._file is None:
            _, _, schema_id, text = await self._registry.version(subject)
            loaded = await self._with_agreed_position(subject, await self._parse(schema_id, text), self._message)
        else:
            loaded = await self._load_file(subject, self._file)
        if self._message is not None and (schema_type := loaded.text.schema_type) != "PROTOBUF":
            raise InvalidSchema(f"only Protobuf has messages, and the type of {subject} is {schema_type}")
        self._loaded[subject] = loaded

    def _field_forms(self, topic: str) -> dict[str, FieldForm]:
        """The fields of a topic's loaded schema, for the command line."""
        schema: Schema = self._loaded[self._subject_of(topic, is_key=False)].schema
        return schema.field_forms(self._message)

    async def _load_for(self, value: Any, topic: str, *, is_key: bool = False) -> None:
        await self.load(topic, is_key=is_key)
        subject = self._subject_of(topic, is_key)
        message = _message_of(value)
        key = subject, message
        if message not in (None, self._message) and key not in self._loaded_for_class:
            self._loaded_for_class[key] = await self._with_agreed_position(subject, self._loaded[subject], message)

    async def _load_file(self, subject: str, file: SchemaFile) -> Loaded:
        imports = Imports(self._registry, may_register=self._auto_register)
        text = await imports.of(file)
        if forms := await self._both_forms(text):
            return await self._load_first(subject, forms)
        if self._auto_register:
            return await self._parse(await self._registry.register(subject, text), text)
        return await self._parse((await imports.find(subject, file)).id, text)

    async def _both_forms(self, text: SchemaText) -> list[SchemaText]:
        """Return a Protobuf schema both as text and as a descriptor, with the preferred form first.

        The list is empty unless a nested message follows a map, because only then do the forms get different ids.
        """
        if text.schema_type != "PROTOBUF":
            return []
        try:
            schema = await _parse_schema(self._registry, text, self._count_map_entries)
        except InvalidSchema:  # Let the registry refuse the schema, because callers expect a RegistryError.
            return []
        if not schema.positions.has_message_after_map():
            return []
        forms = [text, text._replace(text=schema.counterpart())]
        return forms if self._message is None or schema.has_agreed_position(self._message) else forms[::-1]

    async def _with_agreed_position(self, subject: str, loaded: Loaded, message: str | None) -> Loaded:
        """Switch to the schema's descriptor form if clients would number this message differently in the text form.

        See ``walrusmq.schemas.protobuf.positions``.
        """
        if message is None or loaded.text.schema_type != "PROTOBUF" or loaded.schema.has_agreed_position(message):
            return loaded
        return await self._load_first(subject, [loaded.text._replace(text=loaded.schema.serialized()), loaded.text])

    async def _load_first(self, subject: str, forms: list[SchemaText]) -> Loaded:
        """Register the first form if that is allowed, and use the first one that the subject then has."""
        refusal: RegistryError = NotRegistered(f"the schema isn't in the subject {subject}: register it first")
        if self._auto_register:
            try:
                await self._registry.register(subject, forms[0])
            except RegistryUnavailable:
                raise
            except RegistryError as error:
                refusal = error
        for form in forms:
            if found := await self._registry.look_up(subject, form):
                # Readers number the messages by the registry's text, so we must use that text too.
                return await self._parse(found.id, found.schema)
        raise refusal

    async def _parse(self, schema_id: int, text: SchemaText) -> Loaded:
        return Loaded(schema_id, text, await _parse_schema(self._registry, text, self._count_map_entries))

    def __call__(self, value: Any, topic: str = "", *, is_key: bool = False, as_json: bool = False) -> bytes:
        """Encode a value, without I/O. With ``as_json``, the value is in the form that ``json.loads`` returns."""
        loaded = self._loaded.get(subject := self._subject_of(topic, is_key))
        if loaded is None:
            raise ClientError(f"the schema isn't loaded: use send(), or first await serializer.load({topic!r})")
        if self._loaded_for_class:
            loaded = self._loaded_for_class.get((subject, _message_of(value)), loaded)
        schema_id, _, schema = loaded
        if self._message is None:
            return frame(schema_id, schema.encode(value, as_json=as_json))
        return frame(schema_id, schema.encode(value, message=self._message))


class Unknown(NamedTuple):
    """Why an id or GUID has no schema."""

    why: str
    until_s: float


def _parse_reader(file: SchemaFile) -> Schema:
    if file.schema_type != "AVRO":
        raise InvalidSchema(
            f"reader_schema is only for Avro, and the type of {file.path} is {file.schema_type}."
            " Pass a class as into=, and give its new fields defaults"
        )
    return parse_file(file)


class SchemaDeserializer(LoadingDeserializer):
    """A consumer's ``key_deserializer`` or ``value_deserializer``. It reads each record with the schema that it names.

    A record that names no known schema, or doesn't fit it, is `Unreadable`. If the registry is down, the consumer
    waits as it does for brokers, and then raises SchemaUnavailable.

    Args:
        registry: The schema registry's URL, or a `SchemaRegistry` if it needs authentication.
        into: A dataclass, a pydantic model, a generated Protobuf class, or a function that converts each decoded value.
            By default, values are dicts, lists and other plain types.
        misplaced: Never give these. They are refused with the remedy, since Confluent's classes have another order.
        count_map_entries: Matters only for a nested Protobuf message that is declared after a ``map<K, V>``. A record
            identifies its message by position, and each map declares a hidden message for its entries. Pass True if the
            writers count those hidden messages, as Python's serializers do, or False if they don't, like most of
            Java's.
        reader_schema: The Avro schema that your code expects: a file's path, a schema's text, a dict, a union's list
            or a primitive's name. Each record is converted to it, so an older record gets the defaults of the fields
            that it lacks. It isn't registered.
    """

    def __init__(
        self,
        registry: str | SchemaRegistry,
        into: Callable[..., Any] | None = None,
        *misplaced: Never,
        count_map_entries: bool | None = None,
        reader_schema: str | PathLike[str] | Mapping[str, Any] | Sequence[Any] | None = None,
    ) -> None:
        self._registry = _registry_from(registry, DESERIALIZERS_CALL)
        if misplaced or not (into is None or callable(into)):
            raise TypeError(
                f"the second argument is a class or a function, and the others need names: {DESERIALIZERS_CALL}."
                " Unlike Confluent's from_dict, a function gets only the value"
            )

        self._reader = None if reader_schema is None else _parse_reader(avro_schema_from(reader_schema))
        self._into = into
        self._is_generated = hasattr(into, "DESCRIPTOR")
        self._count_map_entries = count_map_entries
        self._builder = Builder(into) if isinstance(into, type) and has_fields(into) else None
        self._loaded: BoundedDict[Hashable, Any] = BoundedDict(MAX_LOADED_SCHEMAS)
        """A Schema or an `Unknown` for each id or GUID, with the most recently used last."""
        self._lock = threading.Lock()

    def missing(self, data: bytes, headers: HeaderPairs = (), *, is_key: bool = False) -> int | UUID | None:
        framed = unframe(data, headers, is_key=is_key)
        if framed is None:
            return None
        with self._lock:
            found = self._loaded.use(framed.schema)
        if found is None or (isinstance(found, Unknown) and found.until_s < clocks.steady_s()):
            return framed.schema
        return None

    async def load(self, missing: Any) -> None:
        found: Schema | Unknown
        try:
            found = await self._parse(await self._registry.schema(missing))
        except (RegistryError, InvalidSchema) as error:
            if isinstance(error, RegistryError) and error.status != NOT_FOUND:
                raise
            found = Unknown(f"schema {missing}: {error}", clocks.steady_s() + UNKNOWN_FOR_S)
        with self._lock:
            self._loaded[missing] = found

    async def _parse(self, text: SchemaText) -> Any:
        if self._reader is not None and text.schema_type != "AVRO":
            raise InvalidSchema(f"its type is {text.schema_type}, but reader_schema is Avro")
        schema = await _parse_schema(self._registry, text, self._count_map_entries)
        return schema if self._reader is None else schema.read_as(self._reader)

    def __call__(self, data: bytes, headers: HeaderPairs = (), *, is_key: bool = False, as_json: bool = False) -> Any:
        """Decode a key or value whose schema is loaded, without I/O. Raises DoesNotFit."""
        framed = unframe(data, headers, is_key=is_key)
        if framed is None:
            raise DoesNotFit("it names no schema: it was written without a registry's serializer")

        named, payload = framed
        try:
            schema = self._loaded[named]
        except KeyError:
            raise ClientError(f"schema {named} isn't loaded: await deserializer.decode(data) instead") from None
        if isinstance(schema, Unknown):
            raise DoesNotFit(schema.why)

        if (builder := self._builder) is not None:
            may_wrap = builder.may_wrap and (builder.may_wrap_dicts or not schema.holds_only_dicts())
            if may_wrap and builder.wraps(value := schema.decode(payload, as_json=as_json)):
                return builder.kind(value)
            return schema.build(payload, builder)

        if not self._is_generated:
            value = schema.decode(payload, as_json=as_json)
            return value if self._into is None else self._into(value)

        if not hasattr(schema, "serialized"):
            raise DoesNotFit(f"schema {named} isn't Protobuf")
        return schema.decode(payload, into=self._into)

    async def decode(self, data: bytes, headers: HeaderPairs = (), *, is_key: bool = False) -> Any:
        """Decode a key or value outside a consumer. Raises DoesNotFit and RegistryError."""
        if (missing := self.missing(data, headers, is_key=is_key)) is not None:
            await self.load(missing)
        return self(data, headers, is_key=is_key)

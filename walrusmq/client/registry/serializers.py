"""Serializers and deserializers that use a schema registry. They use the same wire format as Confluent's."""

import asyncio
import threading
from collections.abc import Callable, Coroutine, Hashable, Mapping, Sequence
from os import PathLike
from types import UnionType
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, Never, TypeAliasType, overload
from uuid import UUID

from walrusmq.client.consumer.deserializers import HeaderPairs, LoadingDeserializer
from walrusmq.client.errors import ClientError, SchemaUnavailable
from walrusmq.client.records import LoadingSerializer
from walrusmq.client.registry.http import NOT_FOUND, RegistryUnavailable
from walrusmq.client.registry.imports import Imports, NotRegistered, parsed
from walrusmq.client.registry.registry import RegistryError, SchemaRegistry, SchemaText
from walrusmq.client.registry.schema_files import SchemaFile, avro_schema_from, parse_file
from walrusmq.client.registry.subjects import Subjects, SubjectStrategy
from walrusmq.runtime.limits.bounded_dict import BoundedDict
from walrusmq.runtime.timing import clocks
from walrusmq.schemas.building import Builder
from walrusmq.schemas.deriving.digits import Digits as Digits
from walrusmq.schemas.errors import DoesNotFit, InvalidSchema
from walrusmq.schemas.formats import require
from walrusmq.schemas.framing import frame, unframe
from walrusmq.schemas.hints import branches_of
from walrusmq.schemas.kinds import Kinds, classes_in, message_of
from walrusmq.schemas.objects import has_fields
from walrusmq.schemas.schema import FieldForm, Schema

if TYPE_CHECKING:  # Only overloads name it. It is in typing from Python 3.15 on.
    from typing_extensions import TypeForm

MAX_LOADED_SCHEMAS = 10_000
"""The size of a deserializer's cache. It is large enough that no schema is evicted between its loading and its use."""
UNKNOWN_FOR_S = 10.0
"""How long a deserializer believes that the registry lacks a schema."""
DESERIALIZERS_CALL = "SchemaDeserializer(url, into=Order, reader_schema=schema)"
DIRECT_CALL = "a deserializer takes the bytes of a key or value that isn't None, and then the record's headers"

type SchemaSource = str | PathLike[str] | Mapping[str, Any] | Sequence[Any]


class Loaded(NamedTuple):
    """The schema that a serializer writes with."""

    id: int
    text: SchemaText
    schema: Any


def _has_running_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


def _wait_for(loading: Coroutine[Any, Any, None]) -> None:
    """With a factory, the runner leaves the thread's own event loop as it is."""
    asyncio.run(loading, loop_factory=asyncio.new_event_loop)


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

    Values may be dicts, dataclasses, pydantic models or instances of generated Protobuf classes. You can also call
    it yourself, as ``serializer(value, topic)`` or ``await serializer.encode(value, topic)``.

    A value that doesn't fit raises a ValueError, and an incompatible schema a RegistryError. In a running event loop, a
    plain call raises SchemaUnavailable until the schema is loaded, so await `encode` there.

    Args:
        registry: The schema registry's URL, or a `SchemaRegistry` if it needs authentication.
        schema: A dataclass or a pydantic model, which gives its own schema, a generated Protobuf class, or a union of
            classes. Or else a file's path, a schema's text, a dict or an Avro union's list. The default is the version
            that is the subject's latest when the first record is sent.
        schema_type: The format of the schema that a dataclass or a model gives. The default is Avro.
        subject: One subject for all topics and values.
        subject_strategy: How the subject is named otherwise. ``"topic"`` gives ``TOPIC-value`` or ``TOPIC-key``,
            ``"record"`` the record's name, and ``"topic_record"`` gives ``TOPIC-NAME``. The default is the last for a
            union of classes, and the first for anything else.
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
        schema: SchemaSource | type | UnionType | TypeAliasType | None = None,
        *,
        schema_type: Literal["AVRO", "JSON"] | None = None,
        subject: str | None = None,
        subject_strategy: SubjectStrategy | None = None,
        auto_register: bool = True,
        message: str | None = None,
        count_map_entries: bool | None = None,
    ) -> None:
        self._registry = _registry_from(registry, "SchemaSerializer(url, schema)")
        self._message = message or message_of(schema)
        self._subjects = Subjects(
            schema, schema_type=schema_type, subject=subject, strategy=subject_strategy, message=self._message
        )
        for file in filter(None, self._subjects.files.values()):
            require(file.schema_type)
        self._auto_register = auto_register
        self._count_map_entries = count_map_entries
        self._loaded: dict[str, Loaded] = {}
        self._loaded_for_class: dict[tuple[str, str | None], Loaded] = {}
        """The schema for each subject and Protobuf class. A nested message that follows a map may need its own id."""

    async def load(self, topic: str, *, is_key: bool = False) -> None:
        """Register or find a topic's schemas, unless that is done. You need this only before ``send_nowait``."""
        for name, file in self._subjects.files.items():
            if (subject := self._subjects.subject_of(topic, is_key, name)) not in self._loaded:
                await self._load_subject(subject, file)

    async def _load_subject(self, subject: str, file: SchemaFile | None) -> None:
        if file is None:
            _, _, schema_id, text = await self._registry.version(subject)
            loaded = await self._with_agreed_position(subject, await self._parse(schema_id, text), self._message)
        else:
            loaded = await self._load_file(subject, file)
        if self._message is not None and (schema_type := loaded.text.schema_type) != "PROTOBUF":
            raise InvalidSchema(f"only Protobuf has messages, and the type of {subject} is {schema_type}")
        self._loaded[subject] = loaded

    def _field_forms(self, topic: str) -> dict[str, FieldForm]:
        """The fields of a topic's loaded schema, for the command line."""
        schema: Schema = self._loaded[self._subjects.subject_of(topic, is_key=False)].schema
        return schema.field_forms(self._message)

    async def _load_for(self, value: Any, topic: str, *, is_key: bool = False) -> None:
        subjects = self._subjects
        name = "" if subjects.is_plain else subjects.name_of(value)
        if (subject := subjects.subject_of(topic, is_key, name)) not in self._loaded:
            await self._load_subject(subject, subjects.file_of(name))

        message = message_of(value)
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
        """Encode a value. With ``as_json``, it is in the form that ``json.loads`` returns.

        The first call for a subject waits for the registry. In a running event loop, it raises SchemaUnavailable
        instead: use `encode` there.
        """
        subjects = self._subjects
        subject = subjects.subject_of(topic, is_key, "" if subjects.is_plain else subjects.checked_name_of(value))
        if (loaded := self._loaded.get(subject)) is None:
            self._require_topic(topic)
            if _has_running_loop():
                raise SchemaUnavailable(
                    "the schema isn't loaded, and waiting for it would block the event loop: use send(),"
                    f" await serializer.encode(value, {topic!r}), or first await serializer.load({topic!r})"
                )
            _wait_for(self._load_for(value, topic, is_key=is_key))
            loaded = self._loaded[subject]

        if self._loaded_for_class:
            loaded = self._loaded_for_class.get((subject, message_of(value)), loaded)
        schema_id, _, schema = loaded
        if self._message is None:
            return frame(schema_id, schema.encode(value, as_json=as_json))
        return frame(schema_id, schema.encode(value, message=self._message))

    async def encode(self, value: Any, topic: str = "", *, is_key: bool = False) -> bytes:
        """Encode a key or value outside a producer. Raises DoesNotFit and RegistryError."""
        self._require_topic(topic)
        await self._load_for(value, topic, is_key=is_key)
        return self(value, topic, is_key=is_key)

    def _require_topic(self, topic: str) -> None:
        if not isinstance(topic, str) or (not topic and self._subjects.needs_topic):
            raise TypeError('the second argument is the name of the topic, as in serializer(value, "orders")')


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


class SchemaDeserializer[T = Any](LoadingDeserializer):
    """A consumer's ``key_deserializer`` or ``value_deserializer``. It reads each record with the schema that it names.

    A record that names no known schema, or doesn't fit it, is `Unreadable`. If the registry is down, the consumer
    waits as it does for brokers, and then raises SchemaUnavailable. You can also call it yourself, as
    ``deserializer(data)`` or ``await deserializer.decode(data)``.

    With a union as ``into``, a record's namespace doesn't matter. These rules apply too:

    - If a JSON Schema has no title or is itself a union, the classes need a ``Literal`` field with other values in
      each, such as ``kind: Literal["paid"]``.
    - One class, as in ``into=Paid``, takes a record of any name if the fields fit. To take only records named ``Paid``,
      write ``into=Paid | None``.
    - If an Avro union has a record with a class's name, its other records never become that class. This also holds in a
      field.
    - When reading, fields that the class lacks are ignored. A field that the record lacks gets its default, or ``None``
      if its annotation allows that.
    - A record that doesn't fit the class raises ``Unreadable``, which names the field. A model's validators and a
      dataclass's ``__post_init__`` run as usual.
    - A dataclass's field with another annotation, such as a ``TypedDict`` or a type variable, gets the decoded value
      unchecked.
    - A class whose one argument takes the whole value, such as ``Envelope(content: dict)``, is called like a function.

    Args:
        registry: The schema registry's URL, or a `SchemaRegistry` if it needs authentication.
        into: A dataclass, a pydantic model, a generated Protobuf class, or a function that converts each decoded value.
            With a union of classes, each record becomes the one with its name, or else is `Unreadable`. By default,
            values are dicts, lists and other plain types.
        misplaced: Never give these. They are refused with the remedy, since Confluent's classes have another order.
        count_map_entries: Matters only for a nested Protobuf message that is declared after a ``map<K, V>``. A record
            identifies its message by position, and each map declares a hidden message for its entries. Pass True if the
            writers count those hidden messages, as Python's serializers do, or False if they don't, like most of
            Java's.
        reader_schema: The Avro schema that your code expects: a file's path, a schema's text, a dict, a union's list
            or a primitive's name. Each record is converted to it, so an older record gets the defaults of the fields
            that it lacks. It isn't registered.
    """

    if TYPE_CHECKING:

        @overload
        def __init__(
            self,
            registry: str | SchemaRegistry,
            into: Callable[..., T] | None = None,
            *,
            count_map_entries: bool | None = None,
            reader_schema: SchemaSource | None = None,
        ) -> None: ...

        @overload
        def __init__(
            self,
            registry: str | SchemaRegistry,
            into: TypeForm[T],
            *,
            count_map_entries: bool | None = None,
            reader_schema: SchemaSource | None = None,
        ) -> None: ...

    def __init__(
        self,
        registry: str | SchemaRegistry,
        into: Any = None,
        *misplaced: Never,
        count_map_entries: bool | None = None,
        reader_schema: SchemaSource | None = None,
    ) -> None:
        self._registry = _registry_from(registry, DESERIALIZERS_CALL)
        classes = classes_in(into)
        if classes is None and has_fields(aliased := branches_of(into)[0]):
            into = aliased
        if misplaced or not (into is None or classes or callable(into)):
            raise TypeError(
                "the second argument is a class or a function, or a union of classes, and the others need names:"
                f" {DESERIALIZERS_CALL}. Unlike Confluent's from_dict, a function gets only the value"
            )

        self._reader = None if reader_schema is None else _parse_reader(avro_schema_from(reader_schema))
        self._into: Any = into
        self._kinds = Kinds(classes) if classes else None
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

    def __call__(self, data: bytes, headers: HeaderPairs = (), *, is_key: bool = False, as_json: bool = False) -> T:
        """Decode a key or value. Raises DoesNotFit, and SchemaUnavailable if the registry fails.

        The first call for a schema waits for the registry. In a running event loop, it raises SchemaUnavailable
        instead: use `decode` there.
        """
        try:
            framed = unframe(data, headers, is_key=is_key)
        except TypeError as error:
            raise TypeError(f"{DIRECT_CALL}, and got {type(data).__name__} and {type(headers).__name__}") from error
        if framed is None:
            raise DoesNotFit("it names no schema: it was written without a registry's serializer")

        named, payload = framed
        try:
            schema = self._loaded[named]
        except KeyError:
            schema = self._load_now(named)
        if isinstance(schema, Unknown):
            schema = self._ask_again(named, schema)

        value: T
        if (builder := self._builder) is not None:
            may_wrap = builder.may_wrap and (builder.may_wrap_dicts or not schema.holds_only_dicts())
            if (
                may_wrap
                and builder.wraps(whole := schema.decode(payload, as_json=as_json))
                and not builder.is_own_record(whole, schema.kind_in(payload))
            ):
                value = builder.kind(whole)
            else:
                value = schema.build(payload, builder)
        elif self._kinds is not None:
            value = self._kinds.read(schema, payload)
        elif not self._is_generated:
            value = schema.decode(payload, as_json=as_json)
            if self._into is not None:
                value = self._into(value)
        elif hasattr(schema, "serialized"):
            value = schema.decode(payload, into=self._into)
        else:
            raise DoesNotFit(f"schema {named} isn't Protobuf")
        return value

    def _load_now(self, named: int | UUID) -> Any:
        """A consumer lets SchemaUnavailable pass, so a record is never blamed for a registry that is down."""
        if _has_running_loop():
            raise SchemaUnavailable(
                f"schema {named} isn't loaded, and waiting for it would block the event loop:"
                " await deserializer.decode(data) instead, or give this deserializer itself to the consumer"
            )
        try:
            _wait_for(self.load(named))
        except (ClientError, ImportError) as error:
            raise SchemaUnavailable(f"schema {named}: {error}") from error
        return self._loaded[named]

    def _ask_again(self, named: int | UUID, unknown: Unknown) -> Any:
        is_due = unknown.until_s < clocks.steady_s() and not _has_running_loop()
        if isinstance(found := self._load_now(named) if is_due else unknown, Unknown):
            raise DoesNotFit(found.why)
        return found

    async def decode(self, data: bytes, headers: HeaderPairs = (), *, is_key: bool = False) -> T:
        """Decode a key or value outside a consumer. Raises DoesNotFit and RegistryError.

        Calling the deserializer itself waits for the registry at each new schema. In a running event loop, that raises
        SchemaUnavailable instead, so await this there. Without ``into``, Protobuf gives its JSON mapping, in which
        64-bit integers are strings.
        """
        if (missing := self.missing(data, headers, is_key=is_key)) is not None:
            await self.load(missing)
        return self(data, headers, is_key=is_key)

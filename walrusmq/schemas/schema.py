"""The `Schema` interface that Avro, JSON Schema and Protobuf implement."""

from abc import ABC, abstractmethod
from collections.abc import Mapping
from enum import Flag, auto
from typing import TYPE_CHECKING, Any, NamedTuple, Self

if TYPE_CHECKING:
    from walrusmq.schemas.building import Builder
    from walrusmq.schemas.errors import Problem


class FieldKind(Flag):
    """The types that a table writes in different ways. A union has several."""

    TEXT = auto()
    BOOLEAN = auto()
    INTEGER = auto()
    FLOAT = auto()
    DECIMAL = auto()
    """Any finite number."""
    DATE = auto()
    TIME = auto()
    TIMESTAMP = auto()
    LOCAL_TIMESTAMP = auto()
    OTHER = auto()
    """Such as an array, which a cell has as JSON."""


class FieldForm(NamedTuple):
    """What a field takes in JSON, as far as that decides how to read a table's cell."""

    kinds: FieldKind
    is_nullable: bool
    symbols: tuple[str, ...] = ()
    """Those of an enum."""
    units_per_second: int = 0
    """For a timestamp that may be given as a number."""
    text_kinds: FieldKind = FieldKind(0)
    """What the text should spell, if the schema names that without enforcing it, as JSON Schema's ``format`` does."""
    needs_text: bool = False
    """Whether such a field is required, so that an empty cell can only be empty text."""
    is_single: bool = False
    """Whether its only kind of FLOAT has 32 bits."""


class Schema(ABC):
    """A parsed, valid schema with all that it refers to. It never changes, so threads may share it.

    Every method takes bounded time and memory, and none reads a file or fetches an address that the schema names.
    """

    @classmethod
    @abstractmethod
    def parse(cls, text: str, references: Mapping[str, Self]) -> Self:
        """Parse a schema. ``references`` maps each name that it imports to a schema. Raises ``InvalidSchema``."""

    @classmethod
    def parse_stored(cls, text: str, references: Mapping[str, Self]) -> Self:
        """Like ``parse``, for a text that a registry has stored.

        It tolerates the flaws that older registries accepted.
        """
        return cls.parse(text, references)

    @abstractmethod
    def canonical(self, *, normalize: bool = False) -> str:
        """The text that a registry stores and compares."""

    def identity(self, *, normalize: bool = False) -> str:
        """A key for lookups: a subject treats two schemas with the same identity as the same schema."""
        return self.canonical(normalize=normalize)

    @abstractmethod
    def field_forms(self, message: str | None = None) -> dict[str, FieldForm]:
        """What each field at the top level takes in JSON. ``message`` is for Protobuf."""

    @abstractmethod
    def field_names(self) -> set[str]:
        """The names of the fields at the top level."""

    @abstractmethod
    def problems(self, writer: Self) -> list[Problem]:
        """Why this schema can't read all data of ``writer``. Empty if it can."""

    @abstractmethod
    def encode(self, value: Any, *, as_json: bool = False) -> bytes:
        """Encode a value, without the schema id. With ``as_json``, the value is a result of ``json.loads``."""

    @abstractmethod
    def decode(self, data: bytes, *, as_json: bool = False) -> Any:
        """Decode a value.

        With ``as_json``, the result suits ``json.dumps``. Like ``encode``, it raises ``DoesNotFit``.
        """

    @abstractmethod
    def record_name(self, value: Any, message: str | None) -> str | None:
        """The name that Confluent's serializers put into a subject. Only in Protobuf do the arguments matter."""

    @abstractmethod
    def kind_in(self, data: bytes) -> str | None:
        """The full name of the record, message or title that an encoded value has. Raises ``DoesNotFit``."""

    def has_unnamed_kinds(self) -> bool:
        """Whether only a value's own fields can say what kind of event it is."""
        return False

    def holds_only_dicts(self) -> bool:
        """Whether `decode` certainly returns a dict."""
        return False

    def build(self, data: bytes, builder: Builder) -> Any:
        """Decode a value into an instance of the builder's class. Raises ``DoesNotFit``."""
        return builder.build(self.decode(data))

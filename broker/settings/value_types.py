"""The types of settings and topic configs. Each parses text into a checked value, and renders it as text again."""

import re
import sys
from enum import IntEnum
from ipaddress import ip_address
from typing import NamedTuple, Protocol

from walrusmq.protocol.records.compression import Codec, CodecMissing, missing_library
from walrusmq.runtime.network.address import Address

MAX_INT16 = 2**15 - 1
MAX_INT32 = 2**31 - 1
MAX_INT64 = 2**63 - 1
LOOPBACK = "127.0.0.1"
#: The text that is shown in place of a secret.
HIDDEN = "(hidden)"
PROTOCOLS = ("PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL")
#: Schemes that mean a plain connection.
PLAIN_SCHEMES = ("plaintext", "kafka", "tcp", "http")


class ConfigType(IntEnum):
    """Kafka's numbers for types in DescribeConfigs (KIP-569)."""

    BOOLEAN = 1
    STRING = 2
    INT = 3
    SHORT = 4
    LONG = 5
    DOUBLE = 6
    LIST = 7
    CLASS = 8
    PASSWORD = 9


class ValueType(Protocol):
    """A type of setting."""

    @property
    def config_type(self) -> ConfigType:
        """The type in DescribeConfigs."""
        ...

    @property
    def allowed(self) -> str:
        """Describes valid values. It completes the sentence "must be …"."""
        ...

    def parse(self, text: str) -> object:
        """Parse a value. Raises ``ValueError`` if it isn't valid."""
        ...

    def render(self, value: object) -> str:
        """The text that ``parse`` turns into this value."""
        ...


class Integer:
    """A whole number between two bounds, both included.

    ``but_not`` excludes one value in that range.
    """

    def __init__(
        self, minimum: int, maximum: int = MAX_INT32, because: str | None = None, but_not: int | None = None
    ) -> None:
        self.minimum = minimum
        self.maximum = maximum
        self.but_not = but_not
        self.config_type = ConfigType.INT if maximum <= MAX_INT32 else ConfigType.LONG
        self._because = because

    @property
    def allowed(self) -> str:
        if self.maximum == self.minimum:
            return _with_reason(str(self.minimum), self._because)
        exception = "" if self.but_not is None else f", but not {self.but_not}"
        if self.maximum == MAX_INT64:
            return ("a whole number" if self.minimum < -1 else f"a whole number of at least {self.minimum}") + exception
        return _with_reason(f"a whole number from {self.minimum} to {self.maximum}{exception}", self._because)

    def parse(self, text: str) -> int:
        # int() would also take "1_000" and digits of other scripts, which Kafka's own tools don't all read.
        if not re.fullmatch(r"[+-]?[0-9]{1,20}", text.strip()):
            raise ValueError(text)
        value = int(text)
        if not self.minimum <= value <= self.maximum or value == self.but_not:
            raise ValueError(text)
        return value

    def render(self, value: object) -> str:
        return str(value)


class Short(Integer):
    """A whole number that Kafka stores in 16 bits."""

    def __init__(self, minimum: int) -> None:
        super().__init__(minimum, MAX_INT16)
        self.config_type = ConfigType.SHORT


class Decimal:
    """A decimal number of at least 0."""

    config_type = ConfigType.DOUBLE

    def __init__(self, maximum: float = sys.float_info.max) -> None:
        self.allowed = f"a number from 0 to {maximum:g}"
        self._most = maximum

    def parse(self, text: str) -> float:
        # float() would also take "nan" and "1_0"
        if not re.fullmatch(r"[+-]?[0-9]{0,20}\.?[0-9]{0,20}(?:[eE][+-]?[0-9]{1,3})?", text.strip()):
            raise ValueError(text)
        value = float(text)
        if not 0 <= value <= self._most:
            raise ValueError(text)
        return value

    def render(self, value: object) -> str:
        return str(value).replace("e+", "E")  # as Java writes it


class Boolean:
    """``true`` or ``false``, in any case, as Kafka reads it."""

    config_type = ConfigType.BOOLEAN
    allowed = "true or false"

    def parse(self, text: str) -> bool:
        match text.strip().lower():
            case "true":
                return True
            case "false":
                return False
        raise ValueError(text)

    def render(self, value: object) -> str:
        return "true" if value else "false"


class Choice:
    """One of a few words."""

    config_type = ConfigType.STRING

    def __init__(self, *words: str, because: str | None = None) -> None:
        self.allowed = _with_reason(_either(words), because)
        self.words = words

    def parse(self, text: str) -> str:
        word = text.strip()
        if word not in self.words:
            raise ValueError(text)
        return word

    def render(self, value: object) -> str:
        return str(value)


class WordList:
    """A list of words, separated by commas. It may be empty."""

    config_type = ConfigType.LIST

    def __init__(self, *words: str) -> None:
        self.allowed = f"a list of {' and '.join(words)}, separated by commas"
        self.words = words

    def parse(self, text: str) -> tuple[str, ...]:
        words = tuple(dict.fromkeys(word.strip() for word in text.split(","))) if text.strip() else ()
        if not set(words) <= set(self.words):
            raise ValueError(text)
        return words

    def render(self, value: object) -> str:
        assert isinstance(value, tuple)
        return ",".join(value)


class Text:
    """Any text that isn't blank; ``pattern``, if given, must match all of it."""

    config_type = ConfigType.STRING

    def __init__(self, allowed: str = "some text", pattern: str = r"\s*+\S.*") -> None:
        self.allowed = allowed
        self._pattern = pattern

    def parse(self, text: str) -> str:
        if not re.fullmatch(self._pattern, text, re.DOTALL):
            raise ValueError(text)
        return text

    def render(self, value: object) -> str:
        return str(value)


class PathText(Text):
    """The path of a file or folder."""


class UrlText(Text):
    """A URL. An invalid URL may contain credentials, so errors don't show it."""


class AnyText:
    """Any string, even an empty one. Validation is left to the code that uses the value."""

    allowed = "any text"

    def __init__(self, config_type: ConfigType) -> None:
        self.config_type = config_type

    def parse(self, text: str) -> str:
        return text

    def render(self, value: object) -> str:
        return str(value)


class Fixed:
    """A type that only accepts the default. If ``default`` is None, the setting must be left out."""

    def __init__(self, value_type: ValueType, default: str | None, because: str) -> None:
        self.config_type = value_type.config_type
        self.allowed = f"{'left out' if default is None else default or 'empty'} ({because})"
        self.type = value_type
        self._default = default

    def parse(self, text: str) -> object:
        value = self.type.parse(text)
        if self._default is None or value != self.type.parse(self._default):
            raise ValueError(text)
        return value

    def render(self, value: object) -> str:
        return self.type.render(value)


class HiddenText:
    """A secret. Its ``repr`` and ``str`` hide it, so that it can't end up in a log or an error."""

    __slots__ = ("text",)

    def __init__(self, text: str) -> None:
        self.text = text

    def __repr__(self) -> str:
        return HIDDEN


class SecretText:
    """A secret text. Errors don't show it."""

    config_type = ConfigType.PASSWORD

    def __init__(self, min_characters: int) -> None:
        self.allowed = {0: "any text", 1: "some text"}.get(min_characters, f"at least {min_characters} characters")
        self._min_characters = min_characters

    def parse(self, text: str) -> HiddenText:
        if len(text) < self._min_characters:
            raise ValueError(HIDDEN)
        return HiddenText(text)

    def render(self, value: object) -> str:
        return HIDDEN


class AddressText:
    """``host:port``, with brackets around an IPv6 address. A port alone is enough if there is a default host."""

    config_type = ConfigType.STRING

    def __init__(self, *, min_port: int = 0, bare_port_host: str | None = None) -> None:
        self._min_port = min_port
        self.bare_port_host = bare_port_host

    @property
    def allowed(self) -> str:
        bare = f", or a port alone (on {self.bare_port_host})" if self.bare_port_host else ""
        any_port = "; port 0 takes a free one" if self._min_port == 0 else ""
        return f"host:port, or [IPv6]:port{bare}{any_port}"

    def parse(self, text: str) -> Address:
        host, separator, port = text.strip().rpartition(":")
        if not separator and self.bare_port_host:
            host = self.bare_port_host
        elif host.startswith("[") and host.endswith("]") and ":" in host:
            host = host[1:-1]
        elif not re.fullmatch(r"[A-Za-z0-9._-]+", host):
            raise ValueError(text)
        if not re.fullmatch(r"[0-9]{1,5}", port) or not self._min_port <= int(port) <= 65535:
            raise ValueError(text)
        return Address(host, int(port))

    def render(self, value: object) -> str:
        return str(value)


class AddressesText:
    """One or more addresses, separated by commas."""

    config_type = ConfigType.LIST

    def __init__(self, *, min_port: int = 0) -> None:
        self._address = AddressText(min_port=min_port, bare_port_host=LOOPBACK)
        self.allowed = f"host:port or a port alone (on {LOOPBACK}), or several of these separated by commas"

    def parse(self, text: str) -> tuple[Address, ...]:
        return tuple(self._address.parse(address) for address in text.split(","))

    def render(self, value: object) -> str:
        assert isinstance(value, tuple)
        return ",".join(str(address) for address in value)


class PublicName(NamedTuple):
    """An entry of ``http.public.names``."""

    host: str
    """In lower case, without a final dot."""
    path: str = ""
    """Empty, or with a slash at its start and none at its end."""


class PublicNamesText:
    """One or more of ``HOST`` or ``HOST/PATH``, separated by commas."""

    config_type = ConfigType.LIST
    allowed = "HOST or HOST/PATH, without https:// or a port, or several of these separated by commas"

    def parse(self, text: str) -> tuple[PublicName, ...]:
        return tuple(self._parse_one(entry.strip()) for entry in text.split(","))

    @staticmethod
    def _parse_one(text: str) -> PublicName:
        host, *folders = text.removesuffix("/").split("/")
        if not all(re.fullmatch(r"[A-Za-z0-9_~-][A-Za-z0-9._~-]*", part) for part in (host, *folders)):
            raise ValueError(text)
        return PublicName(host.lower().removesuffix("."), "".join(f"/{folder}" for folder in folders))

    def render(self, value: object) -> str:
        assert isinstance(value, tuple)
        return ",".join(host + path for host, path in value)


class AddressLimits:
    """``ADDRESS:COUNT``, separated by commas.

    An entry with a host name is ignored, because names aren't resolved. If its count is 0, it is refused instead, since
    the host wouldn't really be blocked.
    """

    config_type = ConfigType.STRING
    allowed = "ADDRESS:COUNT, or several of these separated by commas, where a count of 0 needs an IP address"

    def parse(self, text: str) -> str:
        self.by_address(text)
        return text

    @staticmethod
    def by_address(text: str) -> dict[str, int]:
        """The counts, by the address as a socket spells it. Raises ValueError."""
        counts = {}
        for entry in filter(None, map(str.strip, text.split(","))):
            parts = re.fullmatch(r"\[?([\w.:-]{1,255}?)\]?\s*+:\s*+([0-9]{1,10})", entry)
            if parts is None:
                raise ValueError(text)
            try:
                counts[str(ip_address(parts[1]))] = int(parts[2])
            except ValueError:
                if not int(parts[2]):
                    raise
        return counts

    def render(self, value: object) -> str:
        return str(value)


class NamedAddress(NamedTuple):
    """An entry of ``listeners``."""

    name: str
    address: Address


class ListenersText:
    """One or more of ``NAME://host:port``, separated by commas."""

    config_type = ConfigType.LIST
    allowed = "NAME://host:port, or several of these separated by commas"

    def __init__(self, address: AddressText) -> None:
        self.address = address

    def parse(self, text: str) -> tuple[NamedAddress, ...]:
        entries = [entry.strip().partition("://") for entry in text.split(",")]
        if not all(re.fullmatch(r"[A-Za-z0-9_-]{1,100}", name) for name, _, _ in entries):
            raise ValueError(text)
        return tuple(NamedAddress(name.upper(), self.address.parse(address)) for name, _, address in entries)

    def render(self, value: object) -> str:
        assert isinstance(value, tuple)
        return ",".join(f"{name}://{address}" for name, address in value)


def invalid_value(name: str, text: str, value_type: ValueType) -> str:
    """The message for a client that sent an invalid value. It begins with Kafka's words: scripts look for them."""
    return f"Invalid value {text} for configuration {name}: Value must be {value_type.allowed}"


def _either(words: tuple[str, ...]) -> str:
    return words[0] if len(words) == 1 else f"{', '.join(words[:-1])} or {words[-1]}"


def _with_reason(allowed: str, because: str | None) -> str:
    return f"{allowed} ({because})" if because else allowed


AS_PRODUCED = "producer"
#: The values of ``compression.type`` with their codecs. None: batches stay as the producer compressed them.
CODECS: dict[str, Codec | None] = {
    "uncompressed": Codec.NONE,
    "zstd": Codec.ZSTD,
    "lz4": Codec.LZ4,
    "snappy": Codec.SNAPPY,
    "gzip": Codec.GZIP,
    AS_PRODUCED: None,
}
COMPRESSION_TYPE = Choice(*CODECS)


def missing_codec(value: str) -> CodecMissing | None:
    """The error for a ``compression.type`` whose library isn't installed; None if nothing is missing.

    A topic keeps a value that was accepted before the library was removed. Appends then report what is missing.
    """
    codec = CODECS[COMPRESSION_TYPE.parse(value)]
    return None if codec is None else missing_library(codec)

"""Values as people type them: ``7d``, ``1GB``, ``yes``, ``PLAINTEXT://host:9092``.

Flags, variables and files take these forms. The Kafka protocol and the metadata log only carry Kafka's plain forms,
which ``value_types`` parses, so that nodes of every version read a stored value alike.
"""

import re
from collections.abc import Mapping
from typing import TYPE_CHECKING

from walrusmq.broker.settings.value_types import (
    COMPRESSION_TYPE,
    PLAIN_SCHEMES,
    AddressesText,
    AddressText,
    Boolean,
    Choice,
    Decimal,
    Fixed,
    Integer,
    ListenersText,
    PathText,
    ValueType,
    WordList,
)
from walrusmq.runtime.network.address import address_text
from walrusmq.runtime.text.saved_text import UnreadableText, expand_path

if TYPE_CHECKING:
    from fractions import Fraction

#: No number, duration or size is longer. This bounds the time that parsing takes.
MAX_QUANTITY_CHARACTERS = 100

_MS_PER_UNIT = {
    word: ms
    for words, ms in (
        ("ms msec msecs millis millisecond milliseconds", 1),
        ("s sec secs second seconds", 1000),
        ("m min mins minute minutes", 60_000),
        ("h hr hrs hour hours", 3_600_000),
        ("d day days", 86_400_000),
        ("w wk wks week weeks", 7 * 86_400_000),
        ("y yr yrs year years", 365 * 86_400_000),
    )
    for word in words.split()
}
#: As in GNU's tools: kB is 1000 bytes, KiB and k are 1024.
_BYTES_PER_UNIT = {"b": 1, "byte": 1, "bytes": 1} | {
    letter + ending: base**power
    for power, letter in enumerate("kmgtp", 1)
    for ending, base in (("b", 1000), ("ib", 1024), ("i", 1024), ("", 1024))
}
_BOOLEANS = {
    **dict.fromkeys(("true", "yes", "y", "on", "1", "enable", "enabled"), True),
    **dict.fromkeys(("false", "no", "n", "off", "0", "disable", "disabled"), False),
}
#: Other words for a choice. Each applies only where its meaning is one of the choices.
_SYNONYMS = {"warn": "warning", "trace": "debug", "critical": "error", "fatal": "error", "logfmt": "text"}
#: The words that people write for a retention of -1.
_NO_LIMIT = ("forever", "infinite", "unlimited", "never")
#: The last word of a setting's name gives the unit of its plain form.
_TIME_UNITS = ("ms", "secs", "seconds", "minutes", "hours")

ALL_INTERFACES = "0.0.0.0"
_IPV6 = r"[0-9A-Fa-f]*+:[0-9A-Fa-f]*+:[0-9A-Fa-f:.]*(?:%[\w.-]+)?"
#: In a listener, Kafka takes any host with or without brackets.
_LOOSE_ADDRESS = rf"(?a)\[?({_IPV6}|[\w.-]+)\]?:([0-9]{{1,5}})"

_NUMBER = r"[0-9]++(?>_[0-9]++)*+(?>\.[0-9]++)?+"
_PLAIN_NUMBER = re.compile(rf"[+-]?{_NUMBER}(?:[eE]\+?[0-9]{{1,2}})?")
_AMOUNT = re.compile(rf"(?<![0-9_.])({_NUMBER}) *+([A-Za-z]++) *+")


class WrongValue(ValueError):
    """A value can't be read. The message says why, without repeating the value."""


def parse_duration(text: str, unit: str = "ms") -> int:
    """Read ``7d``, ``10 s``, ``1h30m`` or ``1.5H`` as a number of ``unit``. A plain number is returned as it is.

    Raises WrongValue.
    """
    if (number := _plain_number(text)) is not None:
        return number
    amounts = _amounts(text)
    if any(word == "M" or word.lower() in ("mo", "month", "months") for _, word in amounts):
        raise WrongValue("months differ in length, and M could mean minutes or months: write 30d or 30min")
    count = _total(amounts, _MS_PER_UNIT, "a duration looks like 500ms, 10s, 1h30m or 7d") / _MS_PER_UNIT[unit]
    if count.denominator != 1:
        raise WrongValue(f"it isn't a whole number of {unit}")
    return int(count)


def parse_size(text: str) -> int:
    """Read a size in bytes. ``1GB`` is 1000³; ``1 GiB``, ``1Gi`` and ``1g`` are 1024³. Raises WrongValue."""
    if (number := _plain_number(text)) is not None:
        return number
    amounts = _amounts(text)
    return int(_total(amounts if len(amounts) == 1 else [], _BYTES_PER_UNIT, "a size looks like 512k, 100MB or 1GiB"))


def plain_text(name: str, value_type: ValueType, text: str) -> str:
    """The form that ``value_type`` parses. Text that isn't understood stays as it is. Raises WrongValue."""
    word = text.strip().lower()
    match value_type:
        case Fixed():
            return plain_text(name, value_type.type, text)
        case Integer():
            return _plain_integer(name, text)
        case Decimal() if unit_of(name) == "bytes" and word[-1:].isalpha():
            return _plain_integer(name, text)
        case Boolean() if word in _BOOLEANS:
            return value_type.render(_BOOLEANS[word])
        case Choice():
            return _plain_choice(value_type, word) or text
        case WordList():
            return ",".join(word.removeprefix("[").removesuffix("]").replace(",", " ").split()) or word
        case AddressText():
            return _plain_listener(value_type, text)
        case AddressesText():
            return ",".join(_without_scheme(address).removeprefix(":") for address in text.replace(",", " ").split())
        case ListenersText():
            return ",".join(_plain_named(value_type.address, listener) for listener in text.replace(",", " ").split())
        case PathText():
            return _plain_path(text)
    return text


def unit_of(name: str) -> str | None:
    """The unit of the numeric setting with this name: ``bytes``, a unit of time, or None for a count."""
    words = name.split(".")
    if words[-1] in _TIME_UNITS:
        return words[-1]
    return "bytes" if "bytes" in words or words[-2:] in (["buffer", "size"], ["receive", "size"]) else None


def _plain_integer(name: str, text: str) -> str:
    unit = unit_of(name)
    if unit is None:
        number = _plain_number(text)
        return text if number is None else str(number)
    if name.removeprefix("log.") == f"retention.{unit}" and text.strip().lower() in _NO_LIMIT:
        return "-1"
    if unit != "bytes":
        return str(parse_duration(text, unit))
    return str(parse_size(text.strip().removesuffix("/s") if name.endswith(".per.second") else text))


def _plain_choice(choice: Choice, word: str) -> str | None:
    if choice is COMPRESSION_TYPE and word == "none":  # producers call it "none"
        return "uncompressed"
    meant = {word, _SYNONYMS.get(word)}
    if word in _BOOLEANS:
        meant.add("on" if _BOOLEANS[word] else "off")
    return next((allowed for allowed in choice.words if allowed.lower() in meant), None)


def _plain_listener(value_type: AddressText, text: str) -> str:
    text = text.strip().strip(",")
    if "," in text:
        raise WrongValue("only one address is supported, and listeners and advertised.listeners take several")
    address = _without_scheme(text)
    host, _, port = address.rpartition(":")
    if value_type.bare_port_host is None:
        if not host and port.isdecimal():
            raise WrongValue("clients need a host too, as in localhost:9092")
        return address
    return f"{ALL_INTERFACES}:{port}" if address in (f":{port}", f"*:{port}") else address  # as in Kafka


def _plain_named(value_type: AddressText, text: str) -> str:
    name, separator, address = text.rpartition("://")
    if separator and (loose := re.fullmatch(_LOOSE_ADDRESS, address)):
        address = address_text(loose[1], int(loose[2]))
    host = ALL_INTERFACES if separator and re.fullmatch(":[0-9]+/?", address) else ""
    return f"{name or 'PLAINTEXT'}://{_plain_listener(value_type, host + address.removesuffix('/'))}"


def _without_scheme(address: str) -> str:
    scheme, separator, rest = address.strip().partition("://")
    if not separator:
        return scheme
    if scheme.lower() in PLAIN_SCHEMES:
        return rest.removesuffix("/")
    if any(word in scheme.lower() for word in ("ssl", "sasl", "tls", "https")):
        raise WrongValue(
            "this setting takes no protocol: that belongs in listeners, gateway.security.protocol, "
            "http.security.protocol or security.inter.broker.protocol"
        )
    raise WrongValue("write host:port: only listeners and advertised.listeners take names")


def _plain_path(text: str) -> str:
    if re.search(r", *+\.{0,2}[/~]", text):
        raise WrongValue("this is a list, but only one path is supported")
    try:
        return expand_path(text)
    except UnreadableText as error:
        raise WrongValue(str(error)) from None


def _plain_number(text: str) -> int | None:
    """The value of a whole number without a unit; None for other text. Raises WrongValue if it is ambiguous."""
    text = text.strip()
    if len(text) > MAX_QUANTITY_CHARACTERS:
        return None
    if re.fullmatch(r"-?[0-9]+", text):
        return int(text)

    if re.search(r"[0-9],[0-9]", text):
        raise WrongValue("a comma could separate thousands or decimals: write 1_500 or 1.5")
    if re.fullmatch(r"[1-9][0-9]{0,2}\.000", text):
        raise WrongValue("the point could separate thousands or decimals: leave it out")

    if not _PLAIN_NUMBER.fullmatch(text):
        return None
    number = _exact(text)
    return int(number) if number.denominator == 1 else None


def _amounts(text: str) -> list[tuple[str, str]]:
    """The numbers in the text with their units. Empty if it has anything else."""
    text = text.strip()
    if len(text) > MAX_QUANTITY_CHARACTERS or _AMOUNT.sub("", text):
        return []
    return _AMOUNT.findall(text)


def _total(amounts: list[tuple[str, str]], units: Mapping[str, int], advice: str) -> Fraction:
    if not amounts or any(word.lower() not in units for _, word in amounts):
        raise WrongValue(advice)
    return sum((_exact(number) * units[word.lower()] for number, word in amounts), _exact("0"))


def _exact(number: str) -> Fraction:
    from fractions import Fraction  # imported lazily: most nodes start with plain numbers

    return Fraction(number)

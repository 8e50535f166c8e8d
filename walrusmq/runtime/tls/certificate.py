"""Reads the names and the dates of a certificate (RFC 5280). It verifies nothing: OpenSSL does that."""

import ipaddress
import re
from datetime import UTC, datetime
from typing import NamedTuple

#: OpenSSL's code for a wrong key usage. It doesn't say which certificate of the chain has that.
WRONG_PURPOSE = 26

#: The attributes that RFC 2253 has names for. Java writes all others as numbers, with their values in hexadecimal.
_KEYWORDS = {
    "2.5.4.3": "CN",
    "2.5.4.6": "C",
    "2.5.4.7": "L",
    "2.5.4.8": "ST",
    "2.5.4.9": "STREET",
    "2.5.4.10": "O",
    "2.5.4.11": "OU",
    "0.9.2342.19200300.100.1.1": "UID",
    "0.9.2342.19200300.100.1.25": "DC",
}
#: The text encoding for each ASN.1 string tag.
_ENCODINGS = {0x0C: "utf-8", 0x13: "ascii", 0x14: "latin-1", 0x16: "ascii", 0x1B: "ascii", 0x1E: "utf-16-be"}
_VERSION = 0xA0
_EXTENSIONS = 0xA3
_UTC_TIME = 0x17
_DNS_NAME = 0x82
_IP_ADDRESS = 0x87
_ALTERNATIVE_NAMES = "2.5.29.17"
_EXTENDED_KEY_USAGE = "2.5.29.37"
_CLIENT_AUTH = "1.3.6.1.5.5.7.3.2"
#: Java escapes these with a backslash: the listed characters anywhere, and blanks at either end.
_SPECIAL = re.compile(r'[,=+<>#;"\\]')
_BLANKS = " \r"


class Certificate(NamedTuple):
    """The certificate fields that a node uses. Times are seconds since 1970."""

    subject: str
    """As Kafka shows it, which is the form of RFC 2253: ``CN=alice,OU=shop,O=Example``."""
    not_before_s: float
    not_after_s: float
    issuer: str


class _Element(NamedTuple):
    tag: int
    content: bytes
    whole: bytes


def read_certificate(der: bytes) -> Certificate:
    """Read a certificate's subject, validity and issuer. Raises ValueError if this isn't a certificate."""
    try:
        _serial, _algorithm, issuer, validity, subject, *_ = _fields(der)
        not_before, not_after = _elements(validity.content)
        return Certificate(_name(subject), _time_s(not_before), _time_s(not_after), _name(issuer))
    except IndexError, ValueError:
        raise ValueError("it can't be read as a certificate") from None


def public_key(der: bytes) -> bytes:
    """A certificate's public key with its algorithm, in DER. Raises ValueError."""
    try:
        _serial, _algorithm, _issuer, _validity, _subject, key, *_ = _fields(der)
    except IndexError, ValueError:
        raise ValueError("it can't be read as a certificate") from None
    return key.whole


def host_names(der: bytes) -> list[str]:
    """The names and IP addresses that a certificate is for. Raises ValueError."""
    try:
        names = []
        for name in _extension_items(der, _ALTERNATIVE_NAMES):
            if name.tag == _DNS_NAME:
                names.append(name.content.decode("ascii"))
            elif name.tag == _IP_ADDRESS:
                names.append(str(ipaddress.ip_address(name.content)))
        return names
    except IndexError, ValueError:
        raise ValueError("its host names can't be read") from None


def excludes_clients(der: bytes) -> bool:
    """Whether a certificate is known to have an extended key usage without clientAuth."""
    try:
        usages = [_dotted(usage.content) for usage in _extension_items(der, _EXTENDED_KEY_USAGE)]
    except IndexError, ValueError:
        return False  # whether such a certificate can be used is for OpenSSL to say
    return bool(usages) and _CLIENT_AUTH not in usages


def _extension_items(der: bytes, number: str) -> list[_Element]:
    """The items of an extension whose value is a list. Empty if the certificate doesn't have it."""
    lists = [_elements(field.content)[0] for field in _fields(der) if field.tag == _EXTENSIONS]
    extensions = [_elements(extension.content) for found in lists for extension in _elements(found.content)]
    values = [parts[-1].content for parts in extensions if _dotted(parts[0].content) == number]
    return [item for value in values for item in _elements(_elements(value)[0].content)]


def _fields(der: bytes) -> list[_Element]:
    """The signed fields, without the version."""
    fields = _elements(_elements(_elements(der)[0].content)[0].content)
    return fields[1:] if fields[0].tag == _VERSION else fields


def _name(name: _Element) -> str:
    return ",".join("+".join(map(_attribute, _elements(part.content))) for part in reversed(_elements(name.content)))


def _elements(der: bytes) -> list[_Element]:
    elements = []
    position = 0
    while position < len(der):
        tag = der[position]
        size = der[position + 1]
        start = position + 2
        if size & 0x80:  # the long form: the low bits say how many bytes hold the size
            size_end = start + (size & 0x7F)
            size = int.from_bytes(der[start:size_end])
            start = size_end
        if start + size > len(der):
            raise ValueError("an element is cut off")

        elements.append(_Element(tag, der[start : start + size], der[position : start + size]))
        position = start + size
    return elements


def _attribute(attribute: _Element) -> str:
    kind, value = _elements(attribute.content)
    number = _dotted(kind.content)
    if number not in _KEYWORDS or value.tag not in _ENCODINGS:
        return f"{_KEYWORDS.get(number, number)}=#{value.whole.hex()}"

    text = _SPECIAL.sub(r"\\\g<0>", value.content.decode(_ENCODINGS[value.tag])).replace("\0", "\\00")
    start = len(text) - len(text.lstrip(_BLANKS))
    end = len(text.rstrip(_BLANKS))
    escaped = "".join(character if start <= index < end else f"\\{character}" for index, character in enumerate(text))
    return f"{_KEYWORDS[number]}={escaped}"


def _dotted(identifier: bytes) -> str:
    numbers = []
    number = 0
    for byte in identifier:
        number = number << 7 | byte & 0x7F
        if byte < 0x80:
            numbers.append(number)
            number = 0

    first = min(numbers[0] // 40, 2)
    return ".".join(map(str, (first, numbers[0] - 40 * first, *numbers[1:])))


def _time_s(element: _Element) -> float:
    text = element.content.decode("ascii")
    if element.tag == _UTC_TIME:
        text = ("19" if text >= "50" else "20") + text
    month, day, hour, minute, second = (int(text[at : at + 2]) for at in range(4, 14, 2))
    return datetime(int(text[:4]), month, day, hour, minute, second, tzinfo=UTC).timestamp()

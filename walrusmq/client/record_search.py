"""The search in records, for the overview page and ``consume --find``. It takes plain text, and no patterns.

Decoding records costs far more than looking through their bytes. So a search first asks whether a whole unpacked batch
*may* hold a match. That answer may be a wrong yes, but never a wrong no.
"""

import base64
import json
import re
from codecs import getincrementaldecoder
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress

from walrusmq.client.records import Record
from walrusmq.protocol.errors import InvalidRecord
from walrusmq.protocol.records.record_bytes import Pause, no_pause
from walrusmq.protocol.records.varints import read_varint

PLACES = ("all", "key", "value", "headers")
PIECE_BYTES = 64 << 10
"""Larger data is searched in pieces, since one call holds the GIL."""
MAX_COMPARISONS = 1 << 18
"""At worst, each character of the text is compared at each byte. So a long text gets smaller pieces."""
MAX_NESTING = 3
"""JSON in a string is escaped once more, which doubles its backslashes. This many levels of escapes are understood."""
MAX_NESTED_BACKSLASHES = 32
"""A text's own backslashes are looked for in nested JSON only while they make no more than this. Each costs time."""
CHARACTER_BYTES = 3 * (2**MAX_NESTING + len("u0000"))
"""The longest spelling of a character: its upper case may be three letters, which JSON escapes."""
OVERLAP_BYTES = 4 << 10
"""The room for white space in a match that spans two pieces."""
RECORDS_PER_PAUSE = 256
JAVA_NUMBER_BYTES = (4, 8)
"""What IntegerSerializer and LongSerializer write."""
CONTROLS = bytes(set(range(32)) - set(b"\t\n\r\x1b"))
"""Data with any of these control characters counts as binary, even if it is valid UTF-8, as a small integer is."""

type Decode = Callable[[Record, str], bytes | None]
"""Returns a record's ``"key"`` or ``"value"`` as JSON, if that names a schema."""

_SCHEMA_HEADER_END = b"_schema_id"
_PUNCTUATION = frozenset("{}[],:")
_LIKE_JSON = re.compile(r'"\s*[:,}\]]|[{\[,:]["\s]|\s[}\]]|^\s+"|^\s+\S+,\Z', re.ASCII)
_JSON_TERM = re.compile(r"[{}\[\],:]|[^{}\[\],: \t\r\n]+")
_INNER_SPACE = re.compile(r"(?<=[^ \t\r\n])[ \t\r\n]+(?=[^ \t\r\n])")
_BACKSLASHES = rb"\\\\{0,%d}+" % (2**MAX_NESTING - 2)
"""How an escape begins, at any level. The first stands alone, since ``re`` skips quickly to a known first byte."""
_SPACE = rb"(?>[ \t\r\n]++|" + _BACKSLASHES + rb"[trn]){%d,16}+"
"""Without a limit, a search for "n x" would take quadratic time in a row of escaped line breaks."""
_NEVER_ESCAPED = re.compile(r"[A-Za-z0-9_.-]+")
_CASELESS = re.compile(rb"[0-9_.-]{3,}")
_HEX_DUMP = re.compile(r"\s*[0-9a-f]{2}( [0-9a-f]{2})+\s*", re.ASCII)


class Search:
    """Finds a text, whatever its case, JSON's escapes and the layout. For ``0x…``, it also finds those bytes.

    ``pause`` is called often during long work.
    """

    def __init__(self, text: str, place: str = "all", pause: Pause = no_pause) -> None:
        self._parts = [part for part in ("value", "key") if place in ("all", part)]
        self._in_headers = place in ("all", "headers")
        self._pause = pause

        terms = _JSON_TERM.findall(text) if _LIKE_JSON.search(text) else _INNER_SPACE.split(text)
        self._whole = _Phrase(text, terms, pause, folds=not text.isascii())
        # What is no UTF-8 in a record may become a character together with the batch's next byte.
        certain = sorted({term for term in terms if "\ufffd" not in term}, key=len, reverse=True)
        self._terms = [_Phrase(term, [term], pause, folds=not text.isascii()) for term in certain]
        self._caseless = max(_CASELESS.findall(_encode(text)), key=len, default=b"")
        """This part has only one spelling, so it is the cheapest to look for."""

        self._binary_keys = binary_keys(text) if "key" in self._parts else []
        self._dumped = bytes.fromhex(text) if _HEX_DUMP.fullmatch(text) else b""
        self._exact = b""
        if text.startswith("0x"):
            with suppress(ValueError):  # not valid hex, so search for it as text only
                self._exact = bytes.fromhex(text[2:])

    def may_be_in(self, body: bytes) -> bool:
        """Whether a record of an unpacked batch may match as it is stored. See also `may_name_schema`."""
        for wanted in (self._exact, self._dumped, *self._binary_keys):
            if wanted and _contains(body, wanted, self._pause):
                return True

        if not _contains(body, self._caseless, self._pause):
            return False
        return all(term.is_in(body) for term in self._terms)

    def matches(self, record: Record, decode: Decode | None = None) -> bool:
        """Whether the text is in the key, the value, or a header's name or value, as far as those are searched."""
        has = self._has
        for part in self._parts:
            if has(getattr(record, part)) or (decode is not None and has(decode(record, part))):
                return True

        if record.key in self._binary_keys:
            return True
        if not (self._in_headers and record.headers):
            return False

        parts = [part for name, value in record.headers for part in (_encode(name), value) if part]
        # There may be thousands of headers, so search them joined first. Then rule out a match that spans two.
        return self.may_be_in(b"\0".join(parts)) and any(map(has, parts))

    def _has(self, data: bytes | None) -> bool:
        if not data:
            return False
        if self._exact and _contains(data, self._exact, self._pause):
            return True
        if self._dumped and _contains(data, self._dumped, self._pause) and is_binary(data, PIECE_BYTES):
            return True
        return self._whole.is_in(data)


class _Phrase:
    """A text in all of its spellings. Any white space may stand between its ``terms``.

    If it ``folds``, case is ignored by Unicode's rules, which is much slower than by those of ASCII.
    """

    def __init__(self, text: str, terms: Sequence[str], pause: Pause, *, folds: bool) -> None:
        self._pause = pause
        self._lowered = _encode(text).lower()
        self._folded = text.casefold() if folds else None
        self._words = sorted({word.encode().lower() for word in _NEVER_ESCAPED.findall(text)}, key=len, reverse=True)

        # A choice at each backslash would take exponential time, so all are escaped equally often.
        widths = (2**level for level in range(MAX_NESTING + 1))
        affordable = (width for width in widths if width <= 2 or width * text.count("\\") <= MAX_NESTED_BACKSLASHES)
        levels = {tuple(term.replace("\\", "\\" * width) for term in terms) for width in affordable}
        self._pattern = re.compile(b"|".join(map(_pattern_of, levels)))

        self._overlap_bytes = CHARACTER_BYTES * len(text) + (OVERLAP_BYTES if len(terms) > 1 else 0)
        self._piece_bytes = max(OVERLAP_BYTES, min(PIECE_BYTES, MAX_COMPARISONS // (len(text) + 1)))

    def is_in(self, data: bytes) -> bool:
        if len(data) <= self._piece_bytes:
            return self._is_in_piece(data)
        return any(map(self._is_in_piece, _pieces(data, self._piece_bytes, self._overlap_bytes)))

    def _is_in_piece(self, piece: bytes) -> bool:
        self._pause()

        lowered = piece.lower()
        has_words = all(map(lowered.__contains__, self._words))
        if has_words and (self._lowered in lowered or self._pattern.search(lowered)):
            return True
        return self._folded is not None and self._folded in piece.decode(errors="replace").casefold()


def _pattern_of(terms: Sequence[str]) -> bytes:
    """Two words need white space between them. Beside JSON's punctuation, it is optional."""
    parts = []
    for at, term in enumerate(terms):
        if at:
            are_words = _PUNCTUATION.isdisjoint((terms[at - 1], term))
            parts.append(_SPACE % (1 if are_words else 0))
        parts += map(_spellings, term)

    return b"".join(parts)


def _spellings(character: str) -> bytes:
    """A pattern for a character in data whose ASCII letters are in lower case."""
    if character == "\\" or _NEVER_ESCAPED.match(character):
        return re.escape(character.encode().lower())

    at_end_of_word = f"a{character}".lower()[1:]  # Greek has another sigma there
    cases = {character, character.lower(), character.upper(), character.title(), at_end_of_word}
    forms = cases | {json.dumps(case)[1:-1] for case in cases}
    if character.isascii():
        forms.add(f"\\u{ord(character):04x}")
    if character == "/":
        forms.add("\\/")

    patterns = {re.escape(_encode(form).lower()).replace(rb"\\", _BACKSLASHES) for form in forms}
    return b"(?:%s)" % b"|".join(patterns)


def _encode(text: str) -> bytes:
    return text.encode(errors="surrogateescape")


def _pieces(data: bytes, piece_bytes: int, overlap_bytes: int) -> Iterable[bytes]:
    return (data[start : start + piece_bytes + overlap_bytes] for start in range(0, len(data), piece_bytes))


def _contains(data: bytes, wanted: bytes, pause: Pause) -> bool:
    if len(data) <= PIECE_BYTES:
        pause()
        return wanted in data

    for piece in _pieces(data, PIECE_BYTES, len(wanted)):
        pause()
        if wanted in piece:
            return True
    return False


def may_name_schema(body: bytes, parts: Sequence[str] = ("key", "value"), pause: Pause = no_pause) -> bool:
    """Whether one of these parts of a record in an unpacked batch may name a schema. Its bytes then prove nothing."""
    if _contains(body, _SCHEMA_HEADER_END, pause):
        return True

    at: int | None = 0
    try:
        while at is not None and at < len(body):
            pause()
            at = _pass_plain_records(body, at, parts)
    except IndexError, InvalidRecord:
        return True  # decoding the batch says what is wrong with it
    return at != len(body)


def _pass_plain_records(body: bytes, at: int, parts: Sequence[str]) -> int | None:
    """The end of the next few records, or None if one may name a schema. Short varints are read inline, for speed."""
    from walrusmq.schemas.framing import BY_ID, ID_BYTES

    size_bytes = len(body)
    for _ in range(RECORDS_PER_PAUSE):
        if at >= size_bytes:
            break

        if (length := body[at]) < 128:
            at += 1
            end = at + (length >> 1)
        elif (second := body[at + 1]) < 128:
            at += 2
            end = at + ((length & 127 | second << 7) >> 1)
        else:
            length, at = read_varint(body, at)
            end = at + max(length, 0)

        at += 1  # the attributes
        while body[at] > 127:  # the timestamp
            at += 1
        at += 1
        while body[at] > 127:  # the offset
            at += 1

        if (length := body[at + 1]) < 128:
            key_bytes = length >> 1
            at += 2
        else:
            key_bytes, at = read_varint(body, at + 1)
        if body[at] == BY_ID and key_bytes > ID_BYTES and "key" in parts:
            return None

        at += key_bytes
        while body[at] > 127:  # the value's length
            at += 1
        if body[at + 1] == BY_ID and end - at > ID_BYTES and "value" in parts:
            return None

        at = end

    return at


def binary_keys(text: str) -> list[bytes]:
    """The binary keys that are printed as this text: in hex by the page, in base64 by ``consume``, or as a number."""
    keys = []
    with suppress(ValueError):
        keys.append(bytes.fromhex(text))
    with suppress(ValueError):
        keys.append(base64.b64decode(text, validate=True))
    for size_bytes in JAVA_NUMBER_BYTES:
        with suppress(ValueError, OverflowError):
            keys.append(int(text).to_bytes(size_bytes, signed=True))

    return [key for key in keys if is_binary(key, max_bytes=len(key))]


def is_binary(data: bytes, max_bytes: int) -> bool:
    """Whether the page shows the first bytes in hex."""
    start = data[:max_bytes]
    return decode_text(data, max_bytes) is None or len(start.translate(None, CONTROLS)) < len(start)


def decode_text(data: bytes, max_bytes: int) -> str | None:
    """Decode the first bytes, or return None if they aren't UTF-8. A truncated last character is left out."""
    try:
        return getincrementaldecoder("utf-8")().decode(data[:max_bytes], final=len(data) <= max_bytes)
    except UnicodeDecodeError:
        return None

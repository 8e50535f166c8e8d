"""Cuts a stream of JSON into its values, or into the items of its array, and keeps their text. No I/O."""

import codecs
import json
import re
from collections.abc import Iterator
from enum import Enum, auto
from itertools import islice
from typing import Any, NoReturn

from walrusmq.runtime.text.saved_text import MAX_LINE_BYTES, UnreadableText

MAX_PARTS = 1_000_000
"""The most strings, items and fields in one record. Parsed, each takes up to a hundred times the room of its text."""
SMALL_CHARACTERS = 1 << 20
"""An unfinished value is parsed again with each chunk up to this size, and then only when it has grown by half."""
MAX_USUAL_GAP = 100
"""Longer text between two values isn't remembered."""
CUT_TOKEN_CHARACTERS = 12
"""An error this close to the end of a chunk may only be a cut word, number or escape."""

_STRING = r'"(?>[^"\\]++|\\.)*+"?'
_PART = re.compile(_STRING + r"|[,\[{]")
_STRING_OR_BLANKS = re.compile(rf"({_STRING})|[ \t\r\n]+")
_BLANKS = re.compile("[ \t\r\n\ufeff]*")  # each of several joined files may have a byte order mark
_CUT_NUMBER = re.compile(r"[0-9.eE+-]*\Z")


def _refuse_constant(name: str) -> NoReturn:
    raise ValueError(f"JSON has no {name}")


# Numbers keep their text, and an object is a tuple of pairs, which shows a repeated name.
_decode = json.JSONDecoder(
    object_pairs_hook=tuple, parse_int=str, parse_float=str, parse_constant=_refuse_constant
).raw_decode


class _Place(Enum):
    START = auto()
    BETWEEN_VALUES = auto()
    FIRST_ITEM = auto()
    NEXT_ITEM = auto()
    AFTER_ITEM = auto()
    AFTER_ARRAY = auto()


def has_too_many_parts(text: str, start: int = 0) -> bool:
    """Whether parsing the text would take too much memory."""
    if len(text) - start <= MAX_PARTS:
        return False
    return next(islice(_PART.finditer(text, start), MAX_PARTS, None), None) is not None


def on_one_line(text: str) -> str:
    """Remove the blanks of JSON that is spread over lines. Numbers and strings keep their spelling."""
    return _STRING_OR_BLANKS.sub(r"\1", text) if "\n" in text or "\r" in text else text


def end_of_leading_json(line: bytes) -> int:
    """Where the JSON object ends that a line begins with. 0 if there is none."""
    text = line.decode("latin-1")
    if not text.startswith("{") or has_too_many_parts(text):
        return 0

    try:
        return _decode(text)[1]
    except ValueError, RecursionError:
        return 0


def is_unfinished_json(line: bytes) -> bool:
    """Whether a line begins an object or an array, or is an array's item, and the next line must continue it."""
    text = line.strip().decode("latin-1")
    if not text.startswith(("{", "[")) or has_too_many_parts(text):
        return False

    is_item = text.endswith(",")
    wrapped = f"[{text}" if is_item else text
    try:
        _decode(wrapped)
    except (ValueError, RecursionError) as error:
        return isinstance(error, json.JSONDecodeError) and error.pos == len(wrapped)
    return False


def _name_cause(error: json.JSONDecodeError) -> str:
    if error.doc.startswith(("//", "/*", "#"), error.pos):
        return "JSON has no comments"
    if error.doc.startswith("```", error.pos):
        return "remove the code fence"
    if error.doc.startswith(("]", "}"), error.pos) and error.doc[: error.pos].rstrip().endswith(","):
        return "a comma after the last item"
    return error.msg.removesuffix(" at").lower()


class JsonSplitter:
    """Takes UTF-8 in chunks. With ``opens_array``, a stream that is one array gives its items."""

    def __init__(self, *, opens_array: bool, first_line: int = 1) -> None:
        self._text = ""
        self._at = 0
        """Where the latest value begins in the text."""
        self._counted = 0
        self._line = first_line
        """The line at ``_counted``."""
        self._place = _Place.START if opens_array else _Place.BETWEEN_VALUES
        self._decoder = codecs.getincrementaldecoder("utf-8")("surrogateescape")
        self._pieces: list[str] = []
        self._held = 0
        self._wanted = 0

    @property
    def line(self) -> int:
        """Where the latest value begins. Lines are counted only on demand."""
        self._line += self._text.count("\n", self._counted, self._at)
        self._counted = self._at
        return self._line

    def feed(self, chunk: bytes, *, is_last: bool) -> Iterator[tuple[str, Any]]:
        """Yield the text and the content of each value that this chunk completes. Raises UnreadableText.

        In the content, an object is a tuple of pairs, and a number is its text.
        """
        self._pieces.append(self._decoder.decode(chunk, is_last))
        self._held += len(self._pieces[-1])
        if self._held < self._wanted and not is_last:
            return

        self._line = self.line
        self._text = text = "".join(self._pieces)
        self._counted = 0
        at = self._skip_marks(text, 0)

        is_item = self._place in (_Place.FIRST_ITEM, _Place.NEXT_ITEM)
        usual_gap = ",{" if is_item else "\n{"  # up to the next object. Most files repeat it exactly
        before, after = (_Place.NEXT_ITEM, _Place.AFTER_ITEM) if is_item else (_Place.BETWEEN_VALUES,) * 2
        while at < len(text) and (found := self._value_at(text, at, is_last)):
            content, end = found
            yield text[at:end], content

            if text.startswith(usual_gap, end):
                self._place = before
                at = self._at = end + len(usual_gap) - 1
            else:
                self._place = after
                at = self._skip_marks(text, end)
                if at - end <= MAX_USUAL_GAP and text.startswith("{", at):
                    usual_gap = text[end : at + 1]

        self._hold(text[at:])
        if is_last and self._place in (_Place.FIRST_ITEM, _Place.NEXT_ITEM, _Place.AFTER_ITEM):
            raise UnreadableText(f"line {self.line} ends within the array: the file is cut off")

    def _hold(self, rest: str) -> None:
        if len(rest) > MAX_LINE_BYTES:
            raise UnreadableText(f"line {self.line} begins a value of more than {MAX_LINE_BYTES >> 20} MiB")

        self._pieces = [rest]
        self._held = len(rest)
        self._wanted = 0 if len(rest) < SMALL_CHARACTERS else len(rest) * 3 // 2

    def _skip_marks(self, text: str, at: int) -> int:
        """Pass over blanks, and the array's brackets and commas. Returns where the next value begins."""
        while True:
            blanks = _BLANKS.match(text, at)
            assert blanks is not None
            at = self._at = blanks.end()

            match self._place, text[at : at + 1]:
                case _, "":
                    return at
                case _Place.START, "[":
                    self._place = _Place.FIRST_ITEM
                case _Place.FIRST_ITEM | _Place.AFTER_ITEM, "]":
                    self._place = _Place.AFTER_ARRAY
                case _Place.AFTER_ITEM, ",":
                    self._place = _Place.NEXT_ITEM
                case _Place.NEXT_ITEM, "]":
                    raise UnreadableText(f"line {self.line} isn't valid JSON (a comma after the last item)")
                case _Place.AFTER_ITEM, _:
                    raise UnreadableText(f"line {self.line} isn't valid JSON (a comma is missing between items)")
                case _Place.AFTER_ARRAY, _:
                    advice = "if each line is a record, add --format jsonl"
                    raise UnreadableText(f"line {self.line} has text after the array: {advice}")
                case _:
                    return at
            at += 1

    def _describe(self, error: json.JSONDecodeError, at: int) -> str:
        """If a line is cut off, the parser notices only in a later one. So name where the value begins too."""
        cause = _name_cause(error)
        line = self.line + error.doc.count("\n", at, error.pos)
        if error.pos == len(error.doc):
            return f"line {self.line} begins a value that is cut off"
        if line > self.line:
            return f"line {self.line} begins a value that is cut off or isn't valid JSON ({cause} in line {line})"
        if error.doc[error.pos] in "\r\n":
            return f"line {line} is cut off within a string"
        return f"line {line} isn't valid JSON ({cause})"

    def _value_at(self, text: str, at: int, is_last: bool) -> tuple[Any, int] | None:
        """A value's content and its end. None if it may go on in the next chunk."""
        if at == 0 and has_too_many_parts(text[: self._wanted]):
            raise UnreadableText(f"line {self.line} begins a value of more than {MAX_PARTS:,} items and fields")

        try:
            found = _decode(text, at)
        except json.JSONDecodeError as error:
            is_cut = error.msg.startswith("Unterminated") or len(text) - error.pos <= CUT_TOKEN_CHARACTERS
            if is_cut and not is_last:
                return None
            raise UnreadableText(self._describe(error, at)) from None
        except ValueError as error:
            raise UnreadableText(f"line {self.line} isn't valid JSON ({error})") from None
        except RecursionError:
            raise UnreadableText(f"line {self.line} is nested too deeply") from None

        end = found[1]
        if text[end - 1] in '"]}':
            return found
        if _CUT_NUMBER.match(text, end) and not is_last:
            return None
        if text[end : end + 1] not in " \t\r\n,]":  # 2024-01-31 isn't three numbers
            raise UnreadableText(f"line {self.line} isn't valid JSON (text after a value)")
        return found

"""Reads text as people save it: with a byte order mark, as UTF-16 or UTF-32, or with CR LF line endings.

Every file and stream of lines that users give us goes through `LineSplitter`, or through `decode` for a whole file.
Single values go through `unquoted`, and paths through `expand_path`.
"""

from __future__ import annotations

import codecs
import os
from collections.abc import Iterator

from walrusmq.runtime.disk import shared_files

#: Longer than any record that a broker accepts.
MAX_LINE_BYTES = 64 << 20
#: Files that are read whole hold settings. A larger one is the wrong file, or a device that never ends.
MAX_FILE_BYTES = 1 << 20
#: How much of the first line is examined to recognise an encoding without a byte order mark.
SAMPLE_BYTES = 1024
#: A shorter non-ASCII line isn't reported as UTF-16, because binary data could look like that by chance.
MIN_SUSPICIOUS_CHARACTERS = 4

UTF_8 = "UTF-8"
#: UTF-32 comes first, because its little-endian mark begins with that of UTF-16.
_MARKS = {
    "UTF-32-LE": codecs.BOM_UTF32_LE,
    "UTF-32-BE": codecs.BOM_UTF32_BE,
    "UTF-16-LE": codecs.BOM_UTF16_LE,
    "UTF-16-BE": codecs.BOM_UTF16_BE,
    UTF_8: codecs.BOM_UTF8,
}
_WHITESPACE = dict.fromkeys(b"\t\r\n", " ")


class UnreadableText(ValueError):
    """The input can't be read as text. The message says why, and doesn't name the file."""


class LineSplitter:
    """Cuts a stream of bytes into lines, in linear time. The lines don't depend on where the chunks end.

    Lines have no line ending and no byte order mark. UTF-16 and UTF-32 become UTF-8. Other bytes pass unchanged, even
    if they aren't UTF-8. Blank lines are kept. Run each generator to its end.

    ``encoding`` is for text without a byte order mark. With ``keeps_ends``, lines keep their endings, and a CR alone
    ends a line too. CR CR LF is one ending: Python's csv module often writes that on Windows.
    """

    def __init__(
        self, max_line_bytes: int = MAX_LINE_BYTES, *, encoding: str | None = None, keeps_ends: bool = False
    ) -> None:
        #: How many lines have been cut, which is also the last one's number.
        self.count = 0
        self._max_line_bytes = max_line_bytes
        self._start: bytes | None = b""  # held back until the encoding is known
        self._given_encoding = encoding
        self._keeps_ends = keeps_ends
        self._encoding = UTF_8
        self._decoder: codecs.IncrementalDecoder | None = None
        self._begun = bytearray()

    def feed(self, chunk: bytes) -> Iterator[bytes]:
        """Yield each line that this chunk completes. Raises UnreadableText."""
        for lines in self.split(self.as_utf8(chunk, is_last=False), is_last=False):
            yield from lines

    def finish(self) -> Iterator[bytes]:
        """Yield the remaining lines at the end of the input. Raises UnreadableText."""
        for lines in self.split(self.as_utf8(b"", is_last=True), is_last=True):
            yield from lines

    def as_utf8(self, chunk: bytes, *, is_last: bool) -> bytes:
        """The first step of `feed`, for text that may not consist of lines. Raises UnreadableText."""
        if self._start is not None:
            self._start += chunk
            encoding = self._find_encoding(self._start, is_whole=is_last)
            if encoding is None:
                return b""
            chunk = self._start.removeprefix(_MARKS.get(encoding, b""))
            self._start = None
            self._encoding = encoding
            self._decoder = None if encoding == UTF_8 else codecs.getincrementaldecoder(encoding)()

        if self._decoder is None:
            return chunk

        try:
            return self._decoder.decode(chunk, is_last).encode()
        except UnicodeDecodeError as error:
            number = self.count + error.object[: error.start].decode(self._encoding, "replace").count("\n") + 1
            if self._encoding == self._given_encoding:
                raise UnreadableText(f"line {number} isn't {self._encoding}: try another --encoding") from None
            raise UnreadableText(f"the text begins as {self._encoding}, but line {number} isn't valid in it") from None
        except UnicodeError:
            raise UnreadableText(f"the text isn't {self._encoding}: try another --encoding") from None

    def _find_encoding(self, start: bytes, *, is_whole: bool) -> str | None:
        if self._given_encoding is None or start.startswith(tuple(_MARKS.values())):
            return _encoding(start, is_whole=is_whole)
        may_become_mark = not is_whole and any(mark.startswith(start) for mark in _MARKS.values())
        return None if may_become_mark else self._given_encoding

    def split(self, data: bytes, *, is_last: bool) -> Iterator[list[bytes]]:
        """The second step of `feed`: yield lists of the lines that `as_utf8` has returned. Raises UnreadableText."""
        *ends, rest = self._cut_after_ends(data) if self._keeps_ends else data.split(b"\n")
        measured = len(ends) if len(data) > self._max_line_bytes else 1  # only the first may have begun earlier
        for end in ends[:measured]:
            yield [self._line(end)]

        if lines := ends[measured:]:
            self.count += len(lines)
            has_crs = not self._keeps_ends and b"\r" in data
            yield [line.removesuffix(b"\r") for line in lines] if has_crs else lines

        self._begun += rest
        if len(self._begun) > self._max_line_bytes + len(b"\r"):
            raise self._too_long()

        if is_last and self._begun:
            yield [self._line(b"")]

    def _cut_after_ends(self, data: bytes) -> list[bytes]:
        """The last piece is unfinished. It may end in two CRs, since the next chunk may begin with their LF."""
        while self._begun.endswith(b"\r"):
            data = bytes([self._begun.pop()]) + data

        pieces = data.splitlines(keepends=True)
        if b"\r\r\n" in data:
            pieces = _join_double_crs(pieces)

        if data.endswith(b"\r\r"):
            pieces[-2:] = [b"".join(pieces[-2:])]
        return [*pieces, b""] if not data or data.endswith(b"\n") else pieces

    def _line(self, end: bytes) -> bytes:
        if self._begun:
            end = b"".join((self._begun, end))
            self._begun.clear()
        line = end if self._keeps_ends else end.removesuffix(b"\r")
        if len(line) > self._max_line_bytes:
            raise self._too_long()
        self.count += 1
        return line

    def _too_long(self) -> UnreadableText:
        return UnreadableText(f"line {self.count + 1} is longer than {self._max_line_bytes:,} bytes")


def _join_double_crs(pieces: list[bytes]) -> list[bytes]:
    joined: list[bytes] = []
    for piece in pieces:
        if piece == b"\r\n" and joined and joined[-1].endswith(b"\r"):
            joined[-1] += piece
        else:
            joined.append(piece)

    return joined


def decode(content: bytes) -> str:
    """The text of a whole file. Each line ends in LF. Raises UnreadableText."""
    splitter = LineSplitter()
    plain = b"".join(line + b"\n" for part in (splitter.feed(content), splitter.finish()) for line in part)
    try:
        return plain.decode().replace("\r", "\n")  # a lone CR ends a line too, though not in `LineSplitter`
    except UnicodeDecodeError as error:
        number = plain.count(b"\n", 0, error.start) + 1
        raise UnreadableText(f"line {number} is not UTF-8 text: save the file as UTF-8") from None


def read_text(path: str | os.PathLike[str]) -> str:
    """The text of a small file. Each line ends in LF. Raises OSError and UnreadableText."""
    with shared_files.open_to_read(path) as file:
        content = file.read(MAX_FILE_BYTES + 1)
    if len(content) > MAX_FILE_BYTES:
        raise UnreadableText(f"it is larger than {MAX_FILE_BYTES >> 20} MiB")
    return decode(content)


def read_password(path: str | os.PathLike[str]) -> str:
    """The one line of a file, without its ending. Spaces and quotes count. Raises OSError and UnreadableText."""
    return password_in(read_text(path))


def password_in(text: str) -> str:
    """Return the text's only non-blank line. Raises UnreadableText if it has none, or several."""
    lines = [line for line in text.split("\n") if line.strip()]
    if len(lines) != 1:
        raise UnreadableText("it has more than one line" if lines else "it is empty")
    return lines[0]


def unquoted(text: str) -> str:
    """Strip the quotes, spaces and line ending that an env file or an argument list may leave around a value."""
    text = text.strip()
    is_quoted = len(text) > 1 and text[0] in "\"'" and text.find(text[0], 1) == len(text) - 1
    return text[1:-1].strip() if is_quoted else text


def expand_path(text: str) -> str:
    """The path that a text means. A leading ``~`` or ``$HOME`` is the home folder. Raises UnreadableText."""
    path = unquoted(text)
    if any(character < " " for character in path):
        raise UnreadableText("the path has a control character, perhaps from a backslash in double quotes")
    try:
        os.fsencode(path)
    except UnicodeEncodeError:
        raise UnreadableText("the path has a character that this locale can't encode: set PYTHONUTF8=1") from None

    first, slash, rest = path.partition("/")
    if first in ("$HOME", "${HOME}"):
        first = "~"
    if first.startswith("$") or "${" in rest:
        raise UnreadableText("the path has a variable that no shell has replaced: write the path in full")

    if first.startswith("~"):
        first = os.path.expanduser(first)
        if first.startswith("~"):
            raise UnreadableText(f"there is no home folder for {first[:40]!r}: write the path in full")
    return first.rstrip("/") + slash + rest if slash else first


def _encoding(start: bytes, *, is_whole: bool) -> str | None:
    """The encoding of a stream that begins like this. None if it takes more bytes to tell. Raises UnreadableText."""
    for encoding, mark in _MARKS.items():
        if start.startswith(mark):
            return encoding
        if mark.startswith(start) and not is_whole:
            return None

    start = start[:SAMPLE_BYTES]
    end = start.find(b"\n", len(start) - len(start.lstrip(b"\r\n\0")))
    # A typed or piped line of plain text must not wait for the next one. ESC starts a colour.
    if end >= 0 and _is_text(start[:end].replace(b"\x1b", b"").decode(errors="surrogateescape")):
        return UTF_8

    wanted_bytes = SAMPLE_BYTES if end < 0 else min(end + 4, SAMPLE_BYTES)  # a whole newline in any encoding
    if len(start) < wanted_bytes and not is_whole:
        return None
    return _encoding_without_mark(start[:wanted_bytes])


def _encoding_without_mark(sample: bytes) -> str:
    """Recognise UTF-16 and UTF-32 by the zero bytes of their ASCII characters."""
    suspected = None
    for encoding in _MARKS:
        try:
            text = codecs.getincrementaldecoder(encoding)().decode(sample)
        except UnicodeDecodeError:
            continue

        if encoding == UTF_8 or len(text) < 2 or not _is_text(text):
            continue
        if 2 * sum(map(str.isascii, text)) > len(text):
            return encoding
        if text.rfind("\n") >= MIN_SUSPICIOUS_CHARACTERS:
            suspected = encoding

    if suspected:
        raise UnreadableText(f"the text looks like {suspected} without a byte order mark: save it as UTF-8")
    return UTF_8


def _is_text(text: str) -> bool:
    return text.translate(_WHITESPACE).isprintable()

"""Reads text as people save it: with a byte order mark, as UTF-16 or UTF-32, or with CR LF line endings.

Every file and stream of lines that users give us goes through `LineSplitter`, or through `decode` for a whole file.
Single values go through `unquoted`, and paths through `expand_path`.
"""

import codecs
import os
from collections.abc import Iterator

from walrusmq.runtime.disk import shared_files

#: Longer than any record that a broker accepts.
MAX_LINE_BYTES = 64 << 20
#: Files that are read whole hold settings. A larger one is the wrong file, or a device that never ends.
MAX_FILE_BYTES = 1 << 20
#: The little-endian mark of UTF-32 begins with that of UTF-16.
MARKS = (codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE, codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE)
#: How many bytes ``json.detect_encoding`` looks at.
START_BYTES = 4


class UnreadableText(ValueError):
    """The input can't be read as text. The message says why, and doesn't name the file."""


def undecodable(encoding: str = "UTF-8") -> str:
    """The end of the error for a line of records that can't be decoded. It follows "line 7"."""
    return f"isn't {encoding}: name the input's encoding, as in --encoding cp1252"


class LineSplitter:
    """Cuts a stream of bytes into lines, in linear time. The lines don't depend on where the chunks end.

    Lines have no line ending and no byte order mark. Blank lines are kept. Run each generator to its end.

    Text with such a mark, or else in the given ``encoding``, becomes UTF-8. Other bytes pass unchanged, since they may
    be binary. With ``is_text`` they can't be, so their NUL bytes show UTF-16 or UTF-32.

    With ``keeps_ends``, lines keep their endings, and a CR alone ends a line too. CR CR LF is one ending: Python's csv
    module often writes that on Windows.
    """

    def __init__(
        self,
        max_line_bytes: int = MAX_LINE_BYTES,
        *,
        encoding: str | None = None,
        is_text: bool = False,
        keeps_ends: bool = False,
    ) -> None:
        #: How many lines have been cut, which is also the last one's number.
        self.count = 0
        self._max_line_bytes = max_line_bytes
        self._start: bytes | None = b""  # held back until the encoding is known
        self._encoding = encoding or "utf-8"
        self._is_given = encoding is not None
        self._is_text = is_text
        self._keeps_ends = keeps_ends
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
            chunk = self._start = self._start + chunk
            may_tell_more = self._is_text or any(mark.startswith(chunk) for mark in MARKS)
            if may_tell_more and len(chunk) < START_BYTES and not is_last:
                return b""

            self._start = None
            self._open_decoder(chunk)
            chunk = chunk.removeprefix(codecs.BOM_UTF8)

        if self._decoder is None:
            return chunk

        try:
            return self._decoder.decode(chunk, is_last).encode()
        except UnicodeError as error:
            before = error.object[: error.start] if isinstance(error, UnicodeDecodeError) else b""
            number = self.count + before.decode(self._encoding, "replace").count("\n") + 1
            problem = "is cut off within a character" if is_last and not chunk else undecodable(self._encoding)
            raise UnreadableText(f"line {number} {problem}") from None

    def _open_decoder(self, start: bytes) -> None:
        if start.startswith(MARKS) or (self._is_text and not self._is_given):
            self._encoding = _encoding_of(start).removesuffix("-sig")

        if self._is_given or self._encoding != "utf-8":
            self._decoder = codecs.getincrementaldecoder(self._encoding)()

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


def _encoding_of(start: bytes) -> str:
    import json  # a node that reads no file starts sooner without it

    return json.detect_encoding(start)


def decode(content: bytes) -> str:
    """The text of a whole file. Each line ends in LF. Raises UnreadableText."""
    encoding = _encoding_of(content)
    try:
        text = content.decode(encoding)
    except UnicodeDecodeError as error:
        number = error.object[: error.start].decode(encoding, "replace").count("\n") + 1
        raise _not_utf8(number) from None
    if "\0" in text:  # as in UTF-16 without a mark, which can be valid UTF-8
        raise _not_utf8(text.partition("\0")[0].count("\n") + 1)

    text = text.replace("\r\n", "\n").replace("\r", "\n")
    return text if not text or text.endswith("\n") else text + "\n"


def _not_utf8(line_number: int) -> UnreadableText:
    return UnreadableText(f"line {line_number} is not UTF-8 text: save the file as UTF-8")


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

"""Parses Java's properties files. Errors never quote a line, because it may hold a password."""

import re
from collections.abc import Container, Iterator

from walrusmq.runtime.text.saved_text import UnreadableText

MAX_NAME_CHARACTERS = 200

_ENTRY = re.compile(r"(?:export )?([A-Za-z][\w.-]*+)(?:\s*+[=:]|\s|\Z)\s*+(.*)", re.DOTALL)
#: Matches a line that begins a new setting. A continued JAAS option looks similar, but its value has quotes.
_NEXT_SETTING = re.compile(r"""(?:listeners|[a-z]++(?>\.[\w-]++)++)\s*+=\s*+[^"']""")
_ESCAPE = re.compile(r"\\(u[0-9a-fA-F]{4}|.|\Z)", re.DOTALL)
_WINDOWS_PATH = re.compile(r"""(?:^|,)\s*+["']?(?:[A-Za-z]\\?:|\.\.?)\\(?!\\)""")
_ESCAPED = {"t": "\t", "n": "\n", "r": "\r", "f": "\f"}


def entries(text: str, verbatim: Container[str] = ()) -> Iterator[tuple[int, str, str]]:
    """Each line's number, name and value. Raises UnreadableText.

    Names are in lower case, with dots for underscores. A trailing backslash continues a line, except for the names in
    ``verbatim``. If the next line looks like a setting, that is an error. Java would silently append that line, and so
    might drop a security setting.
    """
    lines = enumerate((line.strip() for line in text.split("\n")), 1)
    for number, line in lines:
        if not line or line.startswith(("#", "!")):
            continue

        entry = _ENTRY.fullmatch(line)
        if entry is None or len(entry[1]) > MAX_NAME_CHARACTERS:
            raise UnreadableText(f"line {number} isn't name=value")

        name = entry[1].lower().replace("_", ".")
        parts = [entry[2]]
        while name not in verbatim and (len(parts[-1]) - len(parts[-1].rstrip("\\"))) % 2:
            parts[-1] = parts[-1][:-1]
            after, rest = next(lines, (0, ""))
            if _NEXT_SETTING.match(rest):
                raise UnreadableText(f"line {after - 1} ends in a backslash, which would swallow the next setting")
            parts.append(rest)

        yield number, name, "".join(parts)


def unescaped(text: str) -> str:
    """The text that a value with backslashes stands for."""

    def character(escape: re.Match[str]) -> str:
        return chr(int(escape[1][1:], 16)) if len(escape[1]) > 1 else _ESCAPED.get(escape[1], escape[1])

    # Java writes a character beyond 16 bits as two escapes
    return _ESCAPE.sub(character, text).encode("utf-16", "surrogatepass").decode("utf-16", "replace")


def backslash_advice(name: str, text: str) -> str | None:
    """Return advice if the value is a Windows path, whose backslashes would be read as escapes, as in Java."""
    if not _WINDOWS_PATH.search(text):
        return None
    return f"{name} loses its backslashes, which are escapes in a properties file: write / or \\\\ for each"

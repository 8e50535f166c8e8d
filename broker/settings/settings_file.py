"""Reads a settings file: TOML, in which simple values need no quotes."""

import re
import tomllib
from collections.abc import Iterator
from pathlib import PurePath
from typing import Any

from walrusmq.broker.settings.sources import ENVIRONMENT_PREFIX, MAX_SHOWN_CHARACTERS, SettingError, as_text, quote_text
from walrusmq.runtime.text.saved_text import UnreadableText, read_text

#: The limit for a file without its comment lines. All settings together take a quarter of it.
MAX_CHARACTERS = 1 << 16
#: The time that tomllib needs for a dotted key grows with the square of its parts.
MAX_DOTS_IN_LINE = 200

#: A name, and a value without quotes, brackets or backslashes.
_BARE_VALUE = re.compile(r"""([ \t]*+[\w."-]++[ \t]*+=[ \t]*+)([^\s"'\[{#=\\\u2018-\u201f][^"'\\]*+)""")
_VARIABLE = re.compile(r"(?:export[ \t]++)?[A-Z][A-Z0-9_]*+[ \t]*+=")
#: Patterns of common mistakes in a line of TOML, with advice for each. The first match applies.
_ADVICE = (
    (r"[^\u2018-\u201f]*+[\u2018-\u201f]", "replace the curly quotes with straight ones"),
    (
        r".*?[\xa0\u2000-\u200f\u202f\u2060\u3000\ufeff]",
        "retype the line: it has an invisible character or a special space",
    ),
    (r"```", "remove the lines with ```"),
    (r"[^\\]*+\\", "put a value with backslashes in single quotes"),
    (r"[;!]|//", "a comment begins with #"),
    (r"\{", "this looks like JSON, but each line must be name = value"),
    (r"[\w.-]++[ \t]*+:|---", "write name = value, not name: value"),
    (r"[^=]*+=\Z", "give the setting a value, or remove the line"),
    (r"[\w.-]++[^=]*+\Z", "write name = value"),
)


def read_settings_file(path: str) -> list[tuple[str, str]]:
    """Read the names and values of a file; the values as text. Raises :class:`SettingError`.

    ``num.partitions = 3``, ``"num.partitions" = 3`` and ``[num] partitions = 3`` are the same to TOML and to us.
    """
    try:
        lines = read_text(path).split("\n")
    except (OSError, UnreadableText) as error:
        why = error.strerror if isinstance(error, OSError) else error
        named = path if path.isprintable() and len(path) <= MAX_SHOWN_CHARACTERS else quote_text(path)
        raise SettingError(f"can't read the settings file {named}: {why}") from error

    _check_size(lines, path)
    _refuse_env_file(lines, path)

    try:
        items = list(_flat(_parse(lines), "", path))
    except tomllib.TOMLDecodeError as error:
        raise SettingError(f"the settings file {path} is not valid TOML: {error}{_advice(error, lines)}") from error
    except RecursionError:
        raise SettingError(f"the settings file {path} has lists or tables that are nested too deeply") from None
    except ValueError:  # from int()
        raise SettingError(f"the settings file {path} has a number with too many digits") from None

    seen: dict[str, str] = {}
    for name, text in items:
        if seen.setdefault(name, text) != text:
            raise SettingError(f"the settings file {path} sets {name!r} twice: remove one")
    return items


def _check_size(lines: list[str], path: str) -> None:
    characters = 0
    for number, line in enumerate(lines, 1):
        if not line.lstrip().startswith("#"):
            characters += len(line) + 1
            if line.count(".") > MAX_DOTS_IN_LINE:
                raise SettingError(f"line {number} of the settings file {path} has more than {MAX_DOTS_IN_LINE} dots")
    if characters > MAX_CHARACTERS:
        raise SettingError(f"the settings file {path} has more than {MAX_CHARACTERS:,} characters of settings")


def _refuse_env_file(lines: list[str], path: str) -> None:
    """A file of environment variables looks like TOML, so its first line would be reported as an unknown setting."""
    entries = [line.strip() for line in lines if line.strip()[:1] not in ("", "#")]
    if path.endswith(".toml") or not entries or not _VARIABLE.match(entries[0]):
        return
    is_named_so = "env" in PurePath(path).name.lower().split(".")
    if is_named_so or any(entry.startswith(("export", ENVIRONMENT_PREFIX, "KAFKA_")) for entry in entries):
        raise SettingError(
            f"can't read the settings file {path}: it has environment variables, and a settings file is TOML or "
            "Kafka's .properties. Load the variables first (in a shell: set -a; . ./FILE; set +a), "
            "or write names such as num.partitions in place of WALRUS_NUM_PARTITIONS"
        )


def _parse(lines: list[str]) -> dict[str, Any]:
    text = "\n".join(lines)
    try:
        return tomllib.loads(text, parse_float=_float)
    except tomllib.TOMLDecodeError:
        if '"""' in text or "'''" in text:  # adding quotes could corrupt a line inside a multi-line string
            raise
    return tomllib.loads("\n".join(map(_with_quotes, lines)), parse_float=_float)


def _float(text: str) -> float | str:
    """``10.000`` may mean ten thousand. Keep it as text, so that an integer setting can reject it as ambiguous."""
    return text if text.endswith(".000") else float(text)


def _with_quotes(line: str) -> str:
    """Put quotes around a value such as ``7d``, ``yes`` or ``~/data``. Other lines stay as they are."""
    parts = _BARE_VALUE.fullmatch(re.split(r"[ \t]#", line, maxsplit=1)[0].rstrip())
    if parts is None:
        return line
    try:
        tomllib.loads(f"value = {parts[2]}")
    except tomllib.TOMLDecodeError:
        return f"{parts[1]}'{parts[2]}'"
    return line


def _advice(error: tomllib.TOMLDecodeError, lines: list[str]) -> str:
    """What to do about this mistake, if it is a common one. The line isn't shown, since it may hold a secret."""
    place = re.search(r"\(at line ([0-9]+), column [0-9]+\)\Z", str(error))
    if place is None:
        return ""

    *before, line = (text.strip(" \t") for text in lines[: int(place[1])])
    if str(error).startswith(("Cannot overwrite", "Cannot declare")):
        key = _key(line)
        for other in filter(None, map(_key, before)):
            if other == key:
                return f": {key!r} is set twice"
            if key.startswith(f"{other}.") or other.startswith(f"{key}."):
                return f': a key that begins with another key needs quotes, as in "{max(key, other, key=len)}" = ...'
        return ""

    return next((f": {advice}" for pattern, advice in _ADVICE if re.match(pattern, line)), "")


def _key(line: str) -> str:
    """The key that a line sets, or the table that it begins. Empty if it has neither, or has quotes."""
    found = re.match(r"\[?+ *+([A-Za-z0-9_.-]++) *+[=\]]", line)
    return found[1] if found else ""


def _flat(tree: dict[str, object], prefix: str, path: str) -> Iterator[tuple[str, str]]:
    for key, value in tree.items():
        name = prefix + key
        match value:
            case dict():
                yield from _flat(value, name + ".", path)
            case _:
                yield name, as_text(name, value, f"file {path}")

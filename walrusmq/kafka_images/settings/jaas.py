"""Parses JAAS text, and Bitnami's lists of users. Ambiguous input is refused.

No error repeats any of the text, since it holds passwords.
"""

import re
from collections import deque
from collections.abc import Iterable
from typing import NamedTuple

from walrusmq.runtime.text.saved_text import UnreadableText, unquoted

FLAGS = ("required", "requisite", "sufficient", "optional")
OPTIONS_ADVICE = 'must list each user as user_NAME="PASSWORD", with straight quotes'

_TOKEN = re.compile(
    r"""//[^\n]*+|/\*.*?(?:\*/|\Z)|"(?>[^"\\\n]|\\.)*+"?|'(?>[^'\\\n]|\\.)*+'?|[^\s{};="'/]++|\S""", re.DOTALL
)
_QUOTED = re.compile(r""""(?>[^"\\]|\\.)*+"|'(?>[^'\\]|\\.)*+'""")
_BARE_NAME = re.compile(r"\w[\w$.@+-]*+")
_BARE_VALUE = re.compile(r"[\w$.*-]++", re.ASCII)
#: The escape sequences of Java's StreamTokenizer, which doesn't support \u.
_ESCAPE = re.compile(r"\\([0-3][0-7]{0,2}|[4-7][0-7]?|.)")
_ESCAPED = dict(zip("abfnrtv", "\a\b\f\n\r\t\v", strict=True))
_QUOTES = "\"'\u2018\u2019\u201c\u201d\u201e"


class Module(NamedTuple):
    """A login module: the name of its class without the package, and its options."""

    name: str
    options: dict[str, str]


def read_modules(text: str) -> list[Module]:
    """The modules in a value of ``sasl.jaas.config``. Raises UnreadableText."""
    tokens = _tokens(text)
    modules = _modules(tokens)
    if tokens:
        raise UnreadableText("has a } without a {")
    return modules


def read_sections(text: str) -> dict[str, list[Module]]:
    """The sections of a JAAS file, by their names in lower case. Raises UnreadableText."""
    tokens = _tokens(text)
    sections: dict[str, list[Module]] = {}
    while tokens:
        name = _word(tokens, _BARE_NAME)
        if name is None or not _consume(tokens, "{"):
            raise UnreadableText("must consist of sections such as KafkaServer { ... }; and comments begin with //")
        if name.lower() in sections:
            raise UnreadableText("has two sections with the same name: remove one")

        sections[name.lower()] = _modules(tokens)
        if not _consume(tokens, "}"):
            raise UnreadableText("has a section that doesn't end with };")
        _consume(tokens, ";")

    if not sections:  # treating an empty file as an empty list would remove all listed users
        raise UnreadableText("is empty")
    return sections


def read_user_lists(names: str, passwords: str) -> dict[str, str]:
    """Pair the items of two lists, which commas, semicolons or spaces separate. Raises UnreadableText."""
    users = _items(unquoted(names))
    secrets = _items(passwords)
    if any(character in f"{_QUOTES}[]#" for name in users for character in (name[0], name[-1])):
        raise UnreadableText("must list the users without quotes, brackets or comments")

    if secrets:
        outer_characters = secrets[0][0] + secrets[-1][-1]
        if outer_characters == "[]" or set(outer_characters) <= set(_QUOTES):
            raise UnreadableText(
                "goes with passwords in quotes or brackets, which would become a part of them: remove those"
            )

    if len(users) != len(secrets):
        raise UnreadableText("needs one password in KAFKA_CLIENT_PASSWORDS for each user in KAFKA_CLIENT_USERS")
    return unique_pairs(zip(users, secrets, strict=True))


def unique_pairs(pairs: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Collect pairs into a dict. Raises UnreadableText if a name occurs with two different values."""
    found: dict[str, str] = {}
    for name, value in pairs:
        if found.setdefault(name, value) != value:
            raise UnreadableText("has the same user or option twice, with different values: remove one")
    return found


def _items(text: str) -> list[str]:
    if re.search(r"(?:\A|[,;])\s*+[,;]", text):
        raise UnreadableText("has an empty item in its list of users or passwords")
    return re.findall(r"[^\s,;]+", text)


def _tokens(text: str) -> deque[str]:
    tokens = _TOKEN.findall(text)
    if tokens and tokens[-1].startswith("/*") and not tokens[-1][2:].endswith("*/"):
        raise UnreadableText("has a comment that doesn't end")
    return deque(token for token in tokens if not token.startswith(("//", "/*")))


def _modules(tokens: deque[str]) -> list[Module]:
    modules = []
    while tokens and tokens[0] != "}":
        if _consume(tokens, ";"):
            continue
        name = _word(tokens, _BARE_NAME)
        flag = _word(tokens, _BARE_NAME)
        if name is None or flag is None or flag.lower() not in FLAGS:
            raise UnreadableText("must begin each login module with its class and `required`, and end it with one ;")
        modules.append(Module(name.rpartition(".")[2], unique_pairs(_options(tokens))))
    return modules


def _options(tokens: deque[str]) -> Iterable[tuple[str, str]]:
    while not _consume(tokens, ";"):
        if not tokens or tokens[0] == "}":
            raise UnreadableText("has a login module that doesn't end with a semicolon, so a part may be missing")
        name = _word(tokens, _BARE_NAME)
        has_sign = _consume(tokens, "=")
        value = _word(tokens, _BARE_VALUE)
        if name is None or not has_sign or value is None:
            raise UnreadableText(f"{OPTIONS_ADVICE}, and comments begin with //")
        yield name, value


def _consume(tokens: deque[str], sign: str) -> bool:
    if not tokens or tokens[0] != sign:
        return False
    tokens.popleft()
    return True


def _word(tokens: deque[str], bare: re.Pattern[str]) -> str | None:
    """Consume the next token. Returns its text if it is quoted or matches ``bare``, and otherwise None."""
    token = tokens.popleft() if tokens else ""
    if _QUOTED.fullmatch(token):
        return _ESCAPE.sub(_unescaped, token[1:-1])
    return token if bare.fullmatch(token) else None


def _unescaped(escape: re.Match[str]) -> str:
    return chr(int(escape[1], 8)) if escape[1][0] in "01234567" else _ESCAPED.get(escape[1], escape[1])

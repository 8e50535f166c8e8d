"""Translates a regular expression of ECMAScript, in its Unicode mode, into one that ``regex`` reads in the same way.

Syntax that ECMAScript doesn't have, such as ``\\A`` or ``[[:alpha:]]``, keeps the meaning that it has in ``regex``.
"""

import re

_ESCAPE = (
    r"\\u[dD][89abAB][0-9a-fA-F]{2}\\u[dD][c-fC-F][0-9a-fA-F]{2}|\\u\{[0-9a-fA-F]{1,8}\}|\\c[A-Za-z]"
    r"|\\[pP]\{[\w=]*+\}|\\k<\w++>|\\[0-9]{1,3}|\\."
)
_REPEAT = r"\{([0-9]+)(?:,[0-9]*)?\}"
_TOKEN = re.compile(rf"{_ESCAPE}|\[(?>\\.|[^\]\\])*+\]?|{_REPEAT}|.", re.DOTALL)
PYTHON_TOKEN = re.compile(rf"{_ESCAPE}|\[\^?\]?(?>\[:\^?\w+:\]|\\.|[^\]\\])*+\]?|{_REPEAT}|.", re.DOTALL)
"""In Python, a class can begin with ``]``, and can contain a POSIX class."""
_MEMBER = re.compile(rf"{_ESCAPE}|\[:\^?\w+:\]|.", re.DOTALL)
_NUMBERED = re.compile(r"\\[1-9][0-9]?")
_FLAGS = re.compile(r"\(\?([a-zA-Z]*+)(?:-([a-zA-Z]*+))?([:)])")

_ALL = r"\x00-\U0010ffff"
_LINE_ENDS = r"\n\r\u2028\u2029"
_CLASSES = {
    r"\d": "0-9",
    r"\D": r"\x00-/:-\U0010ffff",
    r"\w": "0-9A-Z_a-z",
    r"\W": r"\x00-/:-@\x5b-\x5e`{-\U0010ffff",
    r"\s": r"\t-\r \xa0\u1680\u2000-\u200a\u2028\u2029\u202f\u205f\u3000\ufeff",
    r"\S": r"\x00-\x08\x0e-\x1f!-\x9f\xa1-\u167f\u1681-\u1fff\u200b-\u2027\u202a-\u202e\u2030-\u205e\u2060-\u2fff"
    r"\u3001-\ufefe\uff00-\U0010ffff",
}
_OUTSIDE_CLASSES = {
    **{name: f"[{'^' * name.isupper()}{_CLASSES[name.lower()]}]" for name in _CLASSES},
    r"\b": r"(?a:\b)",
    r"\B": r"(?a:\B)",
    "[]": "(?!)",
    "[^]": f"[{_ALL}]",
    ".": f"[^{_LINE_ENDS}]",
    "$": r"\Z",
}
_WITH_FLAG = {("s", "."): f"[{_ALL}]", ("m", "^"): f"(?<![^{_LINE_ENDS}])", ("m", "$"): f"(?![^{_LINE_ENDS}])"}


def tokens_of(pattern: str) -> list[re.Match[str]]:
    """Split a pattern into escapes, classes, counted repeats and single characters. Group 1 is a repeat's least count.

    ECMAScript has no ``]`` outside a class, so a pattern with one is split as in Python.
    """
    tokens = list(_TOKEN.finditer(pattern))
    return list(PYTHON_TOKEN.finditer(pattern)) if any(token[0] == "]" for token in tokens) else tokens


def translated(pattern: str) -> str:
    """Raises ``ValueError`` for some invalid patterns. The compiler finds the others."""
    parts = []
    flags = [frozenset[str]()]  # those of each open group

    for token in tokens_of(pattern):
        text = token[0]
        if text == "(":
            given = _FLAGS.match(pattern, token.start())
            inner = flags[-1].union(given[1]).difference(given[2] or "") if given else flags[-1]
            if given and given[3] == ")":  # it counts for the rest of the outer group
                flags[-1] = inner
            flags.append(inner)
        elif text == ")" and len(flags) > 1:
            flags.pop()

        flagged = next((_WITH_FLAG[flag, text] for flag in flags[-1] if (flag, text) in _WITH_FLAG), None)
        parts.append(flagged or _outside_class(text))
    return "".join(parts)


def _outside_class(token: str) -> str:
    if token in _OUTSIDE_CLASSES:
        return _OUTSIDE_CLASSES[token]
    if token.startswith("["):
        return "[" + _members(token[1:])
    if token.startswith(r"\k<") or _NUMBERED.fullmatch(token):
        group = token.removeprefix(r"\k<").removesuffix(">").removeprefix("\\")
        return rf"(?({group})\g<{group}>)"  # a group that hasn't matched counts as empty
    return _character(token)


def _members(text: str) -> str:
    """The inside of a class. A hyphen beside ``\\d`` and its like stands for itself."""
    members = _MEMBER.findall(text)
    parts = []
    for before, member, after in zip(["", *members], members, [*members[1:], ""], strict=False):
        is_literal = member == "[" or (member == "-" and (before in _CLASSES or after in _CLASSES))
        parts.append("\\" + member if is_literal else _CLASSES.get(member) or _character(member))
    return "".join(parts)


def _character(token: str) -> str:
    if token == r"\0":  # the digits of a translated class may follow
        return r"\x00"
    if token.startswith(r"\c") and len(token) > 2:
        return rf"\x{ord(token[2]) % 32:02x}"
    if token.startswith(r"\u{"):
        return rf"\U{int(token[3:-1], 16):08x}"
    if token.startswith(r"\u") and len(token) > 2:
        pair = bytes.fromhex(token.replace(r"\u", "")).decode("utf-16-be")
        return rf"\U{ord(pair):08x}"
    return token

"""Matches topic names against regular expressions in RE2's syntax, which Kafka's clients send, in linear time.

Clients' patterns must never reach `re`, which can backtrack for a very long time while it holds the GIL. Here a pattern
becomes an automaton whose states are all followed at once (Thompson, "Regular expression search algorithm", 1968). The
work is done by generators, so that the ``time_slicer`` can interrupt it.
"""

import string
import sys
from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import Enum, auto

from walrusmq.broker.re2.character_classes import CharacterClass, NamedClass, perl_class, posix_class, unicode_class
from walrusmq.runtime.timing.time_slicer import Steps

#: RE2's limit on the counts in ``{n,m}``.
MAX_REPEATS = 1000
#: Each character of a name may cost one step for each state.
MAX_STATES = 10_000
MAX_PATTERN_LENGTH = 10_000
#: The size limit of one search's cache of transitions, counted in states.
MAX_REMEMBERED_STATES = 20_000

_WORD = frozenset(string.ascii_letters + string.digits + "_")
_CONTROLS = {"a": "\a", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"}
_REPEATS: dict[str, tuple[int, int | None]] = {"*": (0, None), "+": (1, None), "?": (0, 1)}
_ANY = CharacterClass(is_negated=True)
_ANY_BUT_NEWLINE = CharacterClass([("\n", "\n")], is_negated=True)
_LONGEST_COUNTS = len("{99999999,99999999}")


class InvalidPattern(ValueError):
    """The text isn't a pattern in RE2's syntax, or is too large."""


class _Anchor(Enum):
    TEXT_START = auto()
    TEXT_END = auto()
    LINE_START = auto()
    LINE_END = auto()
    WORD_BOUNDARY = auto()
    NO_WORD_BOUNDARY = auto()

    def holds(self, before: str, after: str) -> bool:
        """Whether it holds between two characters. The empty string stands for an end of the name."""
        match self:
            case _Anchor.TEXT_START:
                return not before
            case _Anchor.TEXT_END:
                return not after
            case _Anchor.LINE_START:
                return before in ("", "\n")
            case _Anchor.LINE_END:
                return after in ("", "\n")
        return ((before in _WORD) != (after in _WORD)) == (self is _Anchor.WORD_BOUNDARY)


_ESCAPED_ANCHORS = {
    "A": _Anchor.TEXT_START,
    "z": _Anchor.TEXT_END,
    "b": _Anchor.WORD_BOUNDARY,
    "B": _Anchor.NO_WORD_BOUNDARY,
}

type _State = CharacterClass | _Anchor | tuple[int, ...]
"""A state of the automaton. A class or an anchor leads to the next state. A tuple holds relative jumps to other states,
so that a repeat can copy a sequence of states unchanged.
"""


class Pattern:
    """A compiled pattern. It matches whole names."""

    __slots__ = ("_states", "text")

    def __init__(self, text: str, states: list[_State]) -> None:
        self.text = text
        self._states = states

    def matches(self, name: str) -> Steps[bool]:
        """Whether the whole name matches."""
        return bool((yield from self.matching((name,))))

    def matching(self, names: Iterable[str]) -> Steps[list[str]]:
        """The names that match, in their order. ``names`` must not change until the last step."""
        found = []
        transitions: dict[tuple[frozenset[int], str, str], frozenset[int]] = {}
        remembered = 0
        start = frozenset((0,))

        for name in names:
            current = start
            before = ""
            for place in range(len(name) + 1):
                character = name[place : place + 1]
                following = transitions.get((current, before, character))
                if following is None:
                    following = yield from self._advance(current, before, character)
                    remembered += 1 + len(following)
                    if remembered > MAX_REMEMBERED_STATES:
                        remembered = 0
                        transitions = {}
                    transitions[current, before, character] = following

                # anchors only tell these three kinds of characters apart
                if character in _WORD:
                    before = "a"
                elif character == "\n":
                    before = "\n"
                else:
                    before = " "

                current = following
                if not current or place % 32 == 0:
                    yield
                if not current:
                    break
            else:
                found.append(name)
        return found

    def _advance(self, current: frozenset[int], before: str, character: str) -> Steps[frozenset[int]]:
        """The states that follow a character. The empty string ends the name, and leaves only the accepting state."""
        states = self._states
        following = []
        seen = set(current)
        waiting = list(current)

        while waiting:
            index = waiting.pop()
            if index == len(states):
                if not character:
                    following.append(index)
                continue

            state = states[index]
            if isinstance(state, CharacterClass):
                if character and character in state:
                    following.append(index + 1)
            elif isinstance(state, tuple) or state.holds(before, character):
                distances = state if isinstance(state, tuple) else (1,)
                for distance in distances:
                    if index + distance not in seen:
                        seen.add(index + distance)
                        waiting.append(index + distance)
            yield
        return frozenset(following)


def compile_pattern(text: str) -> Steps[Pattern]:
    """Compile a pattern, or raise InvalidPattern. Backreferences and lookaround are invalid, as in RE2."""
    if len(text) > MAX_PATTERN_LENGTH:
        raise InvalidPattern(f"a pattern can have at most {MAX_PATTERN_LENGTH} characters, not {len(text)}")
    return Pattern(text, (yield from _Compiler(text).compile()))


@dataclass(slots=True)
class _Group:
    """A group whose closing parenthesis is still to come. The numbers are indexes of states."""

    start: int
    outer_flags: frozenset[str]
    branch_start: int
    exits: list[int] = field(default_factory=list)
    """The last state of each finished branch. It will lead to the group's end."""


class _Compiler:
    """Reads a pattern from left to right, without recursion."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._at = 0
        self._states: list[_State] = []
        self._flags: frozenset[str] = frozenset()
        self._groups = [_Group(0, self._flags, 0)]
        self._names: set[str] = set()
        self._literals: dict[tuple[str, bool], CharacterClass] = {}
        self._operand: int | None = None
        """Where the latest item begins in the list of states. A repeat such as ``*`` applies to that item."""

    def compile(self) -> Steps[list[_State]]:
        was_repeat = False
        while self._at < len(self._text):
            counts = self._counts()
            if counts is None:
                yield from self._item()
            elif was_repeat:
                raise self._invalid("a repeat can't be repeated")
            else:
                self._repeat(*counts)

            was_repeat = counts is not None
            self._check_size(len(self._states))
            yield

        if len(self._groups) > 1:
            raise self._invalid("a ) is missing")
        self._close_group()
        return self._states

    def _invalid(self, reason: str) -> InvalidPattern:
        return InvalidPattern(f"{reason}, at character {self._at}")

    def _check_size(self, states: int) -> None:
        if states > MAX_STATES:
            raise self._invalid(f"the pattern needs more than {MAX_STATES} states")

    def _skip(self, prefix: str) -> bool:
        is_there = self._text.startswith(prefix, self._at)
        self._at += len(prefix) if is_there else 0
        return is_there

    def _next(self) -> str:
        if self._at == len(self._text):
            raise self._invalid("the pattern ends too early")
        self._at += 1
        return self._text[self._at - 1]

    def _until(self, end: str) -> str:
        place = self._text.find(end, self._at)
        if place < 0:
            raise self._invalid(f"a {end} is missing")
        inside = self._text[self._at : place]
        self._at = place + len(end)
        return inside

    def _add(self, state: _State) -> None:
        self._operand = len(self._states)
        self._states.append(state)

    def _add_literal(self, character: str) -> None:
        key = character, "i" in self._flags
        if key not in self._literals:
            self._literals[key] = CharacterClass([(character, character)], ignores_case=key[1])
        self._add(self._literals[key])

    def _item(self) -> Steps[None]:
        is_multiline = "m" in self._flags

        match character := self._next():
            case "(":
                self._open_group()
            case ")":
                if len(self._groups) == 1:
                    raise self._invalid("a ( is missing")
                self._close_group()
            case "|":
                self._end_branch()

            case "^":
                self._add(_Anchor.LINE_START if is_multiline else _Anchor.TEXT_START)
            case "$":
                self._add(_Anchor.LINE_END if is_multiline else _Anchor.TEXT_END)

            case ".":
                self._add(_ANY if "s" in self._flags else _ANY_BUT_NEWLINE)
            case "[":
                self._add((yield from self._bracketed()))
            case "\\":
                yield from self._escape()
            case _:
                self._add_literal(character)

    def _open_group(self) -> None:
        flags = self._flags
        if self._text.startswith(("?=", "?!", "?<=", "?<!"), self._at):
            raise self._invalid("RE2 has no lookahead or lookbehind")
        if self._skip("?P<") or self._skip("?<"):
            name = self._until(">")
            if not name or not _WORD.issuperset(name) or name in self._names:
                raise self._invalid("a group's name must be a word, and be used only once")
            self._names.add(name)
        elif self._skip("?") and self._set_flags() == ")":
            return
        self._groups.append(_Group(len(self._states), flags, len(self._states)))
        self._operand = None

    def _set_flags(self) -> str:
        """Read flags such as ``i-s``, and return the ``:`` or ``)`` that ends them."""
        start = self._at
        while (end := self._next()) in "imsU-":
            pass
        switched_on, minus, switched_off = self._text[start : self._at - 1].partition("-")
        if end not in ":)" or "-" in switched_off or (minus and not switched_off):
            raise self._invalid("the flags are i, m, s and U")
        self._flags = self._flags.union(switched_on).difference(switched_off)
        return end

    def _end_branch(self) -> None:
        group = self._groups[-1]
        states = self._states
        states.insert(group.branch_start, (1, len(states) - group.branch_start + 2))
        group.exits.append(len(states))
        states.append(())
        group.branch_start = len(states)
        self._operand = None

    def _close_group(self) -> None:
        group = self._groups.pop()
        for index in group.exits:
            self._states[index] = (len(self._states) - index,)
        self._operand = group.start
        self._flags = group.outer_flags

    def _counts(self) -> tuple[int, int | None] | None:
        """Read a repeat's least and most counts. None if there is no repeat here: then a brace is a literal."""
        text = self._text[self._at : self._at + _LONGEST_COUNTS]
        if text[0] in _REPEATS:
            self._at += 1
            return _REPEATS[text[0]]

        inside, brace, _ = text[1:].partition("}")
        least, comma, most = inside.partition(",")
        if text[0] != "{" or not brace or not _is_count(least) or (most and not _is_count(most)):
            return None

        self._at += len(inside) + 2
        if not int(least) <= int(most or least) <= MAX_REPEATS:
            raise self._invalid(f"a repeat's counts must be in order, and at most {MAX_REPEATS}")
        is_unbounded = comma and not most
        return int(least), None if is_unbounded else int(most or least)

    def _repeat(self, least: int, most: int | None) -> None:
        if self._operand is None:
            raise self._invalid("there is nothing to repeat")
        self._skip("?")  # preferring fewer repeats doesn't change what matches

        once = self._states[self._operand :]
        optional: list[_State] = [(1, len(once) + 1), *once]
        self._check_size(self._operand + len(once) * least + len(optional) * ((most or least) - least))

        if most is not None:
            repeated = once * least + optional * (most - least)
        elif least:
            repeated = [*once * least, (-len(once), 1)]
        else:
            repeated = [(1, len(once) + 2), *once, (-len(once) - 1,)]
        self._states[self._operand :] = repeated

    def _escape(self) -> Steps[None]:
        if self._skip("Q"):
            while self._at < len(self._text) and not self._skip("\\E"):
                self._add_literal(self._next())
                yield
        elif self._text[self._at : self._at + 1] in _ESCAPED_ANCHORS:
            self._add(_ESCAPED_ANCHORS[self._next()])
        elif isinstance(escaped := self._escaped(), str):
            self._add_literal(escaped)
        else:
            self._add(CharacterClass(named=[escaped], ignores_case="i" in self._flags))

    def _escaped(self) -> str | NamedClass:
        """Read what follows a backslash: one character, or a class."""
        letter = self._next()
        if letter in "pP":
            named = unicode_class(self._until("}") if self._skip("{") else self._next(), is_negated=letter == "P")
            if named is None:
                raise self._invalid("there is no such Unicode class")
            return named

        if letter == "x":
            digits = self._until("}") if self._skip("{") else self._next() + self._next()
            if not digits or not set(digits) <= set(string.hexdigits) or int(digits, 16) > sys.maxunicode:
                raise self._invalid("\\x needs a character's number in hexadecimal digits")
            return chr(int(digits, 16))

        if letter in string.octdigits:
            return self._octal(letter)
        if letter == "_" or letter not in _WORD:
            return letter

        escaped = _CONTROLS.get(letter) or perl_class(letter)
        if escaped is None:
            raise self._invalid(f"RE2 has no \\{letter}")
        return escaped

    def _octal(self, digits: str) -> str:
        while len(digits) < 3 and self._text.startswith(tuple(string.octdigits), self._at):
            digits += self._next()
        if len(digits) == 1 and digits != "0":
            raise self._invalid("RE2 has no backreferences")
        return chr(int(digits, 8))

    def _bracketed(self) -> Steps[CharacterClass]:
        is_negated = self._skip("^")
        ranges: set[tuple[str, str]] = set()
        named: set[NamedClass] = set()

        while not (ranges or named) or not self._skip("]"):
            first = self._in_brackets()
            if isinstance(first, NamedClass):
                named.add(first)
            elif self._text.startswith("-]", self._at) or not self._skip("-"):
                ranges.add((first, first))
            else:
                last = self._escaped() if self._skip("\\") else self._next()
                if not isinstance(last, str) or last < first:
                    raise self._invalid("a range must run from one character to a later one")
                ranges.add((first, last))
            yield

        return CharacterClass(ranges, named, is_negated=is_negated, ignores_case="i" in self._flags)

    def _in_brackets(self) -> str | NamedClass:
        if self._text.startswith("[:", self._at) and self._text.find(":]", self._at + 2) >= 0:
            self._at += 2
            named = posix_class(self._until(":]"))
            if named is None:
                raise self._invalid("there is no such POSIX class")
            return named
        return self._escaped() if self._skip("\\") else self._next()


def _is_count(text: str) -> bool:
    return text.isascii() and text.isdigit() and (text == "0" or text[0] != "0")

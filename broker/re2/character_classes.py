"""The sets of characters that ``patterns`` can name: ranges, and the classes of Perl, POSIX and Unicode."""

import unicodedata
from bisect import bisect_right
from collections.abc import Iterable
from typing import NamedTuple

#: Each class is written as pairs of its ranges' first and last characters.
_POSIX = {
    "alnum": "09AZaz",
    "alpha": "AZaz",
    "ascii": "\x00\x7f",
    "blank": "\t\t  ",
    "cntrl": "\x00\x1f\x7f\x7f",
    "digit": "09",
    "graph": "!~",
    "lower": "az",
    "print": " ~",
    "punct": "!/:@[`{~",
    "space": "\t\r  ",
    "upper": "AZ",
    "word": "09AZ__az",
    "xdigit": "09AFaf",
}
_PERL = {"d": "09", "s": "\t\n\f\r  ", "w": _POSIX["word"]}
_CATEGORIES = """
    C Cc Cf Co Cs L Ll Lm Lo Lt Lu M Mc Me Mn N Nd Nl No P Pc Pd Pe Pf Pi Po Ps S Sc Sk Sm So Z Zl Zp Zs
"""
_SCRIPTS = """
    Arabic Armenian Avestan Balinese Bamum Batak Bengali Bopomofo Brahmi Braille Buginese Buhid Canadian_Aboriginal
    Carian Cham Cherokee Common Coptic Cuneiform Cypriot Cyrillic Deseret Devanagari Egyptian_Hieroglyphs Ethiopic
    Georgian Glagolitic Gothic Greek Gujarati Gurmukhi Han Hangul Hanunoo Hebrew Hiragana Imperial_Aramaic Inherited
    Inscriptional_Pahlavi Inscriptional_Parthian Javanese Kaithi Kannada Katakana Kayah_Li Kharoshthi Khmer Lao Latin
    Lepcha Limbu Linear_B Lisu Lycian Lydian Malayalam Mandaic Meetei_Mayek Mongolian Myanmar New_Tai_Lue Nko Ogham
    Ol_Chiki Old_Italic Old_Persian Old_South_Arabian Old_Turkic Oriya Osmanya Phags_Pa Phoenician Rejang Runic
    Samaritan Saurashtra Shavian Sinhala Sundanese Syloti_Nagri Syriac Tagalog Tagbanwa Tai_Le Tai_Tham Tai_Viet Tamil
    Telugu Thaana Thai Tibetan Tifinagh Ugaritic Vai Yi
"""
#: Python has no table of scripts, but a character's Unicode name begins with its script. These are the exceptions.
_NAME_PREFIXES = {
    "Canadian_Aboriginal": "CANADIAN",
    "Egyptian_Hieroglyphs": "EGYPTIAN",
    "Han": "CJK",
    "Inherited": "COMBINING",
    "Phags_Pa": "PHAGS-PA",
}
_PREFIX_BY_SCRIPT = {
    script: _NAME_PREFIXES.get(script, script.upper().replace("_", " ")) + " " for script in _SCRIPTS.split()
}
_ALL_PREFIXES = tuple(_PREFIX_BY_SCRIPT.values())


class NamedClass(NamedTuple):
    r"""A class such as ``\d``, ``[:alpha:]`` or ``\p{Greek}``. One of the first three fields is set."""

    ranges: str = ""
    category: str = ""
    script: str = ""
    is_negated: bool = False

    def has_any(self, characters: Iterable[str]) -> bool:
        """Whether the class matches a character, given as its upper and lower case forms if case is ignored.

        As in RE2, negation is applied after case folding.
        """
        return any(map(self._has, characters)) != self.is_negated

    def _has(self, character: str) -> bool:
        if self.category:
            return unicodedata.category(character).startswith(self.category)
        if self.script == "Common":
            return not unicodedata.name(character, "").startswith(_ALL_PREFIXES)
        if self.script:
            return unicodedata.name(character, "").startswith(_PREFIX_BY_SCRIPT[self.script])
        return any(first <= character <= last for first, last in zip(self.ranges[::2], self.ranges[1::2], strict=True))


def perl_class(letter: str) -> NamedClass | None:
    """The class that a backslash and this letter stand for, if any."""
    ranges = _PERL.get(letter.lower()) if letter.isascii() else None
    return None if ranges is None else NamedClass(ranges=ranges, is_negated=letter.isupper())


def posix_class(name: str) -> NamedClass | None:
    """The class with a name such as ``alpha`` or ``^alpha``, if any."""
    ranges = _POSIX.get(name.removeprefix("^"))
    return None if ranges is None else NamedClass(ranges=ranges, is_negated=name.startswith("^"))


def unicode_class(name: str, *, is_negated: bool) -> NamedClass | None:
    """The class with a name such as ``Lu``, ``Greek`` or ``^Greek``, if any."""
    is_negated = is_negated != name.startswith("^")
    name = name.removeprefix("^")
    if name == "Any":
        return NamedClass(ranges="\x00\U0010ffff", is_negated=is_negated)
    if name in _CATEGORIES.split():
        return NamedClass(category=name, is_negated=is_negated)
    return NamedClass(script=name, is_negated=is_negated) if name in _PREFIX_BY_SCRIPT else None


class CharacterClass:
    """The characters that one place in a pattern accepts."""

    __slots__ = ("_firsts", "_ignores_case", "_is_negated", "_lasts", "_named")

    def __init__(
        self,
        ranges: Iterable[tuple[str, str]] = (),
        named: Iterable[NamedClass] = (),
        *,
        is_negated: bool = False,
        ignores_case: bool = False,
    ) -> None:
        firsts: list[str] = []
        lasts: list[str] = []
        for first, last in sorted(ranges):
            if lasts and first <= lasts[-1]:
                lasts[-1] = max(lasts[-1], last)
            else:
                firsts.append(first)
                lasts.append(last)

        self._firsts = "".join(firsts)
        self._lasts = "".join(lasts)
        self._named = tuple(set(named))
        self._is_negated = is_negated
        self._ignores_case = ignores_case

    def __contains__(self, character: str) -> bool:
        cases = {character}
        if self._ignores_case:
            cases.update(other for other in (character.lower(), character.upper()) if len(other) == 1)
        is_listed = any(map(self._is_in_range, cases)) or any(named.has_any(cases) for named in self._named)
        return is_listed != self._is_negated

    def _is_in_range(self, character: str) -> bool:
        place = bisect_right(self._firsts, character)
        return place > 0 and character <= self._lasts[place - 1]

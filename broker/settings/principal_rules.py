"""``ssl.principal.mapping.rules``: how the subject of a client's certificate becomes a user's name (KIP-371)."""

import re
from typing import NamedTuple

#: A longer subject matches no pattern. This bounds the time that an operator's pattern can take.
MAX_SUBJECT_CHARACTERS = 1024

_PART = r"((?>\\.|[^\\/])*+)"
_RULE = re.compile(rf"\s*+(?:DEFAULT|RULE:{_PART}/{_PART}/([LU]?))\s*+(?:,|\Z)")
_REFERENCE = re.compile(r"\\(.)|\$([0-9])")


class _Rule(NamedTuple):
    pattern: re.Pattern[str]
    replacement: str
    case: str

    def apply(self, found: re.Match[str]) -> str:
        def value(reference: re.Match[str]) -> str:
            if reference[1] is not None:
                return reference[1]
            return (found[int(reference[2])] or "") if int(reference[2]) <= self.pattern.groups else reference[0]

        name = _REFERENCE.sub(value, self.replacement)
        return {"L": name.lower(), "U": name.upper()}.get(self.case, name)


class PrincipalRules:
    """The first rule that matches the whole subject applies. ``DEFAULT`` keeps the subject as it is."""

    def __init__(self, text: str) -> None:
        """Parse the value of ``ssl.principal.mapping.rules``. Raises ValueError."""
        self._rules: list[_Rule | None] = []
        text = text.strip() or "DEFAULT"
        position = 0
        while position < len(text):
            found = _RULE.match(text, position)
            if found is None:
                raise ValueError("each rule must be DEFAULT or RULE:pattern/replacement/, with L or U for the case")
            try:
                self._rules.append(None if found[1] is None else _Rule(re.compile(found[1]), found[2], found[3]))
            except re.error as error:
                raise ValueError(f"a pattern isn't valid: {error}") from None
            position = found.end()

    def user_of(self, subject: str) -> str:
        """Map a certificate's subject to a user name. Raises ValueError if no rule applies."""
        for rule in self._rules:
            if rule is None:
                return subject
            if len(subject) <= MAX_SUBJECT_CHARACTERS and (found := rule.pattern.fullmatch(subject)):
                return rule.apply(found)
        raise ValueError(f"no rule in ssl.principal.mapping.rules matches its certificate {subject[:200]!r}")

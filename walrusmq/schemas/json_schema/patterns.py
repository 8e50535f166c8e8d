"""Regular expressions from schemas. ``re`` can't be interrupted, so they run in ``regex``, which has a timeout."""

import re
from collections.abc import Iterable
from functools import lru_cache
from typing import TYPE_CHECKING

from walrusmq._extras import the_extra
from walrusmq.runtime.timing import clocks
from walrusmq.schemas.json_schema.ecmascript import PYTHON_TOKEN, tokens_of, translated
from walrusmq.schemas.json_text import shown
from walrusmq.schemas.limits import LimitExceeded

if TYPE_CHECKING:
    import regex

MAX_PATTERN_SIZE = 10_000
"""The limit on a pattern's length once its repeats are expanded, since the compiler expands ``(ab){3}`` too."""
MAX_MATCHING_S = 1.0
"""The processor time that all patterns of one call may take. A larger input gets that for each ``MATCHING_BYTES``."""
MATCHING_BYTES = 1 << 20

_UNCOUNTABLE = re.compile(r"\(\?(?:#|[\w-]*[xV][\w-]*[:)])")


def size_of(pattern: str) -> int:
    """Estimate a pattern's length with its repeats expanded. Raises ``ValueError`` if it is too large."""
    if _UNCOUNTABLE.search(pattern):
        raise ValueError("JSON Schema's patterns have no comments and no verbose mode")
    return _size_of(tokens_of(pattern))


def _size_of(tokens: Iterable[re.Match[str]]) -> int:
    groups = [0]
    last = 0
    total = 0
    for token in tokens:
        if token[0] == ")" and len(groups) > 1:
            last = groups.pop()
            groups[-1] += last
            continue
        if token[0] == "(":
            groups.append(0)

        is_repeat = token[0] == "+" or token[1] is not None
        added = last * int(token[1] or 1) if is_repeat else len(token[0])
        last = last + added if is_repeat else 1
        groups[-1] += added
        total += added
        if total > MAX_PATTERN_SIZE:
            raise ValueError(f"with its repeats written out, it has more than {MAX_PATTERN_SIZE:,} characters")
    return total


@lru_cache(maxsize=128)
def compiled(pattern: str, *, as_python: bool) -> regex.Pattern[str]:
    """Check and compile a schema's regular expression. Raises ``ValueError``."""
    try:
        import regex  # Most schemas have no pattern.
    except ImportError:
        raise ValueError(f"patterns need regex, from {the_extra('schema-registry')}") from None
    size_of(pattern)
    if as_python:
        _size_of(PYTHON_TOKEN.finditer(pattern))
    try:
        return regex.compile(pattern if as_python else translated(pattern), regex.VERSION0, cache_pattern=False)
    except Exception as error:  # Besides its own error, the compiler raises several built-in ones.
        raise ValueError(str(error).partition(" at position ")[0]) from None  # that is one in the translation


class Matcher:
    """Matches the patterns of one validation or comparison, which together may take `MAX_MATCHING_S`."""

    def __init__(self, size_bytes: int, *, as_python: bool) -> None:
        self._left_s = MAX_MATCHING_S * (size_bytes / MATCHING_BYTES if size_bytes > MATCHING_BYTES else 1)
        self._as_python = as_python
        self._compiled: dict[str, regex.Pattern[str]] = {}
        """A schema may have more patterns than the cache of `compiled` holds."""

    def matches(self, pattern: str, text: str) -> bool:
        started_s = clocks.thread_cpu_s()
        try:
            if self._left_s > 0:
                if (ready := self._compiled.get(pattern)) is None:
                    ready = self._compiled[pattern] = compiled(pattern, as_python=self._as_python)
                return ready.search(text, timeout=self._left_s, concurrent=True) is not None
        except TimeoutError, MemoryError, RuntimeError:
            self._left_s = 0
        finally:
            self._left_s -= clocks.thread_cpu_s() - started_s
        raise LimitExceeded(f"the pattern {shown(pattern)} takes too long")

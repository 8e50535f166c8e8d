"""The limits that keep a hostile schema or value from using unbounded time or memory, in any format."""

from collections.abc import Iterable
from itertools import islice

from walrusmq.schemas.errors import Problem

MAX_SCHEMA_BYTES = 1024 * 1024
"""The size of one schema's text, in UTF-8."""
MAX_DEPTH = 100
"""How deeply a schema or a value may nest."""
MAX_STEPS = 1_000_000
"""How many parts of schemas or values one call may visit."""
BASE_STEPS = 50_000
STEPS_PER_BYTE = 4
"""If the input's size is known, the budget grows with it, so that a tiny input can't use all ``MAX_STEPS``."""
MAX_PROBLEMS = 50
"""How many problems one comparison reports."""


class LimitExceeded(Exception):
    """A traversal went too deep or took too long. Each format converts this to one of the errors in ``schema``."""


class Budget:
    """Limits the work of one call. Visiting one part of a schema or a value costs about one *step*."""

    __slots__ = ("_left", "_steps")

    def __init__(self, steps: int = MAX_STEPS) -> None:
        self._left = self._steps = steps

    @classmethod
    def for_input(cls, size_bytes: int, times: int = 1) -> Budget:
        steps = BASE_STEPS + STEPS_PER_BYTE * size_bytes
        return cls(times * (steps if steps < MAX_STEPS else MAX_STEPS))

    def spend(self, steps: int = 1, *, depth: int = 0) -> None:
        """Count steps. Raises ``LimitExceeded`` once the steps are used up, or if ``depth`` is too great."""
        self._left -= steps
        if self._left < 0:
            raise LimitExceeded(f"it takes more than {self._steps:,} steps")
        if depth > MAX_DEPTH:
            raise LimitExceeded(f"it nests more than {MAX_DEPTH} levels deep")


def first_problems(problems: Iterable[Problem], root: str) -> list[Problem]:
    """Collect a comparison's first problems. If the comparison exceeds a limit, that is reported as the problem."""
    try:
        return list(islice(problems, MAX_PROBLEMS))
    except LimitExceeded as error:
        way_out = "Simplify the schemas, or set the subject's level to NONE."
        return [Problem("TOO_COMPLEX", root, f"The comparison was given up, because {error}.", way_out)]

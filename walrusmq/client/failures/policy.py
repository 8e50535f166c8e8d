"""Decides what follows a handler's error: a retry and its pause, an outage, or giving up. No I/O and no clock."""

from collections.abc import Hashable, Iterable
from dataclasses import dataclass
from enum import Enum, auto
from typing import Self

from walrusmq.client.handlers import described_with_cause, find_cause, is_only_caused_by

DEFAULT_RETRY_DELAY_MS = 100
LAST_RETRY_S = 10.0
"""Pauses double up to this."""
DEFAULT_OUTAGE_MS = 60_000
"""A queue gives a job up although nobody has asked for that. So its attempts outlast a short outage by default."""
OUTAGE_GROWTH = 6
"""Pauses grow towards ``outage_ms`` by this factor, so that a short outage costs only a short wait."""
MAX_DOUBLINGS = 20

type ErrorTypes = type[Exception] | Iterable[type[Exception]]


class Verdict(Enum):
    """What follows a failed attempt."""

    OUTAGE = auto()
    RETRY = auto()
    GIVE_UP = auto()


@dataclass(slots=True, eq=False, kw_only=True)
class Tries:
    """The attempts at one record so far. Each kind of consumer has a subclass."""

    failures: int = 0
    """How many have counted against the record."""
    attempt_at: float = 0.0
    """When the latest began."""
    has_met_outage: bool = False
    """Whether the last attempt failed with one of the ``outage_errors``."""
    met_outage_at: float = 0.0
    """When the first of those failures in a row happened."""
    lone_failures: int = 0
    """How many of them happened although another record had got through since the first."""
    outage_error: str = ""
    """The text of the latest."""
    is_outage_by_cause: bool = False
    """Whether the handler has raised another error ``from`` it."""

    @property
    def is_stale(self) -> bool:
        """Whether the consumer no longer has the record."""
        raise NotImplementedError

    @property
    def line(self) -> Hashable:
        """During an outage, the records of one line take turns."""
        raise NotImplementedError


@dataclass(frozen=True, slots=True)
class Policy:
    """The arguments of ``process`` that concern failures."""

    retries: int | None
    """None leaves it to a share group's limit on deliveries."""
    retry_delay_s: float
    outage_s: float
    outage_errors: tuple[type[Exception], ...]
    dead_letter: str | None

    @classmethod
    def of(
        cls,
        *,
        retries: int | None = 0,
        retry_delay_ms: int = DEFAULT_RETRY_DELAY_MS,
        outage_ms: int | None = None,
        outage_errors: ErrorTypes = (),
        dead_letter: str | None = None,
    ) -> Self:
        """Check the user's arguments. Raises ValueError or TypeError."""
        for name, value in {"retries": retries, "retry_delay_ms": retry_delay_ms, "outage_ms": outage_ms}.items():
            if value is not None and not value >= 0:
                raise ValueError(f"{name} can't be negative, but is {value}")
        if outage_ms and retries == 0:
            raise ValueError("outage_ms is the pause before the last retry: pass retries too")
        if dead_letter is not None and not (isinstance(dead_letter, str) and dead_letter):
            raise ValueError(f"dead_letter must be the name of a topic, not {dead_letter!r}")

        if outage_ms is None:
            outage_ms = DEFAULT_OUTAGE_MS if retries is None and retry_delay_ms >= DEFAULT_RETRY_DELAY_MS else 0
        return cls(retries, retry_delay_ms / 1000, outage_ms / 1000, _check_error_types(outage_errors), dead_letter)

    def count_attempts(self, group_limit: int = 1) -> int:
        """How many attempts a record gets."""
        return group_limit if self.retries is None else self.retries + 1

    def judge(self, tries: Tries, error: BaseException, attempts: int) -> Verdict:
        """Note a handler's error in ``tries``."""
        if (cause := find_cause(error, self.outage_errors)) is not None:
            tries.outage_error = described_with_cause(error, cause)
            tries.is_outage_by_cause = is_only_caused_by(error, self.outage_errors)
            return Verdict.OUTAGE

        tries.failures += 1
        return Verdict.RETRY if tries.failures < attempts else Verdict.GIVE_UP

    def delay_s(self, failures: int, attempts: int) -> float:
        """The pause after so many failures. Before the last attempt, it is at least `outage_s`."""
        doubled_s = self.retry_delay_s * 2.0 ** min(failures - 1, MAX_DOUBLINGS)
        later_pauses = max(attempts - 1 - failures, 0)
        outage_delay_s = self.outage_s / float(OUTAGE_GROWTH) ** min(later_pauses, MAX_DOUBLINGS)
        return max(min(doubled_s, LAST_RETRY_S), self.retry_delay_s, outage_delay_s)


def _check_error_types(given: ErrorTypes) -> tuple[type[Exception], ...]:
    types = tuple(given) if isinstance(given, Iterable) else (given,)
    if not all(isinstance(each, type) and issubclass(each, Exception) for each in types):
        raise TypeError(f"outage_errors takes classes of exceptions, such as ConnectionError, not {given!r}")
    return types

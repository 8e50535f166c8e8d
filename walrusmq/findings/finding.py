"""The result of a check."""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum

from walrusmq.protocol.messages.describe_cluster import ReportedWarning


class Verdict(StrEnum):
    """A finding's severity. The worst comes first."""

    BAD = "problem"
    WARNING = "warning"
    GOOD = "ok"


@dataclass(frozen=True, slots=True)
class Finding:
    """The result of a check. Its fields are the keys of ``walrusmq doctor --json``."""

    verdict: Verdict
    what: str
    """The cause. It begins with a word in lower case, never with a name, and has no full stop."""
    advice: str = ""
    """What to do, with commands between backticks. Users' names may appear only through `wording.command`."""


class Remark(Finding):
    """A warning about something that may well be routine. The page lists it, but stays green."""

    __slots__ = ()


def problem(what: str, advice: str) -> Finding:
    """A finding that makes ``doctor`` exit with 1."""
    return Finding(Verdict.BAD, what, advice)


def warning(what: str, advice: str) -> Finding:
    """A finding that needs attention."""
    return Finding(Verdict.WARNING, what, advice)


def ok(what: str) -> Finding:
    """A check that has passed. The page doesn't show it."""
    return Finding(Verdict.GOOD, what)


def worst_first(findings: Iterable[Finding]) -> list[Finding]:
    """Sort by severity, and drop repetitions. Findings of the same severity keep their order."""
    order = list(Verdict)
    return sorted(dict.fromkeys(findings), key=lambda finding: order.index(finding.verdict))


def to_wire(findings: Iterable[Finding]) -> list[ReportedWarning]:
    """Encode all but the checks that have passed. They arrive as warnings."""
    return [
        ReportedWarning(what=finding.what, advice=finding.advice)
        for finding in findings
        if finding.verdict is not Verdict.GOOD
    ]


def from_wire(warnings: Iterable[ReportedWarning]) -> list[Finding]:
    """Decode the warnings that a node has sent."""
    return [warning(reported.what, reported.advice) for reported in warnings]

"""Findings about queues that finish no jobs, and about waiting dead letters. ``applications`` has those that lag."""

from collections.abc import Iterable, Mapping

from walrusmq.findings.finding import Finding, warning
from walrusmq.findings.lags import Lag
from walrusmq.findings.wording import command, roughly
from walrusmq.protocol.messages.clients import UNMOVED_MS
from walrusmq.runtime.text.plurals import counted

MAX_NAMED = 10
"""How many broken queues, and how many dead-letter topics, are named. The rest are counted."""


def is_broken(lag: Lag) -> bool:
    """Whether this is a queue whose workers fail every job, or have finished none while one has waited a minute."""
    if lag.work is None or lag.is_dropped or lag.is_blocked:
        return False

    has_waited = (lag.seconds or 0) * 1000 >= UNMOVED_MS
    return lag.work.is_failing or (bool(lag.members) and lag.work.is_fruitless and has_waited)


def broken_queues(lags: Iterable[Lag]) -> list[Finding]:
    """Report the queues that hang, or fail every job."""
    broken = sorted(filter(is_broken, lags), key=lambda lag: (lag.group, lag.topic))
    findings = [_broken(lag) for lag in broken[:MAX_NAMED]]
    if rest := broken[MAX_NAMED:]:
        what = f"the workers of {counted(len(rest), 'more queue')} finish no jobs"
        findings.append(warning(what, "`walrusmq groups list` shows each backlog"))
    return findings


def _broken(lag: Lag) -> Finding:
    assert lag.work is not None
    if lag.work.is_failing:
        return warning(
            f"share group {lag.group} fails every job in {lag.topic}: {lag.work.failures:,} deliveries in a row have "
            "failed, and none has succeeded for a minute",
            "read its workers' logs. If something that they need is down, stop them before more jobs are given up",
        )

    return warning(
        f"share group {lag.group} has workers, but has finished no job in {lag.topic} for a minute. It has "
        f"{counted(lag.records, 'unfinished job')}, and the oldest is {roughly(lag.seconds or 0)} old",
        "they may hang, wait out an outage, or only be slow, so read their logs. "
        f"{command('groups describe', lag.group)} names them",
    )


def waiting_letters(counts: Mapping[str, int]) -> list[Finding]:
    """Report the topics in which dead letters wait, the fullest first."""
    waiting = sorted((topic for topic, count in counts.items() if count), key=lambda topic: (-counts[topic], topic))
    findings = [
        warning(
            f"there {'is' if counts[topic] == 1 else 'are'} {counted(counts[topic], 'dead letter')} waiting in {topic}",
            f"{command('consume', topic, '--json')} shows what failed, and why. Once that is fixed, "
            f"{command('redrive', topic)} sends them back. With --discard, it drops them instead",
        )
        for topic in waiting[:MAX_NAMED]
    ]
    if rest := waiting[MAX_NAMED:]:
        what = f"dead letters wait in {counted(len(rest), 'more topic')}"
        findings.append(warning(what, "deal with these, and the next are named"))
    return findings

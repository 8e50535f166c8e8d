"""Describes the mirrors of ``walrusmq copy``, and notices those that it no longer feeds."""

from collections import Counter
from collections.abc import Collection, Mapping

from walrusmq.findings.finding import Finding, warning
from walrusmq.findings.wording import printable, roughly
from walrusmq.protocol.mirrors import Mirror
from walrusmq.runtime.text.plurals import counted, first_few

FEEDING_S = 30.0
FEEDING_S_PER_MIRROR = 0.2
"""How often the copy says that a mirror is fed. That changes the metadata, so many mirrors take longer."""
OVERDUE_S = 60.0
"""A mirror isn't fed if that is this late. It outlasts a failover, and the restart of a copy."""
MAX_NAMED = 20
MAX_SOURCES = 5
ADVICE = (
    "look at what `walrusmq copy --follow` says, or start it again if it has ended. `walrusmq copy TOPIC --check`, "
    "with the same --from and --to, says whether you can switch, and what to do if not"
)
"""Only the copy can compare a mirror with its source, which may have diverged or lost the topic."""


def feeding_interval_s(mirrors: int) -> float:
    """The time between two reports about a mirror, if its source has this many."""
    return max(FEEDING_S, FEEDING_S_PER_MIRROR * mirrors)


def find_unfed(mirrors: Mapping[str, Mirror], now_ms: int) -> set[str]:
    """Those of a cluster's mirrors that no copy feeds."""
    counts = Counter(mirror.source for mirror in mirrors.values())
    return {
        name
        for name, mirror in mirrors.items()
        if (now_ms - mirror.fed_ms) / 1000 > feeding_interval_s(counts[mirror.source]) + OVERDUE_S
    }


def in_words(mirror: Mirror, now_ms: int) -> str:
    """Such as "of kafka:9092, last fed 20 seconds ago"."""
    behind = f", when it was {counted(mirror.lag, 'offset')} behind" if mirror.lag else ""
    return f"of {printable(mirror.source)}, last fed {roughly(max(0, now_ms - mirror.fed_ms) / 1000)} ago{behind}"


def about_mirrors(mirrors: Mapping[str, Mirror], unfed: Collection[str], now_ms: int) -> list[Finding]:
    """One warning for each source's mirrors that aren't fed. The others need no attention."""
    by_source: dict[str, list[str]] = {}
    for name in sorted(unfed):
        by_source.setdefault(mirrors[name].source, []).append(name)

    findings = []
    for source, names in sorted(by_source.items())[:MAX_SOURCES]:
        oldest = Mirror(source, min(mirrors[name].fed_ms for name in names), sum(mirrors[name].lag for name in names))
        kind = "a mirror" if len(names) == 1 else f"{len(names):,} mirrors"
        what = f"nothing feeds {first_few(names, MAX_NAMED)}, {kind} {in_words(oldest, now_ms)}"
        findings.append(warning(what, ADVICE))
    return findings

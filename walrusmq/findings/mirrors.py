"""Describes the mirrors of ``walrusmq copy``, and notices those that it no longer feeds."""

from collections.abc import Mapping

from walrusmq.findings.finding import Finding, Remark, Verdict, warning
from walrusmq.findings.wording import printable, roughly
from walrusmq.protocol.mirrors import Mirror
from walrusmq.runtime.text.plurals import counted, first_few

UNFED_MS = 600_000
MAX_NAMED = 5
MAX_SOURCES = 5
PROMOTE = "`walrusmq copy TOPIC --promote`, with the same --from and --to, opens a topic for producers"


def in_words(mirror: Mirror, now_ms: int) -> str:
    """Such as "of kafka:9092, last fed 20 seconds ago"."""
    behind = f", when it was {counted(mirror.lag, 'offset')} behind" if mirror.lag else ""
    return f"of {printable(mirror.source)}, last fed {roughly(max(0, now_ms - mirror.fed_ms) / 1000)} ago{behind}"


def about_mirrors(mirrors: Mapping[str, Mirror], now_ms: int) -> list[Finding]:
    """One finding for each source's mirrors that are fed, and one for the others."""
    alike: dict[tuple[bool, str], list[str]] = {}
    for name, mirror in sorted(mirrors.items()):
        alike.setdefault((now_ms - mirror.fed_ms < UNFED_MS, mirror.source), []).append(name)

    findings: list[Finding] = []
    for (is_fed, source), names in sorted(alike.items())[:MAX_SOURCES]:
        oldest = Mirror(source, min(mirrors[name].fed_ms for name in names), sum(mirrors[name].lag for name in names))
        kind = "a mirror" if len(names) == 1 else "mirrors"
        what = f"{first_few(names, MAX_NAMED)}, {kind} {in_words(oldest, now_ms)}"
        if is_fed:
            findings.append(Remark(Verdict.WARNING, f"producers wait for {what}", PROMOTE))
        else:
            findings.append(warning(f"nothing feeds {what}", f"start `walrusmq copy --follow` again. {PROMOTE}"))
    return findings

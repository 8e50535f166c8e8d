"""Findings about producers, groups and transactions. They warn only of what the requests prove.

- A client *makes a producer for each record* if, within a minute, 10 connections of one program each wrote a single
  record and closed, or 100 stayed open.
- A group *rebalances all the time* if, five times in a row, a member joined and was gone again: within 45 seconds, or
  within 15 minutes if it timed out. A rolling restart counts once.
- A group is *behind* if its oldest unread record is 30 seconds old by its timestamp, unless the group moves and all its
  unread records have only just arrived. Without members, that is a warning only after 26 hours.
- A group *has committed nothing* once it has subscribed to a topic with records for a minute.

A job that assigns partitions to itself, as Flink does, has no members. It isn't said to have stopped until 15 minutes
after its last commit. A reset with Kafka's own tools looks like such a commit.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.findings.finding import Finding, Remark, warning
from walrusmq.findings.lags import CURSOR_COMMANDS, Lag
from walrusmq.findings.load import overloaded_nodes
from walrusmq.findings.queues import broken_queues, is_broken
from walrusmq.findings.trends import Heading, read_rates
from walrusmq.findings.wording import command, duration_text, roughly
from walrusmq.protocol.lag import BEHIND_S
from walrusmq.protocol.messages.clients import ClientReport, FullySpreadTopic
from walrusmq.runtime.text.plurals import counted, some_of

if TYPE_CHECKING:
    from walrusmq.findings.stuck_groups import StuckGroup

MAX_STUCK_GROUPS = 20
"""How many stuck groups are named. The rest are counted."""
MAX_NAMED = 3
"""The same for other groups, and for partitions, topics and transactions."""
LONG_OPEN_MS = BEHIND_S * 1000
"""A transaction that is open for this long makes its readers count as behind."""
ROUTINE_PAUSE_S = 26 * 3600
"""A nightly job has no members for a day, and may start late."""
LIST_GROUPS = "`walrusmq groups list` shows how far each is behind"


class OpenTransaction(NamedTuple):
    """A transaction, and the topics that it writes."""

    transactional_id: str
    open_ms: float
    topics: Sequence[str]


def about_applications(
    reports: Sequence[ClientReport], stuck: Sequence[StuckGroup], lags: Sequence[Lag]
) -> list[Finding]:
    """Check the producers and groups. A group that is flapping or stuck isn't reported as behind too."""
    explained = {group.group for group in stuck}
    explained.update(group.group_id for report in reports for group in report.flapping_groups)
    unexplained = [lag for lag in lags if lag.group not in explained and not is_broken(lag)]

    overloads = overloaded_nodes(reports)
    lagging = groups_behind(unexplained, reports, has_overload=bool(overloads))

    return [
        *overloads,
        *one_record_producers(reports),
        *flapping_groups(reports),
        *stuck_groups(stuck),
        *broken_queues(lags),
        *lagging,
        *groups_without_commits(reports, unexplained),
        *partitions_without_commits(unexplained),
        *dropped_topics(lags),
        *unchecked_groups(reports),
    ]


def one_record_producers(reports: Sequence[ClientReport], topic: str | None = None) -> list[Finding]:
    """Report the programs that make a new producer for each record, of all topics or of one."""
    connections: Counter[tuple[str, str, str]] = Counter()
    client_ids = {}
    for report in reports:
        for producer in report.one_record_producers:
            program = (producer.principal, producer.host, producer.topic)
            connections[program] += producer.connections
            client_ids[program] = producer.client_id

    return [
        warning(
            f"client {client_ids[principal, host, written]} of {principal} at {host} makes a new producer for each "
            f"record: {total:,} connections in the last minute wrote one record each to {written}",
            "make one producer when the program starts, and share it. Each new one must connect and ask for metadata",
        )
        for (principal, host, written), total in connections.items()
        if topic in (None, written)
    ]


def flapping_groups(reports: Sequence[ClientReport]) -> list[Finding]:
    """Report the groups whose members keep coming and going."""
    moving = {group for group, _ in read_rates(reports)}
    return [
        warning(
            f"group {group.group_id} rebalances all the time: a member came and went {group.rounds:,} times in "
            f"{duration_text(group.during_ms / 1000)}. Last, {group.cause}",
            "a consumer may crash and restart, or take too long between polls: read its log. "
            f"{command('groups describe', group.group_id)} shows the causes"
            + ("" if group.group_id in moving else f". {_skip_advice(group.group_id)}"),
        )
        for report in reports
        for group in report.flapping_groups
    ]


def stuck_groups(stuck: Sequence[StuckGroup]) -> list[Finding]:
    """Report the stuck groups. One bad record stops all of its consumer's partitions, so none is guessed."""
    findings = [_stuck(group) for group in sorted(stuck, key=lambda group: group.group)[:MAX_STUCK_GROUPS]]
    return findings + _rest(len(stuck) - len(findings), "stuck group", LIST_GROUPS)


def _stuck(group: StuckGroup) -> Finding:
    places = [f"{where} at offset {offset}" for where, offset in sorted(group.offsets.items())[:MAX_NAMED]]
    meanwhile = "its lag grows" if group.is_growing else "records wait"

    what = f"group {group.group} has members, but hasn't moved for a minute while {meanwhile}: "
    what += some_of(places, len(group.offsets))
    if group.client:
        what += f". Its client is {group.client}"

    return warning(what, f"it may only be slow, so read its log first. {_skip_advice(group.group)}")


def _skip_advice(group: str) -> str:
    return f"If it fails at one record, {command('groups skip', group)} shows the next records, and can skip one"


def groups_behind(lags: Sequence[Lag], reports: Sequence[ClientReport], *, has_overload: bool) -> list[Finding]:
    """Report the groups that are furthest behind, beginning with those that run."""
    late = [lag for lag in lags if (lag.seconds or 0) >= BEHIND_S]
    late.sort(key=lambda lag: (not lag.is_slow, -(lag.seconds or 0)))

    spread = {(found.group_id, found.topic): found for report in reports for found in report.fully_spread}
    findings = [
        _as_remark_if_routine(behind(lag, spread.get((lag.group, lag.topic)), has_overload=has_overload), [lag])
        for lag in late[:MAX_NAMED]
    ]
    unnamed = {lag.group for lag in late} - {lag.group for lag in late[:MAX_NAMED]}
    rest = _rest(len(unnamed), "lagging group", LIST_GROUPS)
    return findings + [_as_remark_if_routine(finding, late[MAX_NAMED:]) for finding in rest]


def _as_remark_if_routine(finding: Finding, lags: Sequence[Lag]) -> Finding:
    if any(lag.is_slow or lag.is_blocked or (lag.seconds or 0) > ROUTINE_PAUSE_S for lag in lags):
        return finding
    return Remark(finding.verdict, finding.what, finding.advice)


def behind(lag: Lag, spread: FullySpreadTopic | None = None, *, has_overload: bool = False) -> Finding:
    """Say why a group is behind in a topic."""
    kind, member = ("group", "consumer") if lag.work is None else ("share group", "worker")
    what = f"{kind} {lag.group} is {roughly(lag.seconds or 0)} behind in {lag.topic}"

    if lag.is_blocked:
        return warning(f"{what}. Its next records are on a node that is down", "start that node")

    if verb := CURSOR_COMMANDS.get(lag.group):
        return warning(what, f"this group is the position of {command(verb, lag.topic)}, which takes the next records")

    if lag.is_standalone:
        return warning(
            f"{what}. It has no members, but committed {roughly(lag.standalone_commit_age_s or 0)} ago",
            "its consumers may assign partitions to themselves, as Flink does. "
            f"{command('groups describe', lag.group)} shows whether its offsets move. If they do, it may be too slow",
        )

    if not lag.members:
        advice = f"start them. If the group is no longer needed, run {command('groups delete', lag.group)}"
        return warning(f"{what}. None of its {member}s is running", advice)

    if lag.trend is not None:
        what += f". It is {lag.trend.describe()}"
    if lag.waiting:
        names = _name_partitions(lag.topic, lag.waiting)
        what += f". Records wait in {names} while their consumer works on other partitions"
    if spread is not None and spread.idle:
        names = some_of([f"{member.client_id} at {member.host}" for member in spread.idle], spread.idle_count)
        what += f". It has {counted(spread.idle_count, 'idle member')}, without a partition: {names}"

    if has_overload:
        return warning(what, "deal with the overloaded node first: records may already be old when they are stored")

    return warning(what, _pace_advice(lag, spread))


def _pace_advice(lag: Lag, spread: FullySpreadTopic | None) -> str:
    describe = command("groups describe", lag.group)
    if lag.work is not None:
        return f"{describe} shows whether its backlog shrinks. If not, it may need more workers"
    if lag.trend is not None and lag.trend.heading is Heading.CATCHING_UP:
        return f"let it work. {describe} shows its progress"
    if lag.trend is None:
        need = "it may need more consumers" if spread is None else _partitions_advice(spread)
        return f"{describe} shows whether its offsets move. If they do, {need}"
    if lag.waiting:
        return f"read its log, in case it has paused those. If not, it may need more consumers: see {describe}"
    if spread is not None:
        return _partitions_advice(spread)
    return f"it may need more consumers, or faster ones. {describe} shows who reads each partition"


def _partitions_advice(spread: FullySpreadTopic) -> str:
    enough = max(2 * spread.partitions, spread.partitions + spread.idle_count)
    alter = command("topics alter", spread.topic, "--partitions", str(enough))
    return (
        f"it needs faster consumers or more partitions: with {counted(spread.partitions, 'partition')}, another "
        f"consumer would be idle. {alter} spreads only new records, and moves keys to other partitions"
    )


def groups_without_commits(reports: Sequence[ClientReport], lags: Sequence[Lag]) -> list[Finding]:
    """Report the groups that have run for a minute without any commit in a topic that has records."""
    uncommitted = {(found.group_id, found.topic) for report in reports for found in report.uncommitted}
    unknown = [lag for lag in lags if lag.unknown_partitions and not lag.is_changelog]
    topics = {lag.group: lag.topic for lag in unknown if (lag.group, lag.topic) in uncommitted}

    findings = [
        warning(
            f"group {group} has members, but has committed nothing in {topic}, so its lag is unknown",
            f"that is normal if it waits for its first new record, or keeps offsets elsewhere. {_skip_advice(group)}",
        )
        for group, topic in sorted(topics.items())[:MAX_NAMED]
    ]
    return findings + _rest(len(topics) - len(findings), "such group", LIST_GROUPS)


def partitions_without_commits(lags: Sequence[Lag]) -> list[Finding]:
    """Report the groups that have committed in only some of a topic's partitions with records."""
    partial = [lag for lag in lags if lag.uncommitted and lag.group not in CURSOR_COMMANDS]
    partial.sort(key=lambda lag: (not lag.members, lag.group, lag.topic))

    findings = [
        warning(
            f"group {lag.group} has no committed offset for the records in "
            f"{_name_partitions(lag.topic, lag.uncommitted)}, so its lag is unknown",
            "by their auto.offset.reset, its consumers either read those records or skip them. "
            f"{command('groups describe', lag.group)} shows each partition",
        )
        for lag in partial[:MAX_NAMED]
    ]
    unnamed = {lag.group for lag in partial} - {lag.group for lag in partial[:MAX_NAMED]}
    findings += _rest(len(unnamed), "such group", LIST_GROUPS)
    return [Remark(finding.verdict, finding.what, finding.advice) for finding in findings]


def _name_partitions(topic: str, indexes: Sequence[int]) -> str:
    return some_of([f"{topic}-{index}" for index in indexes[:MAX_NAMED]], len(indexes))


def dropped_topics(lags: Sequence[Lag]) -> list[Finding]:
    """Report the topics with unread records that a running group no longer subscribes to."""
    dropped = sorted((lag.group, lag.topic) for lag in lags if lag.is_dropped and lag.records)

    findings = [
        warning(
            f"group {group} has unread records in {topic}, but none of its members subscribes to that topic",
            f"if that is intended, run {command('groups delete-offsets', group, '--topic', topic)}",
        )
        for group, topic in dropped[:MAX_NAMED]
    ]
    return findings + _rest(len(dropped) - len(findings), "such topic", "deal with these, and the next are named")


def unchecked_groups(reports: Sequence[ClientReport]) -> list[Finding]:
    """Say how many groups the reports had no room for."""
    left_out = sum(report.groups_left_out for report in reports)
    if not left_out:
        return []

    what = f"{counted(left_out, 'group')} weren't checked for progress, because there are too many offsets"
    return [warning(what, LIST_GROUPS)]


def long_transactions(transactions: Iterable[OpenTransaction]) -> list[Finding]:
    """Report the oldest of the transactions that make read_committed consumers fall behind."""
    long = [transaction for transaction in transactions if transaction.open_ms >= LONG_OPEN_MS]
    long.sort(key=lambda transaction: -transaction.open_ms)

    findings = []
    for name, open_ms, topics in long[:MAX_NAMED]:
        what = f"the transaction of {name} has held readers back for {open_ms / 1000:,.0f} s"
        if topics:
            what += f", in {some_of(sorted(topics)[:MAX_NAMED], len(topics))}"

        advice = f"{command('transactions describe', name)} shows it, and {command('transactions abort', name)} ends it"
        findings.append(warning(what, advice))

    return findings + _rest(len(long) - len(findings), "long transaction", "`walrusmq transactions list` shows them")


def _rest(number: int, thing: str, advice: str) -> list[Finding]:
    if not number:
        return []
    return [warning(f"there {'is' if number == 1 else 'are'} {counted(number, f'more {thing}')}", advice)]

"""Where a group's lag is heading, for ``groups describe``."""

from __future__ import annotations

import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from walrusmq.cli.groups.lags import GroupLag, topics_of
from walrusmq.cli.output.explanations import explained
from walrusmq.cli.parsing.commands import listed, tell
from walrusmq.client.errors import BrokerError, ClientError
from walrusmq.client.offsets.gaps import BEHIND_S, count_between
from walrusmq.findings import wording
from walrusmq.findings.trends import WRITES_S, Trend, read_rates, worst_heading
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.clients import ClientQuery

if TYPE_CHECKING:
    from walrusmq.client import Admin, TopicPartition

CANNOT_TELL = (ErrorCode.UNSUPPORTED_VERSION, ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
"""Only WalrusMQ knows how offsets have moved, and tells only those who may describe the cluster."""


@dataclass(slots=True)
class Outlook:
    """It stays empty unless the group runs and is behind."""

    group: str
    stuck: set[TopicPartition] = field(default_factory=set)
    waiting: set[TopicPartition] = field(default_factory=set)
    trends: dict[str, Trend] = field(default_factory=dict)

    async def find(self, admin: Admin, lag: GroupLag, ages_s: Mapping[TopicPartition, int]) -> None:
        """Ask the nodes. A failure is only reported."""
        if max(ages_s.values(), default=0) < BEHIND_S:
            return

        try:
            await self._ask(admin, lag, ages_s)
        except ClientError as error:
            if not (isinstance(error, BrokerError) and error.code in CANNOT_TELL):
                tell(f"Where the lag is heading is unknown: {explained(error)}", err=True)

    async def _ask(self, admin: Admin, lag: GroupLag, ages_s: Mapping[TopicPartition, int]) -> None:
        from walrusmq.client.admin.activity import ask_about_clients, serving_nodes
        from walrusmq.findings.stuck_groups import Backlog, list_suspects

        now_ms = int(time.time() * 1000)
        nodes = await serving_nodes(admin)  # a gateway hides which is the coordinator
        reports = [await ask_about_clients(admin, ClientQuery(node_id=node, troubles=True)) for node in nodes]

        suspects = {suspect.where: suspect for suspect in list_suspects(reports) if suspect.group == self.group}
        moving = [where for where in ages_s if where not in suspects and where.topic not in lag.dropped_topics]
        is_behind = any(ages_s[where] >= BEHIND_S for where in moving)

        backlogs = [
            Backlog(suspect, first_ms=now_ms - 1000 * ages_s[where], is_behind_elsewhere=is_behind)
            for where, suspect in suspects.items()
            if ages_s.get(where)
        ]
        self.stuck = {backlog.suspect.where for backlog in backlogs if backlog.is_stuck}
        self.waiting = {backlog.suspect.where for backlog in backlogs if backlog.is_waiting}
        if self.stuck:
            return

        rates = read_rates(reports)
        for topic in topics_of(where for where, age_s in ages_s.items() if age_s >= BEHIND_S):
            lags = {where.partition: n for where, n in lag.lags.items() if where.topic == topic and n is not None}
            if (self.group, topic) in rates:
                written_per_s = await _write_rate(admin, topic, list(lags))
                self.trends[topic] = Trend(sum(lags.values()), rates[self.group, topic], written_per_s)

    def as_json(self) -> dict[str, Any]:
        """The keys for --json."""
        trends = [
            {"topic": topic, "heading": trend.heading, **trend._asdict(), "seconds_left": trend.seconds_left}
            for topic, trend in self.trends.items()
        ]
        return {"heading": worst_heading(self.trends.values(), is_stuck=bool(self.stuck)), "trends": trends}

    def show(self) -> None:
        """This goes to stderr, since scripts read the partitions' table."""
        for topic, trend in self.trends.items():
            tell(f"In {topic}, the group is {trend.describe()}.", err=True)

        if self.waiting:
            tell(f"Waiting while their consumer works on other partitions: {listed(self.waiting)}.", err=True)
        if self.stuck:
            advice = f"{wording.command('groups skip', self.group)} shows the next records"
            tell(f"Stuck for a minute or more: {listed(self.stuck)}. {advice}.", err=True)


async def _write_rate(admin: Admin, topic: str, partitions: list[int]) -> float:
    from walrusmq.client.offsets.lookups import find_gaps

    since_ms = int(1000 * (time.time() - WRITES_S))
    firsts = await admin.find_offsets(topic, since_ms, partitions=partitions)
    ends = await admin.find_offsets(topic, partitions=partitions)

    gaps = await find_gaps(admin._cluster, [topic])
    return sum(count_between(firsts[where], end, gaps.get(where, ())) for where, end in ends.items()) / WRITES_S

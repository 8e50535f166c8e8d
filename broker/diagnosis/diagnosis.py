"""Gathers evidence from all nodes, and applies the rules in ``walrusmq/findings/``, for the page and ``doctor``."""

import asyncio
from collections.abc import Collection, Sequence

from walrusmq.broker.activity.cluster_activity import ClusterActivity
from walrusmq.broker.activity.mirror_states import find_mirrors
from walrusmq.broker.activity.waiting_letters import count_waiting_letters
from walrusmq.broker.diagnosis.backlogs import Backlogs
from walrusmq.broker.handlers.cluster_view.client_reports import client_report
from walrusmq.broker.handlers.context import Services
from walrusmq.broker.lifecycle import ROUTINE
from walrusmq.broker.security.gateway_tokens import Client
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.findings.applications import OpenTransaction, about_applications, long_transactions
from walrusmq.findings.finding import Finding, from_wire, warning
from walrusmq.findings.lags import Lag
from walrusmq.findings.mirrors import about_mirrors
from walrusmq.findings.nodes import NodeFacts, about_node, about_nodes
from walrusmq.findings.queues import is_broken, waiting_letters
from walrusmq.findings.stuck_groups import find_stuck_groups
from walrusmq.findings.trends import Outlook
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.messages.clients import ClientQuery, ClientReport
from walrusmq.protocol.messages.internal.describe_activity import DescribeActivityResponse
from walrusmq.runtime.disk.disk_space import DiskSpace


class Diagnosis:
    """The findings that one user may see, from the nodes' last reports."""

    def __init__(self, node: Services, activity: ClusterActivity, user: Client) -> None:
        self._node = node
        self._activity = activity
        self._user = user
        self._access = node.access_of(user.principal, user.host)

        self.outlooks: dict[str, Outlook] = {}
        """What `of_applications` has found last, by group."""

    async def for_doctor(self, lags: Sequence[Lag], examined: Collection[int]) -> list[Finding]:
        """What ``doctor`` can't see from outside. Through a gateway, that includes the nodes it hasn't ``examined``."""
        findings = self.of_silent_nodes() + self._own_findings()

        for facts in self._facts():
            if facts.node_id not in examined:
                findings += about_node(facts)

        return findings + await self.of_applications(lags)

    def of_nodes(self) -> list[Finding]:
        """Check what the nodes have said about themselves."""
        return about_nodes(self._facts()) + self._own_findings()

    def of_silent_nodes(self, *, explained: Collection[int] = ()) -> list[Finding]:
        """Report the live nodes that haven't answered, unless another finding has ``explained`` that."""
        advice = "its partitions and groups weren't checked. Look at its log, its load and the network"
        return [
            warning(f"node {node_id} doesn't answer node {self._node.me.node_id}: {why}", advice)
            for node_id, why in self._activity.silent.items()
            if node_id not in explained
        ]

    def of_transactions(self) -> list[Finding]:
        """Check the open transactions."""
        return long_transactions(
            OpenTransaction(found.transactional_id, found.open_ms, [written.topic for written in found.topics])
            for found in self._activity.transactions(self._access)
        )

    async def of_applications(self, lags: Sequence[Lag]) -> list[Finding]:
        """Ask the nodes about their clients, and check producers and groups. A busy node may take seconds."""
        reports, failures = await self._ask_for_troubles()
        visible = await self._find_visible(lags)
        backlogs = Backlogs(self._node, self._activity, reports)
        await backlogs.find(visible)
        self.outlooks = backlogs.outlooks

        each = self._node.slicer.each
        stuck = [group async for group in each(find_stuck_groups(backlogs.unmoved))]
        explained = [_explain(lag, backlogs) async for lag in each(visible)]
        findings = about_applications(reports, stuck, explained) + await self._of_dead_letters()
        return findings + failures + await self._of_mirrors()

    async def _of_dead_letters(self) -> list[Finding]:
        slicer = self._node.slicer
        counts = await slicer.run(count_waiting_letters(self._node.image, self._activity))
        seen = {topic: count async for topic, count in slicer.each(counts.items()) if self._access.sees(topic)}
        return waiting_letters(seen)

    async def _of_mirrors(self) -> list[Finding]:
        now_ms = self._node.clock.now_ms()
        states = await self._node.slicer.run(find_mirrors(self._node.image, self._access, now_ms))
        unfed = {name for name, state in states.items() if not state.is_fed}
        return about_mirrors({name: state.mirror for name, state in states.items()}, unfed, now_ms)

    async def of_group(self, group: str, lags: Sequence[Lag]) -> Outlook:
        """Judge one group, given its lags."""
        reports, _ = await self._ask_for_troubles()  # without its coordinator's report, there is no verdict
        backlogs = Backlogs(self._node, self._activity, reports)
        await backlogs.find(await self._find_visible(lags))
        return backlogs.outlooks.get(group, Outlook())

    async def _find_visible(self, lags: Sequence[Lag]) -> list[Lag]:
        return [
            lag
            async for lag in self._node.slicer.each(lags)
            if (lag.records or lag.unknown_partitions or is_broken(lag)) and self._access.sees(lag.topic, lag.group)
        ]

    async def _ask_for_troubles(self) -> tuple[list[ClientReport], list[Finding]]:
        """The nodes' reports, and warnings about the nodes that have given none."""
        answers = await asyncio.gather(*(self._troubles(live.id) for live in self._node.image.live_nodes))
        reports = [answer for answer in answers if isinstance(answer, ClientReport)]
        return reports, [answer for answer in answers if isinstance(answer, Finding)]

    async def _troubles(self, node_id: int) -> ClientReport | Finding | None:
        try:
            return await client_report(self._node, ClientQuery(node_id=node_id, troubles=True), self._user)
        except (KafkaError, TransportError) as error:
            if node_id not in self._activity.answering() or not self._access.sees():
                return None  # the node has its own finding, or the user may not know about nodes
            return warning(f"the producers and groups of node {node_id} weren't checked: {error}", "")

    def _own_findings(self) -> list[Finding]:
        findings = []
        for node_id, report in self._activity.nodes.items():
            findings += from_wire(report.health.warnings)

            if not report.health.is_known:
                findings += [warning(f"node {node_id}: {line}", "") for line in report.warnings]

            advice = "wait for that before you stop another node"
            findings += [warning(f"node {node_id} is {state}", advice) for state in report.problems if state in ROUTINE]
            if report.is_catching_up:
                findings.append(warning(f"node {node_id} is catching up", advice))

            advice = "it keeps trying. Check the other nodes' logs, and the network between them"
            findings += [warning(f"node {node_id}: {why}", advice) for why in report.repair_problems]

        return findings

    def _facts(self) -> list[NodeFacts]:
        return [self._facts_of(node_id, report) for node_id, report in self._activity.nodes.items()]

    def _facts_of(self, node_id: int, report: DescribeActivityResponse) -> NodeFacts:
        space = DiskSpace(report.free_disk_bytes, report.total_disk_bytes)
        health = report.health

        if not health.is_known:
            problems = [reason for reason in report.problems if reason not in ROUTINE]
            return NodeFacts(node_id=node_id, problems=problems, disks={"its data folder": space})

        return NodeFacts(
            node_id=node_id,
            problems=health.problems,
            store_problems=health.store_problems,
            set_aside_count=health.set_aside_count,
            port_security=health.port_security,
            disks={health.folder: space},
            clock_ahead_ms=self._activity.clocks_ahead_ms.get(node_id),
            enforces_acls=health.enforces_acls,
        )


def _explain(lag: Lag, backlogs: Backlogs) -> Lag:
    """Add the trend, and the partitions that wait."""
    if lag.members:  # a partition's first commit takes a few seconds
        lag = lag._replace(uncommitted=tuple(backlogs.uncommitted.get((lag.group, lag.topic), ())))

    if (lag.group, lag.topic) in backlogs.keeping_up:
        return lag._replace(seconds=None)  # its records may have been old when they arrived

    outlook = backlogs.outlooks.get(lag.group, Outlook())
    waiting = sorted(index for topic, index in outlook.waiting if topic == lag.topic)
    return lag._replace(trend=outlook.trends.get(lag.topic), waiting=tuple(waiting))

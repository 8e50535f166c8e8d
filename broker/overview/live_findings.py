"""Keeps the findings of an open page up to date. Cheap evidence is renewed each second, and the rest less often."""

import asyncio
from collections.abc import Collection, Sequence
from copy import copy
from dataclasses import replace

from walrusmq.broker.activity.cluster_activity import ClusterActivity
from walrusmq.broker.diagnosis.diagnosis import Diagnosis
from walrusmq.broker.handlers.cluster_view.replica_counts import ReplicaCounts
from walrusmq.broker.handlers.cluster_view.replica_details import add_replicas, count_and_survey
from walrusmq.broker.handlers.context import Services
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.placement.survey import Survey
from walrusmq.broker.security.gateway_tokens import Client
from walrusmq.findings.cluster import about_cluster
from walrusmq.findings.finding import Finding, Verdict, problem, worst_first
from walrusmq.findings.lags import Lag
from walrusmq.protocol.messages.describe_cluster import UNKNOWN, DescribeClusterResponse
from walrusmq.runtime.work.tasks import end_task, start_task

COUNTING_FRACTION = 0.02
"""Counting replicas visits every segment. It may use this fraction of the time, or more when nodes change or fail."""
DESCRIBE_S = 5.0
"""How often the nodes are asked for their status, unless something has changed."""
APPLICATIONS_WAIT_S = 0.5
"""How long an update waits for the check of producers and groups. A later update shows a slower result."""
HIDDEN_PROBLEM = problem("the cluster has a problem", "its details need the right DESCRIBE on the cluster")

FAILOVER_S = 3.0
"""A missing controller or leader is reported as a problem only once it has lasted this long."""


def node_states(image: ClusterImage) -> object:
    """A value that changes when a node comes, goes or restarts, and when the feature level rises."""
    nodes = [(node.id, node.incarnation, node.is_live, node.is_leaving) for node in image.nodes.values()]
    return image.feature_level, nodes


class LiveFindings:
    """The findings for all viewers with the same permissions."""

    def __init__(self, node: Services, activity: ClusterActivity, user: Client) -> None:
        self._node = node
        self._activity = activity
        self._access = node.access_of(user.principal, user.host)
        self._diagnosis = Diagnosis(node, activity, user)
        self.health = Health(node.image)

        self.cluster = DescribeClusterResponse()
        """What ``walrusmq nodes`` and ``doctor`` would be told, but without addresses."""
        self._described_states: object = None
        self._next_description_s = 0.0

        self._counts = ReplicaCounts()
        self._survey = Survey()
        self._counted_states: object = None
        self._counted_index = -1
        self._next_count_s = 0.0

        self._of_applications: list[Finding] = []
        self._checking: asyncio.Task[list[Finding]] | None = None
        self._is_check_outdated = False

    def permissions_changed(self) -> None:
        """Forget the findings about applications, since they may name what the viewer can no longer see."""
        self._of_applications = []
        self._is_check_outdated = True

    def current(self) -> list[Finding]:
        """The problems and warnings, the worst first."""
        findings = self.health.findings + self._diagnosis.of_nodes()
        if not self.health.is_failing_over:
            without_status = [node.node_id for node in self.cluster.details if node.entries == UNKNOWN]
            findings += self._diagnosis.of_silent_nodes(explained=without_status)

        if not self._access.sees():
            has_problem = any(finding.verdict is Verdict.BAD for finding in findings)
            findings = [HIDDEN_PROBLEM] if has_problem else []

        findings += self._diagnosis.of_transactions() + self._of_applications
        return worst_first(finding for finding in findings if finding.verdict is not Verdict.GOOD)

    def outlook(self, group: str) -> dict[str, object]:
        """Where a group's lag is heading, for the picture. Empty if that is unknown."""
        outlook = self._diagnosis.outlooks.get(group)
        if outlook is None or not (outlook.heading or outlook.trends) or not self._of_applications:
            return {}

        trends = sorted(outlook.trends.items())
        sentences = [f"In {topic}, it is {trend.describe()}." for topic, trend in trends if self._access.sees(topic)]
        return {"heading": outlook.heading, "trends": sentences}

    async def check_applications(self, lags: Sequence[Lag]) -> None:
        """Begin to check the producers and groups, unless the last check is still under way."""
        if self._checking is None:
            self._is_check_outdated = False
            self._checking = start_task(self._diagnosis.of_applications(lags), name="checking applications")
            await asyncio.wait([self._checking], timeout=APPLICATIONS_WAIT_S)

    async def update(self) -> None:
        """Judge the cluster again, after the nodes have been polled."""
        checking = self._checking
        if checking is not None and checking.done():
            self._checking = None
            found = checking.result()
            self._of_applications = [] if self._is_check_outdated else found

        await self._describe_nodes()
        await self._count_replicas()
        await add_replicas(self.cluster, self._counts, self._survey, self._node, self._access)
        self.health.update(self.cluster, self._activity.silent, self._node.clock.monotonic())

    async def stop(self) -> None:
        """Forget what was found, since it is outdated by the time that a page is opened again."""
        self.health.forget()
        self._of_applications = []
        self._described_states = None
        self._counted_states = None

        checking = self._checking
        if checking is not None:
            self._checking = None
            await end_task(checking)

    async def _describe_nodes(self) -> None:
        node = self._node
        self.cluster.controller_id = node.proposer.controller_id

        own = self._activity.nodes.get(node.me.node_id)
        if node.proposer.log.is_alone and (own is None or not own.health.is_known):
            return  # describing would load the parts for a cluster, in the middle of a start or a stop

        states = (node_states(node.image), self.cluster.controller_id, set(self._activity.silent))
        if states == self._described_states and node.clock.monotonic() < self._next_description_s:
            return

        described = await node.cluster.describe_nodes(lambda _: None)
        self.cluster.details = described.nodes
        self.cluster.problems = described.problems
        self._described_states = states
        self._next_description_s = node.clock.monotonic() + DESCRIBE_S

    async def _count_replicas(self) -> None:
        node = self._node
        image = self.health.reachable()
        states = node_states(image)
        began_s = node.clock.monotonic()

        is_due = began_s >= self._next_count_s or self._counts.unwritable_partitions
        if states == self._counted_states and not (is_due and self._counted_index != image.applied_index):
            return

        self._counted_states = states
        self._counted_index = image.applied_index
        self._counts, self._survey = await node.slicer.run(count_and_survey(image, node.led.log_config))
        self._next_count_s = began_s + (node.clock.monotonic() - began_s) / COUNTING_FRACTION


class Health:
    """Judges the cluster. Unlike ``doctor``, the page watches, and can tell a failover from an outage."""

    def __init__(self, image: ClusterImage) -> None:
        self._image = image
        self._disturbed_since_s: float | None = None
        self._lost: set[int] = set()
        self.findings: list[Finding] = []
        """The findings about the cluster as a whole."""
        self.is_failing_over = False
        """Whether something is wrong that should pass by itself in a moment."""

    def reachable(self) -> ClusterImage:
        """Return the cluster's metadata, with nodes that have stopped answering marked as dead.

        Only a controller can record a node's death, so without one the real metadata still shows such nodes as live.
        """
        lost = self._lost & self._image.nodes.keys()
        if not lost:
            return self._image

        image = copy(self._image)
        image.nodes = image.nodes | {node_id: replace(image.nodes[node_id], is_live=False) for node_id in lost}
        return image

    def update(self, cluster: DescribeClusterResponse, silent: Collection[int], now_s: float) -> None:
        """Judge a description with the counts of the `reachable` image. The ``silent`` nodes didn't answer the page."""
        if cluster.controller_id != UNKNOWN and not silent and not cluster.copies.unwritable_partitions:
            self._disturbed_since_s = None
        elif self._disturbed_since_s is None:
            self._disturbed_since_s = now_s

        since_s = self._disturbed_since_s
        self.is_failing_over = since_s is not None and now_s - since_s < FAILOVER_S

        self._lost = set()
        if not self.is_failing_over:
            self._lost = {node.node_id for node in cluster.details if node.state == "silent"}

        # A failover adds only findings that pass by themselves, so those from before it stay.
        if not self.is_failing_over or cluster.copies.awaited_nodes:
            self.findings = about_cluster(cluster)

    def forget(self) -> None:
        """Reset the history, which is outdated after a time without viewers."""
        self._disturbed_since_s = None
        self._lost = set()
        self.findings = []

"""Polls the nodes for ``walrusmq doctor`` and ``walrusmq groups describe``, and answers with a diagnosis."""

from typing import TYPE_CHECKING

from walrusmq.broker.activity.cluster_activity import ClusterActivity
from walrusmq.broker.activity.lag import LagWatch, count_lags
from walrusmq.broker.diagnosis.diagnosis import Diagnosis
from walrusmq.broker.security.gateway_tokens import Client
from walrusmq.findings.finding import to_wire
from walrusmq.findings.lags import Lag
from walrusmq.protocol.messages.clients import GroupOutlook
from walrusmq.protocol.messages.describe_cluster import ReportedWarning
from walrusmq.runtime.work.tasks import SharedWork

if TYPE_CHECKING:
    from walrusmq.broker.activity.own_activity import OwnActivity
    from walrusmq.broker.handlers.context import Services

DOCTOR_EXTRA_TIMEOUT_MS = 2_000
"""``doctor`` asks only once, so it waits this much longer than a page for a busy node."""


class ClusterReports:
    """Reports on the whole cluster. The overview page shares its `own` and its `lag`, so both say the same."""

    def __init__(self, node: Services, own: OwnActivity) -> None:
        self.own = own
        self.lag = LagWatch(node)
        self._node = node
        self._polls = SharedWork()

    async def diagnose(self, user: Client, examined: list[int]) -> list[ReportedWarning]:
        """The findings of the page that ``walrusmq doctor`` can't make itself. Concurrent callers share one poll."""
        activity, lags = await self._polls.outcome(Diagnosis, self._poll_for_doctor)
        findings = await Diagnosis(self._node, activity, user).for_doctor(lags, examined)
        return to_wire(findings)

    async def _poll_for_doctor(self) -> tuple[ClusterActivity, list[Lag]]:
        activity = ClusterActivity(self._node, self.own, include_health=True, extra_timeout_ms=DOCTOR_EXTRA_TIMEOUT_MS)
        await activity.refresh()
        return activity, await self.lag.measure(activity)

    async def find_outlook(self, user: Client, group: str) -> GroupOutlook:
        """What the page and ``doctor`` would say of one group's lag, for ``walrusmq groups describe``."""
        activity = await self._polls.outcome(GroupOutlook, self._poll_offsets)
        lags = await self._node.slicer.run(count_lags(group, self._node.image, activity))
        outlook = await Diagnosis(self._node, activity, user).of_group(group, lags)
        return outlook.to_wire()

    async def _poll_offsets(self) -> ClusterActivity:
        activity = ClusterActivity(self._node, self.own, include_health=False)
        await activity.refresh()
        return activity

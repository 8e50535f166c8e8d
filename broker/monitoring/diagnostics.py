"""What a node reports about itself to ``walrusmq doctor`` and the overview page, whichever node serves them."""

from math import ceil
from typing import TYPE_CHECKING, Protocol

from walrusmq.broker.activity.end_history import EndHistory
from walrusmq.broker.on_demand import OnDemand
from walrusmq.runtime.work.background import import_in_thread

if TYPE_CHECKING:
    from collections.abc import Callable

    from walrusmq.broker.activity.own_activity import OwnActivity
    from walrusmq.broker.cluster.peer_handlers import PeerHandler
    from walrusmq.broker.diagnosis.reports import ClusterReports
    from walrusmq.broker.gateway.listener import Gateway
    from walrusmq.broker.handlers.context import Services
    from walrusmq.broker.monitoring.load import LoadWatch
    from walrusmq.broker.monitoring.readiness import Readiness
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.object_store.assembly import ObjectStore
    from walrusmq.broker.partition_services import PartitionServices
    from walrusmq.broker.security.gateway_tokens import Client
    from walrusmq.broker.server.dispatcher import Dispatcher
    from walrusmq.broker.server.listener import Listener
    from walrusmq.protocol.messages.clients import GroupOutlook
    from walrusmq.protocol.messages.describe_cluster import PortSecurity, ReportedWarning
    from walrusmq.protocol.messages.internal.describe_activity import NodeHealth
    from walrusmq.protocol.messages.internal.describe_clients import DescribeClientsRequest, DescribeClientsResponse


class Ports(Protocol):
    """The node's ports for Kafka clients (see ``assembly/client_ports.py``)."""

    dispatcher: Dispatcher
    listener: Listener
    gateway: Gateway | None

    @property
    def listeners(self) -> list[Listener]: ...


class NodeDiagnostics:
    """The `Diagnostics` that handlers use. It loads the costly parts on first use."""

    def __init__(
        self,
        *,
        parts: NodeParts,
        services: Services,
        partitions: PartitionServices,
        ports: Ports,
        object_store: ObjectStore | None,
        readiness: Readiness,
        load: LoadWatch,
        describe_ports: Callable[[], list[PortSecurity]],
    ) -> None:
        self._parts = parts
        self._services = services
        self._partitions = partitions
        self._ports = ports
        self._object_store = object_store
        self._readiness = readiness
        self._load = load
        self._describe_ports = describe_ports

        self.ends = EndHistory(services)
        self._own_activity = OnDemand(self._new_own_activity)
        self._reports = OnDemand(self._new_reports)
        services.cluster.register_handlers(self._peer_handlers)

    def problems(self) -> list[str]:
        """See `Diagnostics.problems`."""
        return self._readiness.for_doctor()

    def store_problems(self) -> list[str]:
        """See `Diagnostics.store_problems`."""
        return self._readiness.store_problems()

    def count_set_aside(self) -> int:
        """See `Diagnostics.count_set_aside`."""
        return self._readiness.count_set_aside()

    def unstored_age_ms(self) -> int:
        """See `Diagnostics.unstored_age_ms`."""
        return -1 if self._object_store is None else int(self._object_store.backlog.age_s * 1000)

    async def measure_unstored_age_ms(self) -> int:
        """See `Diagnostics.measure_unstored_age_ms`."""
        return -1 if self._object_store is None else ceil(await self._object_store.backlog.measure_age_s() * 1000)

    def describe_ports(self) -> list[PortSecurity]:
        """See `Diagnostics.describe_ports`."""
        return self._describe_ports()

    async def describe_clients(self, request: DescribeClientsRequest) -> DescribeClientsResponse:
        """See `Diagnostics.describe_clients`."""
        from walrusmq.broker.monitoring.clients import Clients

        return await Clients(self._services, self._ports.listeners, self._load).describe(request)

    async def diagnose(self, user: Client, examined: list[int]) -> list[ReportedWarning]:
        """See `Diagnostics.diagnose`."""
        reports = await self.load_reports()
        return await reports.diagnose(user, examined)

    async def find_outlook(self, user: Client, group: str) -> GroupOutlook:
        """See `Diagnostics.find_outlook`."""
        reports = await self.load_reports()
        return await reports.find_outlook(user, group)

    async def load_reports(self) -> ClusterReports:
        """The reports on the whole cluster. A thread imports them, because that would hold the event loop too long."""
        if self._reports.started is None:
            await import_in_thread("walrusmq.broker.diagnosis.reports")
        return self._reports()

    def describe_health(self) -> NodeHealth:
        """The findings that only this node can compute, and the evidence for the other rules."""
        from walrusmq.broker.monitoring.own_findings import Subject, own_health
        from walrusmq.protocol.messages.internal.describe_activity import NodeHealth

        if not self._parts.lifecycle.is_serving:  # its parts may not be ready, and `readiness` says why
            return NodeHealth()

        subject = Subject(
            node_id=self._parts.me.node_id,
            services=self._services,
            partitions=self._partitions,
            encryption=self._parts.encryption,
            object_store=self._object_store,
        )
        return own_health(subject)

    def _new_reports(self) -> ClusterReports:
        from walrusmq.broker.diagnosis.reports import ClusterReports

        return ClusterReports(self._services, self._own_activity())

    def _new_own_activity(self) -> OwnActivity:
        from walrusmq.broker.activity.own_activity import OwnActivity

        return OwnActivity(
            self._services,
            self._ports.listener,
            self.ends,
            unready=self._readiness.reasons,
            warnings=self._readiness.warnings,
            is_catching_up=self._readiness.is_catching_up,
            sealed=lambda: self._partitions.repair.started,
            health=self.describe_health,
        )

    def _peer_handlers(self) -> dict[type, PeerHandler]:
        from walrusmq.protocol.messages.internal.describe_clients import DescribeClientsRequest

        return {
            **self._own_activity().peer_handlers(),
            DescribeClientsRequest: lambda request, _: self.describe_clients(request),
        }

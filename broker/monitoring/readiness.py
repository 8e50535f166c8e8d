"""Whether the node can serve clients, and why not. /readyz and the overview page show the answer."""

from collections.abc import Callable
from itertools import islice
from typing import TYPE_CHECKING

from walrusmq.broker.cluster.errors import RemovedFromCluster
from walrusmq.broker.cluster.outvoted import outvoted_problems
from walrusmq.broker.lifecycle import STARTING, STOPPING
from walrusmq.broker.monitoring.catching_up import CatchingUp
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.partition_services import PartitionServices
from walrusmq.runtime.disk.disk_health import LOG_FAULT
from walrusmq.runtime.disk.disk_space import DiskSpace
from walrusmq.segments.store import SegmentStore

if TYPE_CHECKING:
    from walrusmq.broker.object_store.assembly import ObjectStore

#: The limit on /readyz lines of each kind.
MAX_REASONS = 20
#: A rollover (the switch to a partition's next segment) that takes this long is reported as stuck.
STUCK_S = 3.0


def without_names(lines: Callable[[], list[str]], summary: str) -> list[str]:
    """Replace the lines of /readyz with a summary. They may name topics, and /readyz needs no authentication."""
    found = lines()
    return found if found in ([], [STARTING], [STOPPING]) else [f"{summary}: the overview page and the log say why"]


class Readiness:
    """Looks at the node's parts each time it is asked, and keeps no state."""

    def __init__(
        self,
        parts: NodeParts,
        store: SegmentStore,
        partitions: PartitionServices,
        object_store: ObjectStore | None,
        catching_up: CatchingUp,
    ) -> None:
        self._me = parts.me
        self._lifecycle = parts.lifecycle
        self._proposer = parts.proposer
        self._disk = parts.disk
        self._store = store
        self._partitions = partitions
        self._unopened = partitions.led.unopened
        self._object_store = object_store
        self._catching_up = catching_up

    def is_catching_up(self) -> bool:
        """Whether the node still lacks replicas that it waits for."""
        return bool(self._catching_up.waits_for)

    def store_problems(self) -> list[str]:
        """The current problems with the object store, one line each."""
        return self._partitions.lacks_store if self._object_store is None else self._object_store.health.problems()

    def unready(self) -> list[str]:
        """The lines of a 503 from /readyz: the `reasons`, or else the replicas that the node waits for."""
        return self.reasons() or ([] if self._catching_up.has_given_up else self._catching_up.waits_for)

    def reasons(self) -> list[str]:
        """The reasons why clients can't be served, one line each. Empty if they can."""
        if not self._lifecycle.is_serving or self._lifecycle.is_shutting_down:
            return [self._why_not_serving()]
        return self._reasons(self._store.write_failures()[:MAX_REASONS])

    def for_doctor(self) -> list[str]:
        """List this node's problems, for ``walrusmq doctor``. No topic is named, since ACLs may hide it."""
        partitions = self._partitions
        rollovers = partitions.rollovers
        sealed = partitions.repair.started
        refused = len(self._store.write_failures())
        stuck = rollovers.count_older(rollovers.scaled_timeout_s(STUCK_S))

        lines = [f"the disk has refused the last write of {refused} of its partitions"] if refused else []
        if stuck:
            lines.append(f"{stuck} of its partitions can't open their next segment, and take no records")
        if unloaded := sum(partition.cannot_load and partition.saved_state is not None for partition in self._store):
            lines.append(f"{unloaded} of its partitions can't read their open log, and take no records")
        if self._unopened:
            lines.append(f"{len(self._unopened)} of its partitions can't be opened: its log says why")
        if self._disk.is_stalled and not self._disk.fault and (call := self._disk.slow_call) is not None:
            lines.append(f"the disk of {self._disk.folder} doesn't answer: {call.name} of {call.path} is under way")
        lines = self._reasons(lines) + self.describe_outvoted() + partitions.retention.problems()
        if sealed is not None and (lost := sealed.inventory.replica_repair.count_given_up()):
            lines.append(f"{lost} of its segments lack records that no live node has, so consumers skip them")
        return lines

    def describe_outvoted(self) -> list[str]:
        """Describe the records that this node has set aside because the cluster lost them, and how to recover them."""
        try:
            return [] if self._disk.is_stalled else outvoted_problems(self._store)
        except OSError:  # `warnings` reports that the folder can't be read
            return []

    def count_set_aside(self) -> int:
        """Count the files and folders that were set aside, for ``doctor``. `describe_outvoted` reports its own."""
        try:
            return 0 if self._disk.is_stalled else len(self._store.names_set_aside()) - len(self.describe_outvoted())
        except OSError:  # `warnings` reports that the folder can't be read
            return 0

    def _reasons(self, write_failures: list[str]) -> list[str]:
        problems = [self._disk.problem] if self._disk.fault else []
        if self._lifecycle.is_aside:
            return [
                *problems,
                "it has stepped aside because of its disk or its network, and comes back once that works",
            ]
        problems += write_failures
        if self._proposer.log.is_disk_failing and self._disk.fault is not LOG_FAULT:
            problems.append(LOG_FAULT.text)
        if self._store.resources.lease.is_paused:
            problems.append("it takes no records, because its cluster is stopping and uploads the last ones")
        if not self._partitions.leases.is_valid:
            problems.append(
                "no controller answers: a majority of the voters must be up and reachable, and not "
                "run on copied folders"
            )
        return problems

    def warnings(self) -> list[str]:
        """Problems that need attention but don't stop clients, one line each."""
        if self._disk.is_stalled:  # reading the data folder would block the event loop
            return []

        try:
            names = self._store.names_set_aside()
            is_full = DiskSpace.of(self._store.files, self._store.folder).is_full
        except OSError as error:
            return [f"warning: the data folder can't be read: {error}"]

        lines = [f"warning: {line}" for line in self.describe_outvoted()]
        lines += [f"warning: {why}" for why in islice(self._unopened.values(), MAX_REASONS)]
        lines += [f"warning: {name} was set aside: the log says why and what to do" for name in names[:MAX_REASONS]]
        if is_full:  # the node may be ready all the same: other nodes take over the replicated partitions
            lines.append("warning: No space left on the disk. Make room, and the node takes segments again")
        if self._catching_up.outage:
            lines.append(f"warning: {self._catching_up.outage}")
        if self._catching_up.has_given_up:
            lines += [f"warning: it is still {line}" for line in self._catching_up.waits_for]
        return lines + [f"warning: {line}" for line in self.store_problems()]

    def _why_not_serving(self) -> str:
        lifecycle = self._lifecycle
        if isinstance(lifecycle.failure, RemovedFromCluster):
            return str(lifecycle.failure)
        if lifecycle.failure is not None:
            return f"the metadata log can't be applied: {lifecycle.failure}"
        if lifecycle.is_withdrawn:
            return str(RemovedFromCluster(self._me.node_id))
        return STOPPING if lifecycle.is_shutting_down else STARTING

"""Nodes that wait out a stall of the machine, for tests in which no node crashes or hangs.

With the real limits, a node that gets no CPU for a second loses its connections, its turn to lead a segment, or its
place as the controller, and responses no longer wait until it has applied a change.
"""

from collections.abc import Mapping
from contextlib import AbstractContextManager
from pathlib import Path

from support.processes.clusters import ClusterOfProcesses, cluster
from support.processes.frequent_snapshots import snapshot_often

from walrusmq.broker.cluster import applied_everywhere, node_status, peer_calls
from walrusmq.broker.partitions import earlier_batches, rollovers
from walrusmq.broker.stopping import sequence
from walrusmq.consensus.raft.config import RaftConfig
from walrusmq.consensus.transport.limits import TransportTimes

STALL_S = 6
STALL_MS = 1000 * STALL_S
SETTINGS = {"lease.ms": 2 * STALL_MS, "replica.lag.time.max.ms": STALL_MS}


def be_patient() -> None:
    """Raise the limits that have no setting. Runs in the node's process, before its start."""
    for limits, raised in (
        (RaftConfig.__init__.__kwdefaults__, {"election_min_s": STALL_S, "election_max_s": STALL_S + 1}),
        (TransportTimes.__init__.__kwdefaults__, {"control_silence_ms": STALL_MS, "replication_silence_ms": STALL_MS}),
        (vars(applied_everywhere), {"TIMEOUT_MS": STALL_MS, "CALL_TIMEOUT_MS": STALL_MS}),
        (vars(earlier_batches), {"TIMEOUT_MS": STALL_MS}),
        (vars(sequence), {"LEAVE_TIMEOUT_S": STALL_S}),
        (vars(node_status), {"TIMEOUT_MS": STALL_MS}),
        (vars(peer_calls), {"CALL_TIMEOUT_MS": STALL_MS}),
        (vars(rollovers), {"OFFER_TIMEOUT_MS": STALL_MS}),
    ):
        assert raised.keys() <= limits.keys()
        limits.update(raised)


def be_patient_and_snapshot_often() -> None:
    be_patient()
    snapshot_often()


def patient_cluster(
    folder: Path, size: int, settings: Mapping[str, object] | None = None
) -> AbstractContextManager[ClusterOfProcesses]:
    """Like `cluster`, with patient nodes."""
    return cluster(folder, size, settings={**SETTINGS, **(settings or {})}, prepare=be_patient)

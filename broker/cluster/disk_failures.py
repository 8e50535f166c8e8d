"""The controller's view of the nodes' disks. A disk counts as failing if it hangs or returns errors.

A node with a failing disk may *step aside*, which moves its partitions to other nodes, but only while a majority is
healthy. Disks often slow down together, as on shared storage, and failovers would then only add to the delay.

An idle node can't know that its disk hangs. So each voter must prove its health by syncing a new entry of the
metadata log.
"""

from math import inf
from typing import NamedTuple

from walrusmq.broker.metadata.proposer import Proposer
from walrusmq.runtime.timing.awake_clock import AwakeClock

RECENT_S = 1.0
"""A disk counts as failing for this long after a report, so disks that recover almost together cause no failover."""
PROOF_S = 2.0
"""How long a proof is valid. Until it is complete, it waits for the voters, however slow their disks are."""


class _Report(NamedTuple):
    problem: str
    heard_s: float


class _Proof(NamedTuple):
    entry_index: int
    renewed_s: float


class DiskFailures:
    """Tracks which nodes report a failing disk, and whether a majority has proven healthy.

    It works as soon as this node is Raft's leader, because a leader whose disk hangs can't apply any entries.
    """

    def __init__(self, proposer: Proposer, awake: AwakeClock) -> None:
        self._awake = awake
        self._proposer = proposer
        self._heard_s: dict[int, float] = {}
        self._reports: dict[int, _Report] = {}
        self._proof = _Proof(0, -inf)
        self._term = -1
        self._term_since_s = 0.0

    def record_heartbeat(self, node_id: int, problem: str) -> None:
        """Record what a heartbeat says about its node's disk."""
        self._heard_s[node_id] = now_s = self._awake.monotonic()
        if problem:
            self._reports[node_id] = _Report(problem, now_s)

    def problems(self) -> dict[int, str]:
        """The disk problems that nodes have recently reported, by node id. Empty unless this node leads."""
        since_s = self._awake.monotonic() - RECENT_S
        self._reports = {node_id: report for node_id, report in self._reports.items() if report.heard_s > since_s}
        return {node_id: report.problem for node_id, report in self._reports.items()}

    def prove_healthy_majority(self) -> set[int]:
        """Have the voters sync a new entry of the log, unless they recently have.

        Returns those that have synced it, or an empty set as long as they don't form a majority.
        """
        log = self._proposer.log
        now_s = self._awake.monotonic()
        leadership = log.leadership
        voters = log.configuration.voters
        if leadership is None:
            return set()

        if log.term != self._term:
            self._term = log.term
            self._term_since_s = now_s
            self._proof = _Proof(0, -inf)

        since_s = now_s - RECENT_S
        has_heard_all = self._term_since_s <= since_s  # a node that is starting sends no heartbeats
        candidates = {
            voter
            for voter in voters - self.problems().keys()
            if (has_heard_all or self._heard_s.get(voter, -inf) > since_s)
            and (voter == log.core.node_id or leadership.heard_s(voter) > since_s)
        }
        if 2 * len(candidates) <= len(voters):
            return set()

        if now_s > self._proof.renewed_s + PROOF_S:
            if (index := log.add_empty_entry()) is not None:
                self._proof = _Proof(index, now_s)
            return set()

        proven = {voter for voter in candidates if leadership.match_index(voter) >= self._proof.entry_index}
        if 2 * len(proven) > len(voters):
            return proven
        self._proof = self._proof._replace(renewed_s=now_s)
        return set()

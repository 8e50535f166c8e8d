"""Judges the cluster for an open page. Unlike ``doctor``, the page watches, and can tell a failover from an outage."""

from collections.abc import Collection
from copy import copy
from dataclasses import replace

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.findings.cluster import about_cluster
from walrusmq.findings.finding import Finding
from walrusmq.protocol.messages.describe_cluster import UNKNOWN, DescribeClusterResponse

FAILOVER_S = 3.0
"""A missing controller or leader is reported as a problem only once it has lasted this long."""


class Health:
    """Tracks the cluster's health over time."""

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

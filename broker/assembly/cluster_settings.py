"""Applies the metadata's settings to a node's own copy, and logs where they differ from what it was started with."""

from __future__ import annotations

import logging

from walrusmq.broker.metadata import differences
from walrusmq.broker.metadata.commands import ALL_NODES
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.values_in_effect import run_time_texts
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.settings import Settings
from walrusmq.broker.settings.node_settings import CLUSTER_SETTINGS
from walrusmq.broker.settings.sources import Source

logger = logging.getLogger("walrusmq.settings")


def adopt_settings(settings: Settings, image: ClusterImage, node_id: int) -> None:
    """Apply the values that were set at run time, and the cluster's values once they take this node into account."""
    node = image.nodes.get(node_id)
    of_cluster = None
    if node is not None and node.profile is not None:
        of_cluster = {name: value.text for name, value in image.cluster_values.items()}

    settings.change(image.node_configs.get(ALL_NODES, {}), run_time_texts(image, node_id), of_cluster)


class SettingsLog:
    """Logs each difference once, at the start or when it arises."""

    def __init__(self, parts: NodeParts) -> None:
        self._parts = parts
        self._logged: dict[str, int] | None = None
        """The present differences with their log levels. None while the node is still replaying old metadata."""

    def start(self) -> None:
        """Call this once the node has registered."""
        self._logged = {}
        self.update()

    def update(self) -> None:
        """Log what is new."""
        if self._logged is None:
            return

        lines = self._lines()
        for line, level in lines.items():
            if line not in self._logged:
                logger.log(level, "%s", line)
        self._logged = lines

    def _lines(self) -> dict[str, int]:
        node_id = self._parts.me.node_id
        settings = self._parts.settings
        image = self._parts.image
        lines = {}

        taken = [
            f"{name}={settings.text(name)}" for name in CLUSTER_SETTINGS if settings.source(name) is Source.CLUSTER
        ]
        if taken:
            lines[f"this node takes these settings from its cluster: {', '.join(taken)}"] = logging.INFO

        for finding in (
            *differences.of_node(node_id, image, settings),
            *differences.unstated_values(node_id, image, settings),
        ):
            lines[f"{finding.what}: {finding.advice}"] = logging.WARNING
        return lines

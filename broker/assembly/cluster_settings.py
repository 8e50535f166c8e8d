"""Applies the metadata's settings to a node's own copy, and logs their changes and differences."""

import logging
from collections import deque

from walrusmq.broker.metadata import differences
from walrusmq.broker.metadata.changes import ImageReplaced, MetadataChange
from walrusmq.broker.metadata.commands import (
    ALL_NODES,
    RegisterNode,
    RemoveNode,
    ResourceType,
    SetConfigs,
    SetFeatureLevel,
    UnregisterNode,
)
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.profiles import SetProfile
from walrusmq.broker.metadata.value_changes import find_changes
from walrusmq.broker.metadata.values_in_effect import run_time_texts, texts_in_effect
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.settings import Settings
from walrusmq.broker.settings.node_settings import CLUSTER_SETTINGS
from walrusmq.broker.settings.sources import Source

logger = logging.getLogger("walrusmq.settings")

MAX_EARLY_CHANGES = 200
"""The limit on the changes that wait for the end of a start. It is more than there are cluster settings."""


def adopt_settings(settings: Settings, image: ClusterImage, node_id: int) -> None:
    """Apply the values that were set at run time, and the cluster's values once they take this node into account."""
    node = image.nodes.get(node_id)
    of_cluster = None
    if node is not None and node.profile is not None:
        of_cluster = {name: value.text for name, value in image.cluster_values.items()}

    settings.change(image.node_configs.get(ALL_NODES, {}), run_time_texts(image, node_id), of_cluster)


class SettingsLog:
    """Logs each change of a value in effect, and each difference once, at the start or when it arises."""

    def __init__(self, parts: NodeParts) -> None:
        self._parts = parts
        self._logged: dict[str, int] | None = None
        """The present differences with their log levels. None while the node is still replaying old metadata."""

        self._texts: dict[str, str] | None = None
        """The values in effect, after the last command that could change them."""
        self._unlogged: deque[tuple[int, str]] = deque(maxlen=MAX_EARLY_CHANGES)
        self._run_id = b""
        """That of this node's last registration."""

    def follow(self) -> None:
        """Call this before the node registers, so that its own edits count as changes."""
        self._texts = texts_in_effect(self._parts.image, self._parts.me.node_id)
        self._parts.image.subscribe(self._note_changes)

    def start(self) -> None:
        """Call this once the node has registered."""
        self._logged = {}
        self._log_changes()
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

    def _note_changes(self, applied: MetadataChange) -> None:
        command = applied.command
        cause = _describe_cause(command)
        if cause is None:
            return

        node_id = self._parts.me.node_id
        if isinstance(command, RegisterNode) and command.node_id == node_id and command.run_id != self._run_id:
            self._run_id = command.run_id
            self._unlogged.clear()  # those were replayed from before this run

        before = self._texts
        self._texts = texts_in_effect(self._parts.image, node_id)
        if before is not None and self._texts is not None:
            for change in find_changes(before, self._texts):
                level = logging.WARNING if change.is_stricter else logging.INFO
                self._unlogged.append((level, f"{cause} changes {change.describe()}"))

        if self._logged is not None:
            self._log_changes()

    def _log_changes(self) -> None:
        while self._unlogged:
            level, line = self._unlogged.popleft()
            logger.log(level, "%s", line)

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


def _describe_cause(command: object) -> str | None:
    """None for the commands that can't change a value in effect."""
    match command:
        case RegisterNode() | SetProfile():
            return f"the start of node {command.node_id}"
        case RemoveNode() | UnregisterNode():
            return f"the removal of node {command.node_id}"
        case SetConfigs() if command.resource_type == ResourceType.BROKER:
            return "a setting at run time"
        case SetFeatureLevel():
            return f"feature level {command.level}"
        case ImageReplaced():
            return "metadata that this node had missed"
    return None

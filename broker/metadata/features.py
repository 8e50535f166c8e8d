"""What depends on the cluster's *feature level*, because a node of an older release wouldn't understand it.

A node serves only at `LOWEST_LEVEL` or above: see ``migrations``. So the features up to that level matter only where
old commands are applied. For a later one, ask ``image.supports``. ``feature_levels`` raises the level.
"""

from enum import Enum, unique

LOWEST_LEVEL = 10
"""Rolling upgrades and rollbacks work from this level on."""


@unique
class Feature(Enum):
    """A feature, with the level that turns it on and its name in messages. A released level never gains a feature."""

    EXPLICIT_EPOCHS = 2, "explicit leader epochs"
    REPLICATION = 3, "replicas"
    GROUP_CONFIGS = 4, "configs of groups and of client metrics"
    STORE_TURNS = 5, "turns in the object store"
    MERGES = 6, "merges of compacted segments"
    SEGMENT_LOSSES = 6, "reports of losses in single segments"
    BALANCED_PLACEMENT = 7, "balanced replicas"
    SIZED_BALANCING = 8, "balancing by size"
    CLUSTER_SETTINGS = 9, "cluster settings"
    EDITED_SETTINGS = 10, "edits of cluster settings"

    OFFSET_CUTS = 11, "snapshots whose offsets wait for their records"
    """Each node uploads what it has acknowledged, when the controller asks."""
    LOG_ENDS = 11, "the check of a backup's newest records"
    """A node notes in ``metadata/`` how far its open logs have come."""
    MIRRORS = 11, "mirrors"
    """A topic with ``walrus.mirror`` takes records only from ``walrusmq copy``."""

    RESTORE_POINTS = 12, "restore points"
    """With an object store, deleted topics and records are kept for a while."""
    DROP_NOTES = 12, "notes of records that a mirror has dropped"

    def __init__(self, level: int, label: str) -> None:
        self.level = level
        self.label = label

"""The features that wait for a *feature level*, because a node of an older release wouldn't understand them.

Ask ``image.supports(Feature.MERGES)`` before using one. ``broker/metadata/feature_levels.py`` raises the level.
"""

from __future__ import annotations

from enum import Enum, unique


@unique
class Feature(Enum):
    """A feature, with the level that turns it on and its name in messages. A released level never gains a feature."""

    EXPLICIT_EPOCHS = 2, "explicit leader epochs"
    """Commands can name leader epochs, and `RaiseFloors` exists."""

    REPLICATION = 3, "replicas"
    """A segment can have several members and several holders."""

    TRANSACTIONS = 4, "transactions"
    CONSUMER_PROTOCOL = 4, "groups with the consumer protocol"
    SHARE_GROUPS = 4, "share groups"
    GROUP_CONFIGS = 4, "configs of groups and of client metrics"
    SECURITY = 4, "users, ACLs and quotas"
    OBJECT_STORE = 4, "object stores"

    STORE_TURNS = 5, "turns in the object store"
    """A cluster writes turns into the object store, which fence its clones."""
    BATCHED_FORWARDING = 5, "forwarded batches of several partitions"
    COORDINATOR_SNAPSHOTS = 5, "coordinator snapshots"
    """Coordinators store snapshots, and session deadlines for group members with late heartbeats."""
    IDLE_HEARTBEATS = 5, "fewer heartbeats of an idle controller"
    REGISTRY_FORWARDING = 5, "forwarded requests for the schema registry"

    TAILS = 6, "uploads of open segments"
    MERGES = 6, "merges of compacted segments"
    DISCARDS = 6, "discards of open segments in a failover"
    SEGMENT_LOSSES = 6, "reports of losses in single segments"
    JOURNALED_STARTS = 6, "segment starts in the journal"
    TOPIC_PROTECTION = 6, "protected topics"
    LIVE_RESETS = 6, "live resets"
    CLIENT_LISTS = 6, "the clients of other nodes"

    BALANCED_PLACEMENT = 7, "balanced replicas"
    """The cluster spreads followers, sealed segments and voters over its nodes and racks."""
    DEFERRED_UPLOADS = 7, "deferred uploads of compacted segments"
    """Every node can take a snapshot while such uploads wait."""

    FOLLOWER_READS = 8, "reads from followers"
    """A leader sends consumers to a replica in their own rack, and tells its followers the high watermark."""
    SIZED_BALANCING = 8, "balancing by size"
    """Nodes report the sizes of their open segments, and the metadata says what is still to be balanced."""

    CLUSTER_SETTINGS = 9, "cluster settings"
    """The metadata has each node's profile, and one value of each cluster setting."""
    DROPS = 9, "stops without a pause"
    """An open segment can drop a follower, and a node can be marked as stopping."""

    LAST_UPLOADS = 10, "the last upload of a stopping cluster"
    """The nodes upload together once no majority stays, and the metadata says what the store lacks."""
    EDITED_SETTINGS = 10, "edits of cluster settings"
    """A member's edit changes the cluster's value, and only an edit can make it keep less."""
    FORWARDED_ANSWERS = 10, "forwarded admin requests"
    """A former leader or coordinator asks the current one, and a listing names the shards that it covers."""
    STORED_SUMS = 10, "stored checksums of small batches"
    """A log's running checksums are kept in a `.sums` file."""

    OFFSET_CUTS = 11, "snapshots whose offsets wait for their records"
    """Each node uploads what it has acknowledged, when the controller asks."""
    LOG_ENDS = 11, "the check of a backup's newest records"
    """A node notes in ``metadata/`` how far its open logs have come."""

    MIRRORS = 11, "mirrors"
    """A topic with ``walrus.mirror`` takes records only from ``walrusmq copy``."""

    def __init__(self, level: int, label: str) -> None:
        self.level = level
        self.label = label

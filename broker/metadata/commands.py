"""The commands of the metadata log: everything that can change the cluster image.

The proposer decides anything that could differ between nodes (times, ids, placements), and puts it in the command.
``command_encoding`` gives each command its number, and each version its feature level.

Every start replays old commands, so a command's meaning must never change. A new meaning needs a new version or a new
command, and a new feature level. In a new version, a field's default stands for the old meaning.

An *incarnation* is one registration of a node. A partition is a *chain* of segments. The *holders* of a sealed segment
keep it. Compaction gives a segment a new *generation*.
"""

from enum import IntEnum

from walrusmq._pickling import PicklableError
from walrusmq.broker.metadata.acls import ChangeAcls
from walrusmq.broker.metadata.profiles import NodeProfile, SetProfile
from walrusmq.broker.metadata.quotas import SetQuotas
from walrusmq.broker.metadata.store_claim import BeginTurn, ClaimStore, MissFolder
from walrusmq.broker.metadata.users import DeleteCredential, SetCredentials
from walrusmq.protocol.primitives import ZERO_UUID, Array, Bool, Bytes, Int8, Int16, Int32, Int64, String, Uint16, Uuid
from walrusmq.protocol.schema import field, message
from walrusmq.protocol.schema import struct as declared_struct

FIRST_FEATURE_LEVEL = 1
FEATURE_LEVEL = 12
"""The highest feature level that this version knows: which commands, in which versions, may be proposed."""
AUTO_REPLICAS = 0
"""As a replication factor, this means three replicas, or one on each node of a smaller cluster."""
MAX_BATCHED = 100
"""The limit on the commands of one `CommandBatch`. They are applied in one iteration of the event loop."""
DERIVED_EPOCH = -1
"""As a leader epoch, this tells the image to derive the epoch, as in version 0 of the command."""

NEVER_REGISTERED = -1
"""The incarnation of a node that joined and has never registered."""

ALL_NODES = ""
"""The resource name for cluster-wide configs."""


class NewerFeatureLevel(PicklableError):
    """The cluster is at a feature level that this version doesn't know. The node can't follow it, and must stop."""

    def __init__(self, level: int) -> None:
        super().__init__(
            f"the cluster is at feature level {level}, and this version of WalrusMQ supports levels up to "
            f"{FEATURE_LEVEL}: start a newer one"
        )


class Loss(IntEnum):
    """Which acknowledged records a node may have lost. Each kind includes the kinds before it."""

    NONE = 0
    UNSYNCED = 1
    """Records that weren't synced, because the machine may have lost power."""
    ANY = 2
    """A disk was replaced, the folder is a copy, a log is corrupt, or a sync has failed."""


class ResourceType(IntEnum):
    """The kind of resource that a config belongs to; the numbers are those of Kafka's ConfigResource."""

    TOPIC = 2
    BROKER = 4
    CLIENT_METRICS = 16
    GROUP = 32


@declared_struct
class CommandListener:
    """A named address at which a node answers."""

    name: str = field(String, "0+")
    host: str = field(String, "0+")
    port: int = field(Uint16, "0+")


@declared_struct
class NewPartition:
    """A partition to create, with its assigned nodes. The first of them leads its first segment.

    ``members`` are the assigned nodes that hold the first segment, its leader first; empty means all.
    """

    assigned: list[int] = field(Array(Int32), "0+")
    members: list[int] = field(Array(Int32), "0+")


@declared_struct
class Confirmation:
    """A node's confirmation that it has a segment, or can write it. It is valid only while this incarnation lasts."""

    node_id: int = field(Int32, "0+")
    incarnation: int = field(Int64, "0+")


@declared_struct
class CommandTransaction:
    """An OpenTransaction."""

    producer_id: int = field(Int64, "0+")
    epoch: int = field(Int16, "0+")
    first_offset: int = field(Int64, "0+")


@declared_struct
class CommandAbort:
    """An Abort."""

    producer_id: int = field(Int64, "0+")
    first_offset: int = field(Int64, "0+")
    marker_offset: int = field(Int64, "0+")


@declared_struct
class CommandTail:
    """A Tail. In a command, ``recorded_at`` is ignored."""

    segment_id: int = field(Int32, "0+")
    leader_epoch: int = field(Int32, "0+")
    position: int = field(Int64, "0+")
    size_bytes: int = field(Int64, "0+")
    first_offset: int = field(Int64, "0+")
    end_offset: int = field(Int64, "0+")
    max_timestamp: int = field(Int64, "0+", default=-1)
    max_timestamp_offset: int = field(Int64, "0+", default=-1)
    abort_count: int = field(Int64, "0+")
    crossing_aborts: list[CommandAbort] = field(Array(CommandAbort), "0+")
    transactions: list[CommandTransaction] = field(Array(CommandTransaction), "0+")
    stored_key: str = field(String, "0+")
    recorded_at: int = field(Int64, "0+")
    written_ms: int = field(Int64, "0+", tag=0, default=-1)


@declared_struct
class NewTail:
    """A verified tail of a partition's open segment."""

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    tail: CommandTail = field(CommandTail, "0+")


@declared_struct
class MergedPiece:
    """A sealed segment that a merge replaces, as its leader has read it."""

    segment_id: int = field(Int32, "0+")
    version: int = field(Int32, "0+")


@declared_struct
class NamedValue:
    """A config's name and value; null removes it."""

    name: str = field(String, "0+")
    value: str | None = field(String, "0+", nullable="0+")


@declared_struct
class LostSegment:
    """An open segment of which a member may have lost records."""

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    segment_id: int = field(Int32, "0+")


@message(api_key=None, kind="data", versions="0", flexible="0+")
class RegisterNode:
    """A node has started. Its incarnation is the index of this command, and replaces the previous one.

    The tagged fields take effect with `Feature.REPLICATION`. They are tags instead of a new version, because a
    starting node doesn't know the cluster's feature level yet.
    """

    node_id: int = field(Int32, "0+")
    rack: str | None = field(String, "0+", nullable="0+", default=None)
    listeners: list[CommandListener] = field(Array(CommandListener), "0+")
    software_version: str = field(String, "0+")
    highest_feature_level: int = field(Int16, "0+", default=FEATURE_LEVEL)
    run_id: bytes = field(Uuid, "0+", tag=0, default=ZERO_UUID)
    """Random, and new at each start."""
    previous_run_id: bytes = field(Uuid, "0+", tag=1, default=ZERO_UUID)
    """The run id that is stored with the node's records. If the image has a different id, the records are outdated."""
    loss: int = field(Int8, "0+", tag=2)
    lost_segments: list[LostSegment] = field(Array(LostSegment), "0+", tag=3)
    """A loss in only these segments. It takes effect with `Feature.SEGMENT_LOSSES`."""
    profile: NodeProfile | None = field(NodeProfile, "0+", nullable="0+", tag=4, default=None)
    """It takes effect with `Feature.CLUSTER_SETTINGS`. Null keeps the node's last profile."""


@message(api_key=None, kind="data", versions="0", flexible="0+")
class EndSession:
    """A node's session has expired, or it has stopped. It becomes live again when it registers."""

    node_id: int = field(Int32, "0+")
    incarnation: int = field(Int64, "0+")


@message(api_key=None, kind="data", versions="0", flexible="0+")
class UnregisterNode:
    """A node has left permanently, and its id is never reused. If it never registered, the incarnation is -1."""

    node_id: int = field(Int32, "0+")
    incarnation: int = field(Int64, "0+")


@message(api_key=None, kind="data", versions="0-3", flexible="0+")
class CreateTopic:
    """A topic with its partitions, each with an open segment 1 in the epoch ``leader_epoch``."""

    topic_id: bytes = field(Uuid, "0+", default=ZERO_UUID)
    name: str = field(String, "0+")
    partitions: list[NewPartition] = field(Array(NewPartition), "0+")
    configs: list[NamedValue] = field(Array(NamedValue), "0+")
    leader_epoch: int = field(Int32, "1+", default=DERIVED_EPOCH, ignorable=True)
    copies: int = field(Int16, "2+", default=1, ignorable=True)
    is_synced: bool = field(Bool, "2+", ignorable=True)
    """See `OpenSegment.is_synced`."""
    is_automatic: bool = field(Bool, "3+", ignorable=True)
    """See `PartitionImage.is_automatic`."""


@message(api_key=None, kind="data", versions="0-1", flexible="0+")
class DeleteTopic:
    """Delete a topic for good, with its partitions and configs."""

    topic_id: bytes = field(Uuid, "0+")
    deleted_ms: int = field(Int64, "1+")
    """It must equal `TopicImage.deleted_ms`. So the end of a restore point can't delete a topic that is back."""


@message(api_key=None, kind="data", versions="0", flexible="0+")
class HideTopic:
    """Delete a topic for clients, and keep it as a restore point."""

    topic_id: bytes = field(Uuid, "0+")
    deleted_ms: int = field(Int64, "0+")


@declared_struct
class RestoredStart:
    """The first offset of one of a partition's restore points."""

    partition: int = field(Int32, "0+")
    offset: int = field(Int64, "0+")


@message(api_key=None, kind="data", versions="0", flexible="0+")
class RestoreTopic:
    """Show a hidden topic again under this name, and move log starts back."""

    topic_id: bytes = field(Uuid, "0+")
    name: str = field(String, "0+")
    deleted_ms: int = field(Int64, "0+")
    """It must equal `TopicImage.deleted_ms`."""
    starts: list[RestoredStart] = field(Array(RestoredStart), "0+")
    restored_ms: int = field(Int64, "0+")


@message(api_key=None, kind="data", versions="0-3", flexible="0+")
class CreatePartitions:
    """Add partitions to a topic. ``first_partition`` is its current count, so a repeat has no effect."""

    topic_id: bytes = field(Uuid, "0+")
    first_partition: int = field(Int32, "0+")
    partitions: list[NewPartition] = field(Array(NewPartition), "0+")
    leader_epoch: int = field(Int32, "1+", default=DERIVED_EPOCH, ignorable=True)
    first_offset: int = field(Int64, "1+", ignorable=True)
    copies: int = field(Int16, "2+", default=1, ignorable=True)
    is_synced: bool = field(Bool, "2+", ignorable=True)
    is_automatic: bool = field(Bool, "3+", ignorable=True)


@message(api_key=None, kind="data", versions="0-3", flexible="0+")
class RolloverSegment:
    """Seal the open segment with this metadata, and open the next one.

    The command is refused unless segment, leader and incarnation are current, so a repeat has no effect. A replicated
    segment is *fenced* once its leader's session has ended. Any member may then seal it, for the reason LEADER_LOST.
    ``members`` become the sealed segment's holders.
    """

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    segment_id: int = field(Int32, "0+")
    leader: int = field(Int32, "0+")
    leader_incarnation: int = field(Int64, "0+")
    first_offset: int = field(Int64, "0+")
    end_offset: int = field(Int64, "0+")
    size_bytes: int = field(Int64, "0+")
    max_timestamp: int = field(Int64, "0+", default=-1)
    max_timestamp_offset: int = field(Int64, "0+", default=-1)
    members: list[int] = field(Array(Int32), "0+")
    reason: int = field(Int8, "0+")
    next_leader: int = field(Int32, "0+")
    next_members: list[int] = field(Array(Int32), "0+")
    next_leader_epoch: int = field(Int32, "1+", default=DERIVED_EPOCH, ignorable=True)
    """Used only if the leader stays the same. The epoch never decreases."""
    confirmed_by: list[Confirmation] = field(Array(Confirmation), "2+", ignorable=True)
    next_assigned: list[int] | None = field(Array(Int32), "2+", nullable="2+", default=None, ignorable=True)
    """The new assigned nodes. If empty, the current nodes stay assigned.

    If null, ``next_members`` replace the assigned nodes, unless all of them are assigned already.
    """
    next_is_synced: bool = field(Bool, "2+", ignorable=True)
    next_first_offset: int = field(Int64, "2+", ignorable=True)
    """If this is past ``end_offset``, the offsets in between are skipped, because lost records may have used them."""
    abort_count: int = field(Int64, "3+")
    crossing_aborts: list[CommandAbort] = field(Array(CommandAbort), "3+")
    open_transactions: list[CommandTransaction] = field(Array(CommandTransaction), "3+")
    """The transactions that are still open when the next segment begins."""
    written_ms: int = field(Int64, "3+", tag=0, default=-1, ignorable=True)
    """See `SealedSegment.written_ms`. No applier depends on it, so an older node may skip it."""

    @property
    def is_discard(self) -> bool:
        """Whether the segment had records, which are all deleted. It is sealed without them, and no node holds it."""
        return bool(self.confirmed_by) and not self.members and self.end_offset > self.first_offset


@message(api_key=None, kind="data", versions="0-2", flexible="0+")
class MoveLogStart:
    """Delete the entries below an offset, and the sealed segments before it that no restore point needs."""

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    log_start_offset: int = field(Int64, "0+")
    open_segment_id: int = field(Int32, "1+")
    """Unless it is 0, the command is refused once this segment is sealed. Its end may then lie before the offset."""
    point_ms: int = field(Int64, "2+")
    """Unless it is 0, the deletion leaves a restore point with this time."""
    is_retention: bool = field(Bool, "2+")
    retention_ms: int = field(Int64, "2+", default=-1)
    """Whether a lowered retention leaves that point, and its limit."""
    ended_points: list[int] = field(Array(Int64), "2+")
    """The first offsets of the restore points that end."""
    restored_ms: int = field(Int64, "2+", default=-1, ignorable=True)
    """Unless it is -1, it must equal `TopicImage.restored_ms`: no restore has happened since the decision."""


@message(api_key=None, kind="data", versions="0-1", flexible="0+")
class SetConfigs:
    """Set configs of a topic (by name) or a node (by id as a string, or "" for all nodes)."""

    resource_type: int = field(Int8, "0+")
    name: str = field(String, "0+")
    configs: list[NamedValue] = field(Array(NamedValue), "0+")
    lowers_retention: bool = field(Bool, "1+", ignorable=True)
    """Whether retention may now delete what it would have kept. Only the proposer knows the defaults."""


@message(api_key=None, kind="data", versions="0", flexible="0+")
class AllocateProducerIds:
    """A block of producer ids for a node; no id is ever handed out twice."""

    node_id: int = field(Int32, "0+")
    incarnation: int = field(Int64, "0+")
    count: int = field(Int32, "0+")


@message(api_key=None, kind="data", versions="0-1", flexible="0+")
class CompactSegment:
    """A sealed segment was rewritten without its superseded records. This is the metadata of its new log.

    Its offsets and entries stay as they are. A size of 0 says that nothing is left: the segment is removed. The
    command is refused unless the generation is newer than the current one, so a repeat has no effect.
    """

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    segment_id: int = field(Int32, "0+")
    generation: int = field(Int32, "0+")
    size_bytes: int = field(Int64, "0+")
    max_timestamp: int = field(Int64, "0+", default=-1)
    max_timestamp_offset: int = field(Int64, "0+", default=-1)
    abort_count: int = field(Int64, "1+")
    crossing_aborts: list[CommandAbort] = field(Array(CommandAbort), "1+")
    written_by: int = field(Int32, "0+", tag=0, default=-1)
    """The node that has the new log. The command is refused if the segment has left that node meanwhile."""


@message(api_key=None, kind="data", versions="0", flexible="0+")
class MoveSegment:
    """The node ``target`` has a whole replica of a sealed segment, and holds it in place of the node ``source``.

    It is refused if the source no longer holds this generation, or if the target has restarted since it got the
    replica. So a repeat has no effect.
    """

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    segment_id: int = field(Int32, "0+")
    generation: int = field(Int32, "0+")
    source: int = field(Int32, "0+")
    target: int = field(Int32, "0+")
    target_incarnation: int = field(Int64, "0+")


@message(api_key=None, kind="data", versions="0", flexible="0+")
class SetFeatureLevel:
    """From here on commands of this level may be proposed."""

    level: int = field(Int16, "0+")
    profile: NodeProfile | None = field(NodeProfile, "0+", nullable="0+", tag=0, default=None)
    """The profile of the only member, which saves a first start one sync. Ignored if there are several members."""


@message(api_key=None, kind="data", versions="0-1", flexible="0+")
class RaiseFloors:
    """Set minimums (*floors*) after a restore, to avoid reusing numbers that clients have seen since the backup.

    They apply to producer ids, to new leader epochs, and to the offsets of partitions that are added to existing
    topics.
    """

    producer_id: int = field(Int64, "0+")
    leader_epoch: int = field(Int32, "0+")
    offset: int = field(Int64, "0+")
    keeps_folder: bool = field(Bool, "1+", ignorable=True)
    """True if only one node was restored. A restore of the whole cluster needs a new object store folder."""


@message(api_key=None, kind="data", versions="0-2", flexible="0+")
class SetHolders:
    """These nodes hold a sealed segment, whose log has this generation and this metadata.

    It is refused unless the segment has this ``version``, which every change increases. So a repeat has no effect.
    Each holder that is new, or has a new generation, must be in ``confirmed_by``. If ``holders`` is empty, the segment
    is removed from its partition, unless the object store has it.
    """

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    segment_id: int = field(Int32, "0+")
    version: int = field(Int32, "0+")
    holders: list[int] = field(Array(Int32), "0+")
    confirmed_by: list[Confirmation] = field(Array(Confirmation), "0+")
    generation: int = field(Int32, "0+")
    size_bytes: int = field(Int64, "0+")
    max_timestamp: int = field(Int64, "0+", default=-1)
    max_timestamp_offset: int = field(Int64, "0+", default=-1)
    abort_count: int = field(Int64, "1+")
    crossing_aborts: list[CommandAbort] = field(Array(CommandAbort), "1+")
    stored_key: str | None = field(String, "1+", nullable="1+", default=None)
    """The key of the segment's verified object, or "" for none. Null keeps the key, unless the generation changes."""
    is_compaction: bool = field(Bool, "2+", ignorable=True)
    """Whether compaction wrote the new generation. Any other may bring old values back: see `MarkCleaned`."""
    merged: list[MergedPiece] = field(Array(MergedPiece), "2+")
    """The segments just before this one, which its new generation includes. Refused if any of them has changed."""
    merged_epochs: list[int] = field(Array(Int32), "2+")
    """The leader epochs that have batches in the merged log."""


@message(api_key=None, kind="data", versions="0", flexible="0+")
class MarkCleaned:
    """A partition is compacted up to this offset, so that any leader can continue from there.

    The mark is erased when a repair or a restore replaces one of the partition's logs. The command is refused if that
    has happened since the round began.
    """

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    offset: int = field(Int64, "0+")
    expiry_ms: int = field(Int64, "0+")
    erased_index: int = field(Int64, "0+")
    """See `Cleaned` for these three."""


@message(api_key=None, kind="data", versions="0", flexible="0+")
class RecordTails:
    """The object store has these tails. Each replaces those of its segment that begin at or after its position.

    A tail is ignored if its segment isn't open any more, if it doesn't fit the others, or if it may have been swept.
    """

    tails: list[NewTail] = field(Array(NewTail), "0+")


@message(api_key=None, kind="data", versions="0", flexible="0+")
class ForgetTails:
    """The object of one of a partition's tails is lost. Without a key, the partition needs no tails any more."""

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    lost_key: str = field(String, "0+")


@message(api_key=None, kind="data", versions="0", flexible="0+")
class RecordSnapshot:
    """The object store has a snapshot with all tails that were recorded up to this index, or their successors."""

    index: int = field(Int64, "0+")


@message(api_key=None, kind="data", versions="0", flexible="0+")
class AssignPartition:
    """A partition should have this many replicas, on these nodes. An empty ``assigned`` keeps the current nodes."""

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    copies: int = field(Int16, "0+")
    assigned: list[int] = field(Array(Int32), "0+")
    is_reassignment: bool = field(Bool, "0+", tag=0)
    """Whether the sealed segments must move to these nodes too. False ends any reassignment in progress."""


@message(api_key=None, kind="data", versions="0", flexible="0+")
class MarkAutomatic:
    """Let the cluster choose a partition's nodes, or keep them as an operator has chosen them."""

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    is_automatic: bool = field(Bool, "0+")


@message(api_key=None, kind="data", versions="0", flexible="0+")
class MarkBalanced:
    """The balancing that was pending since this index is done. It is ignored if more has become due meanwhile."""

    since_index: int = field(Int64, "0+")


@message(api_key=None, kind="data", versions="0", flexible="0+")
class MarkLeaving:
    """Set or clear the mark that a node is about to be removed. Other nodes take over a marked node's data."""

    node_id: int = field(Int32, "0+")
    is_leaving: bool = field(Bool, "0+")


@message(api_key=None, kind="data", versions="0", flexible="0+")
class MarkStopping:
    """Mark a node as about to stop. It gets no new segments, and leaders drop it. The mark ends with its session."""

    node_id: int = field(Int32, "0+")
    incarnation: int = field(Int64, "0+")


@message(api_key=None, kind="data", versions="0", flexible="0+")
class MarkUploaded:
    """Set `NodeImage.has_uploaded`. A paused node sets it, and clears it before it takes records again."""

    node_id: int = field(Int32, "0+")
    incarnation: int = field(Int64, "0+")
    has_uploaded: bool = field(Bool, "0+")


@declared_struct
class Drop:
    """The followers to take out of one open segment, provided that ``min_members`` current members stay."""

    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    segment_id: int = field(Int32, "0+")
    followers: list[int] = field(Array(Int32), "0+")
    min_members: int = field(Int16, "0+")


@message(api_key=None, kind="data", versions="0", flexible="0+")
class DropFollowers:
    """Take followers out of open segments. A segment that is sealed or fenced by now is skipped."""

    drops: list[Drop] = field(Array(Drop), "0+")


@message(api_key=None, kind="data", versions="0", flexible="0+")
class RemoveNode:
    """Like `UnregisterNode`, but the node is also taken out of all assigned nodes and holders.

    Segments without another holder are dropped. An open segment without another registered member is lost: its
    tails become sealed segments, and its partition continues after a gap, on one of the ``heirs``. Other open segments
    stay as they are. The command is refused if records may be lost, unless the node is dead and ``loses_records`` is
    set.
    """

    node_id: int = field(Int32, "0+")
    incarnation: int = field(Int64, "0+")
    loses_records: bool = field(Bool, "0+")
    heirs: list[int] = field(Array(Int32), "0+")


@message(api_key=None, kind="data", versions="0", flexible="0+")
class CommandBatch:
    """Encoded commands about single partitions, which share an entry of the log. Each succeeds or fails on its own."""

    commands: list[bytes] = field(Array(Bytes), "0+")


BATCHED = (RolloverSegment, SetHolders, AssignPartition, ForgetTails, MarkAutomatic)
"""The commands that a `CommandBatch` may hold."""

type Command = (
    RegisterNode
    | UnregisterNode
    | CreateTopic
    | DeleteTopic
    | HideTopic
    | RestoreTopic
    | CreatePartitions
    | RolloverSegment
    | MoveLogStart
    | SetConfigs
    | SetProfile
    | AllocateProducerIds
    | SetFeatureLevel
    | CompactSegment
    | EndSession
    | MoveSegment
    | RaiseFloors
    | SetHolders
    | AssignPartition
    | MarkLeaving
    | MarkStopping
    | MarkUploaded
    | DropFollowers
    | CommandBatch
    | RemoveNode
    | ChangeAcls
    | SetQuotas
    | SetCredentials
    | DeleteCredential
    | ClaimStore
    | BeginTurn
    | MissFolder
    | RecordTails
    | ForgetTails
    | RecordSnapshot
    | MarkCleaned
    | MarkAutomatic
    | MarkBalanced
)

"""Recovery after a cluster has permanently lost its majority: a surviving node continues without the lost ones.

This works on the data folder of a stopped node. It writes entries straight into the metadata log: this node becomes the
only voter, the lost nodes are removed, and other survivors become learners. Segments that only lost nodes held are
dropped, and this node takes over the partitions that have no other member. Replicated segments are closed by a
failover, after the next start. Every topic and group then works again.

The lost nodes may have given out offsets, epochs and producer ids that this one never heard of. So its next start
treats the metadata like a restored backup.
"""

import os
from collections import Counter
from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace

from walrusmq.broker.cluster.errors import RemovedFromCluster
from walrusmq.broker.data_folder import DataFolder, DataFolderError
from walrusmq.broker.metadata.command_encoding import encode_command
from walrusmq.broker.metadata.commands import (
    NEVER_REGISTERED,
    Command,
    EndSession,
    ForgetTails,
    MoveSegment,
    RemoveNode,
)
from walrusmq.broker.metadata.image import PartitionImage
from walrusmq.broker.metadata.node_removal import offsets_only_on
from walrusmq.broker.metadata.stored_image import stored_image, stored_members
from walrusmq.broker.metadata.tails import stored_of
from walrusmq.broker.metadata.value_changes import removal_effects
from walrusmq.broker.metadata.values_in_effect import pins_before_removal
from walrusmq.broker.migrations import old_recovery
from walrusmq.broker.migrations.old_folders import prepare_folder
from walrusmq.consensus.entry import KIND_CONFIGURATION, Entry
from walrusmq.consensus.errors import EntriesRefused, EntriesUncertain, MetadataDamaged, NewerFormat
from walrusmq.consensus.group_storage import GroupStorage
from walrusmq.consensus.raft.configuration import Configuration, encode_configuration
from walrusmq.consensus.raft.types import HardState
from walrusmq.findings.finding import Finding
from walrusmq.runtime.disk.files import Files, OsFiles
from walrusmq.segments.log.partition_folder import LOG, PartitionFolder
from walrusmq.segments.restarts.folder_use import TOPICS_FOLDER

UNUSABLE = (
    DataFolderError,
    RemovedFromCluster,
    MetadataDamaged,
    NewerFormat,
    EntriesRefused,
    EntriesUncertain,
    OSError,
)
"""The errors for an unusable folder. Their messages say why, and what to do."""


class NotRecoverable(DataFolderError):
    """Recovery is impossible or unnecessary. Nothing was changed."""


@dataclass(frozen=True, slots=True)
class Loss:
    """The effect of dropping some nodes, as far as this node knows."""

    voters: frozenset[int]
    lost: frozenset[int]
    kept: frozenset[int]
    """The other surviving members."""
    stranded: Counter[str]
    """Per topic, the number of partitions with records that only lost nodes held."""
    setting_effects: tuple[Finding, ...] = ()
    """The settings that are pinned, or that change."""


class StoppedMember:
    """A stopped member's data folder, locked until `close`."""

    def __init__(self, data_dir: str, files: Files | None = None) -> None:
        """Lock and read the data folder. Raises the errors in `UNUSABLE`."""
        files = files or OsFiles()
        if not files.exists(data_dir):
            raise NotRecoverable(f"there is no data folder {data_dir}")

        self._files = files
        self._folder = DataFolder(data_dir, files)
        identity = self._folder.open(None, None, may_found=False)
        self._storage = GroupStorage(os.path.join(self._folder.path, "metadata"), files)
        try:
            if identity is None:
                raise NotRecoverable(f"{self._folder.path} isn't a node's data folder yet")
            self.node_id = identity.node_id
            self.cluster_id = identity.cluster_id
            self._identity = identity
            prepare_folder(self._folder, files, identity)
            self._read()
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Unlock the folder."""
        self._storage.close()
        self._folder.close()

    def _read(self) -> None:
        recovered = self._storage.open()
        snapshot = recovered.snapshot
        entries = recovered.entries
        self._hard_state = recovered.hard_state
        self.last_index = entries[-1].index if entries else snapshot.last_index
        self.last_term = entries[-1].term if entries else snapshot.last_term

        self._image = stored_image(recovered, has_zero_epochs=self._identity.has_zero_epochs)
        self.members = stored_members(recovered)
        if self.node_id in self._image.removed_nodes:
            raise RemovedFromCluster(self.node_id)

    def confirm_move(self) -> bool:
        """Record that the folder is the node's latest. Returns whether it keeps its offsets. Raises OSError."""
        return self._folder.stamps.mark_as_moved(has_other_voters=bool(self.members.voters - {self.node_id}))

    def without(self, lost: Collection[int]) -> Loss:
        """Work out the effect of dropping these nodes. Raises NotRecoverable if that is impossible or unnecessary."""
        voters = self.members.voters
        everybody = {member.node_id for member in self.members.members}
        if self.node_id not in self._image.nodes or (self._identity.has_joined and self.node_id not in everybody):
            raise NotRecoverable(f"node {self.node_id} has none of the cluster's metadata yet: recover another node")
        if not everybody or voters == {self.node_id}:
            raise NotRecoverable(f"node {self.node_id} is a majority by itself: start it with `walrusmq serve`")

        if self.node_id in lost:
            raise NotRecoverable(f"node {self.node_id} is this one: it can't be lost")
        unknown = sorted(set(lost) - everybody)
        if unknown:
            known = ", ".join(map(str, sorted(everybody)))
            raise NotRecoverable(f"node {unknown[0]} isn't a member of the cluster: the members are {known}")

        left = voters - set(lost)
        if len(left) > len(voters) // 2:
            raise NotRecoverable(
                f"{len(left)} of {len(voters)} voters are left ({', '.join(map(str, sorted(left)))}): a majority. "
                "Start them, and the cluster recovers by itself"
            )

        stranded = Counter(
            topic.name
            for topic, _, partition in self._image.partitions()
            if offsets_only_on(self._image, partition, lost)
        )
        kept = frozenset(everybody - {self.node_id} - set(lost))
        effects = tuple(removal_effects(self._image, sorted(lost)))
        return Loss(voters, frozenset(lost), kept, stranded, effects)

    def recover(self, loss: Loss) -> None:
        """Drop the lost nodes, effective at the next start. Raises the errors in `UNUSABLE`."""
        term = max(self._hard_state.term, self.last_term) + 1
        members = [
            replace(member, is_voter=member.node_id == self.node_id)
            for member in self.members.members
            if member.node_id not in loss.lost
        ]

        first = self.last_index + 1
        entries = [Entry(first, term, encode_configuration(Configuration(tuple(members))), KIND_CONFIGURATION)]
        for command in self._removal_commands(loss.lost):
            index = first + len(entries)
            self._image.apply(index, command)
            entries.append(Entry(index, term, encode_command(command, self._image.feature_level)))

        self._folder.keep(replace(self._identity, lost_nodes=tuple(sorted({*self._identity.lost_nodes, *loss.lost}))))
        self._folder.stamps.mark_as_restored()
        self._storage.persist(HardState(term, self.node_id), None, entries, self.last_term)

    def _removal_commands(self, lost: Collection[int]) -> Iterator[Command]:
        """Yield the commands that remove the lost nodes. The caller applies each before taking the next."""
        if old_recovery.lacks_replicas(self._image):
            yield from old_recovery.removal_commands(self._image, lost, self.node_id)
            return

        yield from self._prefix_commands(lost)
        for node_id in lost:  # End all their sessions first, so that no lost node inherits a partition from another.
            if self._image.is_live(node_id):
                yield EndSession(node_id=node_id, incarnation=self._image.nodes[node_id].incarnation)

        for node_id in sorted(set(lost) - self._image.removed_nodes):
            yield from pins_before_removal(self._image, node_id)

            known = self._image.nodes.get(node_id)
            incarnation = NEVER_REGISTERED if known is None else known.incarnation
            yield RemoveNode(node_id=node_id, incarnation=incarnation, loses_records=True, heirs=[self.node_id])

    def _prefix_commands(self, lost: Collection[int]) -> Iterator[Command]:
        """Save this node's prefixes of the segments that went on without it, as they do during its clean stop."""
        topics_path = os.path.join(self._folder.path, TOPICS_FOLDER)
        remaining = self._image.nodes.keys() - set(lost)
        for topic, index, partition in list(self._image.partitions()):
            folder = PartitionFolder(self._files, topics_path, topic.name, topic.id, index)
            yield from self._hold_sealed_prefixes(folder, partition, remaining)
            yield from self._prefer_open_prefix(folder, partition, remaining)

    def _hold_sealed_prefixes(
        self, folder: PartitionFolder, partition: PartitionImage, remaining: set[int]
    ) -> Iterator[MoveSegment]:
        """Become the holder of sealed segments that would have none. The next start salvages their short logs."""
        for segment in list(partition.sealed):
            is_orphaned = segment.holders and remaining.isdisjoint(segment.holders) and not segment.stored_key
            if not is_orphaned or self.node_id not in segment.absent_members:
                continue

            # Without its marker, an aborted transaction would count as committed.
            size_bytes = self._files.size_of(folder.log_of(segment))
            if not size_bytes or (segment.abort_count and size_bytes < segment.size_bytes):
                continue

            yield MoveSegment(
                topic_id=folder.topic_id,
                partition=folder.index,
                segment_id=segment.id,
                generation=segment.generation,
                source=segment.holders[0],
                target=self.node_id,
                target_incarnation=self._image.nodes[self.node_id].incarnation,
            )

    def _prefer_open_prefix(
        self, folder: PartitionFolder, partition: PartitionImage, remaining: set[int]
    ) -> Iterator[ForgetTails]:
        """Give up the open segment's tails if this node has more. `RemoveNode` uses a prefix only without tails."""
        opened = partition.open
        tails = stored_of(partition.tails, opened.id)
        if not (tails and self.node_id in opened.dropped_members and remaining.isdisjoint(opened.members)):
            return

        size_bytes = self._files.size_of(folder.file(opened.id, LOG)) or 0
        if size_bytes > tails[-1].end_position:
            yield ForgetTails(topic_id=folder.topic_id, partition=folder.index, lost_key=tails[0].stored_key)

"""The steps of a start that read the data folder, and bring the node into its cluster. `Node` calls them in order.

Each step pushes its cleanup onto the node's exit stack. The *image* is the node's copy of the cluster's metadata.
"""

import logging
import os
from typing import TYPE_CHECKING

from walrusmq.broker.assembly import formatted_users, listed_users, logins
from walrusmq.broker.cluster.closed_ports import check_before_registering
from walrusmq.broker.cluster.founding import listening_time_s
from walrusmq.broker.cluster.lost_metadata import rejoin_if_lost
from walrusmq.broker.cluster.outvoted import OutvotedFlag, set_aside_if_outvoted
from walrusmq.broker.cluster.registration import end_draining
from walrusmq.broker.data_folder import DataFolder, ForeignFolder, MetadataMissing, NodeIdentity
from walrusmq.broker.metadata.feature_levels import FeatureLevels
from walrusmq.broker.migrations.gate import Gate
from walrusmq.broker.migrations.old_folders import prepare_folder
from walrusmq.broker.security import lost_protections
from walrusmq.consensus.errors import Outvoted
from walrusmq.consensus.metadata_log import MetadataLog
from walrusmq.consensus.raft.config import IDLE_HEARTBEAT_S, RaftConfig
from walrusmq.consensus.raft.configuration import Configuration, QuorumMember
from walrusmq.consensus.reserve import Reserve
from walrusmq.consensus.sync_mark import MARK_FILE
from walrusmq.segments.restarts.folder_use import METADATA_FOLDER, record_use
from walrusmq.segments.restarts.verdict import Action, Finding, FolderVerdict, judge
from walrusmq.segments.stamps import Stamp

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from contextlib import AsyncExitStack

    from walrusmq.broker.cluster.cluster import Cluster
    from walrusmq.broker.cluster.runs import NodeRun
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.object_store.assembly import ObjectStore
    from walrusmq.broker.partition_services import PartitionServices
    from walrusmq.runtime.disk.files import Files
    from walrusmq.runtime.network.address import HostPort
    from walrusmq.segments.store import SegmentStore

logger = logging.getLogger("walrusmq.node")

#: Raft's heartbeats slow down in an idle cluster only if ``lease.ms`` is at least this long.
MIN_IDLE_LEASE_MS = 3_000


class Startup:
    """Opens one node's data folder and logs, and registers the node."""

    def __init__(
        self,
        parts: NodeParts,
        files: Files,
        store: SegmentStore,
        run: NodeRun,
        cluster: Cluster,
        partitions: PartitionServices,
        opened: AsyncExitStack,
    ) -> None:
        self._parts = parts
        self._files = files
        self._store = store
        self._run = run
        self._cluster = cluster
        self._partitions = partitions
        self._opened = opened
        self._metadata = os.path.join(store.folder, METADATA_FOLDER)
        #: Frees reserved space if the disk is full, so that a starting node can always write its few small files.
        self._urgent_files = Reserve(self._metadata, files).files
        self.folder = DataFolder(store.folder, self._urgent_files)
        self._outvoted = OutvotedFlag(store.folder, self._urgent_files)
        self._has_own_metadata = True
        self._gate = Gate(parts, cluster)

    async def open_folder(self, object_store: ObjectStore | None) -> None:
        """Lock the data folder, and read the node's identity. With a new folder, join, found or restore a cluster."""
        settings = self._parts.settings
        may_have_cluster = settings.join or listening_time_s(settings)
        identity = self.folder.open(
            settings.node_id, settings.cluster_id, may_found=not may_have_cluster, restore=settings.restore
        )
        self._opened.callback(self.folder.close)

        self._parts.awake.start()
        self._opened.callback(self._parts.awake.stop)
        self._parts.disk.start()
        self._opened.push_async_callback(self._parts.disk.stop)
        self._opened.push_async_callback(self._cluster.stop)

        if identity is None:
            identity = await self._cluster.join_or_found()
            if settings.restore is None or identity.has_joined:
                self.folder.keep(identity)
            else:
                from walrusmq.broker.restore.founding import restore

                assert object_store is not None, "the setting implies one"
                identity = await restore(self._parts, self.folder, self._files, identity, object_store.bucket)
            self._parts.me.adopt(identity)
        else:
            _check_restored_moment(identity, settings.restore_timestamp)
            self._parts.me.adopt(identity)
            if self._outvoted.read() is None:  # otherwise the stored metadata doesn't count
                await self._gate.before_opening(self._parts.disk.files, self._metadata)
            prepare_folder(self.folder, self._urgent_files, self._parts.me)
            await rejoin_if_lost(self._parts.me, self.folder, self._files, settings, self._cluster.wait_for_call)
            await self._cluster.listen()

        if settings.restore is not None and identity.has_joined:
            logger.info("nothing is restored: this node has joined cluster %s", identity.cluster_id)

    async def open_logs(self, stop_log: Callable[[], Awaitable[None]]) -> FolderVerdict:
        """Replay the journal and the metadata log, and judge the folder.

        Raises MetadataMissing, SettingError, OSError.
        """
        stamps = self.folder.stamps
        store = self._store
        run = self._run
        me = self._parts.me
        found = run.add_evidence(stamps.gather(had_lock=self.folder.had_lock))
        self._has_own_metadata = found.metadata is Stamp.OWN
        first = judge(found)
        stamps.void_outdated_stamps(first)
        if not first.demands(Action.SKIP_OFFSETS):
            stamps.renew(first)

        store.resources.commit.after_round = stamps.progress.advance
        run.begin(first)
        self._parts.image.has_zero_epochs = me.has_zero_epochs
        has_lost_journal = self._partitions.start_store(first, self._opened)

        log = self._new_log(is_copy=Finding.COPIED_METADATA in first)
        self._parts.proposer.attach_log(log, self._parts.lifecycle, self._cluster.others_have_applied)
        self._parts.disk.is_log_failing = lambda: log.is_disk_failing
        self._opened.push_async_callback(stop_log)
        await log.start()

        late = found._replace(
            has_lost_journal=has_lost_journal,
            has_partitions=bool(store.folders.names),
            has_empty_log=log.is_new,
            has_joined=me.has_joined,
            has_peers=len(log.configuration.members) > 1,
        )
        verdict = judge(late)
        stamps.void_outdated_stamps(FolderVerdict(verdict - first))
        run.adopt(verdict)
        store.opener.adopt(verdict)

        await self._cluster.find_members()
        if verdict.demands(Action.REFUSE):
            raise MetadataMissing(
                f"{self.folder.path} holds topics but no metadata for them: put its metadata folder back, or move "
                "its topics folder away to start empty. If its cluster has other nodes, name one in join"
            )
        lost_protections.check_stored_log(self._parts)
        logins.hide_credentials(self._parts.settings, self._parts.image, self._metadata)
        return verdict

    async def check_backup(self, verdict: FolderVerdict) -> None:
        """If the records are a copy, find out whether any are missing. Raises IncompleteBackup, OSError.

        An older ``topics/`` beside the node's own metadata lacks the newest records anyway. A single node names them,
        and in a cluster the other nodes have them.
        """
        if self._has_own_metadata:
            is_due = Finding.COPIED_TOPICS in verdict and self._parts.proposer.log.is_alone
        else:
            is_due = bool(verdict & {Finding.COPIED_TOPICS, Finding.UNMOUNTED_TOPICS, Finding.LOST_TOPICS})

        if is_due:
            from walrusmq.broker.partitions.backup_check import BackupCheck

            may_go_on = self._has_own_metadata or self._parts.settings.allow_incomplete_backup
            await BackupCheck(self._parts, self._store, self._partitions.led).run(may_go_on=may_go_on)

    async def register(self, addresses: dict[str, HostPort]) -> None:
        """Record this start in the metadata log, and wait until an old cluster is upgraded.

        The later steps rely on the image having caught up to that entry, and ask for no feature level up to 10.
        """
        await set_aside_if_outvoted(self._parts, self._store, self._outvoted)
        await self._parts.lifecycle.unless_failed(self._gate.before_registering())
        await check_before_registering(self._parts, addresses)
        await self._cluster.register(addresses)
        record_use(self._urgent_files, self._store.folder)
        await lost_protections.check_cluster(self._parts)
        await end_draining(self._parts.me, self._parts.image, self._parts.proposer)

        feature_levels = FeatureLevels(self._parts.image, self._parts.proposer)
        await feature_levels.start(self._cluster.registration.profile)
        self._opened.push_async_callback(feature_levels.stop)
        await self._parts.lifecycle.unless_failed(self._gate.wait(self._cluster.registration.profile))

    async def create_users_and_topics(self) -> None:
        """Create the users and topics that the settings ask for.

        The users of ``--add-scram`` and ``first.user`` are only created in a cluster without users. This decides the
        order of the steps for *listed* users, who come from Kafka's JAAS settings or Bitnami's variables. Users who are
        no longer listed are removed first, and the listed users are added last.
        """
        settings = self._parts.settings
        image = self._parts.image
        proposer = self._parts.proposer
        await listed_users.remove_unlisted(settings, image, proposer, self._files)
        await formatted_users.create(settings, proposer)
        await logins.make_first_user(settings, image, proposer)
        await listed_users.set_listed(settings, image, proposer, self._files)

        if settings.listed_topics:
            from walrusmq.broker.assembly.listed_topics import make_listed_topics

            await make_listed_topics(settings, image, proposer)

    def _new_log(self, *, is_copy: bool) -> MetadataLog:
        assert self._cluster.internal_address is not None, "the internal listener starts first"
        me = QuorumMember(self._parts.me.node_id, *self._cluster.internal_address, is_voter=True)
        founders = Configuration() if self._parts.me.has_joined else Configuration((me,))
        idle_heartbeat_s = IDLE_HEARTBEAT_S if self._parts.settings.lease_ms >= MIN_IDLE_LEASE_MS else 0.0
        config = RaftConfig(node_id=self._parts.me.node_id, founders=founders, idle_heartbeat_s=idle_heartbeat_s)

        return MetadataLog(
            self._metadata,
            self._parts.disk.files,
            apply=self._parts.image.begin_entry,
            take_snapshot=self._parts.image.capture,
            restore=self._parts.image.load_in_steps,
            config=config,
            peers=self._cluster,
            on_failure=self._log_has_failed,
            on_change=self._cluster.on_change,
            slicer=self._parts.slicer,
            monotonic=self._parts.awake.monotonic,
            may_snapshot=lambda: not self._gate.is_old,  # or the earlier release couldn't start again
            mark_path=os.path.join(self.folder.path, MARK_FILE),
            is_copy=is_copy,
            is_member_away=self._cluster.is_member_away,
        )

    def _log_has_failed(self, error: BaseException) -> None:
        if isinstance(error, Outvoted):
            try:
                self._outvoted.write()
            except OSError as refusal:
                logger.error("the next start will fail in the same way: the disk refuses a flag file: %s", refusal)
        self._parts.lifecycle.fail(error)


def _check_restored_moment(identity: NodeIdentity, at_ms: int | None) -> None:
    """A folder is restored only once, so another ``--at`` can't take effect. Raises ForeignFolder."""
    if at_ms is None or identity.restored_from is None:
        return

    taken_ms = int(identity.restored_from.rpartition("-")[2])
    if taken_ms > at_ms:
        raise ForeignFolder(
            f"the data folder was restored from a later snapshot than --at allows, {identity.restored_from}. Give this "
            "node an empty data.dir, or leave --at out"
        )
    logger.warning("--at has no effect now: the data folder was already restored from %s", identity.restored_from)

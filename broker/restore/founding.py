"""Carries out ``--restore``: fills an empty data folder, so that it looks like the folder of a stopped single node.

The object store is only read. The node's identity is written last, so an interrupted restore starts over.
"""

import logging
import os
from contextlib import AsyncExitStack
from dataclasses import dataclass, field, replace
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING

from walrusmq.broker.bucket_interface import Bucket
from walrusmq.broker.metadata.commands import ALL_NODES
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.migrations.old_defaults import keep_defaults, keep_history
from walrusmq.broker.object_store.bucket import SNAPSHOTS, open_bucket
from walrusmq.broker.object_store.downloads import Downloads
from walrusmq.broker.object_store.lineage import Origin
from walrusmq.broker.object_store.snapshot_objects import snapshots_by_folder
from walrusmq.broker.restore import new_image
from walrusmq.broker.restore.cluster_values import keep_cluster_values
from walrusmq.broker.restore.first_batches import first_batches
from walrusmq.broker.restore.retrying_bucket import RetryingBucket
from walrusmq.broker.restore.source import NotRestorable, Sources, utc
from walrusmq.broker.restore.survey import Survey
from walrusmq.broker.restore.used_offsets import skip_used_offsets
from walrusmq.broker.security.lost_protections import check_restored
from walrusmq.broker.settings.store_settings import RestoreUrl
from walrusmq.consensus.group_storage import FIRST_TERM, GroupStorage
from walrusmq.consensus.raft.types import Snapshot
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.disk.files import CLOSED_MODE
from walrusmq.runtime.disk.whole_files import write_whole
from walrusmq.runtime.system import system
from walrusmq.runtime.text import shell_commands
from walrusmq.runtime.work.background import Background
from walrusmq.segments.log.partition_folder import LOG, PartitionFolder
from walrusmq.segments.log.producer_files import write_producers
from walrusmq.segments.restarts.folder_use import METADATA_FOLDER, TOPICS_FOLDER

if TYPE_CHECKING:
    from walrusmq.broker.coordination.records import StateRecord
    from walrusmq.broker.data_folder import DataFolder, NodeIdentity
    from walrusmq.broker.metadata.image import ClusterImage
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.runtime.disk.files import Files
    from walrusmq.segments.segment import OpenSegment

logger = logging.getLogger("walrusmq.restore")

MAX_LISTED = 100
"""How many missing segments the log lists. ``walrusmq store check`` lists all."""


@dataclass(slots=True)
class _Plan:
    """What the data folder will hold."""

    image: ClusterImage
    changes: dict[int, list[StateRecord]] = field(default_factory=dict)
    """The new records of ``__consumer_offsets``, by partition."""
    pending: dict[int, list[int]] = field(default_factory=dict)
    """The producers with uncommitted transactional offsets, by partition of ``__consumer_offsets``."""
    lowered_offsets: int = 0
    warnings: list[str] = field(default_factory=list)


async def restore(
    parts: NodeParts, folder: DataFolder, files: Files, founder: NodeIdentity, own_bucket: Bucket
) -> NodeIdentity:
    """Returns the identity that the folder now has. Raises NotRestorable, DataFolderError, SettingError."""
    settings = parts.settings
    assert settings.restore is not None
    assert settings.remote_storage_url is not None
    url = RestoreUrl.of(settings.restore)
    other_url = "" if url.root == settings.remote_storage_url.rstrip("/") else url.root
    logger.info("restoring from %s", settings.restore)

    def open_with_retries(root: str) -> Bucket:
        return RetryingBucket(open_bucket(root, settings))

    async with AsyncExitStack() as opened:
        try:
            bucket = open_with_retries(other_url) if other_url else RetryingBucket(own_bucket)
            if other_url:
                opened.push_async_callback(bucket.close)
            downloads = Downloads(bucket, open_with_retries, parts.metrics)
            opened.push_async_callback(downloads.stop)

            if url.root.startswith("file://") and not files.exists(system.folder_of_url(url.root)):
                raise NotRestorable("there is no such folder")
            survey = await _survey(parts, url, downloads, RetryingBucket(own_bucket) if other_url else None)
            plan = _adopt(survey, parts, founder, url, other_url)
        except (NotRestorable, KafkaError) as error:
            raise NotRestorable(f"can't restore from {settings.restore}: {error}") from None

        identity = replace(founder, restored_from=f"{url.root}/{survey.source.name.key}")
        thread = Background("walrus-restore")
        opened.push_async_callback(thread.stop)
        await thread.run(partial(folder.begin_restore, identity))
        await _write(plan, files, str(folder.path), thread, parts.clock.now_ms())
        await thread.run(folder.finish_restore)

    _report(plan, survey, identity, parts.clock.now_ms())
    return identity


async def _survey(parts: NodeParts, url: RestoreUrl, downloads: Downloads, elsewhere: Bucket | None) -> Survey:
    """Choose a snapshot, and find what can be restored with it. Raises NotRestorable, StoreError.

    ``elsewhere`` is the new cluster's store, if it differs from the store that is restored from.
    """
    settings = parts.settings
    sources = Sources(downloads.bucket_at(""), parts.slicer)
    await sources.read()
    names = sources.choose(url, settings.ignored_folders)

    # A service file may repeat --restore at each start. Look for a newer cluster that an earlier run has founded.
    root = url.root
    later = sources.made_by(url)
    if elsewhere is not None and (found := await snapshots_by_folder(elsewhere)):
        root = str(settings.remote_storage_url).rstrip("/")
        later = [kept[-1] for folder, kept in found.items() if kept[-1] not in sources.by_folder.get(folder, ())]
    if later := [name for name in later if name.folder not in settings.ignored_folders]:
        newest = max(later, key=attrgetter("taken_ms"))
        raise NotRestorable(
            f"a later cluster has stored snapshots until {utc(newest.taken_ms)}. To continue it, restore from "
            f"{root}/{newest.folder}/{SNAPSHOTS}. If it was only a practice, add --restore-ignore "
            + ",".join([*settings.ignored_folders, *(name.folder for name in later)])
        )

    at_ms = settings.restore_timestamp
    source = await sources.load_at(names, at_ms)
    if elsewhere is None and source.description and source.description.is_backup:
        raise NotRestorable("that is a backup, which nodes must not write to. Give remote.storage.url another URL")

    survey = Survey(source, downloads, parts.slicer, reads_all=False, is_exact=bool(url.name) or at_ms is not None)
    await survey.run(sources)

    unreadable = [loss for loss in survey.missing if loss.is_unreadable]
    if unreadable and not (url.name or settings.allow_incomplete_backup):
        raise NotRestorable(
            f"segments are missing or damaged ({len(unreadable)}), such as {unreadable[0]}. To restore without "
            "them, set allow.incomplete.backup=true"
        )
    return survey


def _adopt(survey: Survey, parts: NodeParts, founder: NodeIdentity, url: RestoreUrl, other_url: str) -> _Plan:
    name, image, description, passed = survey.source
    settings = parts.settings
    now_ms = parts.clock.now_ms()
    plan = _Plan(image)
    if founder.cluster_id == name.cluster_id:
        raise NotRestorable(f"cluster.id is {founder.cluster_id}, as in the old cluster: leave it out, or set another")

    if nodes := sorted(image.node_configs.keys() - {ALL_NODES}):
        plan.warnings.append(f"settings for single nodes aren't restored, and nodes {', '.join(nodes)} had some")
    check_restored(image, settings)

    settings.change(image.node_configs.get(ALL_NODES, {}), {})
    profile = None
    if any(node.profile is not None for node in image.nodes.values()):
        profile = keep_cluster_values(image, settings)
    elif description is None:
        plan.warnings += keep_history(image, name.taken_ms, settings)
    else:
        plan.warnings += keep_defaults(image, description.topic_defaults, settings)

    origin = Origin(
        command_url=str(url),
        other_url=other_url,
        snapshot=name.key,
        passed=passed.key,
        is_whole=not survey.missing,
        last_upload=survey.last_upload,
    )
    new_image.give_to(image, founder.node_id, now_ms, [*(description.origins if description else ()), origin])
    image.nodes[founder.node_id].profile = profile  # so its registration states nothing new, and changes no value

    for index, groups in enumerate(survey.groups):
        lowered = list(groups.rewind_offsets(image))
        plan.changes[index] = [*groups.remove_members(now_ms), *lowered]
        plan.pending[index] = groups.pending.producer_ids
        plan.lowered_offsets += len(lowered)

    if skipping := skip_used_offsets(image, survey.ends, now_ms - name.taken_ms, survey.has_ended):
        plan.warnings.append(f"partitions that go on after a gap, since lost records may have used offsets: {skipping}")
    return plan


async def _write(plan: _Plan, files: Files, folder: str, thread: Background, now_ms: int) -> None:
    """Write the files that the restored node starts from. Raises OSError."""
    topics = os.path.join(folder, TOPICS_FOLDER)
    await thread.run(partial(files.mkdir, topics, CLOSED_MODE))

    for topic, index, partition in plan.image.partitions():
        pending = plan.pending[index] if topic.name == OFFSETS_TOPIC else []
        changes = plan.changes[index] if topic.name == OFFSETS_TOPIC else []
        if partition.sealed or partition.open.transactions:
            own = PartitionFolder(files, topics, topic.name, topic.id, index)
            log = first_batches(partition.open, pending, changes, now_ms)
            await thread.run(partial(write_open_segment, files, own, partition.open, log))

    await thread.run(partial(write_metadata, files, os.path.join(folder, METADATA_FOLDER), plan.image))


def write_open_segment(files: Files, folder: PartitionFolder, opened: OpenSegment, log: bytes) -> None:
    """Write an open segment, and an empty producer state so that the node doesn't rebuild it from older segments."""
    files.mkdir(folder.path)
    write_producers(files, folder, opened.id, opened.first_offset, [])
    if log:
        write_whole(files, folder.file(opened.id, LOG), log)
    folder.sync()


def write_metadata(files: Files, folder: str, image: ClusterImage) -> None:
    storage = GroupStorage(folder, files)
    try:
        storage.open()
        storage.persist(None, Snapshot(image.applied_index, FIRST_TERM, image.snapshot()), (), FIRST_TERM)
    finally:
        storage.close()


def _report(plan: _Plan, survey: Survey, identity: NodeIdentity, now_ms: int) -> None:
    """Log what was restored, and then what is missing."""
    name = survey.source.name
    missing = survey.missing
    logger.warning("restored cluster %s as %s, from %s", name.cluster_id, identity.cluster_id, survey.summary(now_ms))

    aborted = {
        transaction.producer_id
        for _, _, partition in plan.image.partitions()
        for transaction in partition.open.transactions
    }
    logger.warning(
        "what wasn't stored is lost. Committed offsets that were lowered to their partition's end: %d. Open "
        "transactions that were aborted: %d",
        plan.lowered_offsets,
        len(aborted),
    )

    left_out = [f"left out {loss}" for loss in missing[:MAX_LISTED]]
    for line in (*survey.recency_lines(now_ms), *plan.warnings, *left_out):
        logger.warning("%s", line)

    if missing:
        snapshot_url = str(identity.restored_from)
        checked_url = snapshot_url if survey.is_exact else snapshot_url.rpartition("/")[0]
        logger.warning(
            "the restore is incomplete. Segments that are missing: %d.%s%s Keep the folder %s. %s lists them all",
            len(missing) - len(survey.stale) - len(survey.unstored),
            f" Stale partitions: {len(survey.stale)}." if survey.stale else "",
            f" Partitions without a last upload: {len(survey.unstored)}." if survey.unstored else "",
            name.folder,
            shell_commands.command("store check", checked_url),
        )
    else:
        logger.warning("no stored segment is missing")

"""Lets a member with an unusable metadata log get a new log from the other nodes, at startup.

The log may be corrupted, rolled back or missing, or may conflict with the cluster's log (see ``outvoted``). The node
keeps its id and its records. It discards even the intact part of its log, which may list too few members. The folder is
then treated like a restored backup: the node reports a possible loss of records, and doesn't vote until it has caught
up (see ``abstention``). It keeps its term and its vote, so that it never follows a deposed controller.

A node that finds no cluster leaves its log unchanged.
"""

import logging
import os
from collections.abc import Awaitable, Callable

from walrusmq.broker.cluster.outvoted import OutvotedFlag
from walrusmq.broker.data_folder import DataFolder, NodeIdentity
from walrusmq.broker.settings import Settings
from walrusmq.consensus.errors import MetadataDamaged
from walrusmq.consensus.group_storage import GroupStorage
from walrusmq.consensus.sync_mark import MARK_FILE
from walrusmq.runtime.disk.files import CLOSED_MODE, Files
from walrusmq.runtime.network.address import Address
from walrusmq.segments.restarts.folder_use import METADATA_FOLDER, RUN_FILE, TOPICS_FOLDER
from walrusmq.segments.stamps import Stamp, read_stamp

logger = logging.getLogger("walrusmq.cluster")

CALL_WAIT_S = 10.0
"""How long a node without ``join`` listens for its cluster. After an outage, the others may be starting too."""


async def rejoin_if_lost(
    me: NodeIdentity,
    folder: DataFolder,
    files: Files,
    settings: Settings,
    wait_for_call: Callable[[float], Awaitable[Address | None]],
) -> None:
    """Check the metadata log before anything uses it. Raises NewerFormat, DataFolderError, OSError."""
    flag = OutvotedFlag(str(folder.path), files)
    is_outvoted = flag.read() == ""
    has_had_peers = me.has_joined or files.exists(os.path.join(folder.path, TOPICS_FOLDER, RUN_FILE))
    if not (has_had_peers or is_outvoted) and (not settings.join or settings.join_or_found):
        return

    metadata = os.path.join(folder.path, METADATA_FOLDER)
    storage = GroupStorage(
        metadata,
        files,
        first_term=0,
        mark_path=os.path.join(folder.path, MARK_FILE),
        is_copy=read_stamp(files, metadata) is not Stamp.OWN,
    )
    corruption = MetadataDamaged(metadata, "it has entries that the cluster has forgotten") if is_outvoted else None
    try:
        if not is_outvoted and (storage.has_entries() or (me.has_joined and settings.join)):
            return
    except MetadataDamaged as error:
        corruption = error

    what = f"{metadata} is empty" if corruption is None else f"{corruption.path}: {corruption.finding}"
    if not settings.join:
        logger.warning("%s. Waiting %g s for another node of this cluster to call", what, CALL_WAIT_S)
        if (caller := await wait_for_call(CALL_WAIT_S)) is None:
            if is_outvoted:  # The log is compared again when the node next meets a controller.
                flag.remove()
            return
        settings.join = (caller,)

    me.has_joined = True  # Otherwise the node would found a new cluster with its empty log.
    folder.keep(me)
    files.mkdir(metadata, CLOSED_MODE)
    folder.stamps.mark_as_restored()
    kept = "" if corruption is None else storage.set_aside()
    if is_outvoted:
        flag.write(kept)

    logger.error(
        "%s. This node gets the metadata from the other nodes, and doesn't vote until it has caught up%s",
        what,
        f". Its own files are kept in {kept}" if kept else "",
    )

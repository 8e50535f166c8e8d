"""The evidence of what a node may have lost since its last run. Each registration reports it.

The id of a run is stored with the records, once the cluster knows it. If it is missing later, or isn't the last one
that the cluster knows, neither are the records. Losing this file is always safe, so a single node doesn't write it.
"""

from __future__ import annotations

import logging
import os
import uuid
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.commands import Loss
from walrusmq.protocol.primitives import ZERO_UUID
from walrusmq.runtime.whole_files import read_whole, write_durably
from walrusmq.segments.log.checkpoint import MARKER_FILE
from walrusmq.segments.restarts.folder_use import RUN_FILE, TOPICS_FOLDER, USE_FILE, Restored, may_have_lost_power

if TYPE_CHECKING:
    from walrusmq.runtime.files import Files
    from walrusmq.segments.store import SegmentStore

logger = logging.getLogger("walrusmq.cluster")

UNSYNCED_MARK = b" unsynced"
"""Follows the id until a power loss is reported. Otherwise a clean stop before that would hide it."""


class NodeRun:
    """This run of the node, from its start to its stop."""

    def __init__(self, store: SegmentStore) -> None:
        self.id = uuid.uuid4().bytes
        self.previous_id = ZERO_UUID
        self.loss = Loss.NONE
        """What the next registration must report."""
        self.has_copied_metadata = False
        """Whether the metadata may be older than it was in an earlier run."""
        self._files: Files = store.files
        self._folder = store.folder
        self._background = store.background.of(0)
        self._path = os.path.join(store.folder, TOPICS_FOLDER, RUN_FILE)

    def look_back(self, restored: Restored) -> None:
        """Find what was lost, before the store removes the marker of a clean stop. Raises OSError."""
        self.has_copied_metadata = restored.metadata
        files, content = self._files, read_whole(self._files, self._path) or b""
        try:
            self.previous_id = uuid.UUID(content.removesuffix(UNSYNCED_MARK).decode()).bytes
        except ValueError:
            self.previous_id = ZERO_UUID
        if any(restored) or self.previous_id == ZERO_UUID:
            self.loss = Loss.ANY
        elif content.endswith(UNSYNCED_MARK):
            self.loss = Loss.UNSYNCED
        elif may_have_lost_power(files, self._folder) and not files.exists(os.path.join(self._folder, MARKER_FILE)):
            self.loss = Loss.UNSYNCED
            try:
                write_durably(files, self._path, content + UNSYNCED_MARK)
            except OSError:  # the disk may be full
                self._remove()

    def note_empty_metadata(self) -> None:
        """The metadata log is empty. If the node has registered before, it has lost that log."""
        self.has_copied_metadata |= self._files.exists(os.path.join(self._folder, USE_FILE))

    def lose_records(self) -> None:
        """Note a loss in this run. If the node dies before it has reported that, the next start does."""
        self.loss = Loss.ANY
        self._background.start(f"removing {self._path}", self._remove)

    async def store(self) -> None:
        """Store the id, now that the cluster knows it and all losses."""
        if self.loss:
            return
        content = self.id.hex().encode()
        try:
            await self._background.run(lambda: write_durably(self._files, self._path, content))
        except OSError as error:
            logger.warning("%s can't be written, so the next start will report lost records: %s", self._path, error)

    def _remove(self) -> None:
        if self._files.exists(self._path):
            self._files.unlink(self._path)
            self._files.sync_folder(os.path.dirname(self._path))

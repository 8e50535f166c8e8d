"""Detects whether a node may have lost records since its last *run*. Each registration reports the result.

A run lasts from startup to shutdown, and has a random id. Once the id is registered, it is stored in a file beside the
records. If the next start finds no id, or an older id than the cluster knows, the records are missing or outdated too.
Losing the file is always safe, so a one-node cluster doesn't write it.

A node may crash between registering an id and storing it. So it first writes the id as *pending*. A restarted node that
finds a pending id uses that id again.
"""

import logging
import os
import uuid
from functools import partial
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.commands import Loss, LostSegment
from walrusmq.consensus.reserve import Reserve
from walrusmq.protocol.primitives import ZERO_UUID
from walrusmq.runtime.disk.whole_files import read_whole, remove_durably, write_durably
from walrusmq.segments.restarts.folder_use import METADATA_FOLDER, RUN_FILE, TOPICS_FOLDER
from walrusmq.segments.restarts.verdict import Action, Evidence, FolderVerdict

if TYPE_CHECKING:
    from walrusmq.segments.store import SegmentStore

logger = logging.getLogger("walrusmq.cluster")

UNSYNCED_MARK = b" unsynced"
"""Follows the id in the file until a power loss is reported, so that a clean shutdown can't hide the loss."""
NEXT_MARK = b" next "
"""Precedes the pending id, at the end of the file."""


class NodeRun:
    """This run of the node, from its start to its stop."""

    def __init__(self, store: SegmentStore) -> None:
        self.id = uuid.uuid4().bytes
        self.previous_id = ZERO_UUID
        self._pending_id: bytes | None = None
        self._is_marked = False
        """Whether the last run's file has `UNSYNCED_MARK`."""
        self.loss = Loss.NONE
        """The loss that the next registration must report for all open segments."""
        self.lost_segments: list[LostSegment] = []
        """The single segments whose loss the next registration must report."""
        self.has_copied_metadata = False
        """Whether the metadata may be older than it was in an earlier run."""
        self._files = Reserve(os.path.join(store.folder, METADATA_FOLDER), store.files).files
        """Frees reserved space if the disk is full, so that the id can still be written."""
        self._background = store.background.of(0)
        self._path = os.path.join(store.folder, TOPICS_FOLDER, RUN_FILE)

    @property
    def has_news(self) -> bool:
        """Whether a loss still has to be reported."""
        return bool(self.loss or self.lost_segments)

    def add_evidence(self, found: Evidence) -> Evidence:
        """Read the last run's file, and add what it says. Raises OSError."""
        previous, _, pending = (read_whole(self._files, self._path) or b"").partition(NEXT_MARK)
        self.previous_id = _parse_id(previous.removesuffix(UNSYNCED_MARK)) or ZERO_UUID
        self._pending_id = _parse_id(pending)
        self._is_marked = previous.endswith(UNSYNCED_MARK)
        return found._replace(has_run=self.previous_id != ZERO_UUID, has_unreported_power_loss=self._is_marked)

    def begin(self, verdict: FolderVerdict) -> None:
        """Note this run's id and any power loss, before the store removes the evidence of that. Raises OSError."""
        self.adopt(verdict)
        if self.loss is Loss.ANY:
            return

        self.id = self._pending_id or self.id
        marks = (UNSYNCED_MARK if self.loss else b"") + NEXT_MARK
        try:
            write_durably(self._files, self._path, self.previous_id.hex().encode() + marks + self.id.hex().encode())
        except OSError:  # on a full disk, say. Without the pending id, a crash at worst makes a false report of a loss
            if self.loss and not self._is_marked:
                remove_durably(self._files, self._path)

    def adopt(self, verdict: FolderVerdict) -> None:
        """Note what the startup check of the data folder found: a loss to report, or metadata too old to vote with."""
        self.has_copied_metadata = verdict.demands(Action.ABSTAIN)
        if verdict.demands(Action.REPORT_LOSS):
            self.loss = Loss.ANY
        elif verdict.demands(Action.REPORT_UNSYNCED):
            self.loss = Loss.UNSYNCED

    def lose_records(self, only: LostSegment | None) -> None:
        """Record a loss in this run, and remove the id's file, so that the loss is reported even after a crash.

        ``only`` is the affected segment. None means that any segment may have lost records.
        """
        if only is None:
            self.loss = Loss.ANY
        else:
            self.lost_segments.append(only)
        self._background.start(f"removing {self._path}", partial(remove_durably, self._files, self._path))

    async def store(self) -> None:
        """Store the id after it has been registered. Do nothing while a loss still has to be reported."""
        if self.has_news:
            return
        content = self.id.hex().encode()
        try:
            await self._background.run(lambda: write_durably(self._files, self._path, content))
        except OSError as error:
            logger.warning("%s can't be written, so the next start will report lost records: %s", self._path, error)


def _parse_id(text: bytes) -> bytes | None:
    try:
        return uuid.UUID(text.decode()).bytes
    except ValueError:
        return None

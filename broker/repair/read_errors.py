"""Starts a repair when the disk can't read a segment's file, as it would for a bad checksum.

- A replicated open segment is sealed, because only sealed segments can be repaired.
- A sealed log is repaired from another replica. Rewriting a bad sector makes the disk remap it.
- An index file is removed, and later rebuilt from the log. A list of gaps is removed, and later copied again.
"""

import logging
import os
from functools import partial

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.runtime.disk.whole_files import remove_if_present
from walrusmq.runtime.limits.log_budget import LogBudget
from walrusmq.runtime.timing.clocks import Clock
from walrusmq.segments.log.partition_folder import LOG, OF_A_LOG, parse_file_name, parse_folder_name
from walrusmq.segments.segment import place_of
from walrusmq.segments.store import SegmentStore

logger = logging.getLogger("walrusmq.repair")


class ReadErrors:
    """Finds the segment of a file that `DiskHealth` reports as unreadable, and starts its repair."""

    def __init__(self, image: ClusterImage, clock: Clock, store: SegmentStore) -> None:
        self._image = image
        self._clock = clock
        self._store = store
        self._lines = LogBudget(1)

    def found(self, path: str, reason: str) -> None:
        """Handle a failed read of a file. It is safe to call this repeatedly for the same file."""
        if not self._request_repair(path, reason) and (more := self._lines.admit(self._clock.monotonic())) is not None:
            logger.error("%s can't be read: %s. Check the disk%s", path, reason, more)

    def _request_repair(self, path: str, reason: str) -> bool:
        """Start the repair of an unreadable file. Returns True only for a sealed log that will be repaired."""
        store = self._store
        folder_path, name = os.path.split(path)
        key = parse_folder_name(os.path.basename(folder_path))
        named = parse_file_name(name)
        topic = None if key is None else self._image.topics.get(key[0])
        if key is None or named is None or topic is None or key[1] >= len(topic.partitions):
            return False

        partition = topic.partitions[key[1]]
        segment_id, generation, suffix = named
        if segment_id == partition.open.id:
            if partition.open.is_replicated and (led := store.get(*key)) is not None:
                led.mark_suspect(partition.open.first_offset)
            return False

        place = place_of(partition.sealed, segment_id)
        if place is None or suffix not in OF_A_LOG or (segment := partition.sealed[place]).generation != generation:
            return False

        folder = store.folder_of(topic.name, *key)
        if suffix != LOG:  # also if the replica was given up: otherwise the file would spoil each new one
            store.resources.file_thread(folder).start(f"removing {path}", partial(remove_if_present, store.files, path))
            return False

        # Don't give up the only replica: the error may be temporary, and consumers never return to what they skipped.
        if store.holds_alone(segment) or not store.holds(segment):
            return False
        return store.resources.report_corruption(folder, segment, f"it can't be read: {reason}")

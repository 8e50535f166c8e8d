"""Finds what a partition's folder in a backup lacks. It changes nothing, and runs on a thread.

A backup of a running node may have a later *generation* of a log than its metadata knows, because compaction has
rewritten it meanwhile. That is as good as the known one, but only together with all later segments: they have the
values for whose sake compaction has removed older ones.
"""

from collections.abc import Sequence

from walrusmq.runtime.disk.files import Files
from walrusmq.segments.log.partition_folder import PartitionFolder
from walrusmq.segments.restarts.log_ends import LogEnd
from walrusmq.segments.sealed.gathering import stray_logs
from walrusmq.segments.segment import SealedSegment


class BackupFolder:
    """A partition's folder, as it was listed. Raises OSError."""

    def __init__(self, files: Files, folder: PartitionFolder) -> None:
        self._files = files
        self._folder = folder
        self._sizes = folder.log_sizes()

    def bytes_from(self, first_id: int) -> int:
        """The size of the segments from this one on."""
        return sum(min(sizes.values(), default=0) for each, sizes in self._sizes.items() if each >= first_id)

    def find_missing(self, known: Sequence[SealedSegment | LogEnd], open_id: int | None) -> list[str]:
        """Describe which of the ``known`` segments aren't whole here, and the gaps among the later ones.

        ``open_id`` is the first segment that the metadata doesn't have as sealed, or None if that is unknown.
        """
        replaced = [segment for segment in known if not self._has_own_log(segment)]
        if not replaced:
            return []

        rewritten = [(each, generation) for each, sizes in self._sizes.items() for generation in sizes if generation]
        whole = [log for log in stray_logs(self._files, self._folder, rewritten) if log.is_complete]

        def is_rewritten(segment: SealedSegment | LogEnd) -> bool:
            return _generation(segment) not in self._sizes.get(segment.id, ()) and any(
                log.generation > _generation(segment)
                and log.first_offset <= segment.first_offset
                and log.segment_id >= segment.id
                for log in whole
            )

        if missing := [segment for segment in replaced if not is_rewritten(segment)]:
            return _describe(missing)
        if open_id is None:
            return []

        whole_ids = {log.segment_id for log in whole}
        last_id = max(self._sizes)
        for segment_id in range(open_id, last_id + 1):
            if not (0 in self._sizes.get(segment_id, ()) or segment_id in whole_ids):
                return [f"segment {segment_id}, which may have the last values of compacted keys"]
        return []

    def _has_own_log(self, segment: SealedSegment | LogEnd) -> bool:
        return self._sizes.get(segment.id, {}).get(_generation(segment), 0) >= segment.size_bytes


def _generation(segment: SealedSegment | LogEnd) -> int:
    return segment.generation if isinstance(segment, SealedSegment) else 0


def _describe(segments: Sequence[SealedSegment | LogEnd]) -> list[str]:
    spans: list[tuple[int, int]] = []
    for segment in segments:
        first_offset = spans.pop()[0] if spans and spans[-1][1] >= segment.first_offset else segment.first_offset
        spans.append((first_offset, segment.end_offset))
    return [f"records of offsets {first} to {end - 1}" for first, end in spans]

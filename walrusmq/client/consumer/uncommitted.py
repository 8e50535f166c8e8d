"""Tracks which records of a partition are uncommitted, so that an aborted transaction can rewind to them. No I/O."""

from typing import NamedTuple

MAX_SKIPS = 1000
"""How many skipped ranges are kept between two commits. After an abort, older ranges are no longer skipped."""


class Uncommitted(NamedTuple):
    """The records at or after ``start`` are uncommitted, except for the ranges that the caller has skipped.

    Only a confirmed commit moves ``start`` past a record that was returned. The ranges ascend, and don't overlap.
    """

    start: int | None = None
    skipped: tuple[range, ...] = ()

    def after_commit(self, offset: int) -> Uncommitted:
        """Return the state after this offset has been committed."""
        skipped = [span for span in self.skipped if span.stop > offset]
        if skipped and skipped[0].start <= offset:
            offset = skipped.pop(0).stop
        return Uncommitted(offset, tuple(skipped))

    def after_seek(self, origin: int | None, offset: int, last_returned: int) -> Uncommitted:
        """Return the state after a seek from ``origin`` to ``offset``.

        Seeking forward skips the records in between, and seeking backward cancels all skips at or after ``offset``.
        """
        if self.start is None or origin is None or offset < self.start:
            return Uncommitted(offset)

        if offset < origin:
            before = (range(span.start, min(span.stop, offset)) for span in self.skipped if span.start < offset)
            return Uncommitted(self.start, tuple(before))

        later = tuple(span for span in self.skipped if span.start > offset)
        if last_returned < self.start:
            return Uncommitted(offset, later)

        earlier = tuple(range(span.start, min(span.stop, offset)) for span in self.skipped if span.start < offset)
        return Uncommitted(self.start, earlier + later).without(range(origin, offset))

    def without(self, skip: range) -> Uncommitted:
        """Return the state with this range of offsets skipped too."""
        if not skip:
            return self

        before = [span for span in self.skipped if span.stop < skip.start]
        after = [span for span in self.skipped if span.start > skip.stop]
        touched = [skip, *self.skipped[len(before) : len(self.skipped) - len(after)]]
        joined = range(min(span.start for span in touched), max(span.stop for span in touched))
        return Uncommitted(self.start, (*before, joined, *after)[-MAX_SKIPS:])

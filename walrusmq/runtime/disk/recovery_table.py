"""Distinguishes a crash from corruption in each append-only file: segment logs, the journal and the metadata log.

    found at startup                                                    it is     what happens
    bad bytes, and no proof that they were synced                       TORN      they are cut
    bad bytes that were synced                                          DAMAGED   a loss
    a file that is shorter than it was when it was synced               SHORT     a loss
    no file, though something proves that there was one                 MISSING   a loss

After a loss, the intact data is kept, the rest is moved aside, an error is logged, and no offset is reused. A node in a
cluster also reports the loss. Each kind of file has its own evidence of what was synced, which its recovery code passes
to `judge`.
"""

from enum import Enum


class Verdict(Enum):
    """A row of the table. The value completes "the file …"."""

    WHOLE = "is whole"
    TORN = "ends in a torn write"
    CORRUPT = "is damaged"
    SHORT = "is shorter than it was"
    MISSING = "is gone"

    @property
    def is_loss(self) -> bool:
        """Whether something that was acknowledged may be missing."""
        return self not in (Verdict.WHOLE, Verdict.TORN)


def judge(
    size_bytes: int | None,
    intact_bytes: int,
    *,
    synced_bytes: int = 0,
    has_existed: bool = False,
    is_followed: bool = False,
) -> Verdict:
    """Classify a file whose first ``intact_bytes`` are valid. ``size_bytes`` is None if the file is missing.

    ``synced_bytes`` is how much is known to have been synced, and ``has_existed`` says that the file is known to have
    existed. ``is_followed`` says that valid data follows the bad bytes, in a way that a crash can't explain.
    """
    if size_bytes is None:
        return Verdict.MISSING if has_existed or synced_bytes else Verdict.WHOLE
    assert intact_bytes <= size_bytes
    if size_bytes < synced_bytes:
        return Verdict.SHORT
    if intact_bytes == size_bytes:
        return Verdict.WHOLE
    return Verdict.CORRUPT if is_followed or intact_bytes < synced_bytes else Verdict.TORN

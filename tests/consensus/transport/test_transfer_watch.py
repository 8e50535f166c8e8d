"""A link counts as full, and not as dead, only while an unfinished transfer advances."""

import pytest

from walrusmq.consensus.transport.dialed_connection import MIN_BACKLOG_BYTES, TransferWatch

WRITTEN = MIN_BACKLOG_BYTES + 100


@pytest.mark.parametrize(
    ("written", "delivered", "received", "is_mid_frame", "has_advanced"),
    [
        (WRITTEN, 100, 50, False, True),
        (WRITTEN, 101, 50, False, False),
        (2 * WRITTEN, 101, 50, False, False),
        (WRITTEN, 10, 50, True, False),
        (WRITTEN, 10, 51, True, True),
        (WRITTEN, 10, 51, False, False),
    ],
)
def test_a_check_compares_with_the_one_before(written, delivered, received, is_mid_frame, has_advanced):
    watch = TransferWatch()
    assert not watch.check(
        1, written_bytes=WRITTEN, undelivered_bytes=WRITTEN - 10, received_bytes=50, is_mid_frame=False
    )

    counts = {"written_bytes": written, "undelivered_bytes": written - delivered, "received_bytes": received}
    assert watch.check(2, **counts, is_mid_frame=is_mid_frame) == has_advanced
    assert watch.advanced_ms == (2 if has_advanced else float("-inf"))

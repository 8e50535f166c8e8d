"""Each row of the recovery table, at its edges."""

import pytest

from walrusmq.runtime.disk.recovery_table import Verdict, judge


@pytest.mark.parametrize(
    ("size", "intact", "proofs", "verdict"),
    [
        (None, 0, {}, Verdict.WHOLE),
        (None, 0, {"has_existed": True}, Verdict.MISSING),
        (None, 0, {"synced_bytes": 1}, Verdict.MISSING),
        (9, 9, {"synced_bytes": 10}, Verdict.SHORT),
        (10, 10, {"synced_bytes": 10}, Verdict.WHOLE),
        (15, 10, {"synced_bytes": 10}, Verdict.TORN),
        (15, 9, {"synced_bytes": 10}, Verdict.CORRUPT),
        (15, 10, {"is_followed": True}, Verdict.CORRUPT),
    ],
)
def test_a_file_is_judged_by_what_is_known_to_have_been_synced(size, intact, proofs, verdict):
    assert judge(size, intact, **proofs) is verdict

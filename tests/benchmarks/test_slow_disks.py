import sys

import pytest

from benchmarks import slow_disks


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="other systems sync through other calls")
def test_a_pause_lasts_at_least_one_slowed_sync() -> None:
    assert slow_disks.pause_s(slow_disks.Case("steady", [], is_alone=True), 0.3) >= 0.3

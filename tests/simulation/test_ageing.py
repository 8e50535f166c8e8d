"""What a node holds, and what it does while idle, depends on what it stores now, not on how long it has run."""

import pytest
from simulation.brokers.ageing import Usage, live
from simulation.test_brokers import process  # noqa: F401

pytestmark = [pytest.mark.slow, pytest.mark.timeout(0)]

FILLING_WEEKS = 3
"""By then, the first abandoned groups have expired."""
ALLOWED_GROWTH = 1.1


@pytest.mark.parametrize("restarts", [True, pytest.param(False, marks=pytest.mark.soak)])
@pytest.mark.parametrize("weeks", [12, pytest.param(52, marks=pytest.mark.repetition)])
def test_nothing_grows_once_the_stored_data_has_stopped_growing(process, weeks, restarts):  # noqa: F811
    usage = process.submit(live, weeks, restarts=restarts).result()[FILLING_WEEKS:]
    # Merges make the counts rise and fall. So compare the last third's lowest with the first third's highest.
    third = len(usage) // 3
    early, late = map(max, *usage[:third], strict=False), map(min, *usage[-third:], strict=False)
    counts = zip(Usage._fields, early, late, strict=True)
    grown = {name: (before, after) for name, before, after in counts if after > ALLOWED_GROWTH * before}
    assert not grown, "\n".join(map(str, usage))

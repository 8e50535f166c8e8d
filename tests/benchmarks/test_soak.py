"""The soak run detects resource growth and logged errors."""

import pytest

from benchmarks.soak import GAUGES, Gauge, problems

FLAT = {gauge.metric: 100 * gauge.unit for gauge in GAUGES}


@pytest.mark.parametrize("gauge", GAUGES[:2], ids=lambda gauge: gauge.metric)
def test_growth_counts_from_the_second_third_to_the_last(gauge: Gauge) -> None:
    def found(*values: int) -> list[str]:
        return list(problems([FLAT | {gauge.metric: value * gauge.unit} for value in values], ""))

    assert found(50, 100, 104) == []
    assert found(100, 100, 106) == [f"{gauge.title} grew from 100.0 to 106.0"]


def test_an_error_in_the_log_is_a_problem() -> None:
    assert list(problems([FLAT] * 3, "level=info message=a\nlevel=error message=b\n")) == ["level=error message=b"]

"""The benchmark of the gateway runs, and has a row for each case."""

import pytest

from benchmarks.gateway import CASES, WIDE_CASES, main


@pytest.mark.soak
def test_each_case_is_measured_both_ways(capsys: pytest.CaptureFixture[str]) -> None:
    main(["--scale", "0.05", "--rounds", "1"])
    rows = [line.split(" | ") for line in capsys.readouterr().out.splitlines()[2:]]
    assert [row[0].removeprefix("| ") for row in rows] == [name for cases in (*CASES, WIDE_CASES) for name in cases]
    assert all(int(rate.replace(",", "")) > 0 for row in rows for rate in row[1:3])

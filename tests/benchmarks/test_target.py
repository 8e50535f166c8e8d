"""The benchmarked broker's log stays out of the results table."""

import sys
from pathlib import Path

import pytest

from benchmarks.target import logged, own_broker, spawn


def test_the_brokers_log_goes_to_a_file(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    for word in ("once", "again"):
        code = f"import sys; print('out'); print('{word}', file=sys.stderr)"
        assert spawn([sys.executable, "-c", code], tmp_path).wait(30) == 0
    assert logged(tmp_path) == "once\nagain\n"
    assert capfd.readouterr() == ("", "")


def test_a_healthy_broker_prints_nothing(capfd: pytest.CaptureFixture[str]) -> None:
    with own_broker({}) as target, target.topic():
        assert capfd.readouterr() == ("", "")
    assert capfd.readouterr() == ("", "")


def test_the_log_is_printed_if_the_broker_cannot_start(capfd: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="did not start"), own_broker({"num.partitions": "0"}):
        pass
    assert "num.partitions is '0'" in capfd.readouterr().err

import re

import pytest

from benchmarks import idle


@pytest.mark.slow
@pytest.mark.soak
def test_a_new_and_a_used_cluster_each_have_a_row(capsys: pytest.CaptureFixture[str]) -> None:
    idle.main(["--seconds", "1"])
    assert re.findall(r"\| (\w+) \| \d+\.\d \|", capsys.readouterr().out) == ["new", "used"]

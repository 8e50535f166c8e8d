import re

import pytest

from benchmarks import many_partitions


@pytest.mark.slow
@pytest.mark.soak
def test_a_row_has_three_pauses_with_their_cpu_and_one_without(capsys: pytest.CaptureFixture[str]) -> None:
    many_partitions.main(["6"])
    assert re.search(r"\| 6 (\| [\d.]+ s \([\d.]+ s of CPU\) ){3}\| [\d.]+ s \|", capsys.readouterr().out)

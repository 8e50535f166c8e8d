"""Every figure can be measured at a small scale."""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from benchmarks.figures import BENCHMARKS

ROOT = Path(__file__).parents[2]

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(300),
    pytest.mark.skipif(sys.platform != "linux", reason="reads /proc"),
]


#: One figure of each kind.
FEW = (
    "^(produce 1000 B, 1 MB batches, lz4|consume 100 B|one-record requests, 1 con|end to end|200 mem|start, no|1000 t)"
)


@pytest.mark.soak
@pytest.mark.parametrize("only", [FEW, pytest.param("", marks=pytest.mark.alone)], ids=["few", "all"])
def test_a_small_run_measures_each_figure_on_its_own_broker(tmp_path: Path, only: str) -> None:
    out = tmp_path / "figures.json"
    command = [sys.executable, "-m", "benchmarks", "--scale", "0.02", "--runs", "1", "--json", str(out), "--only", only]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=280, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    expected = {benchmark.name for benchmark in BENCHMARKS if re.search(only, benchmark.name)}
    assert len(expected) >= 6
    assert set(json.loads(out.read_text())["figures"]) == expected

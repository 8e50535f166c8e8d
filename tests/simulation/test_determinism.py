"""A seed gives the same trace every time and in every process, and a failure names the command that replays it."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from simulation.deliberate_faults import AcknowledgesBeforeSync
from simulation.seeds import replay_command, run_seed
from simulation.world import Build, World

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]
SEEDS = (1, 2)
PRINT_DIGESTS = """
import sys
from simulation.test_determinism import digest
for seed in sys.argv[1:]:
    print(digest(int(seed)))
"""


def digest(seed: int) -> str:
    """The hash of a seed's trace."""
    world = World(seed)
    world.run()
    return world.trace.digest()


def digests_in_process(hash_seed: str) -> list[str]:
    """The digests from a separate process with the given string hash seed."""
    environment = {**os.environ, "PYTHONPATH": str(ROOT / "tests"), "PYTHONHASHSEED": hash_seed}
    command = [sys.executable, "-c", PRINT_DIGESTS, *map(str, SEEDS)]
    return subprocess.run(command, env=environment, check=True, capture_output=True, text=True).stdout.split()


@pytest.fixture(scope="module")
def digests() -> list[str]:
    """The digests of a first run, which the tests compare theirs with."""
    return [digest(seed) for seed in SEEDS]


def test_the_same_seed_gives_the_same_trace(digests: list[str]) -> None:
    assert [digest(seed) for seed in SEEDS] == digests
    assert len(set(digests)) == len(SEEDS)


def test_the_trace_does_not_depend_on_the_hash_seed(digests: list[str]) -> None:
    assert digests_in_process("0") == digests
    assert digests_in_process("4711") == digests


def test_printing_a_trace_does_not_change_it(digests: list[str]) -> None:
    lines: list[str] = []
    world = World(SEEDS[0], show=lines.append)
    world.run()
    assert world.trace.digest() == digests[0]
    assert len(lines) > 1_000


def test_a_failure_includes_a_working_replay_command() -> None:
    failures = run_seed(SEEDS[0], build=Build(core=AcknowledgesBeforeSync)).failures
    assert replay_command(SEEDS[0]) in str(failures[0])
    command = replay_command(SEEDS[0]).replace("python", sys.executable)
    done = subprocess.run(command, shell=True, cwd=ROOT, check=True, capture_output=True, text=True)
    lines = done.stdout.splitlines()
    assert "node 1   starts" in lines[0]
    assert any("calm from here on" in line for line in lines)

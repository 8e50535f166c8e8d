"""The CPU time of the pytest fixture ``walrus``, in all processes together: ``python -m benchmarks.fixture``.

Each test sends a record with confluent-kafka, and reads it back. Its cost is the difference between two whole runs.
"""

import argparse
import os
import resource
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

FURTHER_TESTS = 50
TESTS = """
import os

import pytest
from confluent_kafka import Producer

def test_without_a_broker():
    pass

@pytest.mark.parametrize("number", range(int(os.environ["TESTS"])))
def test_an_order_is_stored(walrus, number):
    producer = Producer({"bootstrap.servers": walrus.bootstrap_servers})
    producer.produce("orders", b"42")
    producer.flush()
    assert [record.value for record in walrus.records("orders")] == [b"42"]
"""


def run_cpu_ms(python: str, folder: Path, tests: int) -> float:
    """Return the CPU time of a pytest run with this many brokers, including the brokers' child process."""
    environment = {**os.environ, "TESTS": str(tests), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    chosen = "test_orders.py" if tests else "test_orders.py::test_without_a_broker"
    command = [python, "-m", "pytest", "-q", "-p", "walrusmq.pytest_plugin", chosen]
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"the tests failed:\n{done.stdout}{done.stderr}")
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime) * 1000


def costs_ms(python: str, folder: Path) -> tuple[float, float]:
    """Return the CPU time of a run's first test, and of each further test."""
    none, one, many = (run_cpu_ms(python, folder, tests) for tests in (0, 1, 1 + FURTHER_TESTS))
    return one - none, (many - one) / FURTHER_TESTS


def main() -> None:
    """Print the medians for each interpreter. The runs alternate, so that a busy machine affects all alike."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pythons", nargs="*", default=[sys.executable], help="each has a WalrusMQ to measure")
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    pythons = [os.path.abspath(each) if os.sep in each else each for each in options.pythons]
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "test_orders.py").write_text(TESTS)
        for python in pythons:
            run_cpu_ms(python, folder, 1)  # writes the bytecode
        rounds = [[costs_ms(python, folder) for python in pythons] for _ in range(options.rounds)]
    for python, costs in zip(pythons, zip(*rounds, strict=True), strict=True):
        first_ms, further_ms = map(statistics.median, zip(*costs, strict=True))
        print(f"{python}: first test {first_ms:.0f} ms, each further test {further_ms:.1f} ms")


if __name__ == "__main__":
    main()

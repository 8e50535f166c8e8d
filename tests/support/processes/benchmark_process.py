"""Runs a benchmark in a process of its own."""

import subprocess
import sys

from support.processes.pages import ROOT

from walrusmq.runtime.system import system


def run_benchmark(name: str, *arguments: str) -> str:
    """Return its output. If the test times out, the benchmark's brokers are killed with it."""
    command = [sys.executable, "-m", f"benchmarks.{name}", *arguments]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True) as process:
        try:
            output, _ = process.communicate()
        finally:
            if process.poll() is None:
                system.kill_tree(process.pid)

    assert process.returncode == 0, output
    return output

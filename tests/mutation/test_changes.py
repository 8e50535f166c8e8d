"""A mutant or a probe that didn't take effect would make each rate wrong."""

import os
import subprocess
import sys

import pytest
from mutation.targets import TESTS

CHILD = "from walrusmq.runtime.timing.clocks import is_ahead; print(is_ahead(0, 0))"
PROGRAM = f"""
import subprocess, sys, changes
from walrusmq.runtime.timing.clocks import is_ahead

source = changes.source_of(is_ahead).replace(" > ", " < ")
if sys.argv[2] == "probe":
    source = changes.with_probes(is_ahead, {{3: 1}})
probes = changes.apply({{is_ahead: source}}, sys.argv[1], 2)

subprocess.run([sys.executable, "-c", {CHILD!r}], check=True)
print(list(probes[:]), is_ahead(0, 0))
"""
WITH_KIT = """
import sys, changes
from walrusmq.broker.node import Node
from walrusmq.testing import Broker
from walrusmq.testing.process import child

probes = changes.apply({Node.start: changes.with_probes(Node.start, {2: 0})}, sys.argv[1])
with Broker():
    print(list(probes[:]))
"""


def run(folder, change, program=PROGRAM):
    environment = os.environ | {"PYTHONPATH": str(TESTS / "mutation")}
    command = [sys.executable, "-c", program, str(folder), change]
    return subprocess.check_output(command, env=environment, text=True).splitlines()


def test_a_mutant_runs_here_and_in_a_child_process(tmp_path):
    assert run(tmp_path, "mutant") == ["True", "[0, 0] True"]


def test_a_probe_records_that_a_child_process_has_reached_its_line(tmp_path):
    assert run(tmp_path, "probe") == ["False", "[0, 1] False"]


@pytest.mark.medium
def test_a_probe_reaches_the_test_kits_child(tmp_path):
    assert run(tmp_path, "probe", WITH_KIT) == ["[1]"]

"""Each clock does what its table says, and a test can replace it at one place."""

import ast
import re
import subprocess
import sys
import time
from datetime import UTC, datetime
from pathlib import Path

import pytest
from support.processes.pages import ROOT
from support.releases.last_release import SOURCE_FOLDERS

from walrusmq.runtime.timing import clocks

REPLACEABLE = {"steady_s", "wall_s", "wall_ms", "thread_cpu_s", "process_cpu_s"}
UNCALLED = re.compile(rf"({'|'.join(REPLACEABLE)})(?![\w(])")
ALWAYS_REAL = Path("walrusmq/runtime/work/loop_thread.py")
"""No test drives the loop of another thread, so that loop keeps the real clock."""

FROZEN = """
import datetime, sys, time
import freezegun, time_machine

if sys.argv[2] == "before":
    from walrusmq.runtime.timing import clocks

date = datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC)
with freezegun.freeze_time(date) if sys.argv[1] == "freezegun" else time_machine.travel(date, tick=False):
    from walrusmq.runtime.timing import clocks

    node = clocks.SystemClock()
    assert clocks.wall_s() * 1000 == clocks.wall_ms() == node.now_ms() == clocks.mocked_wall_ms() == 1577836800000
    assert clocks.wall_datetime() == date

    running = clocks.steady_s, node.monotonic, clocks.real_wall_ms
    before = [clock() for clock in running]
    time.sleep(0.02)
    assert all(clock() > then for clock, then in zip(running, before))

assert abs(clocks.wall_s() - clocks.real_wall_ms() / 1000) < 60
"""


def test_the_wall_clocks_agree_with_pythons():
    before_s = time.time()
    readings_s = clocks.wall_s(), clocks.wall_ms() / 1000, clocks.real_wall_ms() / 1000
    moment = clocks.wall_datetime()

    assert all(before_s - 0.02 <= each <= time.time() + 0.02 for each in readings_s)
    assert datetime.fromtimestamp(before_s, UTC) <= moment <= datetime.now(UTC)


@pytest.mark.medium
@pytest.mark.parametrize("imported", ["before", "meanwhile"])
@pytest.mark.parametrize("library", ["freezegun", "time-machine"])
def test_a_frozen_date_stops_the_wall_clocks_and_no_other(library, imported):
    subprocess.run([sys.executable, "-c", FROZEN, library, imported], check=True)


def kept_clocks(node):
    """The clocks that a module takes at its import, and that a test can therefore no longer replace."""
    if isinstance(node, ast.ImportFrom) and node.module == clocks.__name__:
        yield from REPLACEABLE.intersection(alias.name for alias in node.names)
    elif isinstance(node, ast.Attribute) and node.attr in REPLACEABLE and ast.unparse(node.value) == "clocks":
        yield node.attr
    elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda):
        yield from kept_clocks(node.args)
    else:
        for child in ast.iter_child_nodes(node):
            yield from kept_clocks(child)


def test_no_module_keeps_a_clock_from_its_import():
    found = set()
    for folder in SOURCE_FOLDERS:
        for path in (ROOT / folder).rglob("*.py"):
            text = path.read_text("utf-8")
            if UNCALLED.search(text):
                found.update((path.relative_to(ROOT), name) for name in kept_clocks(ast.parse(text)))

    assert found == {(ALWAYS_REAL, "steady_s")}

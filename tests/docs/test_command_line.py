"""The commands on the page about the command line print what it says."""

import os
import re
import subprocess
import sys
import time
from pathlib import Path

import pytest

from walrusmq.testing import Broker

pytestmark = pytest.mark.slow

PAGE = Path(__file__).parents[2] / "docs/guides/command-line.md"
LIMIT_S = 60


def timeless(text: str) -> str:
    return re.sub(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d", "DATE", text)


def stop_wall_clock(folder: Path) -> dict[str, str]:
    """Variables that stop the commands' wall clock. Otherwise a slow run ages the records, which adds a column."""
    now_ns = time.time_ns()
    source = f"import time\ntime.time_ns = lambda: {now_ns}\ntime.time = lambda: {now_ns / 1e9}\n"
    (folder / "sitecustomize.py").write_text(source)
    return {"PYTHONPATH": str(folder)}


def test_each_command_prints_what_the_page_says(tmp_path: Path) -> None:
    blocks = re.findall(r"```console\n(.*?)```", PAGE.read_text(), re.DOTALL)
    steps = [step.partition("\n") for block in blocks for step in block.split("$ ") if step]
    assert len(steps) > 10
    with Broker() as broker:
        environment = {
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            "WALRUS_BOOTSTRAP": broker.bootstrap_servers,
            **stop_wall_clock(tmp_path),
        }
        for command, _, printed in steps:
            done = subprocess.run(
                ["bash", "-c", command],
                cwd=tmp_path,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
                timeout=LIMIT_S,
                check=False,
            )
            # The page's broker has the usual address, which a suggested command leaves out.
            output = done.stdout.replace(f" -b {broker.bootstrap_servers}`", "`")
            assert (command, timeless(output)) == (command, timeless(printed))

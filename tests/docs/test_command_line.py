"""The commands on the page about the command line print what it says."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from walrusmq.testing import Broker

pytestmark = pytest.mark.slow

PAGE = Path(__file__).parents[2] / "docs" / "command-line.md"
LIMIT_S = 60


def timeless(text: str) -> str:
    return re.sub(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d", "DATE", text)


def test_each_command_prints_what_the_page_says() -> None:
    blocks = re.findall(r"```console\n(.*?)```", PAGE.read_text(), re.DOTALL)
    steps = [step.partition("\n") for block in blocks for step in block.split("$ ") if step]
    assert len(steps) > 10
    with Broker() as broker:
        environment = {
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            "WALRUS_BOOTSTRAP": broker.bootstrap_servers,
        }
        for command, _, printed in steps:
            done = subprocess.run(
                ["bash", "-c", command],
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
                timeout=LIMIT_S,
                check=False,
            )
            assert (command, timeless(done.stdout)) == (command, timeless(printed))

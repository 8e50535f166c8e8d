"""The examples in README.md work as written."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from support.processes.broker_process import BrokerProcess

pytestmark = pytest.mark.slow

README = (Path(__file__).parents[2] / "README.md").read_text()
PROGRAMS = Path(sys.executable).parent
LIMIT_S = 60.0


def test_the_first_example_is_a_test_that_passes(tmp_path: Path) -> None:
    snippet, _ = re.findall(r"```python\n(.*?)```", README, re.DOTALL)
    (tmp_path / "test_greetings.py").write_text(snippet)
    arguments = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "-p", "no:hypothesispytest"]
    done = subprocess.run(arguments, cwd=tmp_path, capture_output=True, text=True, timeout=LIMIT_S, check=False)
    assert "1 passed" in done.stdout, done.stdout + done.stderr


def test_the_commands_print_what_was_sent(broker: BrokerProcess) -> None:
    (commands,) = re.findall(r"```sh\n(\./run produce .*?)```", README, re.DOTALL)
    commands = commands.replace("./run", "walrusmq")  # tests/packaging/test_installs.py runs the script itself
    environment = os.environ | {"PATH": f"{PROGRAMS}:{os.environ['PATH']}", "WALRUS_BOOTSTRAP": broker.bootstrap}
    done = subprocess.run(
        ["sh", "-e", "-c", commands], env=environment, capture_output=True, text=True, timeout=LIMIT_S, check=False
    )
    assert done.stdout.endswith("\nhello, walrus\n"), done.stdout + done.stderr

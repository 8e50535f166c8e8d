"""The program that embeds a broker runs unchanged."""

import subprocess
import sys
from pathlib import Path

import pytest
from support.processes.pages import snippets

LIMIT_S = 20.0


@pytest.mark.medium
def test_the_program_on_the_page_starts_a_node_talks_to_it_and_ends(tmp_path: Path) -> None:
    (program,) = snippets("docs/guides/integrations.md#embed-a-broker", "python")
    done = subprocess.run(
        [sys.executable, "-"], input=program, cwd=tmp_path, capture_output=True, text=True, timeout=LIMIT_S, check=False
    )
    assert (done.returncode, done.stdout, done.stderr) == (0, "hello, walrus\n", "")
    assert list(tmp_path.iterdir()) == []

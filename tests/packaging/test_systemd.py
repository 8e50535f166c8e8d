"""The unit in deploy/systemd."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from walrusmq.cli import REMOVED

UNIT = Path(__file__).parents[2] / "deploy" / "systemd" / "walrusmq.service"


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="needs systemd-analyze")
def test_systemd_has_no_complaints(tmp_path: Path) -> None:
    copy = tmp_path / UNIT.name
    copy.write_text(UNIT.read_text().replace("/opt/walrusmq/bin/walrusmq", f'"{sys.executable}" -m walrusmq'))
    manual = (UNIT.parents[2] / "docs/reference/deployment.md").read_text()
    copy.write_text(copy.read_text() + manual.split("```systemd\n")[1].partition("```")[0])
    done = subprocess.run(["systemd-analyze", "verify", copy], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert UNIT.name not in done.stderr  # an unknown key is only a warning


def test_a_removed_node_is_not_restarted() -> None:
    assert f"RestartPreventExitStatus={REMOVED}\n" in UNIT.read_text()

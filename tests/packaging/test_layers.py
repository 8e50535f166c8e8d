"""import-linter really enforces the layers, through the symbolic links in ``walrusmq/``."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
FOLDERS = ("walrusmq", "broker", "consensus", "segments", "metrics", "protocol")
MAY_IMPORT = {
    "cli": {"broker", "client", "protocol"},
    "client": {"protocol"},
    "broker": {"consensus", "segments", "metrics", "client", "protocol"},
    "consensus": {"protocol"},
    "segments": {"protocol"},
    "metrics": set(),
    "protocol": set(),
}
"""What the table in CONTRIBUTING.md says."""
MODULES = {
    "cli": "config",
    "client": "errors",
    "broker": "data_folder",
    "consensus": "errors",
    "segments": "facts",
    "metrics": "catalogue",
    "protocol": "error_codes",
}
"""One module from each folder."""
PLACES = {"cli": "walrusmq/cli", "client": "walrusmq/client"}


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    """A copy of the sources and the contracts that a test can modify."""
    for name in FOLDERS:
        shutil.copytree(ROOT / name, tmp_path / name, symlinks=True, ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    return tmp_path


def lint(tree: Path) -> subprocess.CompletedProcess[str]:
    program = "import sys; sys.path.insert(0, '.'); from importlinter.cli import lint_imports_command as c; c()"
    command = [sys.executable, "-c", program, "--no-cache"]
    return subprocess.run(command, cwd=tree, capture_output=True, text=True, timeout=100, check=False)


def test_the_code_satisfies_the_contracts(tree: Path) -> None:
    done = lint(tree)
    assert done.returncode == 0, done.stdout + done.stderr


def test_each_upward_or_sideways_import_is_caught(tree: Path) -> None:
    arrows = [(folder, other) for folder in MODULES for other in MODULES if other not in {folder, *MAY_IMPORT[folder]}]
    for folder, other in arrows:
        with (tree / PLACES.get(folder, folder) / f"{MODULES[folder]}.py").open("a") as source:
            source.write(f"\nimport walrusmq.{other}.{MODULES[other]}\n")
    done = lint(tree)
    assert done.returncode == 1
    for folder, other in arrows:
        arrow = f"walrusmq.{folder}.{MODULES[folder]} -> walrusmq.{other}.{MODULES[other]} "
        assert arrow in done.stdout, done.stdout


def test_a_folder_without_a_place_in_the_layers_is_caught(tree: Path) -> None:
    (tree / "walrusmq" / "extra").mkdir()
    (tree / "walrusmq" / "extra" / "__init__.py").write_text("")
    done = lint(tree)
    assert done.returncode == 1
    assert "extra" in done.stdout

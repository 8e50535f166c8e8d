"""The source tree keeps its shape: layers, no import circles, and a guide in each package."""

import ast
import re
import shutil
import subprocess
import sys
from graphlib import TopologicalSorter
from pathlib import Path

import grimp
import pytest

from walrusmq.broker.handlers import HANDLER_MODULES
from walrusmq.protocol.messages.__init__ import API_BY_KEY

ROOT = Path(__file__).parents[2]
FOLDERS = ("walrusmq", "broker", "consensus", "segments", "metrics", "protocol")
MAY_IMPORT = {
    "cli": {"broker", "client", "protocol", "runtime"},
    "client": {"protocol", "runtime"},
    "broker": {"consensus", "segments", "metrics", "protocol", "runtime"},
    "consensus": {"protocol", "runtime"},
    "segments": {"protocol", "runtime"},
    "metrics": {"runtime"},
    "protocol": set(),
    "runtime": set(),
}
"""What the table in CONTRIBUTING.md says."""
MODULES = {
    "cli": "bench",
    "client": "errors",
    "broker": "data_folder",
    "consensus": "errors",
    "segments": "lease",
    "metrics": "catalogue",
    "protocol": "error_codes",
    "runtime": "text.plurals",
}
"""One module from each folder."""
PLACES = {"cli": "walrusmq/cli", "client": "walrusmq/client", "runtime": "walrusmq/runtime"}
PACKAGES = sorted(
    path.parent
    for folder in ("broker", "segments", "walrusmq/runtime")
    for path in (ROOT / folder).rglob("__init__.py")
)


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    """A copy of the sources and the contracts that a test can modify."""
    for name in FOLDERS:
        shutil.copytree(ROOT / name, tmp_path / name, symlinks=True, ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copy(ROOT / ".importlinter", tmp_path)
    return tmp_path


def lint(tree: Path) -> subprocess.CompletedProcess[str]:
    program = "import sys; sys.path.insert(0, '.'); from importlinter.cli import lint_imports_command as c; c()"
    command = [sys.executable, "-c", program, "--no-cache"]
    return subprocess.run(command, cwd=tree, capture_output=True, text=True, timeout=100, check=False)


def test_the_code_satisfies_the_contracts(tree: Path) -> None:
    done = lint(tree)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.slow
def test_each_upward_or_sideways_import_is_caught(tree: Path) -> None:
    arrows = [(folder, other) for folder in MODULES for other in MODULES if other not in {folder, *MAY_IMPORT[folder]}]
    for folder, other in arrows:
        source = tree / PLACES.get(folder, folder) / f"{MODULES[folder].replace('.', '/')}.py"
        source.write_text(f"{source.read_text()}\nimport walrusmq.{other}.{MODULES[other]}\n")
    done = lint(tree)
    assert done.returncode == 1
    for folder, other in arrows:
        arrow = f"walrusmq.{folder}.{MODULES[folder]} -> walrusmq.{other}.{MODULES[other]} "
        assert arrow in done.stdout, done.stdout


@pytest.mark.slow
def test_a_folder_without_a_place_in_the_layers_is_caught(tree: Path) -> None:
    (tree / "walrusmq" / "extra").mkdir()
    (tree / "walrusmq" / "extra" / "__init__.py").write_text("")
    done = lint(tree)
    assert done.returncode == 1
    assert "extra" in done.stdout


def test_no_modules_import_each_other_in_a_circle() -> None:
    """Imports inside functions count, and so do those that only annotations need."""
    graph = grimp.build_graph("walrusmq", cache_dir=None)
    inside = graph.find_descendants("walrusmq")
    assert "walrusmq.broker.node" in inside
    TopologicalSorter({module: graph.find_modules_directly_imported_by(module) for module in inside}).prepare()


def test_each_request_type_has_a_file_under_its_own_name() -> None:
    for key, module in HANDLER_MODULES.items():
        assert module.rpartition(".")[2].replace("_", "") == API_BY_KEY[key].name.lower()


@pytest.mark.parametrize("package", PACKAGES, ids=lambda package: str(package.relative_to(ROOT)))
def test_a_package_explains_all_its_files(package: Path) -> None:
    guide = ast.get_docstring(ast.parse((package / "__init__.py").read_text())) or ""
    files = {path.stem for path in package.iterdir() if path.suffix == ".py" or (path / "__init__.py").exists()}
    if package.name == "handlers":
        files -= {module.rpartition(".")[2] for module in HANDLER_MODULES.values()}
    assert set(re.findall(r"``([a-z][a-z0-9_]*)``", guide)) == files - {"__init__"}

"""Each install method gives a working command in a fresh environment, even if user modules share our names."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import venv
from contextlib import closing
from pathlib import Path
from zipfile import ZipFile

import pytest
from support.broker_process import BrokerProcess
from support.pages import Terminal, snippets

ROOT = Path(__file__).parents[2]
PARTS = ("walrusmq", "broker", "consensus", "segments", "metrics", "protocol", "pyproject.toml", "README.md", "LICENSE")
FOLDER_NAMES = ("broker", "consensus", "segments", "metrics", "protocol")
LEFTOVERS = shutil.ignore_patterns("__pycache__", "*.egg-info")
INSTALL_TIMEOUT_S = 240
#: How `python3` behaves in a full installation, and on Debian without python3-venv.
WHOLE_PYTHON = 'exec {python} "$@"'
WITHOUT_VENV = """case "$1 $2" in "-m venv") {python} -m venv --without-pip "$3"; exit 1;; esac
exec {python} "$@\""""

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


def run(*command: str | Path, cwd: Path) -> None:
    done = subprocess.run(
        list(map(str, command)), cwd=cwd, capture_output=True, text=True, timeout=INSTALL_TIMEOUT_S, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.fixture(scope="session")
def source(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A copy of the release sources, without leftovers from earlier builds."""
    source = tmp_path_factory.mktemp("source")
    for name in PARTS:
        if (ROOT / name).is_dir():
            shutil.copytree(ROOT / name, source / name, symlinks=True, ignore=LEFTOVERS)
        else:
            shutil.copy(ROOT / name, source / name)
    return source


@pytest.fixture(scope="session")
def wheel(source: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Built from the sdist, like a release."""
    out = tmp_path_factory.mktemp("release")
    run(sys.executable, "-m", "build", "--outdir", out, source, cwd=out)
    return next(out.glob("*.whl"))


def install(where: Path, *what: str | Path) -> Path:
    """Install into a new, empty environment; returns its bin folder."""
    venv.create(where, with_pip=False)
    python = where / "bin" / "python"
    run(sys.executable, "-m", "pip", "--python", python, "install", "--quiet", *what, cwd=where)
    return python.parent


def check_works(binaries: Path, workplace: Path) -> None:
    """Serve from a folder that has user modules with the same names as our top-level folders."""
    workplace.mkdir()
    for name in FOLDER_NAMES:
        (workplace / f"{name}.py").write_text("IS_THE_USERS_OWN = True\n")
    names = ", ".join(FOLDER_NAMES)
    program = f"import {names}, walrusmq.broker.node\nassert all(m.IS_THE_USERS_OWN for m in ({names}))"
    run(binaries / "python", "-c", program, cwd=workplace)
    broker = BrokerProcess(workplace, command=[str(binaries / "walrusmq")]).start()
    try:
        assert broker.page("/readyz") == "ready\n"
        assert broker.metric("walrus_build_info") == 1
        assert "<title>WalrusMQ</title>" in broker.page("/")
    finally:
        assert broker.stop() == 0


@pytest.mark.soak
def test_an_editable_install_works(source: Path, tmp_path: Path) -> None:
    """The environment that runs these tests usually is one, so this is left to the soak."""
    check_works(install(tmp_path / "venv", "--editable", source), tmp_path / "work")


@pytest.fixture
def readme_steps(source: Path) -> list[str]:
    """What the README's line does: make an environment, install, serve."""
    (line,) = re.findall(r"^Install .*?```sh\n(.*?)\n```", (source / "README.md").read_text(), re.M | re.S)
    steps: list[str] = line.split(" && ")
    assert steps[2:] == ["~/.walrusmq/bin/walrusmq serve"]
    return steps


def run_at_home(home: Path, python3: str, script: str, clone: Path) -> None:
    """Run a shell script with a fresh home folder and a stand-in for ``python3``."""
    programs = home / "programs"
    programs.mkdir(parents=True)
    (programs / "python3").write_text("#!/bin/sh\n" + python3.format(python=sys.executable))
    (programs / "python3").chmod(0o755)
    run("env", f"HOME={home}", f"PATH={programs}:{os.environ['PATH']}", "sh", "-c", script, cwd=clone)


def test_the_readme_creates_an_environment_with_pip_on_a_full_python(readme_steps: list[str], tmp_path: Path) -> None:
    run_at_home(tmp_path / "home", WHOLE_PYTHON, readme_steps[0], tmp_path)
    run(tmp_path / "home" / ".walrusmq" / "bin" / "python", "-m", "pip", "--version", cwd=tmp_path)


def test_the_readme_installs_even_without_venv(source: Path, readme_steps: list[str], tmp_path: Path) -> None:
    clone = tmp_path / "clone"
    shutil.copytree(source, clone, symlinks=True)
    run_at_home(tmp_path / "home", WITHOUT_VENV, " && ".join(readme_steps[:2]), clone)
    check_works(tmp_path / "home" / ".walrusmq" / "bin", tmp_path / "work")


def test_the_readme_serves_with_uvx(source: Path, tmp_path: Path) -> None:
    (command,) = (snippet for snippet in snippets("README.md") if snippet.startswith("uvx"))
    with closing(Terminal(shutil.copytree(source, tmp_path / "clone", symlinks=True))) as terminal:
        terminal.environment |= {"UV_PYTHON": sys.executable, "UV_CACHE_DIR": str(tmp_path / "cache")}
        terminal.serve(command)
        assert terminal.run("walrusmq produce greetings hello") == "sent 1 record to greetings\n"


def test_the_wheel_has_all_package_files_and_nothing_else(source: Path, wheel: Path) -> None:
    modules = {
        os.path.relpath(os.path.join(folder, name), source)
        for folder, _, names in os.walk(source / "walrusmq", followlinks=True)
        for name in names
    }
    assert {name for name in ZipFile(wheel).namelist() if ".dist-info/" not in name} == modules

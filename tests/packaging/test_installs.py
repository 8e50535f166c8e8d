"""Each install method gives a working command in a fresh environment, even if user modules share our names."""

import os
import re
import shutil
import subprocess
import sys
from contextlib import closing
from importlib.metadata import version
from pathlib import Path
from zipfile import ZipFile

import pytest
from support.external.pythons import find_python
from support.processes.broker_process import BrokerProcess
from support.processes.pages import Terminal, snippets
from support.seeds import soak_only

from walrusmq import __version__

ROOT = Path(__file__).parents[2]
FOLDER_NAMES = ("broker", "consensus", "segments", "metrics", "protocol")
BUILD_FILES = ("pyproject.toml", "setup.py", "MANIFEST.in", "README.md", "LICENSE")
PARTS = ("walrusmq", *FOLDER_NAMES, *BUILD_FILES, "run", "run-tests", "scripts", "tests/constraints.txt")
LEFTOVERS = shutil.ignore_patterns("__pycache__", "*.egg-info")
INSTALL_TIMEOUT_S = 240
#: How `python3` behaves on Debian without python3-venv.
WITHOUT_VENV = """case "$1 $2" in "-m venv") {python} -m venv --without-pip "$3"
  echo "import sys; sys.modules['ensurepip'] = None" > "$(echo "$3"/lib/python*/site-packages)/hide.pth"; exit 1;; esac
exec {python} "$@\""""
TOO_OLD = 'case "$1" in --version) echo Python 3.9.2;; *) exit 1;; esac'

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


def run(*command: str | Path, cwd: Path, exit_code: int = 0) -> str:
    """Run a command, and return its output, or its errors if it is meant to fail."""
    done = subprocess.run(
        list(map(str, command)), cwd=cwd, capture_output=True, text=True, timeout=INSTALL_TIMEOUT_S, check=False
    )
    assert done.returncode == exit_code, done.stdout + done.stderr
    return done.stderr if exit_code else done.stdout


@pytest.fixture(scope="session")
def source(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A copy of the release sources, without leftovers from earlier builds and installs."""
    source = tmp_path_factory.mktemp("source")
    (source / "tests").mkdir()
    for name in PARTS:
        if (ROOT / name).is_dir():
            shutil.copytree(ROOT / name, source / name, symlinks=True, ignore=LEFTOVERS)
        else:
            shutil.copy(ROOT / name, source / name)
    for name in FOLDER_NAMES:
        (source / "walrusmq" / name).unlink(missing_ok=True)
    return source


@pytest.fixture(scope="session")
def wheel(source: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Built from the sdist, like a release."""
    out = tmp_path_factory.mktemp("release")
    run(sys.executable, "-m", "build", "--outdir", out, source, cwd=out)
    return next(out.glob("*.whl"))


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


def path_with(python3: str, folder: Path) -> str:
    """A folder for PATH, with a stand-in for ``python3``."""
    folder.mkdir()
    (folder / "python3").write_text("#!/bin/sh\n" + python3.format(python=sys.executable))
    (folder / "python3").chmod(0o755)
    return str(folder)


@pytest.fixture(scope="module")
def clone(source: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A clone in which ``./run`` has made a plain install, from another folder, on a machine without ensurepip."""
    home = tmp_path_factory.mktemp("home")
    clone = shutil.copytree(source, home / "my clone", symlinks=True)
    path = f"{path_with(WITHOUT_VENV, home / 'programs')}:{os.environ['PATH']}"
    assert run("env", f"PATH={path}", "my clone/run", "--version", cwd=home) == f"walrusmq {__version__}\n"
    return clone


def test_the_readme_starts_a_broker_and_installs_only_once(clone: Path, tmp_path: Path) -> None:
    serve, send_and_read, test, *_ = snippets("README.md")
    send, read = send_and_read.splitlines()
    assert test == "./run-tests\n"
    with closing(Terminal(clone)) as terminal:
        terminal.serve(serve)
        assert terminal.run(f"{send} 2>&1").endswith("1 record to greetings\n")
        assert terminal.run(f"{read} 2>&1") == "hello, walrus\n"
    check_works(clone / ".venv" / "bin", tmp_path / "work")


@pytest.mark.parametrize("hook", ["build_wheel", "build_editable"])
def test_an_install_has_no_warning_for_pip_to_print(source: Path, tmp_path: Path, hook: str) -> None:
    clone = shutil.copytree(source, tmp_path / "clone", symlinks=True)
    program = f"import sys, setuptools.build_meta as backend; sys.stderr = sys.stdout; backend.{hook}('..')"

    said = run(sys.executable, "-c", program, cwd=clone)

    assert list(tmp_path.glob("*.whl"))
    assert re.findall(r"(?:Warning|InformationOnly): .*", said) == []


def test_the_test_script_installs_its_extra_once_and_passes_arguments_on(source: Path, tmp_path: Path) -> None:
    clone = shutil.copytree(source, tmp_path / "clone", symlinks=True)
    (clone / ".venv").mkdir()
    record_call = f'echo "$PWD $PIP_CONSTRAINT $PIP_BUILD_CONSTRAINT $*" >> {tmp_path}/calls'
    programs = Path(path_with(record_call, clone / ".venv" / "bin"))
    for name in ("python", "walrusmq"):
        (programs / name).symlink_to("python3")

    def pip_and_pytest(*more: str) -> list[str]:
        run(clone / "run-tests", "-k", "a or b", *more, cwd=tmp_path)
        calls = (tmp_path / "calls").read_text()
        (tmp_path / "calls").unlink()
        assert ("tests/constraints.txt tests/constraints.txt" in calls) == (".[test]" in calls)
        return re.findall(rf"^{re.escape(str(clone))} .*(\.\[test]|pytest -m .*)$", calls, re.MULTILINE)

    short = "pytest -m not medium and not slow and not soak and not containers -k a or b"
    assert pip_and_pytest() == [".[test]", short]
    assert pip_and_pytest() == [short]
    assert pip_and_pytest("--all", "-x") == ["pytest -m not soak and not containers -k a or b -x"]
    assert pip_and_pytest("--unit") == [f"{short} @tests/unit.txt"]
    for name in ("pyproject.toml", "tests/constraints.txt"):
        with (clone / name).open("a") as file:
            file.write("# changed\n")
        assert pip_and_pytest() == [".[test]", short]


def test_the_first_run_after_the_tests_installs_nothing(source: Path, tmp_path: Path) -> None:
    clone = shutil.copytree(source, tmp_path / "clone", symlinks=True)
    (clone / ".venv").mkdir()
    programs = Path(path_with(f'echo "$*" >> {tmp_path}/calls', clone / ".venv" / "bin"))
    for name in ("python", "walrusmq"):
        (programs / name).symlink_to("python3")

    run(clone / "run-tests", cwd=tmp_path)
    (tmp_path / "calls").unlink()
    run(clone / "run", "--version", cwd=tmp_path)

    assert (tmp_path / "calls").read_text() == "--version\n"


@pytest.mark.parametrize("script", ["run", "run-tests"])
def test_the_scripts_say_when_python_is_too_old(source: Path, tmp_path: Path, script: str) -> None:
    path = path_with(TOO_OLD, tmp_path / "programs")
    for name in ("cat", "dirname"):
        Path(path, name).symlink_to(shutil.which(name))
    said = run("env", f"PATH={path}", source / script, cwd=tmp_path, exit_code=1)
    assert said.startswith("WalrusMQ needs Python 3.14 or later. This machine has Python 3.9.2.\nGet one with `uv")


@pytest.mark.parametrize(("minors", "chosen"), [((15, 14), "python3.14"), ((15,), "python3"), ((13, 14), "python3.14")])
def test_the_scripts_prefer_a_python_that_has_wheels(source, tmp_path, minors, chosen) -> None:
    for name, minor in zip(("python3", "python3.14"), minors, strict=False):
        pretend = f"import sys; sys.version_info = 3, {minor}, 0"
        (tmp_path / name).write_text(f'#!/bin/sh\nexec "{sys.executable}" -c "{pretend}; $2"\n')
        (tmp_path / name).chmod(0o755)
    script = f'PATH="{tmp_path}"; . ./scripts/environment.sh; find_python; echo $python'
    assert run("sh", "-c", script, cwd=source).strip() == chosen


@pytest.mark.soak
def test_without_a_wheel_or_a_compiler_the_script_names_the_cause_and_the_remedy(source, tmp_path) -> None:
    newer = find_python("3.15")
    clone = shutil.copytree(source, tmp_path / "clone", symlinks=True)
    run(newer, "-m", "venv", clone / ".venv", cwd=tmp_path)

    without_lz4 = ["PIP_NO_BINARY=lz4", "PIP_NO_CACHE_DIR=1", "CC=no-such-compiler"]
    said = run("env", *without_lz4, clone / "run", "--version", cwd=tmp_path, exit_code=1)
    cause, *remedies = said.splitlines()[-3:]
    assert "lz4 has no wheel for Python 3.15" in cause
    assert "uv python install 3.14" in remedies[0]
    assert "apt install gcc" in remedies[1]


def test_a_copy_that_was_never_installed_runs(source: Path, tmp_path: Path) -> None:
    program = (
        "import pkgutil, walrusmq.broker.node as node, walrusmq\n"
        "print(node.__file__, *(module.name for module in pkgutil.iter_modules(walrusmq.__path__)), sep='\\n')"
    )
    file, *names = run("env", f"PYTHONPATH={source}", sys.executable, "-Bc", program, cwd=tmp_path).splitlines()
    assert file == str(source / "broker" / "node.py")
    assert set(FOLDER_NAMES) <= set(names)
    assert "setup" not in names


def test_an_editable_install_links_the_folders_for_type_checkers(clone: Path) -> None:
    for name in FOLDER_NAMES:
        assert (clone / "walrusmq" / name).samefile(clone / name)


def test_an_editable_install_is_on_the_search_path_with_no_other_name(clone: Path, tmp_path: Path) -> None:
    """Type checkers look only there. It also keeps a clone named walrusmq from hiding the package."""
    (tmp_path / "walrusmq").mkdir()
    program = (
        "from walrusmq import Producer; from importlib.machinery import PathFinder\n"
        "print(PathFinder.find_spec('metrics'), PathFinder.find_spec('walrusmq').origin, sep='\\n')"
    )

    other, found = run(clone / ".venv" / "bin" / "python", "-c", program, cwd=tmp_path).splitlines()

    assert other == "None"
    assert Path(found).samefile(clone / "walrusmq" / "__init__.py")


@pytest.mark.soak
@pytest.mark.parametrize("form", ["clone", *soak_only("zip", "git+file")])
def test_a_copy_as_windows_makes_it_installs(source: Path, tmp_path: Path, form: str) -> None:
    """It has no symbolic links, and the clone's lines end in CR LF."""
    origin = shutil.copytree(source, tmp_path / "origin", ignore=shutil.ignore_patterns("*.egg-info", "build"))
    git = ("git", "-c", "user.name=test", "-c", "user.email=test@localhost", "-c", "commit.gpgsign=false")
    for arguments in (("init",), ("add", "."), ("commit", "-m", "all"), ("archive", "-o", "../all.zip", "HEAD")):
        run(*git, *arguments, cwd=origin)
    run(*git, "clone", "-c", "core.symlinks=false", "-c", "core.autocrlf=true", origin, "clone", cwd=tmp_path)
    wanted = {"clone": "./clone", "zip": "./all.zip", "git+file": f"git+{origin.as_uri()}"}[form]
    binaries = tmp_path / "venv" / "bin"
    run(sys.executable, "-m", "venv", "--without-pip", "venv", cwd=tmp_path)
    run(sys.executable, "-m", "pip", "--python", binaries / "python", "install", "--no-compile", wanted, cwd=tmp_path)
    check_works(binaries, tmp_path / "work")


def test_a_plain_install_works_with_plain_clients(clone: Path, tmp_path: Path) -> None:
    """The extras of the environment that runs these tests would hide what is missing."""
    python = clone / ".venv" / "bin" / "python"
    clients = [f"{name}=={version(name)}" for name in ("pytest", "aiokafka", "kafka-python", "confluent-kafka")]
    run(python, "-m", "pip", "install", "--quiet", "--no-compile", *clients, cwd=tmp_path)
    shutil.copy(Path(__file__).with_name("plain_install.py"), tmp_path / "test_plain.py")
    assert " passed" in run(python, "-m", "pytest", "-q", cwd=tmp_path)


@pytest.mark.soak
def test_the_install_page_serves_with_uvx(source: Path, tmp_path: Path) -> None:
    (command,) = (snippet for snippet in snippets("docs/guides/install.md") if snippet.startswith("uvx"))
    with closing(Terminal(shutil.copytree(source, tmp_path / "clone", symlinks=True))) as terminal:
        terminal.environment |= {"UV_PYTHON": sys.executable, "UV_CACHE_DIR": str(tmp_path / "cache")}
        terminal.serve(command)
        assert terminal.run("walrusmq produce greetings hello") == "sent 1 record to greetings\n"


def test_the_wheel_has_all_package_files_and_nothing_else(source: Path, wheel: Path) -> None:
    modules = {
        "walrusmq/" + os.path.relpath(os.path.join(folder, name), source).removeprefix("walrusmq/")
        for top in ("walrusmq", *FOLDER_NAMES)
        for folder, _, names in os.walk(source / top)
        for name in names
    }
    assert {name for name in ZipFile(wheel).namelist() if ".dist-info/" not in name} == modules

"""The advice for a missing extra works, although WalrusMQ isn't on PyPI."""

import os
import re
import shlex
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from walrusmq._checkout import FOLDERS
from walrusmq._extras import LIBRARIES, the_extra

ROOT = Path(__file__).parents[2]


def test_the_advice_for_each_extra_installs_its_libraries():
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]
    advised = {name: shlex.split(the_extra(name).partition("pip install ")[2]) for name in LIBRARIES}
    assert advised == {name: each for name, each in extras.items() if name not in ("dev", "docs", "test")}


@pytest.mark.parametrize(
    ("mark", "command"),
    [("pipx_metadata.json", "pipx inject {.name}"), ("uv-receipt.toml", 'uv pip install --python "{}"')],
)
def test_the_advice_reaches_the_environment_of_a_tool(tmp_path, monkeypatch, mark, command):
    (tmp_path / mark).touch()
    monkeypatch.setattr("sys.prefix", str(tmp_path))

    assert f': {command.format(tmp_path)} "cramjam' in the_extra("codecs")


@pytest.mark.slow
def test_the_oldest_versions_of_the_libraries_that_users_pin_work(tmp_path):
    shared = ("protobuf>=", "googleapis-common-protos>=", "opentelemetry-api>=")
    oldest = [each.replace(">=", "==") for names in LIBRARIES.values() for each in names if each.startswith(shared)]
    assert len(oldest) == len(shared)
    install = [sys.executable, "-m", "uv", "-q", "pip", "install", "--python", sys.executable, "--target", tmp_path]
    subprocess.run([*install, *oldest, "opentelemetry-sdk"], check=True, cwd=tmp_path)

    tests = ["tests/schemas/test_protobuf.py", "tests/client/test_opentelemetry.py"]
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-n0", "-p", "no:cacheprovider", "-m", "not slow and not soak", *tests],
        cwd=ROOT,
        env={**os.environ, "PYTHONPATH": str(tmp_path)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout


def test_no_module_has_advice_of_its_own():
    modules = {path.resolve() for folder in ("walrusmq", *FOLDERS) for path in (ROOT / folder).rglob("*.py")}
    advising = {path.name for path in modules if re.search(r"pip install [^\s`]", path.read_text("utf-8"))}
    assert advising == {"_extras.py"}

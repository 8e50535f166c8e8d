"""The advice for a missing extra works, although WalrusMQ isn't on PyPI."""

import re
import shlex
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


def test_no_module_has_advice_of_its_own():
    modules = {path.resolve() for folder in ("walrusmq", *FOLDERS) for path in (ROOT / folder).rglob("*.py")}
    advising = {path.name for path in modules if re.search(r"pip install [^\s`]", path.read_text("utf-8"))}
    assert advising == {"_extras.py"}

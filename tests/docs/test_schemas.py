"""The guide to schemas works as it is written."""

import shlex
import subprocess
import sys

import pytest
from support.processes.pages import LIMIT_S, snippets

from walrusmq.cli import main

PAGE = "docs/guides/schemas.md"
FIRST, CHANGED, WITH_DEFAULT = snippets(PAGE, "json")


@pytest.mark.slow
def test_the_test_on_the_page_passes(tmp_path):
    (tmp_path / "orders.avsc").write_text(FIRST)
    (tmp_path / "orders-2.avsc").write_text(WITH_DEFAULT)
    (tmp_path / "test_orders.py").write_text("\n".join(snippets(PAGE, "python")))
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=LIMIT_S, check=False)
    assert "4 passed" in done.stdout, done.stdout + done.stderr


def test_the_change_on_the_page_is_refused_until_it_has_a_default(walrus, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("WALRUS_BOOTSTRAP", walrus.bootstrap_servers)
    monkeypatch.setenv("SCHEMA_REGISTRY_URL", walrus.schema_registry_url)
    for text, session, code in zip((FIRST, CHANGED), snippets(PAGE, "console"), (0, 1), strict=True):
        (tmp_path / "orders.avsc").write_text(text)
        for step in session.split("$ walrusmq ")[1:]:
            command, _, shown = step.partition("\n")
            assert main(shlex.split(command)) == code
            printed = capsys.readouterr().out
            assert printed.startswith(shown.removesuffix("...\n"))
    assert all(word in printed for word in ("quantity", "READER_FIELD_MISSING_DEFAULT_VALUE", "default"))
    assert main(["schemas", "register", "orders.avsc"]) == 1
    (tmp_path / "orders.avsc").write_text(WITH_DEFAULT)
    assert main(["schemas", "check", "orders.avsc"]) == 0

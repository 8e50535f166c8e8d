"""The commands in findings are safe to paste."""

from __future__ import annotations

import subprocess

import pytest

from walrusmq.findings.wording import command


@pytest.mark.posix("it runs bash")
@pytest.mark.parametrize("name", ["plain", "a b", "it's", "$(echo x)", "`echo x`", "-x", "a\n\x1b[2J\\", "\u202eé", ""])
def test_a_shell_passes_any_name_on_unchanged(name):
    line = command("groups skip", name)[1:-1]
    assert line.isprintable()
    assert "`" not in line

    printed = subprocess.run(["bash", "-c", f"printf '%s\\0' {line}"], capture_output=True, check=True).stdout
    assert printed.decode().split("\0")[-3:-1] == ["--" if name == "-x" else "skip", name]

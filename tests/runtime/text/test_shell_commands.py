"""The commands that we print are safe to paste into real shells."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from walrusmq.runtime.system import system
from walrusmq.runtime.text.shell_commands import MAX_WORD_BYTES, UnsafeWord, aim, command, quote

TRICKS = [
    "plain", "night  shift", "it's", "$(touch x)", "`touch x`", "bob's;touch x;#\u200b", "=ls", "~", "*", "{a,b}", "!!",
    "-x", "--", "-b", "--help", "|", "a -- b", "a | walrusmq nodes", "`walrusmq nodes`", "a\n\x1b[2J\\",
    "%s\t\\n", "\t7", "\u202eé", "\udc81\udcff", '"', "\\", " ", "",
]  # fmt: skip
PIECES = st.sampled_from(TRICKS) | st.characters(exclude_characters="\0", exclude_categories=["Cs"])
NAMES = st.lists(PIECES, max_size=5).map("".join).filter(lambda name: not name.endswith("\n"))
SHELLS = {
    "bash": ["bash", "--norc"],
    "dash": ["dash"],
    "zsh": ["zsh", "-f"],
    "bash at a prompt": ["bash", "--norc", "--noediting", "-i"],
}
REPORT = 'walrusmq() { printf \'%s\\0\' "$#" "$@"; }\n'


@pytest.mark.posix("it runs shells")
@pytest.mark.parametrize("shell", SHELLS)
@settings(max_examples=10, deadline=None)
@given(names=st.lists(NAMES, min_size=20, max_size=20))
@example(names=TRICKS)
def test_a_shell_passes_on_exactly_the_name_and_the_address_and_runs_nothing_else(
    shell: str, names: list[str], tmp_path_factory: pytest.TempPathFactory
) -> None:
    if not shutil.which(SHELLS[shell][0]):
        pytest.skip(f"{shell} isn't installed")

    script = REPORT
    expected = []
    for name in names:
        reach = ["-b", "[::1]:9092", "--user", name]
        _, line, _ = aim(f"run {command('groups skip', name, '--topic', name)} now", reach).split("`")
        assert line.isprintable()
        script += line + "\n"

        options = ["--topic", name, *reach]
        words = ["groups", "skip", *([*options, "--", name] if name.startswith("-") else [name, *options])]
        expected += [str(len(words)), *words]

    folder = tmp_path_factory.mktemp("shell")
    variables = {"PATH": os.environ["PATH"], "LC_ALL": "C.UTF-8", "HISTFILE": os.devnull}
    done = subprocess.run(
        SHELLS[shell], input=script.encode(), capture_output=True, cwd=folder, env=variables, start_new_session=True
    )

    assert done.stdout.split(b"\0")[:-1] == [word.encode(errors="surrogateescape") for word in expected], done.stderr
    assert not any(folder.iterdir())


@pytest.mark.parametrize(
    "name", ["a\0b", "a\n", "\ud800", "x" * (MAX_WORD_BYTES + 1)], ids=["zero", "LF", "half", "long"]
)
def test_a_name_that_no_shell_can_take_gives_no_command(name: str) -> None:
    assert command("groups delete", name) == "walrusmq groups delete (the name can't be written safely for a shell)"


@pytest.mark.parametrize(
    ("text", "aimed"),
    [
        ("`walrusmq nodes` or `walrusmq doctor`", "`walrusmq nodes -b h:1` or `walrusmq doctor -b h:1`"),
        ("`walrusmq dump F | walrusmq produce t`", "`walrusmq dump F | walrusmq produce t -b h:1`"),
        ("group it's`walrusmq x: `walrusmq groups list`", "group it's`walrusmq x: `walrusmq groups list -b h:1`"),
        ("`walrusmq node recover --moved`, `walrusmq acls add --help`, `walrusmq users`", None),
        ("`openssl x509 -in 'a | walrusmq nodes | b'`", None),
    ],
)
def test_only_commands_that_connect_get_the_address(text: str, aimed: str | None) -> None:
    assert aim(text, ["-b", "h:1"]) == (aimed or text)


def test_windows_gets_its_paths_in_double_quotes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(system, "has_posix_shell", False)
    assert quote(Path(r"C:\data")) == r"C:\data"
    assert quote(Path(r"C:\R&D data")) == r'"C:\R&D data"'
    with pytest.raises(UnsafeWord):
        quote(Path(r"C:\%PATH% $x"))

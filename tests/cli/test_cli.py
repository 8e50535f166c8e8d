"""The command line: what it says, on which stream, with which exit code."""

import inspect
import json
import subprocess
import sys
from pathlib import Path

import click
import pytest

from walrusmq import __version__
from walrusmq.broker.settings import SETTINGS
from walrusmq.cli import COMMANDS, COMPLETION_VARIABLE, commands, main


def command(*words: str, environment: dict[str, str] | None = None) -> subprocess.CompletedProcess[str]:
    """Run ``python -m walrusmq`` in a subprocess, with only the given environment."""
    return subprocess.run(
        [sys.executable, "-m", "walrusmq", *words],
        capture_output=True,
        text=True,
        timeout=60,
        env=environment or {},
        check=False,
    )


def test_the_version_is_shown(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--version"]) == main(["-V"]) == 0
    assert capsys.readouterr().out == f"walrusmq {__version__}\n" * 2


@pytest.mark.parametrize(
    ("typed", "meant"), [("version", "--version"), ("help", "--help"), ("help topic create", "topics create --help")]
)
def test_habits_from_other_tools_work(typed: str, meant: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert (main(typed.split()), capsys.readouterr()) == (main(meant.split()), capsys.readouterr())


def test_the_help_names_every_command(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--help"]) == 0
    out = capsys.readouterr().out
    assert all(name in out and one.meaning in out for name, one in COMMANDS.items())
    assert max(map(len, out.splitlines())) <= 100


def test_no_command_is_a_usage_error_that_shows_the_help(capsys: pytest.CaptureFixture[str]) -> None:
    assert main([]) == 2
    assert "serve" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("word", "advice"),
    [
        ("serv", "no command 'serv': did you mean serve?"),
        ("start", "did you mean serve?"),
        ("node list", "no command 'node list': did you mean nodes?"),
        ("drain 2", "no command 'drain': did you mean node drain?"),
        ("nodes drain 2", "no command 'nodes drain': did you mean node drain?"),
        ("zzz", "walrusmq --help"),
        ("--verison", "--version"),
    ],
)
def test_an_unknown_command_is_a_usage_error_with_a_suggestion(
    word: str, advice: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(word.split()) == 2
    captured = capsys.readouterr()
    assert advice in captured.err
    assert captured.out == ""


def test_a_missing_choice_is_a_one_line_error(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["completion"]) == 2
    error = capsys.readouterr().err
    assert "Choose from: bash, zsh, fish" in error
    assert error.count("\n") == 1


def test_the_module_and_the_command_are_the_same() -> None:
    installed = subprocess.run(
        [str(Path(sys.executable).with_name("walrusmq")), "--help"],
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    assert command("--help").stdout == installed.stdout


@pytest.mark.parametrize("name", ["serve", "config"])
def test_each_command_that_takes_settings_lists_every_flag_with_its_meaning(
    name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main([name, "--help-all"]) == 0
    out = " ".join(capsys.readouterr().out.split())
    for setting in SETTINGS.values():
        assert f"{setting.flag} " in out
        assert setting.meaning in out
    assert "--data-dir FOLDER " in out
    assert "--ready-file FILE " in out
    assert " : --" not in out, "every section has a title"
    assert "Authentication: --first-user " in out


def test_the_short_help_lists_common_settings_and_points_to_help_all(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["serve", "--help"]) == 0
    out = capsys.readouterr().out
    assert "--data-dir" in out
    assert "--help-all" in out
    assert "--max-groups-bytes" not in out


@pytest.mark.parametrize(
    ("words", "usual", "rare"),
    [
        ("produce", ["--input", "--file", "--json"], ["--delimiter", "--registry-user", "--tls-ca", "column_1"]),
        ("consume", ["--follow", "--group", "--find"], ["--rack", "--registry-user", "--tls-ca", "--in-order"]),
        ("topics list", ["--bootstrap"], ["--user", "--tls-ca"]),
        ("schemas list", ["--schema-registry"], ["--registry-user"]),
        ("copy", ["--from", "--to"], ["--from-user", "--to-tls-ca"]),
    ],
)
def test_rare_options_and_rules_are_one_flag_away(
    words: str, usual: list[str], rare: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main([*words.split(), "--help"]) == 0
    short = capsys.readouterr().out
    assert main([*words.split(), "--help-all"]) == 0
    whole = capsys.readouterr().out

    listed = ["--help-all", *usual, *rare]
    assert [each for each in listed if each in short] == ["--help-all", *usual]
    assert [each for each in listed if each in whole] == listed


def test_kafkas_spellings_of_two_options_are_accepted(walrus, capsys: pytest.CaptureFixture[str]) -> None:
    create = ["topics", "create", "orders", "--if-not-exists", "--bootstrap-server", walrus.bootstrap_servers]
    assert [main(create), main(create)] == [0, 0]
    assert capsys.readouterr() == ("created orders with 1 partition\n", "orders already exists\n")


@pytest.mark.parametrize("name", COMMANDS)
def test_the_help_of_a_command_starts_with_its_summary_from_the_list(name: str) -> None:
    command = commands.get_command(click.Context(commands), name)
    assert command is not None
    assert inspect.cleandoc(command.help or "").partition(". ")[0].splitlines()[0] == COMMANDS[name].meaning


def test_a_shell_completes_commands_options_and_their_values(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def completed(words: str) -> list[str]:
        monkeypatch.setenv("COMP_WORDS", words)
        monkeypatch.setenv("COMP_CWORD", str(words.count(" ")))
        assert main([]) == 0
        return [line.partition(",")[2] for line in capsys.readouterr().out.splitlines()]

    monkeypatch.setenv(COMPLETION_VARIABLE, "bash_complete")
    assert completed("walrusmq no") == ["nodes", "node"]
    assert set(completed("walrusmq node re")) == {"recover", "remove"}
    assert "--num-partitions" in completed("walrusmq serve --num")


def test_completion_prints_a_shell_script(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["completion", "zsh"]) == 0
    assert "#compdef walrusmq" in capsys.readouterr().out


def test_config_shows_each_setting_with_its_value_and_where_it_came_from(tmp_path: Path) -> None:
    file = tmp_path / "walrus.toml"
    file.write_text("monitor.check.ms = 20\n")
    done = command(
        "config",
        "--config",
        str(file),
        "--num-partitions=3",
        "--log-retention-ms",
        "-1",
        environment={"WALRUS_FSYNC": "never"},
    )
    assert done.returncode == 0
    assert done.stderr == "A running cluster may use other values: `walrusmq node get` shows them.\n"
    rows = {line.split()[0]: line.split(maxsplit=2)[1:] for line in done.stdout.splitlines()}
    assert rows.keys() == SETTINGS.keys()
    assert set(list(rows)[:4]) == {"num.partitions", "log.retention.ms", "fsync", "monitor.check.ms"}
    assert rows["num.partitions"] == ["3", "flag --num-partitions"]
    assert rows["log.retention.ms"] == ["-1", "flag --log-retention-ms"]
    assert rows["fsync"] == ["never", "environment WALRUS_FSYNC"]
    assert rows["monitor.check.ms"] == ["20", f"file {file}"]
    assert rows["listen"] == ["127.0.0.1:9092", "default"]
    assert rows["node.id"] == ["(unset)", "default"]


def test_config_json_includes_the_allowed_values() -> None:
    shown = json.loads(command("config", "--json", "--fsync", "never").stdout)
    assert list(shown) == list(SETTINGS)
    assert shown["fsync"]["value"] == "never"
    assert shown["fsync"]["source"] == "flag"
    assert shown["fsync"]["default"] == "batch"
    assert shown["fsync"]["allowed"] == "batch, interval or never"
    assert shown["node.id"]["value"] is None


@pytest.mark.medium
@pytest.mark.parametrize("name", ["serve", "config"])
@pytest.mark.parametrize(
    ("words", "environment", "code", "told"),
    [
        (["--num-partition", "3"], {}, 2, "did you mean --num-partitions?"),
        (["--port", "9092"], {}, 2, "did you mean --listen?"),
        (["--num", "3"], {}, 2, "there is no setting 'num'"),
        (["--num-partitions"], {}, 2, "requires an argument"),
        (["9092"], {}, 2, "unexpected extra argument (9092)"),
        (["--num-partitions", "0"], {}, 1, "num.partitions is '0' (flag --num-partitions), but must be"),
        ([], {"WALRUS_FSYNC": "always"}, 1, "fsync is 'always' (environment WALRUS_FSYNC), but must be"),
        ([], {"WALRUS_LISTENER": "1"}, 1, "did you mean WALRUS_LISTEN?"),
        ([], {"WALRUSMQ_LISTEN": "1"}, 1, "did you mean WALRUS_LISTEN?"),
        (["--config", "/nowhere.toml"], {}, 1, "can't read the settings file /nowhere.toml"),
    ],
)
def test_a_mistake_is_one_line_on_stderr(
    name: str, words: list[str], environment: dict[str, str], code: int, told: str
) -> None:
    done = command(name, *words, environment=environment)
    assert done.returncode == code
    assert told in done.stderr
    assert done.stderr.count("\n") == 1
    assert done.stdout == ""

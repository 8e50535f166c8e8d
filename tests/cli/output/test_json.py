"""Every command takes ``--json``, and then prints nothing else on standard output."""

import json
from typing import Any

import click
import pytest

from walrusmq.cli import COMMANDS, commands, main
from walrusmq.testing import Cluster


def test_every_command_has_the_option() -> None:
    for name in COMMANDS.keys() - {"completion", "run"}:  # their output is a shell script, or another program's
        found = commands.get_command(click.Context(commands), name)
        for command in getattr(found, "commands", {name: found}).values():
            assert any("--json" in option.opts for option in command.params), (name, command)


def test_commands_that_change_something_report_it(capsys: pytest.CaptureFixture[str]) -> None:
    def run(line: str) -> Any:
        assert main([*line.split(), "--json", "--bootstrap", cluster.brokers[0].bootstrap_servers]) == 0
        return json.loads(capsys.readouterr().out)

    where = {"topic": "jobs", "partition": 0}
    with Cluster(nodes=2, offsets_topic_num_partitions=1) as cluster:
        assert run("topics create jobs") == {"topic": "jobs", "partitions": 1, "created": True}
        assert run("topics create jobs --if-missing")["created"] is False
        assert run("topics alter jobs -c retention.ms=-1")["configs"] == {"retention.ms": "-1"}
        assert run("register jobs") == {"topic": "jobs"}
        assert run("produce jobs first") == {"topic": "jobs", "records": 1}
        assert run("put jobs second") == where | {"offset": 1}
        assert run("get jobs --cursor workers")["value"] == "first"
        assert run("groups reset workers --to latest")["partitions"] == [where | {"before": 1, "after": 2}]
        assert run("groups delete workers --yes") == {"group": "workers", "deleted": True}
        assert run("rollover jobs").keys() == {"topic", "partition", "segment", "leader"}
        assert run("node drain 2") == {"node_id": 2, "draining": True}
        assert run("node remove 2") == {"node_id": 2, "removed": True}
        assert run("topics delete jobs --yes") == {"topic": "jobs", "deleted": True}

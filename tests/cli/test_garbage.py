"""The garbage collector is off only while a command starts. One that follows a topic for weeks would leak otherwise."""

import gc

from walrusmq.cli import main
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.admin import node_reports


def test_a_command_collects_garbage_while_it_talks_to_a_broker(walrus, monkeypatch):
    seen = []

    async def note_the_collector(admin):
        seen.append(gc.isenabled())
        raise Failed("that is all")

    monkeypatch.setattr(node_reports, "describe_any_cluster", note_the_collector)
    assert main(["nodes", "--bootstrap", walrus.bootstrap_servers]) == 1
    assert seen == [True]

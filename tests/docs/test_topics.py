"""The commands on the page about topics print what it says."""

import shlex

from support.processes.pages import snippets

from walrusmq.cli import main


def test_each_command_prints_what_the_page_says(walrus, monkeypatch, capsys):
    monkeypatch.setenv("WALRUS_BOOTSTRAP", walrus.bootstrap_servers)
    steps = "".join(snippets("docs/guides/topics.md", "console")).split("$ walrusmq ")[1:]
    assert steps
    for step in steps:
        command, _, shown = step.partition("\n")
        if command.startswith("consume prices"):
            walrus.compact()  # the page tells its reader to wait for this
        assert main(shlex.split(command)) == 0
        printed = capsys.readouterr()
        address = f" -b {walrus.bootstrap_servers}"  # the page's reader has the default address, which isn't printed
        assert (printed.err + printed.out).replace(address, "") == shown

"""The examples in docstrings print what they say. ``client/test_examples.py`` runs those that need a broker."""

import doctest
import importlib

import pytest

MODULES = [
    "cli.copy.waypoints",
    "cli.kafka_tools.java",
    "protocol.gaps",
    "protocol.lag",
    "protocol.topic_partition",
    "runtime.text.shell_commands",
]


@pytest.mark.posix("the examples quote for its shells")
@pytest.mark.parametrize("module", MODULES)
def test_the_examples_print_what_they_say(module):
    results = doctest.testmod(importlib.import_module(f"walrusmq.{module}"), verbose=False)
    assert results.attempted
    assert not results.failed

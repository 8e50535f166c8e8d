"""Every example in the docstrings of the clients runs, and prints what it says."""

import ast
import asyncio
import contextlib
import doctest
import importlib
import inspect
import io
import pkgutil
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest
from support.skips import skip_as_not_applicable

import walrusmq.blocking
import walrusmq.client

MODULES = [walrusmq.blocking] + [
    importlib.import_module(each.name) for each in pkgutil.walk_packages(walrusmq.client.__path__, "walrusmq.client.")
]
NOT_FOR_KAFKA = {
    "alter_quotas": "Kafka shows a new quota only some time after its response",
    "alter_replicas": "Kafka can't choose the nodes",
    "alter_node_configs": "Kafka has no such setting",
    "balance_topic": "Kafka can't choose the nodes",
    "erase_restore_points": "Kafka keeps no restore points",
    "restore_topic": "Kafka keeps no restore points",
    "remove_node": "Kafka can't remove a node with its data",
    "roll_over": "Kafka has no such segments",
    "describe_segments": "Kafka has no such segments",
    "list_clients": "Kafka can't list its clients",
    "list_rebalances": "Kafka keeps no rebalances",
    "set_user": "Kafka shows a new user only some time after its response",
}


def examples() -> list[doctest.DocTest]:
    finder = doctest.DocTestFinder(exclude_empty=True)
    return [found for module in MODULES for found in finder.find(module, module.__name__) if found.examples]


async def run(source: str, names: dict[str, Any]) -> str:
    """What an example prints. It may await."""
    code = compile(source, "<example>", "single", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
    output = io.StringIO()
    with contextlib.redirect_stdout(output):
        outcome = await asyncio.to_thread(eval, code, names)
        if inspect.isawaitable(outcome):
            await outcome
    return output.getvalue()


@pytest.mark.parametrize("example", examples(), ids=lambda example: example.name.removeprefix("walrusmq.client."))
async def test_the_example_prints_what_it_says(
    example: doctest.DocTest, bootstrap: str, request: pytest.FixtureRequest
) -> None:
    reason = NOT_FOR_KAFKA.get(example.name.rpartition(".")[2])
    if reason and request.node.callspec.params["bootstrap"] == "kafka":
        skip_as_not_applicable(reason)

    module: ModuleType = importlib.import_module(example.globs["__name__"])
    public = {name: getattr(walrusmq.client, name) for name in walrusmq.client.MODULES}
    names = {**public, "asyncio": asyncio, **vars(module)}
    for each in example.examples:
        printed = await run(each.source.replace("localhost:9092", bootstrap), names)
        assert doctest.OutputChecker().check_output(each.want, printed, doctest.ELLIPSIS), printed


def test_no_example_in_the_sources_is_left_out() -> None:
    files = [Path(walrusmq.blocking.__file__), *Path(walrusmq.client.__file__).parent.rglob("*.py")]
    written = sum(path.read_text("utf-8").count(">>> ") for path in files)
    assert sum(len(each.examples) for each in examples()) == written


@pytest.mark.parametrize("name", ["Admin", "Consumer", "Producer", "Record", "ShareConsumer", "TopicPartition"])
def test_public_classes_have_an_example(name: str) -> None:
    assert ">>> " in (getattr(walrusmq.client, name).__doc__ or "")

"""The snippets on the pages about the clients run in order, and print what the pages say."""

import ast
import asyncio
import contextlib
import inspect
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from walrusmq import client
from walrusmq.cli import main
from walrusmq.testing import Broker

DOCS = Path(__file__).parents[2] / "docs/guides"
PAGES = ["quick-start.md", "clients.md", "integrations.md", "queues.md"]
CONTINUATIONS = {"clients.md": "../reference/python-clients.md"}
"""The snippets of these reference pages continue those of a guide."""
NEED_AN_AUTHORIZER = {"create_acls", "delete_acls", "list_acls"}
"""The examples run on a broker that has none."""


def snippets(page: str) -> list[tuple[str, str]]:
    """Each block of Python, with the output that follows it."""
    text = (DOCS / page).read_text()
    found = re.findall(r"```python\n(.*?)```\n(?:\n```text\n(.*?)```)?", text, re.DOTALL)
    return found + snippets(CONTINUATIONS[page]) if page in CONTINUATIONS else found


def run_snippets(page: str, walrus: Broker, capsys: pytest.CaptureFixture[str]) -> dict[str, Any]:
    """Returns the names that they have defined."""
    names: dict[str, Any] = {}
    assert snippets(page)
    for source, printed in snippets(page):
        source = source.replace("localhost:9092", walrus.bootstrap_servers)
        if coroutine := eval(compile(source, page, "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), names):
            asyncio.run(coroutine)
        assert capsys.readouterr().out == printed
    return names


@pytest.mark.parametrize("page", PAGES)
def test_the_snippets_print_what_the_page_says(page: str, walrus: Broker, capsys: pytest.CaptureFixture[str]) -> None:
    run_snippets(page, walrus, capsys)


@pytest.mark.traceback
def test_the_guide_to_failures_keeps_its_promises(walrus: Broker, capsys: pytest.CaptureFixture[str]) -> None:
    async def relay() -> None:
        async with client.Producer(walrus.bootstrap_servers) as producer:
            await names["relay"](producer)

    names = run_snippets("failures.md", walrus, capsys)
    with contextlib.closing(names["database"]) as database:
        database.execute("INSERT INTO outbox (key, value) VALUES ('ada', randomblob(2000000))")
        with pytest.raises(client.BrokerError, match="TOO_LARGE"):
            asyncio.run(relay())
        assert database.execute("SELECT id FROM outbox").fetchall() == [(2,)]

    assert main(["redrive", "dlq.readings", "--yes", "-b", walrus.bootstrap_servers]) == 0
    for _ in range(2):  # the unreadable record is now the last one, and a restart doesn't repeat its letter
        asyncio.run(names["round_all"]())
        assert [letter.header("dead-letter-offset") for letter in walrus.records("dlq.readings")] == [b"1", b"3"]


@pytest.mark.parametrize("page", ["clients.md", "queues.md", "failures.md"])
def test_the_snippets_can_be_typed_into_the_prompt_where_a_blank_line_ends_a_block(page: str) -> None:
    assert not [source for source, _ in snippets(page) if "\n\n " in source]


FAILING_DATABASE = """
attempts = 0


async def insert(orders):
    global attempts
    attempts += 1
    if attempts == STOP_AT:
        signal.raise_signal(signal.SIGTERM)
    if attempts == 1:
        raise ConnectionError

    print(*(order.value.decode() for order in orders))


asyncio.run(load(insert))
"""


@pytest.mark.medium
@pytest.mark.posix("handles SIGTERM in the event loop")
@pytest.mark.parametrize(("stop_at", "printed", "offset"), [(1, "", 0), (2, "tea milk\n", 2)])
def test_the_bulk_loader_retries_its_batch_and_commits_it_only_once_it_is_inserted(
    walrus: Broker, stop_at: int, printed: str, offset: int
) -> None:
    (loader,) = (source for source, _ in snippets("clients.md") if "def load(" in source)
    program = loader.replace("localhost:9092", walrus.bootstrap_servers) + f"STOP_AT = {stop_at}" + FAILING_DATABASE
    walrus.send("orders", "tea")
    walrus.send("orders", "milk")

    assert subprocess.check_output([sys.executable, "-c", program], text=True, timeout=60) == printed
    assert walrus.lag("loader") == 2 - offset


@pytest.mark.parametrize("name", ["Admin", "Consumer", "Delivery", "Producer", "Record"])
def test_each_public_method_is_in_an_example_that_runs(name: str) -> None:
    kind = getattr(client, name)
    methods = {key: each for key, each in inspect.getmembers(kind, inspect.isfunction) if not key.startswith("_")}
    docstrings = "\n".join(each.__doc__ or "" for each in (kind, *methods.values()))
    in_docstrings = re.findall(r"^ *(?:>>>|\.\.\.) .*", docstrings, re.MULTILINE)
    examples = "".join([*in_docstrings, *(source for page in PAGES for source, _ in snippets(page))])
    shown = {each for key, each in methods.items() if f".{key}(" in examples or key in NEED_AN_AUTHORIZER}
    assert shown == set(methods.values())

"""Where schemas are parsed: small ones on a thread, and large ones in a process that may fail."""

import json
import sys
import time

import pytest

from walrusmq.broker.registry import parsing
from walrusmq.broker.registry.content import Content, Reference
from walrusmq.broker.registry.errors import Refused
from walrusmq.broker.registry.parsing import Parser, source_of
from walrusmq.broker.registry.records import schema_record
from walrusmq.broker.registry.shard import RegistryShard
from walrusmq.broker.registry.worker_process import WorkerProcess
from walrusmq.schemas.avro import AvroSchema
from walrusmq.schemas.limits import MAX_DEPTH
from walrusmq.schemas.sources import Source, Sources

LARGE = json.dumps({"type": "int", "x": "x" * 200_000}, separators=(",", ":"))


@pytest.fixture
async def parser():
    parser = Parser()
    yield parser
    await parser.stop()


async def canonical(parser, text, **references):
    return await parser.run(Sources.canonical, Source("AVRO", text, references, len(text)), False)


async def test_a_large_schema_is_not_parsed_in_the_nodes_process(parser, monkeypatch):
    assert await canonical(parser, '"int"') == '"int"'
    assert parser._process is None
    monkeypatch.setattr(AvroSchema, "parse_stored", None)
    chain = {}
    for _ in range(MAX_DEPTH):
        chain = {"below": Source("AVRO", '"int"', chain, 5)}
    assert await canonical(parser, LARGE, **chain) == LARGE
    with pytest.raises(Refused, match="unknown type 'tide'"):
        await canonical(parser, '"tide"')
    await parser.stop()
    assert parser._process._process.returncode is not None


async def test_a_process_that_has_died_is_replaced(parser, caplog):
    await canonical(parser, LARGE)
    parser._process.kill()
    assert await canonical(parser, LARGE) == LARGE
    assert "it has ended" in caplog.text


class Unpickled:
    """An argument that makes a call in the process that unpickles it."""

    def __init__(self, function, *arguments):
        self._call = function, arguments

    def __reduce__(self):
        return self._call


@pytest.mark.slow
async def test_work_that_ends_the_process_is_not_repeated_in_the_node(parser):
    ending = Unpickled(exec, "import os; os._exit(9)")  # coverage.py's stand-in for _exit can't be pickled
    with pytest.raises(Refused, match="ended with the code 9"):
        await parser.run(Sources.canonical, Source("AVRO", LARGE, {}, len(LARGE)), ending)
    assert await canonical(parser, LARGE) == LARGE


@pytest.mark.slow
async def test_a_process_that_hangs_is_ended(parser, monkeypatch):
    await canonical(parser, LARGE)
    with monkeypatch.context() as patch:
        patch.setattr("walrusmq.broker.registry.worker_process.MAX_CALL_S", 0.05)
        with pytest.raises(Refused, match="didn't answer"):
            await parser.run(Sources.canonical, Source("AVRO", '"int"', {}, 5), Unpickled(time.sleep, 60))
    assert await canonical(parser, LARGE) == LARGE


async def test_the_thread_stands_in_for_a_process_that_cannot_start(parser, caplog, monkeypatch, tmp_path):
    monkeypatch.setattr(sys, "executable", str(tmp_path / "absent"))
    assert [await canonical(parser, LARGE) for _ in range(2)] == [LARGE] * 2
    assert "can't be started" in caplog.text


def test_the_process_ends_with_its_input():
    worker = WorkerProcess(list)
    assert worker.call(len) == 0
    worker._requests.close()
    assert worker._process.wait(60) == 0
    worker.close()


def referring(*subjects, schema_type="AVRO"):
    return Content(schema_type, "text", tuple(Reference(f"n{at}", each, 1) for at, each in enumerate(subjects)))


def diamond():
    """In the context ``.c``, ``left`` and ``right`` both refer to ``bottom``."""
    shard = RegistryShard()
    for number, (name, targets) in enumerate({"bottom": [], "left": ["bottom"], "right": ["bottom"]}.items(), 1):
        content = referring(*targets)
        shard.replay(schema_record(f":.c:{name}", 1, number, content.guid(), content), number, -1)
    return shard


def test_a_schema_that_is_referred_to_twice_is_gathered_once_and_only_the_top_is_new():
    source = source_of(diamond(), ".", referring(":.c:left", ":.c:right"), is_new=True)
    left, right = source.references.values()

    assert left.references["n0"] is right.references["n0"]
    assert [(each.size_bytes, each.is_new) for each in (source, left, right)] == [(16, True), (8, False), (4, False)]
    assert not source_of(diamond(), ".c", referring("left")).is_new


@pytest.mark.parametrize(
    ("limit", "needed"), [("MAX_DEPTH", 2), ("MAX_LINKS", 4), ("MAX_SOURCE_BYTES", 16), ("MAX_REFERENCES", 2)]
)
def test_references_are_limited_in_depth_number_and_size(monkeypatch, limit, needed):
    monkeypatch.setattr(parsing, limit, needed)
    assert source_of(diamond(), ".c", referring("left", "right"))

    monkeypatch.setattr(parsing, limit, needed - 1)
    with pytest.raises(Refused, match="its references are limited"):
        source_of(diamond(), ".c", referring("left", "right"))


@pytest.mark.parametrize(
    ("content", "why"),
    [
        (referring(":.:left"), "version 1 of subject ':.:left', which doesn't exist"),
        (referring("left", schema_type="JSON"), "it is JSON, but its reference 'n0' is AVRO"),
    ],
)
def test_a_reference_must_exist_and_have_the_same_format(content, why):
    with pytest.raises(Refused, match=why):
        source_of(diamond(), ".c", content)

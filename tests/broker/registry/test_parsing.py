"""Where schemas are parsed: small ones on a thread, and large ones in a process that may fail."""

import json
import sys
import time

import pytest

from walrusmq.broker.registry.errors import Refused
from walrusmq.broker.registry.parsing import Parser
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

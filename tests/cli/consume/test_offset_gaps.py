"""A copy of a data folder continues after a gap in its offsets. No tool takes that gap for records."""

import asyncio
import json
import re
import shutil
from urllib.request import urlopen

import pytest
from support.nodes.embedded import running_node

from walrusmq.broker.groups.share.share_state import RecordState, ShareState, StoredRun, pack_runs
from walrusmq.cli import main
from walrusmq.client import Consumer
from walrusmq.testing.state.contents import Span
from walrusmq.testing.state.records import span_of


@pytest.mark.parametrize("new", ["", "de"])
@pytest.mark.medium
async def test_only_records_are_counted_and_readers_end(tmp_path, capsys, new):
    async def said(*words):
        capsys.readouterr()
        assert await asyncio.to_thread(main, [*words, "--bootstrap", "{}:{}".format(*node.listen_address)]) == 0
        return capsys.readouterr().out

    def page(path):
        with urlopen("http://{}:{}".format(*node.http_address) + path) as response:
            return response.read().decode()

    async with running_node(tmp_path / "data", http_listen="127.0.0.1:0") as node:
        await said("produce", "t", *"abc")
        await said("consume", "t", "--group", "done")
        await said("consume", "t", "--group", "late", "--max", "1")
    async with running_node(shutil.copytree(tmp_path / "data", tmp_path / "copy"), http_listen="127.0.0.1:0") as node:
        if new:
            await said("produce", "t", *new)
        values, lags = [*"abc", *new], {"done": len(new), "late": 2 + len(new)}
        assert {each["group"]: each["lag"] for each in json.loads(await said("groups", "list", "--json"))} == lags
        assert json.loads(await said("groups", "describe", "late", "--json"))["partitions"][0]["lag"] == lags["late"]
        assert f", {len(values)} records\n" in await said("topics", "describe", "t")
        metrics = await asyncio.to_thread(page, "/metrics/kafka")
        found = re.findall(r'^kafka_consumergroup_lag{consumergroup="(\w+)".* (\d+)$', metrics, re.MULTILINE)
        assert {group: int(lag) for group, lag in found} == lags
        assert 'walrus_consumergroup_lag_seconds{consumergroup="done"' in metrics
        assert re.findall(r'"value": ?"(.)"', await asyncio.to_thread(page, "/records?topic=t")) == values[::-1]
        end = node.led.by_name["t"][0].high_watermark
        assert await span_of(node.services, node.led.by_name["t"][0]) == Span(0, end, [(3, end - len(new))])

        assert (await said("consume", "t")).split() == values
        assert (await said("consume", "t", "--last", "3")).split() == values[-3:]
        assert (await said("consume", "t", "--group", "done")).split() == [*new]
        for group, first in ((None, 0), ("late", 1)):
            address = "{}:{}".format(*node.listen_address)
            async with Consumer(address, "t", group=group, auto_offset_reset="earliest") as consumer:
                assert (await consumer.getone()).value.decode() == values[first]
                assert [*(await consumer.lag()).values()] == [len(values[first + 1 :])]
                unfinished = values[first:] if group else values[first + 1 :]
                assert [each.value.decode() async for each in consumer.read(until="end")] == unfinished
                assert sum((await consumer.lag()).values()) == 0
        assert [each["lag"] for each in json.loads(await said("groups", "list", "--json"))] == [0, 0]


async def test_a_queues_backlog_leaves_the_gap_out(tmp_path, capsys):
    async def said(*words):
        capsys.readouterr()
        assert await asyncio.to_thread(main, [*words, "--bootstrap", node.bootstrap_servers]) == 0
        return capsys.readouterr().out

    def metrics():
        with urlopen("http://{}:{}/metrics".format(*node.http_address)) as response:
            return response.read().decode()

    async with running_node(tmp_path / "data") as node:
        await said("produce", "t", *"abc")
        await said("groups", "reset", "workers", "--share", "--topic", "t", "--to", "1")
    async with running_node(shutil.copytree(tmp_path / "data", tmp_path / "copy"), http_listen="127.0.0.1:0") as node:
        await said("produce", "t", "d")
        assert [each["lag"] for each in json.loads(await said("groups", "list", "--json"))] == [3]
        assert 'walrus_share_backlog_entries{group="workers",topic="t"} 3.0' in await asyncio.to_thread(metrics)


def test_a_gap_that_a_queue_has_passed_is_taken_off_once():
    done = pack_runs([StoredRun(5, 1000, RecordState.ARCHIVED, 0)])
    assert ShareState(0, start_offset=3, packed_runs=done).lag(0, 1003, [(5, 1000)]) == 4

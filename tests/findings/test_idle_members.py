"""A group that is behind is advised to add consumers only if one more would get work."""

import asyncio
import json
import time
from contextlib import AsyncExitStack

import pytest
from support.nodes.doctor import complaints, shown_by_both
from support.nodes.embedded import running_node
from support.waiting import PATIENCE_S

from walrusmq import Admin, Consumer, Producer
from walrusmq.cli import main
from walrusmq.findings.applications import behind
from walrusmq.findings.lags import Lag
from walrusmq.findings.trends import Trend
from walrusmq.protocol.messages.clients import FullySpreadTopic


@pytest.mark.medium
@pytest.mark.parametrize(
    ("partitions", "subscriptions", "idle", "advice"),
    [
        pytest.param({"t": 1}, ["t", "t"], 1, "`walrusmq topics alter t --partitions 2", id="one is idle"),
        pytest.param({"t": 2}, ["t", "t"], 0, "`walrusmq topics alter t --partitions 4", id="one for each"),
        pytest.param({"t": 3}, ["t", "t"], 0, "it may need more consumers", id="too few"),
        pytest.param({"t": 2, "u": 1}, ["t", "u", "u"], 1, "it may need more consumers", id="on another topic"),
        pytest.param({"t": 1, "u": 1}, ["t u"], 0, "it may need more consumers", id="one has two topics"),
    ],
)
async def test_the_advice_follows_the_assignments(tmp_path, capsys, partitions, subscriptions, idle, advice):
    async with running_node(tmp_path, group_initial_rebalance_delay_ms=0) as node, AsyncExitStack() as stack:
        servers = node.bootstrap_servers
        admin = await stack.enter_async_context(Admin(servers))
        for topic, count in partitions.items():
            await admin.create_topic(topic, partitions=count)
        async with Producer(servers) as producer:
            await producer.send("t", "tea", timestamp_ms=int(time.time() - 7200) * 1000)
        await admin.reset_group("g", "earliest", "t")

        options = {"group": "g", "client_id": "billing", "enable_auto_commit": False, "heartbeat_interval_ms": 100}
        consumers = [Consumer(servers, *topics.split(), **options) for topics in subscriptions]
        for consumer in consumers:
            await stack.enter_async_context(consumer)
        async with asyncio.timeout(PATIENCE_S):
            while (group := await admin.describe_group("g")).state != "Stable" or len(group.members) < len(consumers):
                await asyncio.gather(*(consumer.getmany(timeout_ms=50) for consumer in consumers))

        await shown_by_both(node, "group g is 2 hours behind in t", advice)
        (finding,) = await complaints(node)
        is_named = "1 idle member, without a partition: billing at 127.0.0.1" in finding.what
        assert is_named == (idle == 1 and "alter" in advice)

        describe = ["groups", "describe", "g", "-b", servers]
        capsys.readouterr()
        assert await asyncio.to_thread(main, [*describe, "--json"]) == 0
        assert [member["client"] for member in json.loads(capsys.readouterr().out)["idle_members"]] == [
            "billing"
        ] * idle
        assert await asyncio.to_thread(main, describe) == 0
        assert capsys.readouterr().err.count("1 idle member, without a partition: billing at 127.0.0.1") == idle


@pytest.mark.parametrize(("read_per_s", "advice"), [(200, "let it work"), (50, "--partitions 6")])
def test_only_a_group_that_does_not_catch_up_needs_partitions(read_per_s, advice):
    spread = FullySpreadTopic(group_id="g", topic="t", partitions=2, idle_count=4)
    assert advice in behind(Lag("g", "t", 6, 600, 90, trend=Trend(600, read_per_s, 100)), spread).advice

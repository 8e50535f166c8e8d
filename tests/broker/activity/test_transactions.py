"""The page and the metrics leave markers out of lag, and show the transactions that hold readers back."""

from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families
from support.nodes.embedded import Wire, create_topic
from support.nodes.embedded_clusters import leading, roll, three_nodes
from support.nodes.live_events import get, watching

from walrusmq import Admin, Producer
from walrusmq.broker.activity import own_activity
from walrusmq.broker.node import Node
from walrusmq.findings import applications


async def samples(node: Node, path: str = "/metrics/kafka") -> dict[tuple[str, ...], float]:
    return {
        (sample.name, *(value for _, value in sorted(sample.labels.items()))): sample.value
        for family in text_string_to_metric_families((await get(node, path))[2])
        for sample in family.samples
    }


@pytest.mark.medium
@pytest.mark.usefixtures("no_late_reports")
async def test_markers_are_no_lag_and_an_open_transaction_is_shown(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(own_activity, "LONG_TRANSACTION_MS", 0)
    monkeypatch.setattr(applications, "LONG_OPEN_MS", 0)
    async with three_nodes(tmp_path) as nodes:
        async with await Wire.to(nodes[0]) as wire:
            await create_topic(wire, "orders", 1)
        bootstrap = nodes[0].bootstrap_servers
        async with Admin(bootstrap) as admin, Producer(bootstrap, transactional_id='a "b"') as producer:
            for end in (producer.commit_transaction, producer.commit_transaction, producer.abort_transaction):
                await producer.begin_transaction()
                await producer.send("orders", b"record")
                await end()
            await roll(nodes, "orders", leading(nodes, "orders").node_id % 3 + 1)
            await admin.reset_group("done", {("orders", 0): 3})
            await admin.reset_group("new", {("orders", 0): 0})
            while (found := await samples(nodes[0]))["kafka_consumergroup_lag_sum", "done", "orders"]:
                pass  # the new leader may have to ask for the records
            assert found["kafka_consumergroup_lag_sum", "new", "orders"] == 2
            assert found["walrus_consumergroup_lag_seconds", "done", "orders"] == 0

            await producer.begin_transaction()
            for _ in range(3):
                await producer.send("orders", b"open")
            async with watching(nodes[1]) as events:
                _, picture = await events.next()
            assert picture["topics"]["orders"]["chains"][0]["hidden"] == [[1, 2], [3, 6]]
            (shown,) = picture["transactions"]
            assert (shown["id"], shown["topics"], shown["heldBack"]) == ('a "b"', ["orders"], 3)
            assert any("has held readers back" in line and ", in orders." in line for line in picture["warnings"])
            found = await samples(nodes[2])
            assert found["walrus_topic_held_back_entries", "orders"] == 3
            assert found["walrus_transaction_open_seconds", 'a "b"'] > 0
            own = [await samples(node, "/metrics") for node in nodes]
            names = ("walrus_open_transactions",), ("walrus_held_back_entries",)
            names += tuple(("walrus_ended_transactions_total", outcome) for outcome in ("committed", "aborted"))
            assert [sum(each[name] for each in own) for name in names] == [1, 3, 2, 1]
            assert max(each["walrus_oldest_transaction_seconds",] for each in own) > 0

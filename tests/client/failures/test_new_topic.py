"""A dead-letter topic that ``process`` creates treats its records no worse than their own topics do."""

from random import Random

import pytest
from support.clients.own import read_values, send_values
from support.nodes.embedded import running_node

from walrusmq import Admin, Consumer
from walrusmq.client.failures import new_topic

pytestmark = pytest.mark.traceback

HOUR_MS = 3_600_000
DELETE = {"cleanup.policy": "delete"}


async def refuse(_):
    raise ValueError


async def own_configs_after_a_failure(address, sources, value=b"bad"):
    async with Admin(address) as admin:
        for name, configs in sources.items():
            await admin.create_topic(name, configs=configs)
        await send_values(address, "a", value, key=b"key")

        async with Consumer(address, *sources) as consumer:
            await consumer.process(refuse, dead_letter="dlq", until="end")

        assert await read_values(address, "dlq") == [value]
        own = {name: each.value for name, each in (await admin.describe_configs("dlq")).items() if not each.is_default}
        assert own.pop("walrus.dead.letters") == "true"
        return own


@pytest.mark.parametrize(
    ("sources", "expected"),
    [
        ({"a": {}}, {}),
        ({"a": {"retention.ms": HOUR_MS}}, {}),
        ({"a": {"retention.ms": 20 * HOUR_MS}, "b": {"retention.ms": 30 * HOUR_MS}}, {"retention.ms": "108000000"}),
        ({"a": {"retention.ms": -1}, "b": {"retention.ms": 30 * HOUR_MS}}, {"retention.ms": "-1"}),
        ({"a": {"cleanup.policy": "compact"}}, {"retention.ms": "-1"}),
        ({"a": {}, "b": {"remote.storage.enable": "false"}}, {"remote.storage.enable": "false"}),
        ({"a": {"remote.log.copy.disable": "true"}}, {"remote.log.copy.disable": "true"}),
    ],
    ids=str,
)
async def test_it_has_the_longest_retention_and_the_strictest_uploads(tmp_path, sources, expected):
    async with running_node(tmp_path, fsync="never", log_retention_ms=10 * HOUR_MS) as node:
        assert await own_configs_after_a_failure(node.bootstrap_servers, sources) == DELETE | expected


async def test_it_isnt_compacted_where_that_is_the_default(tmp_path):
    async with running_node(tmp_path, fsync="never", log_cleanup_policy="compact") as node:
        assert await own_configs_after_a_failure(node.bootstrap_servers, {"a": DELETE}) == DELETE


async def test_it_takes_the_largest_record_of_its_source(tmp_path):
    sources = {"a": {"max.message.bytes": 2_000_200}}
    async with running_node(tmp_path, fsync="never") as node:
        configs = await own_configs_after_a_failure(node.bootstrap_servers, sources, Random(1).randbytes(2_000_000))
    assert int(configs["max.message.bytes"]) > 2_000_200


async def test_a_source_that_cant_be_described_is_logged(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(new_topic, "TOPIC", 99)  # which the broker refuses
    async with running_node(tmp_path, fsync="never") as node:
        assert await own_configs_after_a_failure(node.bootstrap_servers, {"a": {"retention.ms": -1}}) == DELETE
    assert "dlq doesn't get the retention and the upload settings of a" in caplog.text


async def test_a_refusal_is_logged_and_the_broker_may_still_create_it(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(new_topic, "CLUSTER_DEFAULT", -2)
    async with running_node(tmp_path, fsync="never") as node:
        assert await own_configs_after_a_failure(node.bootstrap_servers, {"a": {}}) == {}
    assert "can't be created with the configs of its records" in caplog.text


async def test_an_existing_topic_is_only_marked_with_a_warning_if_it_is_compacted(tmp_path, caplog):
    compacted = {"cleanup.policy": "compact"}
    async with running_node(tmp_path, fsync="never") as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("dlq", configs=compacted)
        assert await own_configs_after_a_failure(node.bootstrap_servers, {"a": {"retention.ms": -1}}) == compacted
    assert "dlq is compacted" in caplog.text


async def test_neither_a_retry_topic_nor_one_that_its_owner_has_excepted_is_marked(virtual_time, tmp_path):
    async with running_node(tmp_path, fsync="never") as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("handled", configs={"walrus.dead.letters": "false"})
        await send_values(node.bootstrap_servers, "a", b"bad")

        for topics, dead_letter in ((["a"], "handled"), (["a", "retry"], "retry")):
            async with Consumer(node.bootstrap_servers, *topics) as consumer:
                await consumer.process(refuse, dead_letter=dead_letter, until="end")

            assert b"bad" in await read_values(node.bootstrap_servers, dead_letter)
            assert (await admin.describe_configs(dead_letter))["walrus.dead.letters"].value == "false"

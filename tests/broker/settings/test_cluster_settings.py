"""Running nodes with different settings: what they delete, refuse and log."""

import asyncio
import logging

import pytest
from support.nodes.doctor import complaints, shown_by_both
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.embedded_clusters import members, put, roll
from support.timing.clocks import MovedClock
from support.timing.long_leases import LONG_LEASES
from support.waiting import until

from walrusmq import Admin
from walrusmq.broker.cluster.errors import JoinRefused
from walrusmq.broker.metadata import differences
from walrusmq.broker.metadata.commands import NamedValue, ResourceType, SetConfigs
from walrusmq.broker.partitions.deletion_log import MAX_LINES_OF_TOPIC
from walrusmq.cli import main
from walrusmq.cli.doctor.command import diagnose
from walrusmq.client.servers import Servers


def joining(folder, founder, **given):
    return running_node(folder, join="{}:{}".format(*founder.internal_address), **LONG_LEASES, **given)


async def write_history(node, partitions=1, **configs):
    """Each partition gets a sealed segment with two records that are years old."""
    async with await Wire.to(node) as wire:
        await create_topic(wire, "ledger", partitions, **configs)
    for index in range(partitions):
        await put([node], "ledger", b"a", b"b", partition=index)
        await roll([node], "ledger", node.node_id, index)


async def start_after_retention(node):
    await node.partitions.retention.apply()
    return node.led.get("ledger", 0).log_start_offset


@pytest.mark.parametrize("given", [{}, {"log_retention_ms": "1h"}])
async def test_a_new_leader_keeps_the_founders_history(tmp_path, caplog, given):
    async with running_node(tmp_path / "1", log_retention_ms="forever", **LONG_LEASES) as one:
        await write_history(one)
        async with joining(tmp_path / "2", one, **given) as two:
            await until(lambda: one.cluster.is_connected(2))
            await roll([one, two], "ledger", 2)
            assert await start_after_retention(two) == 0

    assert ("with log.retention.ms=3600000" in caplog.text) == bool(given)


async def test_a_restart_deletes_more_only_if_it_says_so(tmp_path, caplog):
    caplog.set_level(logging.INFO, "walrusmq")
    async with running_node(tmp_path, clock=MovedClock(), log_retention_ms="forever") as node:
        await write_history(node)

    async with running_node(tmp_path) as node, Admin(node.bootstrap_servers) as admin:
        assert await start_after_retention(node) == 0
        assert (await admin.describe_configs("ledger"))["retention.ms"].value == "-1"
    assert "the cluster keeps log.retention.ms=-1" in caplog.text

    async with running_node(tmp_path, log_retention_ms="7d") as node:
        assert await start_after_retention(node) == 2
    assert "ledger-0: retention deleted offsets 0 to 1, because log.retention.ms is 604800000 (flag" in caplog.text


async def test_a_restart_without_its_settings_names_the_lost_limits_once(tmp_path, caplog):
    given = {"log_retention_ms": "forever", "log_retention_bytes": 5000}
    found = []
    for settings in (given, {}, given, {}, {}):
        async with running_node(tmp_path, **settings) as node:
            found.append([finding.what for finding in differences.of_node(1, node.image, node.settings)])

    lost = [
        "node 1 has lost log.retention.bytes=5000 in its last restart, while log.retention.ms=-1 stays",
    ]
    assert found == [[], lost, [], lost, []]
    assert all(caplog.text.count(line) == 2 for line in lost)


def logged_changes(caplog):
    return [(record.levelname, record.message) for record in caplog.records if " changes " in record.message]


async def run_command(node, *words):
    assert await asyncio.to_thread(main, [*words, "--bootstrap", node.bootstrap_servers]) == 0


async def test_each_change_of_a_value_in_effect_is_logged_once_with_its_cause(tmp_path, caplog):
    caplog.set_level(logging.INFO, "walrusmq.settings")
    for given in ({}, {"log_retention_ms": 1000, "num_partitions": 2}, {"log_retention_ms": 1000, "num_partitions": 2}):
        async with running_node(tmp_path, **given):
            pass
    async with running_node(tmp_path, **given) as node:
        await run_command(node, "node", "set", "log.retention.ms", "2000")

    risk = "which can delete or refuse more"
    assert logged_changes(caplog) == [
        ("WARNING", f"the start of node 1 changes log.retention.ms from 604800000 to 1000, {risk}"),
        ("INFO", "the start of node 1 changes num.partitions from 1 to 2"),
        ("INFO", "a setting at run time changes log.retention.ms from 1000 to 2000"),
    ]


async def test_a_reverted_policy_that_stays_is_named_with_the_ways_to_keep_and_to_end_it(tmp_path, capsys):
    async with running_node(tmp_path, log_cleanup_policy="compact") as node:
        assert await complaints(node) == []

    async with running_node(tmp_path) as node:
        await shown_by_both(node, "keeps log.cleanup.policy=compact", "start all nodes with log.cleanup.policy=delete")
        await run_command(node, "node", "get", "num.partitions")
        assert capsys.readouterr().err == ""
        await run_command(node, "node", "get")
        assert "=compact, although no node was started with it: if you want it, add" in capsys.readouterr().err


@pytest.mark.medium
async def test_a_value_that_only_a_dead_node_states_is_named(tmp_path):
    async with running_node(tmp_path / "1", **LONG_LEASES) as one:
        async with joining(tmp_path / "2", one, log_retention_ms="forever"):
            assert not list(differences.values_without_live_node(1, one.image, one.settings))

        await until(lambda: not one.image.is_live(2))
        await shown_by_both(one, "log.retention.ms=-1 only from a node that is down", "add it to all nodes")


@pytest.mark.medium
async def test_a_dead_nodes_value_that_a_reset_brings_back_is_named_before_the_reset(tmp_path, capsys):
    async with running_node(tmp_path / "1", **LONG_LEASES) as one:
        async with joining(tmp_path / "2", one, log_retention_ms="forever"):
            await run_command(one, "node", "set", "log.retention.ms", "7d")
            assert not list(differences.values_without_live_node(1, one.image, one.settings))

        await until(lambda: not one.image.is_live(2))
        said = "brings back log.retention.ms=-1, which only a node that is down has (2)"
        await shown_by_both(one, said, "start all nodes with log.retention.ms=604800000")

        capsys.readouterr()
        await run_command(one, "node", "set", "log.retention.ms", "--reset", "--yes")
        assert said in capsys.readouterr().err
        assert one.settings.log_retention_ms == -1


@pytest.mark.slow
async def test_removing_the_founder_says_what_changes_and_pins_what_keeps_records(tmp_path, caplog, capsys):
    given = {"message_max_bytes": 5_000_000, "log_message_timestamp_type": "LogAppendTime"}
    async with running_node(tmp_path / "1", **given, **LONG_LEASES) as one, joining(tmp_path / "2", one) as two:
        await run_command(two, "node", "remove", "1", "--yes")
        await until(lambda: 1 not in two.image.nodes)

        said = capsys.readouterr().err
        assert "the removal changes message.max.bytes from 5000000 to 1048588, which can" in said
        assert "the removal pins log.message.timestamp.type=LogAppendTime" in said
        assert "`walrusmq node set log.message.timestamp.type --reset" in said
        assert two.settings.log_message_timestamp_type == "LogAppendTime"
        assert [line.partition(" from ")[0] for _, line in logged_changes(caplog)] == [
            "the removal of node 1 changes message.max.bytes"
        ]

        await run_command(two, "node", "get")
        assert "=LogAppendTime, which was set at run time" in capsys.readouterr().err
        findings = await diagnose(Servers(two.bootstrap_servers))
        assert [finding.verdict for finding in findings if "LogAppendTime" in finding.what] == ["ok"]

        await run_command(two, "node", "set", "log.message.timestamp.type", "--reset")
        await until(lambda: two.settings.log_message_timestamp_type == "CreateTime")


async def test_a_leader_follows_a_retention_that_is_set_for_another_node(tmp_path):
    async with running_node(tmp_path / "1", **LONG_LEASES) as one, joining(tmp_path / "2", one):
        forever = NamedValue(name="log.retention.ms", value="-1")
        await one.proposer.propose(SetConfigs(resource_type=ResourceType.BROKER, name="2", configs=[forever]))
        assert one.settings.log_retention_ms == -1


async def test_deletions_are_logged_within_a_budget(tmp_path, caplog, monkeypatch):
    caplog.set_level(logging.INFO, "walrusmq")
    monkeypatch.setattr("walrusmq.runtime.limits.log_budget.SUMMED_S", 1000)
    async with running_node(tmp_path) as node, Admin(node.bootstrap_servers) as admin:
        await write_history(node, MAX_LINES_OF_TOPIC + 2, retention_ms="-1")
        await admin.alter_configs("ledger", {"retention.bytes": "0"})
        await until(lambda: all(partition.config.retention_bytes == 0 for partition in node.led))
        await node.partitions.retention.apply()

    assert caplog.text.count("offsets 0 to 1, because the topic has retention.bytes=0") == MAX_LINES_OF_TOPIC
    assert "2 more deletions by retention in the last 1000 s: ledger (2)" in caplog.text


async def test_a_running_leader_follows_a_value_that_a_new_node_brings(tmp_path):
    async with running_node(tmp_path / "1", **LONG_LEASES) as one:
        await write_history(one)
        async with joining(tmp_path / "2", one, log_retention_ms="forever"):
            await until(lambda: 2 in one.image.nodes)
            assert await start_after_retention(one) == 0


async def test_a_node_without_the_authorizer_is_refused_and_leaves_no_trace(tmp_path):
    secret = {"cluster_secret": "a made-up secret for this test"}
    async with running_node(tmp_path / "1", authorizer="standard", **secret, **LONG_LEASES) as one:
        with pytest.raises(JoinRefused, match="authorizer"):
            async with joining(tmp_path / "2", one, **secret):
                pass
        assert members(one) == {1}

        async with joining(tmp_path / "2", one, authorizer="standard", **secret) as two:
            assert two.node_id == 2


async def test_a_node_without_a_listener_gets_no_partitions_and_says_so(tmp_path, caplog):
    outside = {"listeners": "OUTSIDE://127.0.0.1:0", "listener_security_protocol_map": "OUTSIDE:PLAINTEXT"}
    async with (
        running_node(tmp_path / "1", **outside, **LONG_LEASES) as one,
        joining(tmp_path / "2", one) as two,
        await Wire.to(two) as wire,
    ):
        await create_topic(wire, "orders", 4)
        assert two.image.led_counts == {1: 4}

    assert "node 2 gets no partitions to lead, because it lacks the listener OUTSIDE" in caplog.text

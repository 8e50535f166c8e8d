"""The log says who has changed what."""

import logging

import pytest
from support.clients.own import send_values
from support.nodes.embedded import running_node
from support.timing.clocks import MovedClock

from walrusmq import Acl
from walrusmq.broker.handlers.context import AUDIT_LINES_PER_SOURCE
from walrusmq.client import Admin, BrokerError, Producer, TopicPartition
from walrusmq.client.configs import alter_request
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.alter_configs import AlterableConfig, AlterConfigsRequest, AlterConfigsResource

WHO = "User:ANONYMOUS at 127.0.0.1"
TOPIC = 2
BROKER = 4


def audited(caplog) -> list[str]:
    return [each.message.removeprefix(f"{WHO} ") for each in caplog.records if each.name == "walrusmq.audit"]


async def test_each_change_is_logged_with_its_user_and_no_refused_one_or_secret(tmp_path, caplog) -> None:
    caplog.set_level(logging.INFO, "walrusmq")
    rule = Acl.allow("bob", "read", topic="t")
    async with (
        running_node(tmp_path, authorizer="standard", super_users="User:ANONYMOUS") as node,
        Admin(node.bootstrap_servers, client_id="tool") as admin,
    ):
        await admin.create_topic("t", partitions=1)
        with pytest.raises(BrokerError):
            await admin.create_topic("t")
        await admin.add_partitions("t", 3)
        await admin.alter_configs("t", {"retention.ms": "5", "cleanup.policy": None})
        await admin.ask(alter_request(BROKER, "", {"slow.request.ms": "777"}))
        await admin.reset_group("g", {TopicPartition("t", 1): 0})
        await admin.reset_group("g", {TopicPartition("t", 2): 0}, live=True)
        await admin.delete_group("g")
        await admin.set_user("bob", "a long secret")
        await admin.delete_user("bob")
        await admin.create_acls([rule])
        await admin.delete_acls([rule])
        await admin.delete_topic("t")
        async with Producer(node.bootstrap_servers) as producer:
            await producer.send("new", b"")
    assert list(dict.fromkeys(audited(caplog))) == [
        "created topic t",
        "changed topic t (2 more partitions)",
        "changed topic t (retention.ms=5, cleanup.policy=(default))",
        "changed the settings of all nodes (slow.request.ms)",
        "reset group g (t-1 to 0)",
        "reset the running group g (t-2 to 0)",
        "deleted group g",
        "set a password of user bob",
        "deleted a password of user bob",
        "added an ACL for User:bob (ALLOW READ on LITERAL TOPIC t from *)",
        "removed an ACL for User:bob (ALLOW READ on LITERAL TOPIC t from *)",
        "deleted topic t",
        "created topic new (by using it)",
    ]
    assert audited(caplog).count("created topic t") == 1
    assert next(each for each in caplog.records if each.name == "walrusmq.audit").client_id == "tool"


async def test_a_storm_of_changes_and_of_expired_offsets_is_summed_up_and_hides_no_deletion(tmp_path, caplog) -> None:
    caplog.set_level(logging.INFO, "walrusmq")
    clock = MovedClock()
    running = running_node(tmp_path, clock=clock, offsets_retention_minutes=10080)
    async with running as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("t", partitions=1)
        for number in range(60):
            await admin.reset_group(f"g{number}", {TopicPartition("t", 0): 0})
        clock.ms += 8 * 86_400_000
        await node.coordinator.expire_offsets()
        await admin.delete_topic("t")
    *_, deletion, summary = lines = audited(caplog)
    assert (len(lines), deletion) == (AUDIT_LINES_PER_SOURCE + 3, "deleted topic t")
    assert summary == f"40 more changes in the last 10 s: {WHO} reset group (40)"
    *expiries, summary = (each for each in caplog.messages if "expired" in each or "expiries" in each)
    assert len(expiries) == 20
    assert expiries[0].endswith("have expired: offsets.retention.minutes is 10080")
    assert summary.startswith("40 more expiries of groups' offsets")


async def replace_configs(admin, kind, name, configs, *, validate_only=False) -> int:
    """Send an AlterConfigs, as aiokafka, kafkajs and Terraform do, and return its error code."""
    stated = [AlterableConfig(name=config, value=value) for config, value in configs.items()]
    resource = AlterConfigsResource(resource_type=kind, resource_name=name, configs=stated)
    response = await admin.ask(AlterConfigsRequest(resources=[resource], validate_only=validate_only))
    return response.responses[0].error_code


async def test_a_refused_change_of_configs_is_logged_with_its_reason_until_each_value_is_stated(tmp_path, caplog):
    async with running_node(tmp_path) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("t", configs={"retention.ms": "2592000000"})
        await send_values(node.bootstrap_servers, "t", b"record")
        caplog.clear()
        caplog.set_level(logging.WARNING, "walrusmq.audit")

        assert await replace_configs(admin, TOPIC, "t", {}, validate_only=True) == ErrorCode.INVALID_CONFIG
        assert audited(caplog) == []

        assert await replace_configs(admin, TOPIC, "t", {}) == ErrorCode.INVALID_CONFIG
        assert await replace_configs(admin, TOPIC, "t", {"retention.ms": "604800000"}) == ErrorCode.NONE
        assert await replace_configs(admin, TOPIC, "t", {}) == ErrorCode.NONE

    (line,) = audited(caplog)
    assert line.startswith("failed to change topic t: AlterConfigs replaces all configs")
    assert "retention.ms from 2592000000 to 604800000" in line


async def test_refusals_show_no_secret_and_fill_no_log(tmp_path, caplog) -> None:
    caplog.set_level(logging.WARNING, "walrusmq.audit")
    async with running_node(tmp_path) as node, Admin(node.bootstrap_servers) as admin:
        for name in ("cluster.secret", "ssl.key.password", "ssl.keystore.password", "misspelt.password"):
            assert await replace_configs(admin, BROKER, "", {name: "hush", "x": "y"}) != ErrorCode.NONE
        for _ in range(AUDIT_LINES_PER_SOURCE):
            assert await replace_configs(admin, BROKER, "", {"slow.request.ms": "x" * 30_000}) != ErrorCode.NONE

    assert len(audited(caplog)) == AUDIT_LINES_PER_SOURCE
    assert "hush" not in caplog.text
    assert max(map(len, audited(caplog))) < 2000

"""Whoever may configure a share group gains no other right through its dead letters."""

import pytest
from support.nodes.logins import ADA, node_with_logins

from walrusmq import Acl, Admin, Consumer, Producer, ShareConsumer
from walrusmq.client.errors import BrokerError

EVE = {"sasl_plain_username": "eve", "sasl_plain_password": "hers"}
TOPIC, COPIES = "errors.deadletterqueue.topic.name", "errors.deadletterqueue.copy.record.enable"


@pytest.mark.parametrize("may_read", [False, True])
async def test_a_letter_has_a_copy_only_if_who_could_ask_for_it_may_read_the_record(tmp_path, may_read, caplog):
    given = {"authorizer": "standard", "super_users": "User:ada", "offsets_topic_num_partitions": 1}
    async with node_with_logins(tmp_path, **given) as node, Admin(servers := node.bootstrap_servers, **ADA) as admin:
        await admin.set_user("eve", "hers")
        for name in ("dlq.eve", "dlq.others"):
            await admin.create_topic(name, configs={"errors.deadletterqueue.group.enable": "true"})
        readable = ["dlq.eve", *["payroll"] * may_read]
        await admin.create_acls(
            [
                Acl.allow("eve", "alter-configs", group="pay"),
                *(Acl.allow("eve", "read", topic=each) for each in readable),
            ]
        )
        async with Admin(servers, **EVE) as eve:
            with pytest.raises(BrokerError, match="WRITE"):
                await eve.alter_group_configs("pay", {TOPIC: "dlq.others"})
            await eve.alter_group_configs("pay", {TOPIC: "dlq.eve", COPIES: "true"})  # before the group has a topic
        async with Producer(servers, **ADA) as producer:
            await producer.send_and_wait("payroll", b"confidential")
        async with ShareConsumer(servers, "payroll", group="pay", auto_offset_reset="earliest", **ADA) as worker:
            worker.reject(await worker.getone())
        async with Consumer(servers, "dlq.eve", auto_offset_reset="earliest", **EVE) as consumer:
            assert (await consumer.getone()).value == (b"confidential" if may_read else None)
        assert ("may not read payroll" in caplog.text) != may_read

"""A call of each client method that waits for a broker, and a client that is ready to make the call."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from walrusmq import Acl, AclFilter
from walrusmq.client import Admin, Consumer, Producer, TopicPartition
from walrusmq.client.admin import RestorableTopic
from walrusmq.client.share.consumer import ShareConsumer
from walrusmq.protocol.messages.metadata import MetadataRequest

TIMEOUT_MS = 6000
BOUND_S = TIMEOUT_MS / 1000 + 1
"""What the docs promise for these settings. A reader needs one request to notice, and then gives up after 0.5 s."""
OTHER_BOUNDS_S = {(Consumer, "close"): 5 + 1, (ShareConsumer, "close"): TIMEOUT_MS / 1000 + 2}
"""The docs give a consumer 5 s to close, and a second of grace. A share consumer needs one request, and 2 s more."""
WHERE = TopicPartition("t", 0)


async def overfill(producer: Producer) -> None:
    first = await producer.enqueue("t", bytes(2000))
    await producer.enqueue("t", b"waits for room")
    await first


async def with_a_record(producer: Producer, then: Callable[[], Awaitable[None]]) -> None:
    producer.send_nowait("t", b"x")
    await then()


async def write_in_a_transaction(producer: Producer) -> None:
    async with producer.transaction():
        await producer.enqueue("t", b"x")


CALLS: dict[type, dict[str, Callable[[Any], Awaitable[object]]]] = {
    Producer: {
        "start": Producer.start,
        "send": lambda producer: producer.send("t", b"x"),
        "send_nowait": lambda producer: producer.send_nowait("unknown", b"x"),
        "enqueue": overfill,
        "flush": lambda producer: with_a_record(producer, producer.flush),
        "close": lambda producer: with_a_record(producer, producer.close),
        "transaction": write_in_a_transaction,
        "commit_transaction": Producer.commit_transaction,
        "abort_transaction": Producer.abort_transaction,
        "send_offsets_to_transaction": lambda producer: producer.send_offsets_to_transaction({WHERE: 1}, "g"),
    },
    Consumer: {
        "start": Consumer.start,
        "__aiter__": lambda consumer: anext(aiter(consumer)),
        "read": lambda consumer: anext(consumer.read(until="end")),
        "batches": lambda consumer: anext(consumer.batches()),
        "getone": Consumer.getone,
        "getmany": lambda consumer: consumer.getmany(timeout_ms=1_000_000),
        "process": lambda consumer: consumer.process(lambda _: asyncio.sleep(0)),
        "assign": lambda consumer: consumer.assign([TopicPartition("other", 0)]),
        "seek_to": lambda consumer: consumer.seek_to(1000),
        "seek_to_beginning": Consumer.seek_to_beginning,
        "seek_to_end": Consumer.seek_to_end,
        "beginning_offsets": lambda consumer: consumer.beginning_offsets([WHERE]),
        "end_offsets": lambda consumer: consumer.end_offsets([WHERE]),
        "commit": Consumer.commit,
        "committed": lambda consumer: consumer.committed(WHERE),
        "lag": Consumer.lag,
        "close": Consumer.close,
    },
    Admin: {
        **{name: getattr(Admin, name) for name in ("start", "list_topics", "list_groups", "describe_cluster", "close")},
        **{
            name: lambda admin, name=name: getattr(admin, name)("t")
            for name in (
                *("create_topic", "delete_topic", "describe_topics", "describe_configs", "describe_segments"),
                *("find_offsets", "describe_group", "group_offsets", "delete_group"),
                *("describe_transaction", "abort_transaction", "delete_user"),
                *("share_group_offsets", "describe_group_configs"),
                *("list_restore_points", "erase_restore_points", "roll_over", "balance_topic"),
            )
        },
        **{name: getattr(Admin, name) for name in ("list_transactions", "list_users", "list_acls", "list_quotas")},
        "delete_group_offsets": lambda admin: admin.delete_group_offsets("g", "t"),
        "delete_records": lambda admin: admin.delete_records({WHERE: 0}),
        "restore_topic": lambda admin: admin.restore_topic(RestorableTopic(name="t")),
        "alter_node_configs": lambda admin: admin.alter_node_configs({"slow.request.ms": None}),
        "remove_node": lambda admin: admin.remove_node(9),
        "list_clients": Admin.list_clients,
        "list_rebalances": lambda admin: admin.list_rebalances("g"),
        "find_times": lambda admin: admin.find_times({WHERE: (0, 1)}),
        "list_group_protocols": Admin.list_group_protocols,
        "count_records": lambda admin: admin.count_records({WHERE: (0, 1)}),
        "find_last": lambda admin: admin.find_last({WHERE: (0, 1)}, 1),
        "set_user": lambda admin: admin.set_user("ada", "secret"),
        "create_acls": lambda admin: admin.create_acls(Acl.producer("ada", topic="t")),
        "delete_acls": lambda admin: admin.delete_acls([AclFilter()]),
        "alter_quotas": lambda admin: admin.alter_quotas({"producer_byte_rate": 1}, user="ada"),
        "ask": lambda admin: admin.ask(MetadataRequest(), leader=WHERE),
        "add_partitions": lambda admin: admin.add_partitions("t", 2),
        "alter_configs": lambda admin: admin.alter_configs("t", {"retention.ms": None}),
        "alter_replicas": lambda admin: admin.alter_replicas("t", "auto"),
        "reset_group": lambda admin: admin.reset_group("g", "earliest", "t"),
        "reset_share_group": lambda admin: admin.reset_share_group("g", "earliest", "t"),
        "delete_share_group_offsets": lambda admin: admin.delete_share_group_offsets("g", "t"),
        "alter_group_configs": lambda admin: admin.alter_group_configs("g", {"share.delivery.count.limit": None}),
    },
    ShareConsumer: {
        **{name: getattr(ShareConsumer, name) for name in ("start", "getone", "commit", "close")},
        "__aiter__": lambda consumer: anext(aiter(consumer)),
        "batches": lambda consumer: anext(consumer.batches()),
        "getmany": lambda consumer: consumer.getmany(timeout_ms=1_000_000),
        "process": lambda consumer: consumer.process(lambda _: asyncio.sleep(0)),
    },
}
LOCAL = {"assignment", "position", "seek", "pause", "paused", "resume", "begin_transaction"}
LOCAL |= {"accept", "release", "put_back", "stop_processing", "reject", "renew"}
"""These don't talk to a broker, unless it is to finish an earlier call."""
SUCCEED = {(Consumer, "close"), (Admin, "close"), (Producer, "abort_transaction")}
SUCCEED |= {(ShareConsumer, "commit"), (ShareConsumer, "close")}  # they have nothing to acknowledge


async def prepared(kind: type, method: str, address: str) -> Any:
    if kind is Producer and "transaction" in method:
        how = {"delivery_timeout_ms": TIMEOUT_MS // 2, "request_timeout_ms": TIMEOUT_MS // 2}  # records, then the end
        await (client := Producer(address, transactional_id=method, **how)).start()
        if method != "transaction":
            await client.begin_transaction()
            await client.send("in-transactions", b"x")
        return client
    if kind is Producer:
        client = Producer(address, delivery_timeout_ms=TIMEOUT_MS, max_buffer_bytes=1000)
    elif kind is Consumer:
        how = {"group": None if method == "assign" else method, "auto_offset_reset": "latest"}
        client = Consumer(address, "t", request_timeout_ms=TIMEOUT_MS, unreachable_timeout_ms=500, **how)
    elif kind is ShareConsumer:
        how = {"request_timeout_ms": TIMEOUT_MS, "unreachable_timeout_ms": 500}
        client = ShareConsumer(address, "t", group=f"queue-{method}", **how)
    else:
        client = Admin(address, request_timeout_ms=TIMEOUT_MS)
    if method != "start":
        await client.start()
        if kind is Producer:
            await client.send("t", b"x")
    return client

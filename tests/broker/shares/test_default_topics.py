"""A queue's default dead-letter topic follows its source, and no pattern finds it."""

import asyncio

import pytest
from support.clients.own import read_records, send_values
from support.nodes.embedded import Wire, running_node
from support.waiting import until

from walrusmq import Admin, Producer, ShareConsumer
from walrusmq.broker.metadata.dead_letter_topics import first_configs, missing_configs
from walrusmq.broker.settings import Settings
from walrusmq.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from walrusmq.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic

pytestmark = pytest.mark.direct

SMALL = {"fsync": "never", "offsets_topic_num_partitions": 1}
LETTERS = "dlq.share.jobs"
TAKES = "errors.deadletterqueue.group.enable"
WEEK_MS = "604800000"


async def reject_one(node, value=b"a"):
    async with Producer(node.bootstrap_servers, compression_type=None) as producer:
        await producer.send("jobs", value)
    async with ShareConsumer(node.bootstrap_servers, "jobs", group="g") as worker:
        worker.reject(await worker.getone())
        await until(lambda: node.services.shares().counts.dead_letters == 1)


def configs(node):
    return node.image.topics_by_name[LETTERS].configs


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ({}, {"retention.ms": WEEK_MS, "retention.bytes": "-1", "cleanup.policy": "delete"}),
        ({"retention.ms": "1000", "retention.bytes": "10"}, {"retention.ms": WEEK_MS, "retention.bytes": "-1"}),
        ({"retention.ms": "999999999999"}, {"retention.ms": "999999999999"}),
        ({"retention.ms": "-1"}, {"retention.ms": "-1"}),
        ({"cleanup.policy": "compact"}, {"retention.ms": "-1", "cleanup.policy": "delete"}),
        ({"remote.storage.enable": "false"}, {"remote.storage.enable": "false"}),
        ({"remote.log.copy.disable": "true"}, {"remote.log.copy.disable": "true"}),
        ({"max.message.bytes": "2147483647"}, {"max.message.bytes": "2147483647"}),
    ],
)
def test_a_new_topic_keeps_as_long_as_its_source_and_uploads_no_more(source, expected):
    first = first_configs(source, Settings())
    assert first.items() >= expected.items()
    assert missing_configs(first, source, Settings()) == {}


def test_a_source_that_keeps_less_or_uploads_again_takes_nothing_away():
    first = first_configs({"retention.ms": "-1", "remote.log.copy.disable": "true"}, Settings())
    assert missing_configs(first, {"retention.ms": "1000"}, Settings()) == {}
    assert first_configs({}, Settings()).keys().isdisjoint({"remote.storage.enable", "remote.log.copy.disable"})


@pytest.mark.medium
async def test_it_follows_later_changes_of_its_source_and_of_the_defaults(virtual_time, tmp_path):
    async with running_node(tmp_path, **SMALL) as node, Admin(node.bootstrap_servers) as admin:
        await reject_one(node)
        await admin.alter_configs("jobs", {"retention.ms": "700000000", "remote.storage.enable": "false"})
        await until(lambda: configs(node)["retention.ms"] == "700000000")
        assert configs(node)["remote.storage.enable"] == "false"

        await admin.alter_configs(LETTERS, {"cleanup.policy": "compact"})
        await until(lambda: configs(node)["cleanup.policy"] == "delete")

    async with running_node(tmp_path, **SMALL, log_retention_ms=800_000_000) as node:
        await until(lambda: configs(node)["retention.ms"] == "800000000")


@pytest.mark.medium
async def test_a_job_of_the_largest_size_is_kept_whole(virtual_time, tmp_path):
    async with running_node(tmp_path, **SMALL, message_max_bytes=2000) as node:
        value = bytes(range(250)) * 7
        await reject_one(node, value)
        assert [letter.value for letter in await read_records(node.bootstrap_servers, LETTERS)] == [value]


@pytest.mark.medium
async def test_other_software_finds_it_only_by_name(virtual_time, tmp_path):
    async with (
        running_node(tmp_path, **SMALL) as node,
        Admin(node.bootstrap_servers) as admin,
        await Wire.to(node) as wire,
    ):
        await admin.create_topic("dlq.share.mine", partitions=200)  # enough for the response to be cached
        await admin.create_topic("dlq.named", configs={TAKES: "true"})
        await reject_one(node)

        async def listed(topics):
            response = await wire.ask(MetadataRequest(topics=topics), 12)
            return {topic.name for topic in response.topics if not topic.is_internal and not topic.error_code}

        assert LETTERS in await admin.list_topics()
        assert await listed(None) == {"jobs", "dlq.share.mine", "dlq.named"}
        assert await listed([MetadataRequestTopic(name=LETTERS)]) == {LETTERS}


@pytest.mark.medium
async def test_the_brokers_patterns_drop_it_even_if_a_reader_has_created_it(virtual_time, tmp_path):
    async with (
        running_node(tmp_path, **SMALL) as node,
        Admin(node.bootstrap_servers) as admin,
        await Wire.to(node) as wire,
    ):
        await admin.create_topic(LETTERS)
        await admin.group_offsets("archive")  # its coordinator starts

        async def matches():
            join = ConsumerGroupHeartbeatRequest(
                group_id="archive",
                member_id="m",
                rebalance_timeout_ms=1000,
                subscribed_topic_regex=".*jobs",
                topic_partitions=[],
            )
            assert (await wire.ask(join, 1)).error_code == 0
            await asyncio.sleep(2)
            return node.services.groups().shard("archive").groups["archive"].subscribed_topics()

        assert await matches() == {LETTERS}
        await reject_one(node)
        assert await matches() == {"jobs"}


@pytest.mark.traceback
@pytest.mark.parametrize("retries", [0, 4], ids=["rejected", "out of deliveries"])
async def test_each_letter_of_process_has_its_own_handlers_error(virtual_time, tmp_path, retries):
    async def refuse(job):
        raise ValueError(job.value.decode())

    async with running_node(tmp_path, **SMALL) as node:
        await send_values(node.bootstrap_servers, "jobs", b"a", b"b")
        async with ShareConsumer(node.bootstrap_servers, "jobs", group="g") as worker:
            await worker.process(refuse, retries=retries, concurrency=2, idle_timeout_ms=5000)

        letters = await read_records(node.bootstrap_servers, LETTERS)
        errors = {letter.value: letter.header("__dlq.errors.error") for letter in letters}
        assert errors == {b"a": b"ValueError: a", b"b": b"ValueError: b"}

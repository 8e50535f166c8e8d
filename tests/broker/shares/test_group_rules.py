"""With its defaults, a share group skips no job and runs no aborted one. A strict test broker has Kafka's."""

import pytest
from support.clients.own import read_records
from support.nodes.embedded import running_node
from support.nodes.embedded_clusters import three_nodes
from support.nodes.logins import ADA, node_with_logins

from walrusmq import Acl, Admin, Consumer, Producer, ShareConsumer
from walrusmq.client import BrokerError

DEAD_LETTERS = "errors.deadletterqueue.topic.name"
COPIES = "errors.deadletterqueue.copy.record.enable"
SMALL = {"fsync": "never", "offsets_topic_num_partitions": 1, "transaction_state_log_num_partitions": 1}
WORKER = {"sasl_plain_username": "worker", "sasl_plain_password": "its own"}
SKIPS = "skips the jobs that are waiting, as is this broker's default"
RUNS_ABORTED = "gets the jobs of aborted transactions, as is this broker's default"


@pytest.fixture
async def node(virtual_time, tmp_path):
    async with running_node(tmp_path, **SMALL) as node:
        yield node


@pytest.fixture
async def secured(virtual_time, tmp_path):
    """Ada may do everything, and the worker may take jobs."""
    async with node_with_logins(tmp_path, authorizer="standard", super_users="User:ada", **SMALL) as node:
        async with Admin(node.bootstrap_servers, **ADA) as admin, Producer(node.bootstrap_servers, **ADA) as producer:
            await admin.set_user("worker", "its own")
            await admin.create_acls(Acl.consumer("worker", topic="jobs", group="g"))
            await producer.send("jobs", b"confidential")
        yield node.bootstrap_servers


async def run_all(consumer):
    values = []
    async for jobs in consumer.batches(idle_timeout_ms=2000):
        for job in jobs:
            values.append(job.value)
            consumer.accept(job)
    return values


async def jobs_of_a_new_group(servers, **options):
    """One job waits for the group. Then one is aborted, and one is committed."""
    async with Producer(servers, transactional_id="shop") as producer:
        async with producer.transaction():
            await producer.send("jobs", b"waiting")

        async with ShareConsumer(servers, "jobs", group="g", **options) as consumer:
            for value, end in (b"aborted", producer.abort_transaction), (b"new", producer.commit_transaction):
                await producer.begin_transaction()
                await producer.send("jobs", value)
                await end()
            return await run_all(consumer)


SAFE = {"auto_offset_reset": "earliest", "isolation_level": "read_committed"}
KAFKAS = {"auto_offset_reset": "latest", "isolation_level": "read_uncommitted"}


@pytest.mark.parametrize(
    ("is_like_kafka", "options", "expected", "is_warned"),
    [
        (False, {}, [b"waiting", b"new"], False),
        (False, KAFKAS, [b"aborted", b"new"], False),
        (True, {}, [b"aborted", b"new"], True),
        (True, KAFKAS, [b"aborted", b"new"], False),
        (True, SAFE, [b"waiting", b"new"], False),
    ],
)
async def test_a_new_group_gets_the_waiting_jobs_and_no_aborted_ones(
    node, caplog, is_like_kafka, options, expected, is_warned
):
    node.settings.has_kafkas_share_defaults = is_like_kafka

    assert await jobs_of_a_new_group(node.bootstrap_servers, **options) == expected
    assert (SKIPS in caplog.text, RUNS_ABORTED in caplog.text) == (is_warned, is_warned)


async def test_a_group_that_has_begun_at_the_end_stays_there_after_an_upgrade(node):
    node.settings.has_kafkas_share_defaults = True
    await jobs_of_a_new_group(node.bootstrap_servers)

    node.settings.has_kafkas_share_defaults = False
    async with ShareConsumer(node.bootstrap_servers, "jobs", group="g") as consumer:
        assert await run_all(consumer) == []


async def test_during_an_upgrade_one_old_node_causes_a_warning_and_a_choice_is_stored(virtual_time, tmp_path, caplog):
    async with three_nodes(tmp_path) as nodes, Admin(servers := nodes[0].bootstrap_servers) as admin:
        nodes[2].settings.has_kafkas_share_defaults = True
        async with ShareConsumer(servers, "jobs", group="chosen", **SAFE):
            configs = await admin.describe_group_configs("chosen")
            assert sum(not config.is_default for config in configs.values()) == len(SAFE)
            assert "default" not in caplog.text

        async with ShareConsumer(servers, "jobs", group="g"):
            assert (SKIPS in caplog.text, RUNS_ABORTED in caplog.text) == (True, True)


async def test_a_worker_that_cant_read_the_configs_says_so_for_a_new_group(secured, caplog):
    for expected in [b"confidential"], []:
        async with ShareConsumer(secured, "jobs", group="g", **WORKER) as consumer:
            assert await run_all(consumer) == expected

    assert caplog.text.count("the configs of the new share group g can't be read") == 1


async def test_a_worker_that_cant_change_the_configs_may_still_ask_for_the_defaults(secured):
    async with Admin(secured, **ADA) as admin:
        await admin.create_acls([Acl.allow("worker", "describe-configs", group="g")])

    async with ShareConsumer(secured, "jobs", group="g", **SAFE, **WORKER) as consumer:
        assert await run_all(consumer) == [b"confidential"]
    with pytest.raises(BrokerError, match="AlterConfigs"):
        await ShareConsumer(secured, "jobs", group="g", **KAFKAS, **WORKER).start()


async def give_up_all(servers, topic="jobs", **login):
    """Reject the jobs that ask for it, and fail the others."""

    async def handle(job):
        if job.value != b"reject me":
            raise ConnectionError("the database is down")
        consumer.reject(job)

    async with ShareConsumer(servers, topic, group="g", **login) as consumer:
        await consumer.process(handle, idle_timeout_ms=5000)


@pytest.mark.medium
@pytest.mark.traceback
@pytest.mark.parametrize(
    ("configs", "expected"),
    [({}, [b"a", b"b", b"reject me"]), ({COPIES: "false"}, [None] * 3), ({DEAD_LETTERS: ""}, None)],
)
@pytest.mark.parametrize("topic", ["jobs", "j" * 249], ids=["short", "long"])
async def test_a_job_that_runs_out_of_attempts_or_is_rejected_is_kept(node, configs, expected, topic):
    servers = node.bootstrap_servers
    async with Admin(servers) as admin, Producer(servers) as producer:
        await admin.create_topic(topic, partitions=2)
        await admin.alter_group_configs("g", configs)
        for value, partition in (b"a", 0), (b"reject me", 0), (b"b", 1):
            await producer.send(topic, value, partition=partition)

        await give_up_all(servers, topic)

        assert sum(position.backlog for position in (await admin.share_group_offsets("g")).values()) == 0
        others = set(await admin.list_topics()) - {topic}
        assert others == ({f"dlq.share.{topic}"[:249]} if expected else set())
        for name in others:
            assert sorted((letter.value for letter in await read_records(servers, name)), key=str) == expected

    assert node.services.shares().counts.failures == 0


@pytest.mark.traceback
async def test_a_reader_that_has_created_the_default_topic_gets_its_dead_letters(node):
    async with Admin(node.bootstrap_servers) as admin, Producer(node.bootstrap_servers) as producer:
        await admin.create_topic("dlq.share.jobs")
        await producer.send("jobs", b"a")

    await give_up_all(node.bootstrap_servers)
    assert [letter.value for letter in await read_records(node.bootstrap_servers, "dlq.share.jobs")] == [b"a"]


@pytest.mark.traceback
async def test_with_acls_a_dead_letter_only_says_where_its_job_is(secured):
    await give_up_all(secured, **WORKER)

    async with Consumer(secured, "dlq.share.jobs", **ADA) as consumer:
        letter = await consumer.getone()
    assert (letter.key, letter.value, letter.header("__dlq.errors.offset")) == (None, None, b"0")

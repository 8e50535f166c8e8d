"""A change on its way to the leader and into ``_schemas``: one at a time, and never repeated if that could harm."""

import asyncio
import threading
from types import SimpleNamespace

import pytest
from support.clients.registry_asker import Asker
from support.clients.schema_registry import avro
from support.disks.crash_disk import CrashDisk
from support.nodes.embedded import running_node
from support.waiting import until

from walrusmq import Admin
from walrusmq.broker.coordination.state_log import UnknownOutcome
from walrusmq.broker.registry import coordinator
from walrusmq.broker.registry.errors import Code
from walrusmq.consensus.transport.errors import NotSent, OutcomeUnknown
from walrusmq.protocol import errors

VERSIONS = "/subjects/s/versions"
NEW = ("POST", VERSIONS, avro("a", "b"))
DELETE = ("DELETE", f"{VERSIONS}/latest")


@pytest.fixture
async def node(tmp_path):
    async with running_node(tmp_path, fsync="never") as node:
        yield node


@pytest.fixture
async def client(node):
    """The subject ``s`` has two versions, with the ids 1 and 2."""
    client = Asker(node)
    for body in (avro(), avro("a")):
        await client.register("s", body)
    return client


@pytest.fixture
def registry(node):
    return node.registry.coordinator()


def hold_writes(registry, monkeypatch):
    """Keep the outcome of each write from the registry. Calling an item of the returned list reports one."""
    held = []
    append = registry.shards.log.append

    def holding(index, write, settled):
        append(index, write, lambda outcome: held.append(lambda error=None: settled(error or outcome)))

    monkeypatch.setattr(registry.shards.log, "append", holding)
    return held


def replace_once(owner, name, monkeypatch, failure):
    """Replace the next call of a method."""
    original = getattr(owner, name)

    def once(*arguments):
        monkeypatch.setattr(owner, name, original)
        return failure(*arguments)

    monkeypatch.setattr(owner, name, once)


async def test_changes_that_come_together_are_decided_one_after_the_other(client):
    ids = await asyncio.gather(*(client.register("s", avro(name)) for name in "bcbd"))
    assert ids == [3, 4, 3, 5]

    await asyncio.gather(*(client.send("PUT", "/config", {name: True}) for name in ("normalize", "validateFields")))
    assert len(await client.send("GET", "/config")) == 3
    assert await asyncio.gather(client.send(*DELETE), client.send(*DELETE)) == [5, 4]


async def test_a_change_is_neither_confirmed_nor_shown_until_it_is_written(client, registry, monkeypatch):
    held = hold_writes(registry, monkeypatch)
    registering = asyncio.create_task(client.send(*NEW))
    await until(lambda: held)
    assert await client.send("GET", VERSIONS) == [1, 2]
    assert not registering.done()

    held.pop()()
    assert (await registering)["id"] == 3


async def test_a_change_waits_for_the_disk_even_if_records_do_not(tmp_path):
    disk = CrashDisk(tmp_path)
    async with running_node(tmp_path, files=disk, fsync="interval") as node:
        client = Asker(node)
        await client.register("s", avro())
        with disk.held("fdatasync"):
            registering = asyncio.create_task(client.register("s", avro("a")))
            await until(lambda: disk.held_calls)
            assert await client.send("GET", VERSIONS) == [1]
        assert await registering == 2


@pytest.mark.parametrize("limit", ["ANSWER_TIMEOUT_S", "REQUEST_TIMEOUT_S"])
async def test_a_write_that_outlasts_its_request_keeps_its_id(client, registry, monkeypatch, limit):
    with monkeypatch.context() as patch:
        held = hold_writes(registry, patch)
        patch.setattr(coordinator, limit, 0.02)
        while not held:
            assert await client.send("POST", "/subjects/slow/versions", avro("slow")) == Code.TIMED_OUT
            patch.setattr(coordinator, limit, 2 * getattr(coordinator, limit))

    registering = asyncio.create_task(client.register("next", avro("next")))
    for _ in range(5):  # time enough for the other request, if it didn't wait
        await client.send("POST", "/subjects/s", avro())
    held.pop()()
    assert await registering == 4


@pytest.mark.parametrize(("request_", "versions"), [(NEW, [1, 2, 3]), (DELETE, [1])], ids=["register", "delete"])
async def test_after_a_write_with_an_unknown_outcome_only_a_delete_is_not_repeated(
    client, registry, monkeypatch, request_, versions
):
    with monkeypatch.context() as patch:
        held = hold_writes(registry, patch)
        changing = asyncio.create_task(client.send(*request_))
        await until(lambda: held)
    held.pop()(UnknownOutcome("the replicas are gone"))

    outcome = await changing
    assert outcome == Code.STORE_FAILED if request_ is DELETE else outcome["id"] == 3
    assert await client.send("GET", VERSIONS) == versions


@pytest.mark.parametrize(
    ("error", "answer", "versions"),
    [
        (errors.NotCoordinator, 2, [1]),
        (errors.CoordinatorNotAvailable, 2, [1]),
        (errors.CoordinatorLoadInProgress, 2, [1]),
        (errors.MessageTooLarge, Code.TOO_LARGE, [1, 2]),
        (errors.RecordListTooLarge, Code.TOO_LARGE, [1, 2]),
        (errors.PolicyViolation, Code.STORE_FAILED, [1, 2]),
    ],
)
async def test_a_refused_write_is_repeated_only_if_that_may_help(
    client, registry, monkeypatch, error, answer, versions
):
    replace_once(registry.shards.log, "append", monkeypatch, lambda _, __, settled: settled(error("no")))

    assert await client.send(*DELETE) == answer
    assert await client.send("GET", VERSIONS) == versions


@pytest.mark.parametrize(
    ("error", "request_", "answer"),
    [
        (NotSent, DELETE, 2),
        (OutcomeUnknown, DELETE, Code.STORE_FAILED),
        (TimeoutError, DELETE, Code.STORE_FAILED),
        (OutcomeUnknown, ("PUT", "/mode", {"mode": "READONLY"}), {"mode": "READONLY"}),
        (errors.UnsupportedVersion, DELETE, Code.FORWARDING_FAILED),
    ],
)
async def test_a_request_that_fails_on_its_way_is_repeated_only_if_that_is_safe(
    node, client, monkeypatch, error, request_, answer
):
    def fail(*_):
        raise error("no")

    replace_once(node.services.cluster, "call", monkeypatch, fail)
    assert await client.send(*request_) == answer


async def test_a_change_is_decided_again_if_the_state_was_loaded_anew_meanwhile(client, registry, monkeypatch):
    async def encode_after_a_load(answer):
        registry.shards._drop(0)
        registry.shards._begin(0)
        await until(lambda: registry.shards.loaded)
        return await registry._encode_answer(answer)

    replace_once(registry, "_encode_answer", monkeypatch, encode_after_a_load)
    assert await client.send(*DELETE) == 2
    assert await client.send("GET", VERSIONS) == [1]


async def test_a_long_change_is_written_in_batches_and_leaves_only_the_highest_id(node, client, registry, monkeypatch):
    await client.send("PUT", "/config/s", {"normalize": True})
    await client.send("DELETE", "/subjects/s")
    monkeypatch.setattr(coordinator, "MAX_BATCH_RECORDS", 2)
    assert await client.send("DELETE", "/subjects/s?permanent=true") == [1, 2]

    batches = [batch.records async for batch in registry.shards.log.read(0, 0, None)]
    assert max(map(len, batches)) == 2
    compacted = {record.key: record.value for batch in batches for record in batch}
    assert [value for value in compacted.values() if value] == [b'{"id":2}']


async def test_a_change_whose_answer_is_too_long_is_not_made(client, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(coordinator, "MAX_ANSWER_BYTES", 3)
        assert await client.send("DELETE", "/subjects/s") == Code.UNPROCESSABLE

    assert await client.send("GET", VERSIONS) == [1, 2]


async def test_a_stopping_node_answers_the_change_in_flight_and_takes_no_other(node, client, registry, monkeypatch):
    held = hold_writes(registry, monkeypatch)
    deleting = asyncio.create_task(client.send(*DELETE))
    await until(lambda: held)

    await node.stop()
    assert await deleting == Code.STORE_FAILED
    assert await client.send(*NEW) == Code.FORWARDING_FAILED


async def test_a_request_for_no_route_creates_no_topic(node):
    assert await Asker(node).send("PUT", "/nowhere") == Code.NO_ROUTE
    assert "_schemas" not in node.image.topics_by_name


@pytest.mark.parametrize(("partitions", "policy"), [(2, "compact"), (1, "compact,delete")])
async def test_an_unfit_topic_takes_no_change(node, partitions, policy):
    async with Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("_schemas", partitions=partitions, configs={"cleanup.policy": policy})
    assert await Asker(node).send(*NEW) == Code.STORE_FAILED


@pytest.fixture
def may_answer(node, registry, client, monkeypatch):
    """The registry acts as that of node 3, and its next request to another node waits for this event."""
    event = asyncio.Event()

    async def silent(_, request, __, here):
        await event.wait()
        return await here(request)

    parts = registry._parts
    me = SimpleNamespace(node_id=3, cluster_id=parts.me.cluster_id)
    monkeypatch.setattr(registry, "_parts", SimpleNamespace(me=me, slicer=parts.slicer, settings=parts.settings))
    replace_once(node.services.cluster, "call", monkeypatch, silent)
    return event


async def forward_delete(client, registry, monkeypatch, asked):
    """Return the task of a request, once that waits for the node ``asked``. The leader is node 1."""

    async def leader_for(_):
        return asked

    replace_once(registry.shards.log, "leader_for", monkeypatch, leader_for)
    deleting = asyncio.create_task(client.send(*DELETE))
    await until(lambda: registry._forwarded)
    return deleting


async def change_metadata(node, name):
    async with Admin(node.bootstrap_servers) as admin:
        await admin.create_topic(name)


@pytest.mark.parametrize(("asked", "answer"), [(2, Code.STORE_FAILED), (1, 2)])
async def test_a_request_gives_up_on_a_silent_node_only_if_that_has_lost_the_lead(
    node, client, registry, may_answer, monkeypatch, asked, answer
):
    monkeypatch.setattr(coordinator, "FORMER_LEADER_S", 0)
    deleting = await forward_delete(client, registry, monkeypatch, asked)

    await change_metadata(node, "t")
    may_answer.set()
    assert await deleting == answer
    assert not registry._forwarded


async def test_a_former_leader_gets_a_moment_to_answer_which_later_changes_do_not_extend(
    node, client, registry, may_answer, monkeypatch
):
    monkeypatch.setattr(coordinator, "FORMER_LEADER_S", 60)
    deleting = await forward_delete(client, registry, monkeypatch, 2)

    (deadline,) = registry._forwarded
    await change_metadata(node, "first")
    ends_s = deadline.when()
    await change_metadata(node, "second")
    assert deadline.when() == ends_s

    may_answer.set()
    assert await deleting == 2


async def test_deleted_topics_are_not_taken_for_a_restore(node, client):
    async with Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("t")
        await admin.delete_topic("t")
    assert (await client.send(*NEW))["id"] == 3


async def test_the_node_does_other_work_between_two_attempts(node, client, monkeypatch):
    events = []

    def unreachable(*_):
        events.append("attempt")
        if events.count("attempt") == 2:
            raise errors.UnsupportedVersion("enough")
        asyncio.get_running_loop().call_soon(events.append, "other work")
        raise NotSent("no connection")

    monkeypatch.setattr(node.services.cluster, "call", unreachable)
    await client.send(*NEW)
    assert events == ["attempt", "other work", "attempt"]


async def test_a_restart_leaves_no_thread_behind_and_replays_each_record(tmp_path):
    before = set(threading.enumerate())
    async with running_node(tmp_path, fsync="never") as node:
        client = Asker(node)
        for name in ("s", "gone"):
            await client.register(name, avro(name))
        for target in ("/subjects/s", "/subjects/gone", "/subjects/gone?permanent=true"):
            await client.send("DELETE", target)
        await client.register("s", avro())
        assert not node.registry.coordinator().shards.log.has_snapshots  # other registries couldn't read them
    await until(lambda: not any("schemas" in thread.name for thread in set(threading.enumerate()) - before))

    async with running_node(tmp_path, fsync="never") as node:
        client = Asker(node)
        assert [await client.send("GET", each) for each in ("/subjects?deleted=true", VERSIONS)] == [["s"], [2]]

"""The commands, the metrics and the page agree on a group's lag, and on when it is unknown."""

import asyncio
import json
import re
import shutil
import subprocess
from importlib.resources import files

import pytest
from support.nodes.doctor import complaints
from support.nodes.embedded import Wire, batch_of, create_topic, produce, running_node
from support.nodes.live_events import get, watching
from support.wire.group_members import commit, loaded, make_coordinator, stable_member, subscription

from walrusmq import Admin, TopicPartition
from walrusmq.cli import main
from walrusmq.protocol.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from walrusmq.protocol.records.batch import Record, encode_batch

#: By group: the topic that its member subscribes to, its commits, and its lag. Each partition got ten records.
GROUPS = {
    "never committed": ("two", {}, None),
    "done with one of two": ("two", {("two", 0): 10}, None),
    "behind in one of two": ("two", {("two", 0): 6}, 4),
    "done": ("two", {("two", 0): 10, ("two", 1): 10}, 0),
    "stopped, done with one of two": (None, {("two", 0): 10}, None),
    "stopped, behind in one of two": (None, {("two", 1): 6}, 4),
    "stopped, and the other is empty": (None, {("half", 0): 10}, 0),
    "before deleted records": (None, {("trimmed", 0): 2}, 3),
    "all deleted": (None, {("emptied", 0): 2}, 0),
    "nothing to commit": ("emptied", {}, 0),
    "beyond the end": (None, {("trimmed", 0): 99}, 0),
    "dropped a topic": ("trimmed", {("trimmed", 0): 10, ("two", 0): 1}, 0),
}
LAGS = {group: lag for group, (_, _, lag) in GROUPS.items()}
IS_BEHIND = {group: None if lag is None else lag > 0 for group, lag in LAGS.items()}


async def set_up(node, wire):
    await make_coordinator(wire)
    batch = encode_batch([Record(offset, node.clock.now_ms() - 3_600_000, None, b"", ()) for offset in range(10)])
    for topic, partitions, start in (("two", 2, 0), ("trimmed", 1, 7), ("emptied", 1, 10)):
        await create_topic(wire, topic, partitions)
        for index in range(partitions):
            await wire.ask(produce(topic, batch, partition=index), 9)

        deleted = DeleteRecordsTopic(name=topic, partitions=[DeleteRecordsPartition(offset=start)])
        await wire.ask(DeleteRecordsRequest(topics=[deleted], timeout_ms=30_000), 2)

    await create_topic(wire, "half", 2)
    await wire.ask(produce("half", batch), 9)

    for group, (subscribed, commits, _) in GROUPS.items():
        for (topic, index), offset in commits.items():
            assert await commit(wire, group, offset, topic=topic, partition=index) == 0
        if subscribed:
            await stable_member(wire, group, session_timeout_ms=600_000, metadata=subscription(subscribed))


async def test_the_commands_give_the_right_lag_or_none(tmp_path, capsys):
    async def groups(*words):
        assert await asyncio.to_thread(main, ["groups", *words, "-b", node.bootstrap_servers]) == 0
        return capsys.readouterr()

    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await set_up(node, wire)
        listed = json.loads((await groups("list", "--json")).out)
        described = [json.loads((await groups("describe", group, "--json")).out) for group in GROUPS]

        assert "lag unknown" in (await groups("describe", "never committed")).out
        assert "lag 4 or more" in (await groups("describe", "behind in one of two")).out
        assert "lag 4 or more" in (await groups("describe", "stopped, behind in one of two")).out
        assert "delete-offsets 'dropped a topic' --topic two" in (await groups("describe", "dropped a topic")).err

    for rows in (listed, described):
        assert {row["group"]: row["lag"] for row in rows} == LAGS
        assert {row["group"]: row["lag_seconds"] and row["lag_seconds"] >= 3600 for row in rows} == IS_BEHIND


async def test_the_metrics_give_the_right_lag_or_none(tmp_path):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await set_up(node, wire)
        page = (await get(node, "/metrics/kafka"))[2]

    def total(metric, group):
        values = re.findall(rf'\n{metric}{{consumergroup="{group}",topic="\w+"}} (\S+)', page)
        return sum(map(float, values)) if values else None

    # As in kafka_exporter, a dropped topic keeps its lag in records. The alerts use the lag in seconds.
    assert {group: total("kafka_consumergroup_lag_sum", group) for group in GROUPS} == LAGS | {"dropped a topic": 9}

    seconds = {group: total("walrus_consumergroup_lag_seconds", group) for group in GROUPS}
    assert {group: age and age >= 3600 for group, age in seconds.items()} == IS_BEHIND
    assert total("walrus_consumergroup_unknown_lag_partitions", "never committed") == 2
    assert total("walrus_consumergroup_unknown_lag_partitions", "stopped, done with one of two") == 1


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("node"), reason="needs Node.js")
async def test_the_page_gives_the_right_lag_or_none(tmp_path):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await set_up(node, wire)
        async with watching(node) as events:
            _, picture = await events.next()

    script = files("walrusmq.broker.overview").joinpath("static", "cluster.js").read_text()
    script += f"takePicture({json.dumps(picture)})\n"
    script += "console.log(JSON.stringify([...cluster.groups].map(([name, group]) => [name, lagOf(group)])))"

    printed = await asyncio.to_thread(subprocess.check_output, ["node", "--input-type=module"], input=script.encode())
    assert dict(json.loads(printed)) == LAGS


async def lags_shown(node, capsys, group):
    """What ``groups list`` and ``groups describe`` say."""

    async def printed(*words):
        assert await asyncio.to_thread(main, ["groups", *words, "--json", "-b", node.bootstrap_servers]) == 0
        return json.loads(capsys.readouterr().out)

    (listed,) = await printed("list")
    return listed["lag"], (await printed("describe", group))["lag"]


async def test_a_queues_backlog_is_unknown_once_a_partition_without_a_start_has_records(tmp_path, capsys):
    async def backlogs():
        metric = re.findall(r"\nwalrus_share_backlog_entries\S+ (\S+)", (await get(node, "/metrics"))[2])
        return *await lags_shown(node, capsys, "workers"), float(metric[0]) if metric else None

    async with running_node(tmp_path) as node, await Wire.to(node) as wire, Admin(node.bootstrap_servers) as admin:
        await create_topic(wire, "jobs", 2)
        await admin.reset_share_group("workers", {TopicPartition("jobs", 0): 0})
        assert await backlogs() == (0, 0, 0)

        await wire.ask(produce("jobs", batch_of(b"job"), partition=1), 9)
        assert await backlogs() == (None, None, None)

        async with watching(node) as events:
            _, picture = await events.next()
        assert picture["groups"]["workers"]["committed"]["jobs"][:2] == [[0, 1], [0, None]]


@pytest.mark.parametrize("is_running", [False, True])
async def test_doctor_names_the_partitions_in_which_records_wait_without_a_commit(virtual_time, tmp_path, is_running):
    async def said():
        return [finding.what for finding in await complaints(node)]

    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await create_topic(wire, "t", 3)
        assert await commit(wire, "g", 0, topic="t", partition=0) == 0
        if is_running:
            await stable_member(wire, "g", session_timeout_ms=600_000, metadata=subscription("t"))
        assert await said() == []

        await wire.ask(produce("t", batch_of(b"new"), partition=1), 9)
        if is_running:
            assert await said() == [], "its first commit may be on its way"
            await asyncio.sleep(70)
        assert await said() == ["group g has no committed offset for the records in t-1, so its lag is unknown"]


@pytest.mark.parametrize(
    ("policy", "has_committed", "unknown"),
    [("compact", True, []), ("compact,delete", True, []), ("compact", False, ["state"]), ("delete", True, ["state"])],
)
async def test_a_changelog_needs_no_commits(virtual_time, tmp_path, policy, has_committed, unknown):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await create_topic(wire, "t")
        await create_topic(wire, "state", cleanup_policy=policy)
        await wire.ask(produce("state", encode_batch([Record(0, node.clock.now_ms(), b"key", b"1", ())])), 9)
        if has_committed:
            assert await commit(wire, "g", 0) == 0
        await stable_member(wire, "g", session_timeout_ms=600_000, metadata=subscription("t", "state"))

        await asyncio.sleep(70)
        said = [finding.what for finding in await complaints(node)]
        page = (await get(node, "/metrics/kafka"))[2]

    assert said == [
        f"group g has members, but has committed nothing in {name}, so its lag is unknown" for name in unknown
    ]
    assert re.findall(r'\nwalrus_consumergroup_unknown_lag_partitions\S+topic="(\w+)"} 1', page) == unknown


async def test_a_job_that_commits_without_members_is_not_said_to_have_stopped(virtual_time, tmp_path, caplog):
    async def said():
        return [finding.what for finding in await complaints(node) if finding.what.startswith("group")]

    async with running_node(tmp_path) as node, await Wire.to(node) as wire, Admin(node.bootstrap_servers) as admin:
        await make_coordinator(wire)
        await create_topic(wire, "t")
        await wire.ask(produce("t", encode_batch([Record(0, node.clock.now_ms() - 600_000, None, b"", ())])), 9)
        assert await commit(wire, "job", 0) == 0
        await admin.reset_group("reset", {TopicPartition("t", 0): 0})

        await asyncio.sleep(3)
        assert sorted(await said()) == [
            "group job is 10 minutes behind in t. It has no members, but committed 3 seconds ago",
            "group reset is 10 minutes behind in t. None of its consumers is running",
        ]
        assert "group job is 10 minutes behind in t. It has no members, but committed" in caplog.text

    await asyncio.sleep(60)
    async with running_node(tmp_path) as node:
        await loaded(node)
        assert "group job is 11 minutes behind in t. It has no members, but committed 63 seconds ago" in await said()

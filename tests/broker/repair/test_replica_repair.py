"""A damaged replica of a sealed segment is mended from the others. Only what no node has is lost."""

import errno
import os
from pathlib import Path

import pytest
from support.nodes.doctor import doctors_problems
from support.nodes.embedded import Wire, running_node
from support.nodes.embedded_clusters import again, leading, put, roll, three_nodes
from support.nodes.sealed_replicas import (
    SETTINGS,
    VALUES,
    consume,
    content,
    copied,
    create,
    flip,
    holders,
    log_of,
    sealed,
    write_segment,
)
from support.waiting import until
from support.wire.group_members import commit, committed, loaded, make_coordinator

from walrusmq.broker.metadata.commands import MarkLeaving, MoveLogStart
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.repair.segment_names import SegmentName
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.segments.sealed import compacted_files

pytestmark = pytest.mark.medium

SCRUBBING = {**SETTINGS, "scrub_bytes_per_second": 1 << 35}


def in_batch(node, number, at=100):
    return sealed(node)[0].size_bytes // len(VALUES) * number + at


async def salvage_ended(node):
    """Until then, a check may take a log that is put back for an obsolete one."""
    await until(lambda: node.store.names_set_aside() and not node.partitions.repair().inventory._findings)


DAMAGES = {
    "a record": lambda node: flip(log_of(node), in_batch(node, 3)),
    "a length": lambda node: flip(log_of(node), in_batch(node, 3, 9)),
    "an offset": lambda node: flip(log_of(node), in_batch(node, 9, 7)),
    "an epoch": lambda node: flip(log_of(node), in_batch(node, 0, 14)),
    "short": lambda node: os.truncate(log_of(node), in_batch(node, 5, 0)),
    "missing": lambda node: log_of(node).unlink(),
}


async def test_the_scrubber_finds_each_kind_of_damage_and_another_replica_mends_it(tmp_path, caplog):
    caplog.set_level("INFO", "walrusmq.repair")
    async with three_nodes(tmp_path, **SCRUBBING) as nodes:
        one, two, _ = nodes
        await create(nodes)
        await write_segment(nodes)
        await copied(nodes, 3)
        data = content(log_of(one))
        for number, damage in enumerate(DAMAGES.values(), 1):
            version = sealed(two)[0].version
            damage(two)
            await until(lambda version=version: sealed(two)[0].version == version + 2)
            assert (content(log_of(two)), holders(two), two.store.counters.damaged_replicas) == (
                data,
                [{1, 2, 3}],
                number,
            )
        assert one.metrics.scrubbed_bytes >= len(data)
        assert one.store.counters.damaged_replicas == 0
        assert two.store.names_set_aside() == []
        assert caplog.text.count("was repaired from another replica") == len(DAMAGES.keys() - {"short", "missing"})


@pytest.mark.slow
@pytest.mark.parametrize("kind", DAMAGES)
async def test_consumers_skip_nothing_if_the_leaders_replica_is_damaged(tmp_path, kind):
    async with three_nodes(tmp_path, scrub_bytes_per_second=0, **SETTINGS) as nodes:
        one, two, _ = nodes
        await create(nodes)
        await write_segment(nodes)
        await put(nodes, "t", b"open")
        await copied(nodes, 3)
        DAMAGES[kind](one)
        assert await consume(one, 11) == [*VALUES, b"open"]
        await until(lambda: holders(one)[0] == {1, 2, 3} and content(log_of(one)) == content(log_of(two)))


async def test_the_scrubber_of_a_single_node_reports_damage_once_and_the_rest_stays_readable(tmp_path, caplog):
    async with running_node(tmp_path, **SCRUBBING) as node:
        await create([node])
        await write_segment([node])
        DAMAGES["a record"](node)
        await until(node.store.names_set_aside)
        three_passes = node.metrics.scrubbed_bytes + 3 * sealed(node)[0].size_bytes
        await until(lambda: node.metrics.scrubbed_bytes > three_passes)
        assert caplog.text.count("Consumers of t-0 skip offset 3.") == node.store.counters.damaged_replicas == 1
        assert await consume(node, 9) == VALUES[:3] + VALUES[4:]


@pytest.mark.parametrize(
    ("kind", "lost", "named"), [("a record", [3], "offset 3"), ("short", range(5, 10), "offsets 5 to 9")]
)
@pytest.mark.parametrize("stop", ["clean", "crash"])
async def test_a_single_node_salvages_into_a_new_generation_and_a_backups_file_undoes_that(
    tmp_path, caplog, kind, lost, named, stop
):
    async with running_node(tmp_path, **SETTINGS) as node:
        await create([node])
        await write_segment([node])
        await put([node], "t", b"open")
        path, backup = log_of(node), content(log_of(node))
        DAMAGES[kind](node)
        left = [value for offset, value in enumerate(VALUES) if offset not in lost]
        assert await consume(node, len(left) + 1) == [*left, b"open"]
        await until(lambda: f"skip {named}. If a backup has this file with all {len(backup)} bytes" in caplog.text)
        assert log_of(node) != path
        assert log_of(node).stat().st_size == sealed(node)[0].size_bytes
    if stop == "crash":
        (tmp_path / "segments.clean").unlink()
    path.write_bytes(backup)
    async with running_node(tmp_path, **SETTINGS) as node:
        await until(lambda: sealed(node)[0].size_bytes == len(backup))
        assert await consume(node, 11) == [*VALUES, b"open"]


async def test_a_log_that_an_earlier_release_has_salvaged_in_place_keeps_its_records(tmp_path):
    async with running_node(tmp_path, **SETTINGS) as node:
        await create([node])
        await write_segment([node])
        path, whole, start, end = log_of(node), content(log_of(node)), in_batch(node, 3, 0), in_batch(node, 4, 0)
    path.write_bytes(whole[:start] + whole[end:])
    async with running_node(tmp_path, **SETTINGS) as node:
        assert await consume(node, 9) == VALUES[:3] + VALUES[4:]


async def test_a_backups_file_that_is_damaged_too_is_set_aside_and_costs_nothing(tmp_path):
    async with running_node(tmp_path, **SETTINGS) as node:
        await create([node])
        await write_segment([node])
        path, backup, position = log_of(node), content(log_of(node)), in_batch(node, 5)
        DAMAGES["a record"](node)
        await consume(node, 9)
        await until(node.store.names_set_aside)
    path.write_bytes(backup)
    flip(path, position)
    async with running_node(tmp_path, **SETTINGS) as node:
        await until(lambda: len(node.store.names_set_aside()) == 2)
        assert await consume(node, 9) == VALUES[:3] + VALUES[4:]


async def test_a_backups_file_from_before_the_seal_doesnt_replace_later_records(tmp_path):
    async with running_node(tmp_path, **SETTINGS) as node:
        await create([node])
        await write_segment([node])
        path, backup = log_of(node), content(log_of(node))[: in_batch(node, 8, 0)]
        for number in (1, 2, 3):
            flip(path, in_batch(node, number))
        await consume(node, 7)
        await until(node.store.names_set_aside)
        salvaged = log_of(node)
    path.write_bytes(backup)
    async with running_node(tmp_path, **SETTINGS) as node:
        await until(lambda: not path.exists() or log_of(node) != salvaged)
        assert log_of(node) == salvaged
        assert await consume(node, 7) == VALUES[:1] + VALUES[4:]


async def test_a_salvage_that_a_crash_has_interrupted_begins_again_from_the_damaged_log(tmp_path):
    async with running_node(tmp_path, **SETTINGS) as node:
        await create([node])
        await write_segment([node])
        path = log_of(node)
        path.with_stem(f"{path.stem}-3").write_bytes(content(path)[: in_batch(node, 2)])
        DAMAGES["short"](node)
    async with running_node(tmp_path, **SETTINGS) as node:
        node.partitions.repair().start()  # as in a cluster, where the first listing finds the unfinished log
        await until(lambda: sealed(node)[0].generation)
        assert await consume(node, 1) == VALUES[:5]


@pytest.mark.parametrize(("kind", "lost"), [("a record", [3]), ("short", range(5, 10)), ("missing", range(10))])
async def test_consumers_get_all_intact_batches_while_the_disk_has_no_room_for_a_salvage(tmp_path, kind, lost):
    class Disk(OsFiles):
        is_full = False

        def pwrite(self, fd, data, position, /):
            if self.is_full:
                raise OSError(errno.ENOSPC, "No space left on device")
            return super().pwrite(fd, data, position)

    disk = Disk()
    async with running_node(tmp_path, files=disk, **SETTINGS) as node:
        await create([node])
        await write_segment([node])
        await put([node], "t", b"open")
        disk.is_full = True
        next(iter(node.store)).chain.log(0).file.close()  # or it could be read after its removal
        DAMAGES[kind](node)
        left = [*(value for offset, value in enumerate(VALUES) if offset not in lost), b"open"]
        assert await consume(node, len(left)) == left
        assert (sealed(node)[0].generation, node.store.names_set_aside()) == (0, [])
        disk.is_full = False
        if kind != "missing":
            await until(lambda: sealed(node)[0].generation)
        assert await consume(node, len(left)) == left


async def test_consumers_skip_nothing_that_another_generation_has_while_the_disk_is_full(tmp_path, monkeypatch):
    attempts, write = [], compacted_files.write_exactly

    def write_at_the_third_attempt(*arguments):
        attempts.append(arguments)
        if len(attempts) < 3:
            raise OSError(errno.ENOSPC, "No space left")
        write(*arguments)

    async with running_node(tmp_path, **SETTINGS) as node:
        await create([node])
        await write_segment([node])
        await put([node], "t", b"open")
        path, backup = log_of(node), content(log_of(node))
        DAMAGES["a record"](node)
        await consume(node, 10)
        await salvage_ended(node)
        monkeypatch.setattr(compacted_files, "write_exactly", write_at_the_third_attempt)
        next(iter(node.store)).chain.log(0).file.close()
        path.write_bytes(backup)
        log_of(node).unlink()
        assert await consume(node, 1) == VALUES


@pytest.mark.parametrize("is_measured", [False, True])
async def test_a_backup_that_is_put_back_during_a_check_is_found(tmp_path, is_measured):
    class Disk(OsFiles):
        watched = None

        def size_of(self, path, /):
            if path == self.watched:
                self.watched = None
                original.write_bytes(backup)
                os.unlink(path)
            return super().size_of(path)

    disk = Disk()
    async with running_node(tmp_path, files=disk, **SETTINGS) as node:
        await create([node])
        await write_segment([node])
        await put([node], "t", b"open")
        original, backup = log_of(node), content(log_of(node))
        DAMAGES["a record"](node)
        await consume(node, 10)
        await salvage_ended(node)

        inventory = node.partitions.repair().inventory
        salvaged = sealed(node)[0]
        disk.watched = str(log_of(node))
        inventory._add(SegmentName(node.image.topic("t").id, 0, salvaged.id), [0] if is_measured else [])
        await until(lambda: sealed(node)[0].size_bytes == len(backup) or inventory.replica_repair.count_given_up())
        assert not inventory.replica_repair.count_given_up()
        assert await consume(node, 1) == VALUES


async def test_replicas_that_are_all_damaged_in_different_places_mend_each_other(tmp_path):
    async with three_nodes(tmp_path, **SCRUBBING) as nodes:
        await create(nodes)
        await write_segment(nodes)
        await copied(nodes, 3)
        data = content(log_of(nodes[0]))
        for number, node in enumerate(nodes):
            flip(log_of(node), in_batch(node, 3 * number))
        await until(lambda: holders(nodes[0]) == [{1, 2, 3}] and all(content(log_of(node)) == data for node in nodes))
        assert await consume(nodes[0], 10) == VALUES


async def test_the_last_holder_salvages_what_is_intact_and_that_is_copied(tmp_path, caplog):
    async with three_nodes(tmp_path, scrub_bytes_per_second=0, **SETTINGS) as nodes:
        one = nodes[0]
        await create(nodes, leader=2)
        await write_segment(nodes)
        flip(log_of(nodes[1]), in_batch(one, 3))
        damaged = content(log_of(nodes[1]))
        await copied(nodes, 3)
        assert await consume(one, 9) == VALUES[:3] + VALUES[4:]
        assert len({content(log_of(node)) for node in nodes}) == 1
        await until(lambda: "no live node has a better replica" in caplog.text)
        assert [content(tmp_path / "2" / name) for name in nodes[1].store.names_set_aside()] == [damaged]


async def test_a_replica_is_verified_before_it_becomes_the_only_one(tmp_path):
    async with three_nodes(tmp_path, scrub_bytes_per_second=0, **SETTINGS) as nodes:
        await create(nodes)
        await write_segment(nodes)
        await copied(nodes, 3)
        data = content(log_of(nodes[0]))
        flip(log_of(nodes[0]), in_batch(nodes[0], 3))
        await copied(nodes, 1)
        (holder,) = sealed(nodes[0])[0].holders
        assert content(log_of(nodes[holder - 1])) == data


@pytest.mark.parametrize("position", [5, 70], ids=["an offset", "a record"])
async def test_a_group_loads_although_its_coordinators_replica_is_damaged(tmp_path, position):
    async with three_nodes(tmp_path, offsets_topic_num_partitions=1, scrub_bytes_per_second=0, **SETTINGS) as nodes:
        async with await Wire.to(nodes[0]) as wire:
            await make_coordinator(wire)
        await create(nodes)
        first = leading(nodes, OFFSETS_TOPIC)
        second = nodes[first.node_id % 3]
        async with await Wire.to(first) as wire:
            assert await commit(wire, "g", 7) == 0
        await roll(nodes, OFFSETS_TOPIC, first.node_id)
        async with await Wire.to(first) as wire:
            assert await commit(wire, "g", 8) == 0
        topic = second.image.topics_by_name[OFFSETS_TOPIC]
        segment = topic.partitions[0].sealed[-1]
        flip(Path(second.store.folder_of(topic.name, topic.id, 0).log_of(segment)), position)
        await roll(nodes, OFFSETS_TOPIC, second.node_id)
        await loaded(second)
        async with await Wire.to(second) as wire:
            assert await committed(wire, "g") == (8, "")


async def test_a_missing_last_replica_may_come_back_until_its_node_leaves(tmp_path, caplog):
    async with three_nodes(tmp_path, **SETTINGS) as nodes:
        one, two, _ = nodes
        await create(nodes, leader=2)
        await write_segment(nodes)
        await put(nodes, "t", b"open")
        await two.stop()
        log_of(two).rename(tmp_path / "unmounted")
        async with again(two, **SETTINGS):
            assert await consume(one, 1) == [b"open"]
            assert "t-0 has lost offsets 0 to 9" in caplog.text
            (problem,) = await doctors_problems(one)
            assert (
                problem.what == "node 2: 1 of its segments lack records that no live node has, so consumers skip them"
            )
        (tmp_path / "unmounted").rename(log_of(two))
        async with again(two, **SETTINGS):
            assert await consume(one, 11) == [*VALUES, b"open"]
            assert not await doctors_problems(one)
        log_of(two).unlink()
        async with again(two, **SETTINGS):
            await one.proposer.propose(MarkLeaving(node_id=2, is_leaving=True))
            await until(lambda: not sealed(one) and "lost offsets 0 to 9 for good" in caplog.text)


async def test_doctor_reports_a_missing_last_replica_until_its_records_are_deleted(tmp_path):
    async with running_node(tmp_path, **SETTINGS) as node:
        await create([node], leader=1)
        await write_segment([node])
        await put([node], "t", b"open")
    log_of(node).unlink()
    async with running_node(tmp_path, **SETTINGS) as node:
        assert await consume(node, 1) == [b"open"]
        assert len(await doctors_problems(node)) == 1
        topic_id = node.image.topics_by_name["t"].id
        await node.proposer.propose(MoveLogStart(topic_id=topic_id, partition=0, log_start_offset=len(VALUES)))
        assert not await doctors_problems(node)


async def test_a_damaged_replica_is_not_given_up_while_the_other_holder_is_down(tmp_path):
    async with three_nodes(tmp_path, **SCRUBBING) as nodes:
        one, two, _ = nodes
        await create(nodes)
        await write_segment(nodes)
        await copied(nodes, 2)
        await two.stop()
        await until(lambda: not one.image.is_live(2))
        flip(log_of(one), in_batch(one, 3))
        await until(lambda: one.store.counters.damaged_replicas and not one.partitions.repair().inventory._checks)
        assert (holders(one), sealed(one)[0].generation) == ([{1, 2}], 0)
        async with again(two, **SCRUBBING):
            await until(lambda: content(log_of(one)) == content(log_of(two)))
            assert await consume(one, 10) == VALUES


async def test_a_salvage_on_a_full_disk_is_retried_without_writing_to_the_metadata_log(tmp_path, monkeypatch):
    """A command about the segment would start the next attempt at once, and so defeat the inventory's backoff."""
    versions, write = [], compacted_files.write_exactly

    def write_at_the_third_attempt(*arguments):
        versions.append(sealed(nodes[0])[0].version)
        if len(versions) < 3:
            raise OSError(errno.ENOSPC, "No space left")
        write(*arguments)

    monkeypatch.setattr(compacted_files, "write_exactly", write_at_the_third_attempt)
    async with three_nodes(tmp_path, scrub_bytes_per_second=0, **SETTINGS) as nodes:
        await create(nodes)
        await write_segment(nodes)
        flip(log_of(nodes[0]), in_batch(nodes[0], 3))
        assert await consume(nodes[0], 9) == VALUES[:3] + VALUES[4:]
        await until(lambda: sealed(nodes[0])[0].generation)
    assert versions == [0, 0, 0]


@pytest.mark.parametrize("bit", [1, 3, 5])
async def test_a_flipped_first_offset_costs_the_only_replica_one_batch(tmp_path, bit):
    async with three_nodes(tmp_path, **SETTINGS) as nodes:
        one = nodes[0]
        await create(nodes)
        await write_segment(nodes)
        await write_segment(nodes)
        flip(log_of(one, sealed(one)[1]), 7, bit)
        assert await consume(one, 19) == VALUES + VALUES[1:]


async def test_consumers_get_past_a_segment_whose_only_replica_has_no_intact_batch(tmp_path):
    async with three_nodes(tmp_path, **SETTINGS) as nodes:
        one = nodes[0]
        await create(nodes)
        await write_segment(nodes, VALUES[:1])
        await put(nodes, "t", b"later")
        flip(log_of(one), 100)
        assert await consume(one, 1) == [b"later"]

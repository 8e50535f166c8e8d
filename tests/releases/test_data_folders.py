"""What a release has stored opens whole in this version."""

import pytest
from support.nodes.embedded import Wire, batch_of, produce, running_node
from support.nodes.embedded_clusters import put, roll, three_nodes
from support.processes.pages import released_commits
from support.releases.released_folders import RELEASES, contents, expectation, unpack, when_ready
from support.timing.clocks import MovedClock
from support.wire.reading import only_partition, read_compacted

from walrusmq.protocol.messages.init_producer_id import InitProducerIdRequest

pytestmark = pytest.mark.medium

NAMES = sorted(path.stem for path in RELEASES.glob("*.json"))
FOLDERS = [(release, name) for release in NAMES for name in expectation(release)["folders"]]


async def served(release, folder):
    """What a node reads from the folder, on the day that it was made."""
    clock = MovedClock(expectation(release)["now_ms"])
    async with running_node(folder, clock=clock) as node, await Wire.to(node) as wire:
        return await contents(wire)


def test_each_release_in_the_manual_has_its_records():
    """Clusters have had replicas since 0.3.0."""
    commits = released_commits()
    assert set(commits) <= set(NAMES)
    assert commits[-1:] == [path.stem for path in RELEASES.glob("interfaces/*.json")]
    assert set(commits[2:]) == {path.stem for path in RELEASES.glob("clusters/*.json")}


@pytest.mark.parametrize(("release", "name"), FOLDERS)
async def test_a_released_folder_has_the_same_records_configs_offsets_and_epochs(tmp_path, caplog, release, name):
    folder = unpack(release, name, tmp_path / "data")
    for when in ("after the upgrade", "after a restart", "after a crash"):
        if when == "after a crash":
            (folder / "segments.clean").unlink()
        found = await served(release, folder)
        for section, expected in expectation(release)["contents"].items():
            assert found[section] == expected, section
    assert "restored or copied" not in caplog.text
    assert "is gone" not in caplog.text


@pytest.mark.parametrize("is_backup", [False, True])
async def test_the_first_release_had_no_empty_logs_but_a_lost_one_is_reported(tmp_path, caplog, is_backup):
    folder = unpack("2ec800d", "stopped", tmp_path / "data")
    lost = ["topics/39219cb4c37f4395bf7d4fdd075b5ef9-0/0000000002.log"]
    for name in ["lock", "segments.clean"] if is_backup else lost:
        (folder / name).unlink()
    async with running_node(folder, clock=MovedClock(expectation("2ec800d")["now_ms"])):
        assert caplog.text.count("is gone") == (0 if is_backup else 1)


@pytest.mark.parametrize(("release", "name"), [each for each in FOLDERS if expectation(each[0])["last_batches"]])
async def test_a_released_folder_knows_its_producers_and_takes_more_records(tmp_path, release, name):
    expected, folder = expectation(release), unpack(release, name, tmp_path / "data")
    async with running_node(folder, clock=MovedClock(expected["now_ms"])) as node, await Wire.to(node) as wire:
        new_id = (await when_ready(wire, InitProducerIdRequest(transactional_id=None), 4)).producer_id
        for last in expected["last_batches"]:
            assert new_id > last["producer_id"]
            retry = only_partition(await wire.ask(produce(last["topic"], bytes.fromhex(last["batch"])), 9))
            assert (retry.error_code, retry.base_offset) == (0, last["offset"])
            assert not only_partition(await wire.ask(produce(last["topic"], batch_of(b"new")), 9)).error_code
            after = await read_compacted(wire, last["topic"], offset=last["offset"] + 1)
            assert [record.value for record in after] == [b"new"]


@pytest.mark.slow
@pytest.mark.parametrize("release", [each for each in NAMES if expectation(each)["contents"]["groups"]])
async def test_a_released_node_grows_into_a_cluster(tmp_path, release):
    expected = expectation(release)
    unpack(release, expected["folders"][0], tmp_path / "1")
    clock = MovedClock(expected["now_ms"])
    async with three_nodes(tmp_path, clock=clock, auto_leader_rebalance_enable="false") as nodes:
        async with await Wire.to(nodes[0]) as wire:
            assert (await contents(wire))["partitions"] == expected["contents"]["partitions"]
        topics = expected["contents"]["topics"]
        for node in nodes:
            assert {name: node.image.topics_by_name[name].id.hex() for name in topics} == {
                name: known["id"] for name, known in topics.items()
            }
        topic = next(name for name, known in topics.items() if "cleanup.policy" not in known["configs"])
        await roll(nodes, topic, 3)
        await put(nodes, topic, b"new")
        stored = expected["contents"]["partitions"][f"{topic}/0"]
        async with await Wire.to(nodes[2]) as wire:
            read = await read_compacted(wire, topic, offset=stored["start"], max_wait_ms=1000)
        assert (len(read), read[-1].value) == (len(stored["records"]) + 1, b"new")

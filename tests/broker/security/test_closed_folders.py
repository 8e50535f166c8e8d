"""Other users of the machine can't read a node's records, unless its owner opens the folders."""

import os
import stat

import pytest
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.embedded_clusters import put
from support.nodes.restores import restored_node, seal, url_of, values

pytestmark = pytest.mark.skipif(os.name != "posix", reason="needs modes")

RECORD = b"anna earns 90,000"


@pytest.fixture(autouse=True)
def _usual_umask():
    before = os.umask(0o022)
    yield
    os.umask(before)


def copies_open_to(others, top):
    """For each file with the record, whether these users can reach and read it."""

    def is_open(path):
        folders = [folder for folder in path.parents if top in folder.parents]
        return all(each.stat().st_mode & others for each in (path, *folders))

    return [is_open(path) for path in top.rglob("*") if path.is_file() and RECORD in path.read_bytes()]


async def store_record(node, topic):
    async with await Wire.to(node) as wire:
        await create_topic(wire, topic)
    await put([node], topic, RECORD)
    await seal(node, topic)


@pytest.mark.parametrize("made_by_user", [(), ("data", "bucket", "new")])
async def test_no_copy_of_a_record_is_open_to_others(tmp_path, made_by_user):
    for name in made_by_user:
        (tmp_path / name).mkdir()
    async with running_node(tmp_path / "data", remote_storage_url=url_of(tmp_path)) as node:
        await store_record(node, "t")
    async with restored_node(tmp_path) as node:
        assert await values(node) == [RECORD]  # fills the cache
        await put([node], "t", RECORD)

        found = copies_open_to(stat.S_IRWXG | stat.S_IRWXO, tmp_path)
        assert len(found) >= 4
        assert not any(found)


async def test_a_chmod_lasts_and_covers_later_topics(tmp_path):
    async with running_node(tmp_path / "data", remote_storage_url=url_of(tmp_path)) as node:
        await store_record(node, "t")
    for folder in ("data", "data/topics", "bucket", *tmp_path.glob("bucket/*")):
        (tmp_path / folder).chmod(0o750)

    async with running_node(tmp_path / "data", remote_storage_url=url_of(tmp_path)) as node:
        await store_record(node, "later")
    found = copies_open_to(stat.S_IRWXG, tmp_path)
    assert len(found) >= 4
    assert all(found)

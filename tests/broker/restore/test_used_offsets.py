"""A restore from the store gives out no offset again, and leaves no gap that it can rule out."""

import pytest
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.embedded_clusters import put
from support.nodes.restores import QUICK, next_snapshot, old_node, restored_node, url_of, values

pytestmark = pytest.mark.medium


def stored_node(folder):
    return running_node(folder / "old", remote_storage_url=url_of(folder), **QUICK)


async def test_after_a_crash_new_records_get_offsets_that_no_lost_record_had(tmp_path, caplog):
    async with old_node(tmp_path) as old:
        await next_snapshot(old)
        last = await put([old], "t", *[b"lost"] * 1000) + 999

    async with restored_node(tmp_path) as new:
        assert last < await put([new], "t", b"new") < 1 << 33
        assert await values(new) == [b"a", b"b", b"new"]
    assert "partitions that go on after a gap" in caplog.text


async def test_after_a_complete_last_upload_only_a_topic_that_isnt_stored_jumps(tmp_path):
    async with stored_node(tmp_path) as old, await Wire.to(old) as wire:
        await create_topic(wire, "t")
        await create_topic(wire, "local", remote_storage_enable="false")
        for topic in ("t", "local"):
            await put([old], topic, b"a", b"b")
    assert not old.has_unstored_data

    async with restored_node(tmp_path) as new:
        assert await put([new], "t", b"c") == 2
        assert await put([new], "local", b"c") >= 2


async def test_a_last_upload_doesnt_count_once_the_cluster_has_run_again(tmp_path):
    async with stored_node(tmp_path) as old, await Wire.to(old) as wire:
        await create_topic(wire, "t")
        await put([old], "t", b"a")
    (last,) = sorted((tmp_path / "bucket").glob("*/snapshots/*"))[-1:]
    content = last.read_bytes()

    async with stored_node(tmp_path) as old:
        await next_snapshot(old)
        lost = await put([old], "t", b"lost")
        await old.kill()
    for path in last.parent.iterdir():
        path.unlink()
    last.write_bytes(content)

    async with restored_node(tmp_path) as new:
        assert await put([new], "t", b"new") > lost

"""A restore to a chosen moment gives that moment, and nothing later."""

import pytest
from support.nodes.restores import (
    decoded_snapshot,
    encoded_snapshot,
    next_snapshot,
    old_node,
    restored_node,
    seal,
    url_of,
    values,
)

from walrusmq.broker.data_folder import DataFolderError

pytestmark = pytest.mark.medium


@pytest.fixture
async def moments(tmp_path):
    """A snapshot with a and b, one with c too, and a time before and after each."""
    async with old_node(tmp_path, remote_snapshot_count=500) as old:
        first = await next_snapshot(old)
        between_ms = old.clock.now_ms()
        await next_snapshot(old)
        await seal(old)
        second = await next_snapshot(old)
        return first, between_ms, second, old.clock.now_ms()


async def test_a_time_chooses_the_last_snapshot_before_it(tmp_path, moments):
    _, between_ms, _, end_ms = moments
    for at_ms, expected in [(between_ms, [b"a", b"b"]), (end_ms, [b"a", b"b", b"c"])]:
        own = f"file://{tmp_path}/store-{at_ms}"
        async with restored_node(tmp_path, str(at_ms), restore_timestamp=at_ms, remote_storage_url=own) as new:
            assert await values(new) == expected


async def test_a_snapshot_that_began_before_the_time_and_ended_after_it_is_passed_over(tmp_path, moments):
    _, between_ms, _, end_ms = moments
    for path in tmp_path.glob("bucket/*/snapshots/*[0-9][0-9][0-9]"):
        if int(path.name.partition("-")[2]) > between_ms:
            content, keys = decoded_snapshot(path.read_bytes())
            late = content.description._replace(copied_ms=end_ms + 1)
            path.write_bytes(encoded_snapshot(keys, content.image(), late))

    async with restored_node(tmp_path, restore_timestamp=end_ms) as new:
        assert await values(new) == [b"a", b"b"]


async def test_a_time_before_all_snapshots_is_refused(tmp_path, moments):
    with pytest.raises(DataFolderError, match=r"was complete at 1970-01-01 00:00:01 UTC\. The oldest began at 2"):
        async with restored_node(tmp_path, restore_timestamp=1000):
            pass


async def test_a_folder_with_a_later_restore_is_not_taken_for_an_earlier_one(tmp_path, moments):
    _, between_ms, _, end_ms = moments
    for _ in ("restore", "restart"):
        async with restored_node(tmp_path, restore_timestamp=end_ms):
            pass

    with pytest.raises(DataFolderError, match="was restored from a later snapshot"):
        async with restored_node(tmp_path, restore_timestamp=between_ms):
            pass


@pytest.mark.parametrize("choice", ["name", "time"])
async def test_the_newest_snapshot_comes_without_later_segments_if_it_was_chosen(tmp_path, choice):
    async with old_node(tmp_path) as old:
        await next_snapshot(old)
        old.settings.remote_snapshot_interval_ms = 0
        async with old.object_store.snapshots._taking:
            newest = max(tmp_path.glob("bucket/*/snapshots/*[0-9][0-9][0-9]")).relative_to(tmp_path / "bucket")
            at_ms = old.clock.now_ms()
        await seal(old)

    given = {"restore": f"{url_of(tmp_path)}/{newest.as_posix()}"} if choice == "name" else {"restore_timestamp": at_ms}
    async with restored_node(tmp_path, **given) as new:
        assert await values(new) == [b"a", b"b"]

"""The list of the files that the next start must find."""

import pytest
from support.consensus.journal import fail, heal
from support.disks.lossy_disk import LossyDisk
from support.segments.segment_stores import TOPIC_ID, a_partition, a_store, append_durably

from walrusmq.segments.log import expected_files
from walrusmq.segments.log.expected_files import EXPECTED_FILE, ExpectedFiles

TOPICS = "/data/topics"


async def test_deleted_partitions_leave_the_list_and_the_others_stay(tmp_path, monkeypatch):
    monkeypatch.setattr(expected_files, "MAX_DELETED", 2)
    store = a_store(tmp_path)
    for index in range(10):
        await append_durably(a_partition(store, index=index), "x")
        await append_durably(store.get(TOPIC_ID, 0), "the commit thread has listed the new log before it syncs this")
        if index:
            store.remove(TOPIC_ID, index)
    listed = (tmp_path / EXPECTED_FILE).read_text()
    assert [index for index in range(10) if f"-{index}/" in listed] == [0, 9]
    await store.stop()


def loaded(disk, *, is_void=False):
    expected = ExpectedFiles(disk)
    expected.load(TOPICS, is_void=is_void)
    return expected


def sizes(expected, *names):
    return [expected.synced_bytes(f"{TOPICS}/{name}") for name in names]


@pytest.fixture
def listed():
    """A disk whose list has two logs."""
    disk = LossyDisk()
    expected = loaded(disk)
    for name, size_bytes in ("a/1.log", 5), ("b/1.log", 7):
        expected.add({f"{TOPICS}/{name}": size_bytes})
    return disk


def test_the_next_start_expects_each_listed_file_and_its_folder_unless_it_is_a_copy(listed):
    assert sizes(loaded(listed), "a/1.log", "a", "b/1.log", "c") == [5, 0, 7, None]
    assert sizes(loaded(listed, is_void=True), "a/1.log", "a") == [None, None]


def test_a_rewritten_list_is_durable_and_is_continued_at_its_end(listed):
    expected = loaded(listed)
    expected.expect(f"{TOPICS}/c/1.log", 9)
    assert sizes(expected, "c", "a") == [0, 0]

    expected.rewrite(without=["a/1.log"])
    listed.crash()
    expected.add({f"{TOPICS}/d/1.log": 1})

    assert sizes(loaded(listed), "a/1.log", "b/1.log", "c/1.log", "d/1.log") == [None, 7, 9, 1]


@pytest.mark.parametrize("reason", ["settled", "restored", "disk error"])
def test_a_removed_list_begins_again_at_its_start(listed, reason):
    expected = loaded(listed)
    expected.rewrite(without=[])
    expected.is_settled = reason == "settled"
    if reason == "disk error":
        fail(listed, "pwrite")
    if reason == "restored":
        expected.forget()

    expected.rewrite(without=[])
    heal(listed)
    expected.add({})
    assert not listed.exists(f"/data/{EXPECTED_FILE}")

    expected.add({f"{TOPICS}/c": 0})
    assert listed.names[f"/data/{EXPECTED_FILE}"].cached == b"c 0\n"


def test_a_line_that_the_disk_has_refused_is_overwritten_and_logged_once(listed, caplog):
    expected = loaded(listed)
    expected.rewrite(without=[])

    fail(listed, "pwrite")
    for _ in range(2):
        expected.add({f"{TOPICS}/c/1.log": 1})
    heal(listed)
    expected.add({f"{TOPICS}/d/1.log": 1})

    assert (sizes(loaded(listed), "b/1.log", "c/1.log", "d/1.log"), len(caplog.records)) == ([7, None, 1], 1)

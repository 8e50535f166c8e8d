"""How a start tells a folder from its copy, on real files."""

import shutil

import pytest

from walrusmq.runtime.disk.files import OsFiles
from walrusmq.segments.log.checkpoint import write_clean_shutdown
from walrusmq.segments.restarts.folder_use import FolderStamps, record_use
from walrusmq.segments.restarts.verdict import Evidence, judge
from walrusmq.segments.stamps import INODES, MAX_ID_DIGITS, Stamp, is_other_id

FILES = OsFiles()
STOPPED = Evidence(was_clean=True)


@pytest.mark.parametrize(
    ("recorded", "present", "is_other"),
    [
        (5, 5, False),
        (2, 3, True),
        (INODES + 5, 5, False),
        (5, 2 * INODES + 5, False),
        (INODES + 5, 6, True),
        (INODES + 5, 2 * INODES + 5, True),
        (1, 5, False),
        (5, 0, False),
        ("5".zfill(MAX_ID_DIGITS), 5, False),
        ("5".zfill(MAX_ID_DIGITS + 1), 5, True),
        ("٥", 5, True),  # noqa: RUF001 (an Arabic five)
        ("", 5, True),
    ],
)
def test_ids_are_compared_as_far_as_both_are_known(recorded, present, is_other):
    assert is_other_id(str(recorded), present) == is_other


def stamps_of(folder):
    return FolderStamps(FILES, str(folder))


def evidence(folder):
    """Not every system has a boot id."""
    return stamps_of(folder).gather(had_lock=True)._replace(is_new_boot=False)


@pytest.fixture
def stopped(tmp_path):
    """The folder of a node that has run and stopped."""
    folder = tmp_path / "data"
    folder.mkdir()
    new = Evidence(is_empty=True, metadata=Stamp.MISSING, topics=Stamp.MISSING, lacks_topics=True, was_used=False)
    assert stamps_of(folder).gather(had_lock=False) == new._replace(is_new_boot=True, had_lock=False)

    stamps_of(folder).renew()
    record_use(FILES, str(folder))
    write_clean_shutdown(FILES, str(folder), {})
    assert evidence(folder) == STOPPED
    return folder


def restore(path):
    path.rename(aside := path.with_name(f"old {path.name}"))
    shutil.copytree(aside, path)


@pytest.mark.parametrize(
    ("part", "copied"),
    [
        ("metadata", {"metadata": Stamp.FOREIGN}),
        ("topics", {"topics": Stamp.FOREIGN, "is_swapped": True}),
        ("", {"metadata": Stamp.FOREIGN, "topics": Stamp.FOREIGN, "is_swapped": True}),
    ],
)
@pytest.mark.parametrize("was_clean", [True, False])
def test_a_copy_counts_as_moved_only_after_a_clean_stop(stopped, part, copied, was_clean):
    if not was_clean:
        next(stopped.glob("*clean*")).unlink()
    restore(stopped / part)
    found = STOPPED._replace(was_clean=was_clean, **copied)
    assert evidence(stopped) == found

    stamps_of(stopped).void_outdated_stamps(judge(found))
    voided = {name: Stamp.VOID for name in copied if name != "is_swapped" and not was_clean}
    assert evidence(stopped) == found._replace(**voided)

    assert stamps_of(stopped).mark_as_moved(has_other_voters=False) == was_clean
    assert evidence(stopped) == (STOPPED if was_clean else found._replace(**voided))


def test_topics_that_are_not_mounted_get_no_stamp(stopped):
    for path in (stopped / "topics").iterdir():
        path.unlink()
    found = evidence(stopped)
    assert found == STOPPED._replace(topics=Stamp.MISSING, lacks_topics=True)

    stamps_of(stopped).renew(judge(found))
    assert evidence(stopped) == found


def test_restored_metadata_is_accepted_only_where_the_node_has_to_vote(stopped):
    stamps_of(stopped).mark_as_restored()
    for has_other_voters, stamp in [(False, Stamp.VOID), (True, Stamp.OWN)]:
        assert stamps_of(stopped).mark_as_moved(has_other_voters=has_other_voters) == has_other_voters
        assert evidence(stopped) == STOPPED._replace(metadata=stamp)


def test_a_move_to_another_machine_still_counts_as_a_reboot(stopped):
    record_use(FILES, str(stopped), "another boot")
    restore(stopped)
    stamps_of(stopped).mark_as_moved(has_other_voters=False)
    assert stamps_of(stopped).gather(had_lock=True) == STOPPED._replace(is_new_boot=True)

"""The registry's state, as the records of ``_schemas`` build it."""

import json

import pytest

from walrusmq.broker.coordination.records import StateRecord, UnknownRecord
from walrusmq.broker.registry.content import Content, Reference
from walrusmq.broker.registry.records import (
    CLEAR_SUBJECT,
    CONFIG,
    DELETE_SUBJECT,
    MODE,
    SCHEMA,
    RawRecords,
    counter_record,
    key_of,
    schema_record,
    subject_record,
)
from walrusmq.broker.registry.shard import ENTRY_BYTES, RESTORE_GAP, RegistryShard
from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.protocol.records.batch import Record

INT, LONG = Content("AVRO", '"int"'), Content("AVRO", '"long"')
USER = Content("AVRO", '"T"', (Reference("T", "s", 1), Reference("again", "s", 1)))
RESTORE = 2_000_000


def schema(subject, number, schema_id, content=INT, **how):
    return schema_record(subject, number, schema_id, content.guid(), content, **how)


def raw(key, value):
    return StateRecord(json.dumps(key).encode(), json.dumps(value).encode())


def from_redpanda(record, seq):
    return raw(json.loads(record.key) | {"seq": seq}, json.loads(record.value))


def replay(shard, records):
    for offset, record in enumerate(records):
        shard.replay(record, offset, -1)
    return shard


def loaded(*records, restore=0):
    return replay(RegistryShard(last_restore=lambda: restore), records)


def store(shard, *records, outcome=0):
    """Let a shard store a batch, and return the records that it has written."""
    shard.store(records, "client")
    write = shard.effects.popleft()
    write.written(outcome, 0)
    assert shard.effects.popleft().response == (None if isinstance(outcome, int) else outcome)
    return write.records


def numbers(shard, subject="s", **how):
    return [version.number for version in shard.versions(subject, **how)]


def test_a_batch_counts_only_once_it_is_written():
    shard = loaded()
    store(shard, schema("s", 1, 1), outcome=KafkaStorageError("full"))
    assert (numbers(shard), shard.next_id(".")) == ([], 1)

    assert store(shard, schema("s", 1, 1), schema("s", 2, 2, LONG)) == (schema("s", 1, 1), schema("s", 2, 2, LONG))
    assert (numbers(shard), shard.next_id(".")) == ([1, 2], 3)


def test_removing_everything_leaves_nothing_but_each_contexts_highest_id():
    settings = [subject_record(CONFIG, "s", {"normalize": True}), subject_record(MODE, "s", {"mode": "IMPORT"})]
    shard = loaded(schema("s", 1, 7), schema("user", 1, 3, USER), schema(":.c:s", 1, 9), *settings, *settings)
    assert (shard.version_count, shard.size_bytes // ENTRY_BYTES) == (3, 5)

    versions = [*shard.in_scope(""), *shard.in_scope(":.c:")]
    removal = shard.removal_of(versions) + shard.removal(CONFIG, "s") + shard.removal(MODE, "s")
    replay(shard, removal)
    assert vars(shard) | {"_last_restore": 0} == vars(loaded(*removal[:2])) | {"_last_restore": 0}
    assert shard.highest_ids == {".": 7, ".c": 9}


def test_long_texts_count_towards_the_size():
    long = "x" * 5000
    for record in (schema("s", 1, 1, Content("AVRO", long)), subject_record(CONFIG, "s", {"alias": long})):
        assert loaded(record).size_bytes > len(long) + ENTRY_BYTES - 1


def test_each_spelling_of_a_key_gets_a_tombstone():
    ours = schema("s", 1, 1)
    theirs = from_redpanda(ours, 1)
    shard = loaded(ours, theirs, schema("s", 2, 2, LONG))
    assert {record.key for record in shard.removal(SCHEMA, "s", 1)} == {ours.key, theirs.key}

    replay(shard, [StateRecord(ours.key, None)])
    assert shard.removal(SCHEMA, "s", 1) == [StateRecord(theirs.key, None)]


def test_a_version_in_the_key_of_a_setting_does_not_hide_it_from_its_removal():
    theirs = raw({"keytype": CONFIG, "subject": "s", "version": 1}, {"normalize": True})
    assert loaded(theirs).removal(CONFIG, "s") == [StateRecord(theirs.key, None)]


@pytest.mark.parametrize(
    "new", [schema("s", 1, 2), schema("s", 1, 1, LONG), schema_record("s", 1, 1, "other", INT), schema("s", 1, 1)]
)
def test_a_later_record_replaces_a_version_in_each_index(new):
    shard, expected = loaded(schema("s", 1, 1, is_deleted=True), new), loaded(new)

    assert numbers(shard) == [1]
    for name in ("by_id", "by_content", "by_guid"):
        assert [len(each) for each in getattr(shard, name).values()] == [1]
        assert getattr(shard, name).keys() == getattr(expected, name).keys()
    assert (shard.size_bytes, shard.version_count) == (expected.size_bytes, 1)


def test_versions_are_kept_in_order_and_a_lower_id_lowers_nothing():
    shard = loaded(schema("s", 3, 9), schema("s", 1, 2, LONG), counter_record(".", {"id": 4}))
    assert (numbers(shard), shard.latest("s").number, shard.next_id(".")) == ([1, 3], 3, 10)


def test_the_deletion_of_a_subject_hides_only_the_versions_up_to_its_own():
    versions = [schema("s", 1, 1), schema("s", 2, 1), schema("s", 3, 1, is_deleted=True), schema("s", 4, 1)]
    deletion = subject_record(DELETE_SUBJECT, "s", {"version": 2})

    assert numbers(loaded(*versions, deletion, StateRecord(deletion.key, None))) == [4]
    assert numbers(loaded(*versions, subject_record(DELETE_SUBJECT, "s", {}))) == []


def test_clearing_a_subject_removes_only_its_deleted_versions():
    versions = [schema("s", 1, 1, is_deleted=True), schema("s", 2, 1), schema("t", 1, 1, is_deleted=True)]
    shard = loaded(*versions, subject_record(CLEAR_SUBJECT, "s", {}))
    assert (numbers(shard, deleted=True), numbers(shard, "t", deleted=True)) == ([2], [1])


@pytest.mark.parametrize("late", [schema("s", 1, 2), schema("t", 1, 1, LONG)], ids=["version", "id"])
def test_a_record_of_redpanda_that_lost_a_race_for_a_version_or_an_id_is_skipped(late):
    with pytest.raises(UnknownRecord):
        loaded(schema("s", 1, 1), from_redpanda(late, 0))

    assert loaded(schema("s", 1, 1), from_redpanda(late, 1)).version_count
    assert loaded(from_redpanda(late, 9)).version_count == 1


@pytest.mark.parametrize(
    "record",
    [
        raw({"keytype": SCHEMA, "subject": 5, "version": 1}, {"id": 1, "schema": "x"}),
        raw({"keytype": SCHEMA, "subject": "s", "version": 0}, {"id": 1, "schema": "x"}),
        raw({"keytype": SCHEMA, "subject": "s", "version": 1}, {"id": -1, "schema": "x"}),
        raw({"keytype": SCHEMA, "subject": "s", "version": 1}, {"schema": "x"}),
        raw({"keytype": SCHEMA, "subject": "s", "version": 1}, {"id": 1, "schema": 5}),
        raw({"keytype": SCHEMA, "subject": "\ud800", "version": 1}, {"id": 1, "schema": "x"}),
        raw({"keytype": DELETE_SUBJECT, "subject": "s"}, {"version": "1"}),
        raw({"keytype": MODE}, {}),
        raw({"keytype": MODE}, []),
        *(raw({"keytype": CONFIG}, {name: 5}) for name in ("compatibilityLevel", "compatibilityGroup", "alias")),
        counter_record(".", {"id": 1, "floor": float("inf")}),
        StateRecord(b"not JSON", None),
        StateRecord(b"[" * 5000, None),
    ],
)
def test_an_invalid_record_changes_nothing(record):
    shard = loaded(schema("s", 1, 1), subject_record(MODE, "", {"mode": "IMPORT"}))
    with pytest.raises(UnknownRecord):
        replay(shard, [record])

    assert (shard.latest("s").content, shard.version_count, shard.mode("s"), shard.configs) == (INT, 1, "IMPORT", {})


def test_a_record_without_a_key_is_invalid():
    with pytest.raises(UnknownRecord):
        RawRecords().decode(Record(0, 0, None, b"{}"))


@pytest.mark.parametrize(
    "record",
    [
        raw({"keytype": "NOOP", "subject": "s"}, {"id": 5}),
        raw({"keytype": "CONTEXT", "subject": "__walrusmq_highest_id"}, {"id": 5}),
        StateRecord(key_of(SCHEMA, "s", 1), b""),
    ],
)
def test_a_record_that_means_nothing_here_is_ignored(record):
    assert loaded(record).next_id(".") == 1


def test_the_settings_of_other_registries_apply_without_their_bookkeeping():
    shard = loaded(
        raw({"keytype": CONFIG, "subject": ":.__GLOBAL:"}, {"compatibilityLevel": "NONE", "normalize": True}),
        raw({"keytype": CONFIG}, {"compatibilityLevel": "FULL", "normalize": None, "offset": 1, "ts": 2}),
        subject_record(CONFIG, "s", {"validateFields": True}),
    )
    assert shard.config("s") == {"compatibilityLevel": "FULL", "normalize": True, "validateFields": True}


def test_a_setting_is_stored_with_its_subject():
    record = subject_record(MODE, "sé", {"mode": "IMPORT"})
    assert record.key.decode() == '{"keytype":"MODE","subject":"sé","magic":0}'
    assert json.loads(record.value) == {"subject": "sé", "mode": "IMPORT"}


@pytest.mark.parametrize("highest", [5, RESTORE + 5])
def test_a_restore_skips_ids_in_each_context_once(highest):
    backup = [schema(":.c:s", 1, highest)]
    shard = loaded(*backup, restore=RESTORE)
    first = shard.next_id(".")
    assert first == shard.next_id(".c") > max(RESTORE, highest + RESTORE_GAP)

    written = store(shard, schema("s", 1, first))
    for each in (shard, loaded(*backup, *written, restore=RESTORE)):
        assert (each.next_id("."), each.next_id(".c"), each.next_id(".new")) == (first + 1, first, first)
    assert len(store(shard, schema("s", 2, first))) == 1


def test_a_second_restore_skips_the_ids_above_the_floor_of_the_first():
    floor = 5 * RESTORE
    shard = loaded(counter_record(".", {"id": 1, "floor": floor, "restore": RESTORE}), restore=RESTORE + 1)
    assert shard.next_id(".") > floor + RESTORE_GAP


def test_the_floor_of_a_restore_outlasts_older_counters_and_a_cluster_that_was_never_restored():
    restored = counter_record(".", {"id": 1, "floor": RESTORE, "restore": RESTORE})
    records = [schema("s", 1, 1), restored, counter_record(".c", {"id": 1})]
    assert loaded(*records, restore=RESTORE).next_id(".") == RESTORE + 1

    shard = loaded(*records)
    assert shard.removal_of(shard.versions("s"))[0] == restored

"""In a compacted topic, a late record never replaces a record that the target has got since the switch."""

import threading

import pytest
from support.processes.copying import killed_at

from walrusmq.blocking import Admin, Producer
from walrusmq.cli.copy.sides import Side

pytestmark = pytest.mark.slow


def write(broker, timestamp_ms=None, **values):
    with Producer(broker.bootstrap_servers) as producer:
        for key, value in values.items():
            producer.send("t", value, key=key, timestamp_ms=timestamp_ms)


def history(broker):
    return [(each.key.decode(), each.value and each.value.decode()) for each in broker.records("t")]


def table(broker):
    return {key: value for key, value in dict(history(broker)).items() if value is not None}


def switch(source, copier, policy="compact"):
    source.create_topic("t", partitions=1, cleanup_policy=policy)
    write(source, ann="1", bob="1", cy="1")
    assert copier("t", "--promote")[0] == 0


def test_newer_values_and_deletions_stay_and_other_late_records_arrive(source, target, copier):
    switch(source, copier)
    write(target, ann="3", bob=None)
    write(source, ann="2", bob="2", cy="2", di="2")

    code, said = copier("t", "--append-late")
    assert (code, "left out 2 late records of " in said) == (0, True), said
    assert table(target) == {"ann": "3", "cy": "2", "di": "2"}

    write(source, ann="4", cy=None, di="4")
    assert copier("t", "--append-late")[0] == 0
    assert table(target) == {"ann": "3", "di": "4"}
    assert [value for key, value in history(target) if key == "ann"] == ["1", "3"]

    assert copier.back("t", "--renumber", "--promote")[0] == 0
    assert table(source) == table(target)


def test_a_topic_that_is_not_compacted_gets_every_late_record(source, target, copier):
    switch(source, copier, "delete")
    write(target, ann="3")
    write(source, ann="2")
    assert copier("t", "--append-late")[0] == 0
    assert history(target)[3:] == [("ann", "3"), ("ann", "2")]


@pytest.mark.parametrize("arrives", [True, False])
def test_a_key_that_is_written_between_two_runs_costs_no_other_record(source, target, copier, arrives):
    switch(source, copier)
    for number in range(1, 7):
        write(source, **{f"{key}{number}": "late" for key in "abc"})
        with killed_at(number, arrives=arrives):
            copier("t", "--append-late")
        write(target, **{f"a{number}": "own"})
        assert copier("t", "--append-late")[0] == 0

        assert table(target)[f"a{number}"] == "own"
        assert [history(target).count((f"{key}{number}", "late")) for key in "bc"] == [1, 1]


@pytest.mark.parametrize("value", ["3", None])
def test_a_record_that_arrives_just_before_the_late_one_is_written_again(source, target, copier, monkeypatch, value):
    switch(source, copier)
    write(source, ann="2")
    produce, pending = Side.produce, [value]

    async def overtaken(side, where, batch):
        if where.topic == "t" and pending:
            writer = threading.Thread(target=write, args=[target], kwargs={"ann": pending.pop()})
            writer.start()
            writer.join()
        return await produce(side, where, batch)

    monkeypatch.setattr(Side, "produce", overtaken)
    assert copier("t", "--append-late")[0] == 0
    assert history(target)[3:] == [("ann", value), ("ann", "2"), ("ann", value)]


@pytest.mark.parametrize(("ending", "expected"), [("commit_transaction", "3"), ("abort_transaction", "2")])
def test_an_open_transaction_on_the_target_is_waited_for(source, target, copier, ending, expected):
    switch(source, copier)
    write(source, ann="2")
    with Producer(target.bootstrap_servers, transactional_id="own") as producer:
        producer.begin_transaction()
        producer.send("t", "3", key="ann")
        timer = threading.Timer(3, getattr(producer, ending))
        timer.start()
        assert copier("t", "--append-late")[0] == 0
        timer.join()
    assert table(target)["ann"] == expected


def test_a_key_whose_tombstone_may_be_gone_is_not_revived(source, target, copier):
    switch(source, copier)
    write(source, timestamp_ms=1, bob="2", cy="2")
    write(target, bob=None, ann="3")
    with Admin(target.bootstrap_servers) as admin:
        admin.alter_configs("t", {"delete.retention.ms": "0", "min.cleanable.dirty.ratio": "0"})
    for _ in range(2):
        target.roll_over("t")
        target.compact()
    assert "bob" not in dict(history(target))

    code, said = copier("t", "--append-late")
    assert (code, "may have deleted 1 key" in said) == (1, True), said
    assert copier("t", "--append-late", "--allow-differences")[0] == 0
    assert table(target) == {"ann": "3", "cy": "2"}

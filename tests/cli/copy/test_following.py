"""``copy --follow`` keeps mirrors up to date, says what holds it up, and lets no topic stop another."""

import pytest
from support.processes.copying import assert_same_offsets, bounds, commit, committed, delete_records
from support.processes.following import hurry
from support.waiting import eventually

from walrusmq.blocking import Admin, Producer
from walrusmq.cli import main
from walrusmq.cli.copy import journal
from walrusmq.findings import mirrors

pytestmark = pytest.mark.slow


def configs(broker, topic="t"):
    with Admin(broker.bootstrap_servers) as admin:
        return {name: config.value for name, config in admin.describe_configs(topic).items()}


def alter(broker, changes, topic="t"):
    with Admin(broker.bootstrap_servers) as admin:
        admin.alter_configs(topic, changes)


@pytest.mark.parametrize("options", [(), ("--renumber",)])
def test_a_producer_that_moves_early_waits_until_ctrl_c(source, target, copier, capsys, options):
    source.send("t", "a")
    follower = copier.follow("t", *options)

    for words, is_named in ((["topics", "describe", "t"], True), (["doctor"], False)):
        assert main([*words, "-b", target.bootstrap_servers]) == 0
        assert (f"a mirror of {source.bootstrap_servers}, last fed " in "".join(capsys.readouterr())) == is_named

    with Producer(target.bootstrap_servers) as producer:
        producer.enqueue("t", "early")
        source.send("t", "b")
        target.wait_for_records("t", 2)
        assert follower.interrupt() == 0

    assert [(each.offset, each.value) for each in target.records("t")] == [(0, b"a"), (1, b"b"), (2, b"early")]
    assert follower.log.read_text().count("caught up") == 1


def test_caught_up_includes_the_groups_after_a_slow_first_pass(source, target, copier):
    source.send("t", "a")
    commit(source.bootstrap_servers, "g", "t", 1)
    target.delay("CreateTopics", 4, times=2)

    follower = copier.follow("t")

    assert "caught up: copied 1 record of t, and the offsets of 1 group" in follower.log.read_text()


def test_ctrl_c_promotes_nothing_unless_the_switch_is_safe(source, target, copier):
    source.send("t", "a")
    source.send("quiet", "a")
    follower = copier.follow("--all")

    with Producer(source.bootstrap_servers, transactional_id="hung") as producer, producer.transaction():
        producer.send("t", "open")
        source.send("t", "behind it")
        follower.says("t is behind: an open transaction on the source holds back 2 offsets of t-0")
        assert follower.interrupt() == 1
        follower.says("an open transaction holds back the rest of t-0, from offset 1")

    assert all(configs(target, topic)["walrus.mirror"] for topic in ("t", "quiet"))
    code, said = copier("--all")
    assert (code, "t is still a mirror, and refuses producers: add --promote" in said) == (1, True)
    assert copier("--all", "--promote")[0] == 0
    assert_same_offsets(source.bootstrap_servers, target.bootstrap_servers, "t")


def test_settings_are_followed_unless_the_target_has_its_own(source, target, copier):
    source.create_topic("t", retention_ms=9_000_000, segment_ms=8_000_000, message_timestamp_type="LogAppendTime")
    source.send("t", "a")
    follower = copier.follow("t")
    alter(target, {"segment.ms": "7000000"})

    alter(source, {"retention.ms": None, "segment.ms": "6000000", "max.message.bytes": "5000"})
    eventually(lambda: configs(target)["max.message.bytes"] == "5000")
    assert [configs(target)[name] for name in ("retention.ms", "segment.ms")] == ["604800000", "7000000"]

    assert follower.interrupt() == 0
    follower.says("t has segment.ms=6000000 on the source, and 7000000 on the target")
    assert configs(target)["message.timestamp.type"] == "LogAppendTime"
    assert_same_offsets(source.bootstrap_servers, target.bootstrap_servers, "t")


@pytest.mark.parametrize("own", [{}, {"retention_ms": -1}, {"walrus_deletion_protection": "true"}])
def test_only_following_deletes_what_the_source_has_deleted(source, target, copier, own):
    target.create_topic("t", **own)
    for value in "abcde":
        source.send("t", value)
    assert copier("t")[0] == 0
    delete_records(source.bootstrap_servers, "t", 3)

    assert copier("t")[0] == 0
    assert len(target.records("t")) == 5

    copier.follow("t").says("t keeps records on the target" if own else "deleted on the target too")
    eventually(lambda: len(target.records("t")) == (5 if own else 2))


@pytest.mark.parametrize("trouble", ["foreign record", "more partitions", "created again"])
def test_one_topics_trouble_stops_no_other(source, target, copier, trouble):
    for topic in ("t", "well"):
        source.send(topic, "a")
    assert copier("--all")[0] == 0

    with Admin(source.bootstrap_servers) as theirs, Admin(target.bootstrap_servers) as ours:
        if trouble == "foreign record":
            target.send("t", "a test")
        elif trouble == "more partitions":
            ours.add_partitions("t", 2)
        else:
            theirs.delete_topic("t")
            source.send("t", "new")

    expected = {"foreign record": "didn't write", "more partitions": "but 2 on", "created again": "an earlier topic"}
    follower = copier.follow("--all", until=expected[trouble])
    source.send("well", "b")
    target.wait_for_records("well", 2)

    assert "caught up" not in follower.log.read_text()
    assert "delete the" not in follower.log.read_text()
    assert copier("well", "--promote")[0] == 0


def test_it_restores_a_group_that_the_target_has_lost_but_ends_without_its_journal(source, target, copier):
    source.send("t", "a")
    commit(source.bootstrap_servers, "g", "t", 1)
    follower = copier.follow("t")

    with Admin(target.bootstrap_servers) as admin:
        admin.delete_group("g")
        eventually(lambda: committed(target.bootstrap_servers, "g") == 1)
        admin.delete_topic(journal.TOPIC)
    follower.says(journal.LOST)


def test_a_mirror_says_when_it_was_last_fed_and_outlasts_the_copy(source, target, copier):
    source.send("t", "a")
    follower = copier.follow("t")
    fed_ms = configs(target)["walrus.mirror.fed.ms"]
    eventually(lambda: configs(target)["walrus.mirror.fed.ms"] > fed_ms)
    follower.kill()

    source.send("t", "b")
    copier.follow("t")
    assert bounds(target.bootstrap_servers, "t") == bounds(source.bootstrap_servers, "t")


def test_a_restarted_copy_says_at_once_that_its_mirror_is_fed(source, target, copier, monkeypatch):
    source.send("t", "a")
    copier.follow("t").kill()
    alter(target, {"walrus.mirror.fed.ms": "1"})

    monkeypatch.setattr("support.processes.following.hurry", rarely_reporting)
    copier.follow("t")
    eventually(lambda: configs(target)["walrus.mirror.fed.ms"] != "1")


def rarely_reporting():
    hurry()
    mirrors.FEEDING_S = 3600

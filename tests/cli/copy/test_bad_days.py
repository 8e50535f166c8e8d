"""``walrusmq copy`` when a side is restored, emptied or loses its tail. It says so, and no advice loses a record."""

import json
from contextlib import ExitStack

import pytest
from support.nodes.sites import Site
from support.processes.copying import commit, committed, delete_records
from support.processes.following import Copier, hurry
from support.waiting import eventually

from walrusmq.blocking import Admin, Producer
from walrusmq.cli import main
from walrusmq.cli.copy import journal
from walrusmq.cli.copy.sides import Side

pytestmark = pytest.mark.slow

MODES = pytest.mark.parametrize("options", [(), ("--renumber",)])
MAY_DELETE = "you may delete it on the target"


@pytest.fixture
def source(tmp_path):
    with Site(tmp_path / "source") as site:
        yield site


@pytest.fixture
def target(tmp_path):
    with Site(tmp_path / "target") as site:
        yield site


@pytest.fixture
def copier(source, target, tmp_path, capsys, monkeypatch):
    hurry(monkeypatch.setattr)
    with ExitStack() as stack:
        yield Copier(source.address, target.address, tmp_path, stack, capsys)


@MODES
@pytest.mark.parametrize(
    ("mishap", "later"), [("restore", ""), ("restore", "x"), ("lose_tail", ""), ("lose_tail", "xyz")]
)
def test_a_source_that_has_lost_copied_records_has_diverged(source, target, copier, options, mishap, later):
    source.send("ab")
    source.back_up()
    source.send("cd")
    copier.follow("t", *options).kill()
    getattr(source, mishap)()
    assert source.send(later)[:1] == [2] or mishap == "restore" or not later
    commit(source.address, "g", "t", 3)

    for words in (["--promote", "--allow-differences"], ["--check", "--allow-differences"], ["--verify"]):
        code, said = copier("t", *words)
        assert (code, "may have the only copy" in said, "delete" in said) == (1, True, False), said
    assert ("has records that the source lacks, so keep it" in said, "finds out" in said) == (True, False)
    assert (target.values(), target.is_mirror(), committed(target.address, "g")) == ([*"abcd"], True, None)

    code, said = copier("t", "--failover", "--yes")
    assert (code, "t-0 on the source has " in said, target.is_mirror()) == (0, True, False)
    assert copier("t", "--check")[0] == copier.back("t", "--renumber")[0] == 1


@MODES
def test_a_follower_notices_reused_offsets_after_an_outage(source, target, copier, options):
    source.send("ab")
    source.back_up()
    follower = copier.follow("t", *options)
    source.send("c")
    eventually(lambda: target.values() == [*"abc"])

    with target.down():
        source.lose_tail()
        source.send("xyz")
    follower.says("may have the only copy")
    assert target.values() == [*"abc"]


def test_no_later_run_forgets_what_a_check_has_seen(source, target, copier):
    source.send("ab")
    source.back_up()
    source.send("c")
    assert copier("t")[0] == 0
    source.lose_tail()
    assert copier.check("t")["topics"][0]["state"] == "diverged"

    source.send("xy")
    delete_records(source.address, "t", 3)
    assert (copier("t", "--promote")[0], target.values()) == (1, [*"abc"])


def test_a_restore_that_loses_nothing_is_no_divergence(source, target, copier):
    source.send("ab")
    assert copier("t", "--renumber")[0] == 0
    source.back_up()
    source.restore()

    assert copier("t")[0] == 0
    source.send("c")
    assert (copier("t", "--promote")[0], target.values()) == (0, [*"abc"])


def test_the_advice_for_a_jump_that_the_target_cannot_make_brings_all_records(source, target, copier):
    source.send("ab")
    assert copier("t")[0] == 0
    source.back_up()
    source.restore()
    source.send("c")

    code, said = copier("t", "--promote")
    assert (code, "--failover, and then --append-late" in said, "only copy" in said) == (1, True, False)
    for words in (["--failover", "--yes"], ["--append-late"], ["--verify"]):
        assert copier("t", *words)[0] == 0
    assert target.values() == [*"abc"]


@MODES
@pytest.mark.parametrize("words", [(), ("--promote",)])
def test_records_that_the_source_has_purged_are_named_but_are_no_difference(source, target, copier, options, words):
    source.send("ab")
    assert "has deleted" not in copier("t", *options, *words)[1]
    delete_records(source.address, "t", 1)

    result = copier.check("t", "--verify")
    assert (result["is_ready"], result["topics"][0]["keeps_older_records"]) == (True, True)
    assert "t on the target keeps records that the source has deleted" in result["notes"][0]
    assert target.values() == [*"ab"]


def test_the_records_from_before_a_move_are_not_taken_for_purged_ones_on_the_way_back(source, target, copier):
    source.send("ab")
    assert copier("t", "--promote")[0] == 0
    target.send("c")
    assert "has deleted" not in copier.back("t", "--renumber")[1]

    delete_records(target.address, "t", 1)
    assert "has deleted" in copier.back("t")[1]


def test_a_lossless_restore_is_no_divergence_though_compaction_removes_the_last_copied_record(source, target, copier):
    eager = {"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0"}
    with Admin(source.address) as admin:
        admin.create_topic("t", partitions=1, configs=eager)
    source.send("a")
    assert main(["rollover", "t", "--bootstrap", source.address]) == 0
    source.send("b", acks=1)  # or its empty batch would stay, and with it the segment
    assert copier("t", "--renumber")[0] == 0
    source.back_up()
    source.restore()

    source.send("b")
    with Admin(source.address) as admin:
        eventually(lambda: source.send("c") and all(each.first_offset != 1 for each in admin.describe_segments("t")))
    code, said = copier("t", "--promote")
    assert code == 0, said


@pytest.mark.parametrize(("lost", "later"), [("c", "x"), ("cd", "d"), ("a", "x")])
def test_a_compacted_source_has_diverged_after_a_restore_too(source, copier, lost, later):
    with Admin(source.address) as admin:
        admin.create_topic("t", partitions=1, configs={"cleanup.policy": "compact"})
    source.send("ab")
    source.back_up()
    source.send(lost)
    assert copier("t", "--renumber")[0] == 0

    source.restore()
    source.send(later)
    assert copier.check("t")["topics"][0]["state"] == "diverged"


def test_deleting_is_advised_only_once_each_record_was_found_on_the_source(source, target, copier):
    source.send("ab")
    copier.follow("t").kill()
    target.back_up()
    target.restore()
    source.send("c")

    code, said = copier("t", "--promote")
    assert (code, "delete" in said, "--verify finds out" in said) == (1, False, True)
    assert MAY_DELETE in copier("t", "--verify")[1]

    with Admin(target.address) as admin:
        admin.delete_topic("t")
    assert (copier("t", "--promote")[0], target.values()) == (0, [*"abc"])


def test_deleting_is_not_advised_if_the_source_lacks_a_whole_partition(source, target, copier):
    source.send("ab")
    source.back_up()
    with Admin(source.address) as admin, Producer(source.address) as producer:
        admin.add_partitions("t", 2)
        producer.send("t", "c", partition=1)
    assert copier("t")[0] == 0
    source.lose_tail()

    code, said = copier("t", "--verify")
    assert (code, MAY_DELETE in said, "so keep it" in said) == (1, False, True), said
    assert target.values() == [*"abc"]


def test_a_mirror_whose_source_is_empty_is_a_difference_until_its_failover(source, target, copier):
    source.send("ab")
    copier.follow("--all").kill()
    source.empty()
    source.send("x", "other")

    assert [each["state"] for each in copier.check("--all")["topics"]] == ["not copied", "only on the target"]
    for chosen in ("--all", "t", "t*"):
        code, said = copier(chosen, "--promote", "--yes")
        assert (code, "--failover opens it" in said, target.is_mirror()) == (1, True, True)
    assert target.values("other") == ["x"]

    source.send("new")
    assert "--failover promotes it as it is" in copier("t", "--promote")[1]
    assert copier("--all", "--failover", "--yes")[0] == copier("--all", "--failover")[0] == 0
    assert target.send("c") == [2]


def test_the_mirror_of_another_source_is_no_difference(source, target, copier):
    with Admin(target.address) as admin:
        admin.create_topic("theirs", partitions=1, configs={"walrus.mirror": "kafka:9092"})
    source.send("a")

    code, said = copier("--all", "--promote")
    assert (code, "theirs stays a mirror of kafka:9092" in said) == (0, True)
    assert copier("theirs", "--failover", "--yes")[0] == 1
    assert main(["copy", "theirs", "--to", target.address, "--failover", "--yes"]) == 0
    assert not target.is_mirror("theirs")


@pytest.mark.parametrize("how", ["--promote", "--failover"])
def test_a_mistyped_name_promotes_nothing(source, target, copier, how):
    source.send("a")
    copier.follow("t").kill()

    code, said = copier("t", "typo", how, "--yes")
    assert (code, "typo" in said, target.is_mirror()) == (1, True, True)


@pytest.mark.parametrize("how", [(), ("--check",), ("--failover", "--yes")])
def test_an_exclusion_that_matches_no_topic_is_named(source, copier, how):
    for topic in ("t", "other"):
        source.send("a", topic)
    assert copier("--all")[0] == 0

    said = copier("t*", "--exclude", "typo", "--exclude", "oth*", *how)[1]
    assert ("--exclude typo matches no topic" in said, "oth*" in said) == (True, False)


@pytest.mark.parametrize("words", [("t",), ("t", "--promote"), ("--check",)])
def test_a_mistyped_group_is_named(source, copier, words):
    source.send("a")
    code, said = copier(*words, "--group", "typo")
    assert (code, "the source has no such group" in said, "group typo" in said) == (1, True, True), said


@MODES
def test_a_restored_mirror_fails_over_without_a_request_to_the_source(source, target, copier, monkeypatch, options):
    source.send("ab")
    copier.follow("t", *options).kill()
    target.back_up()
    target.restore()
    source.send("c")
    opened, open_side = [], Side.open

    with monkeypatch.context() as patch:
        patch.setattr(Side, "open", lambda side: opened.append(side) or open_side(side))
        with source.down():
            code, said = copier("--all", "--failover", "--yes", "--json")
    assert (code, json.loads(said.splitlines()[-1])["promoted"]) == (0, ["t"])
    assert [side.name for side in opened] == ["target"]

    target.send("x")
    assert (copier("t", "--append-late")[0], target.values()) == (0, [*"abxc"])


def test_a_mirror_fails_over_without_its_journal(source, target, copier):
    source.send("a")
    copier.follow("t").kill()
    with Admin(target.address) as admin:
        admin.delete_topic(journal.TOPIC)

    assert copier("t", "--failover", "--yes")[0] == 0
    assert target.send("b") == [1]


@pytest.mark.parametrize("is_promoted", [False, True])
def test_there_is_no_way_back_to_a_cluster_that_has_lost_its_tail(source, target, copier, is_promoted):
    source.send("a")
    source.back_up()
    source.send("b")
    copier.follow("t").kill()
    if is_promoted:
        assert copier("t", "--promote")[0] == 0
        target.send("c")
    source.lose_tail()

    code, said = copier.back("t", "--renumber", "--promote")
    assert (code, "t-0 on the target has lost the records from offset 1 on" in said) == (1, True)
    assert source.values() == ["a"]


def test_following_waits_for_a_source_that_is_down_at_its_start(source, target, copier):
    source.send("a")
    with source.down():
        follower = copier.follow("t", until="Trying again")

    follower.says("caught up")
    assert target.values() == ["a"]


def test_a_mirror_that_has_dropped_records_is_promoted_but_says_so_until_that_is_accepted(source, target, copier):
    source.send("a")
    follower = copier.follow("t")
    target.send("x", acks=0)
    follower.says("t has dropped records with acks=0")
    assert not copier.check("t")["is_ready"]

    code, said = copier("t", "--promote")
    assert (code, "has dropped records" in said, "were promoted" in said, target.is_mirror()) == (1, True, False, False)
    assert copier("t", "--verify")[0] == copier("t", "--failover")[0] == 1

    with Admin(target.address) as admin:
        admin.alter_configs("t", {"walrus.mirror.dropped.ms": "0"})
    assert copier("t", "--verify")[0] == 0

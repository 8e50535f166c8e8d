"""Services move one at a time: ``copy --check`` says when, ``--promote`` opens a topic, and there is a way back."""

import asyncio
import signal
import sys
import threading
from contextlib import contextmanager

import pytest
from support.processes.broker_process import free_address
from support.processes.copying import commit, committed, delete_records, fill_with_gaps, killed_at
from support.waiting import PROCESS_PATIENCE_S, eventually

from walrusmq.blocking import Admin, Consumer, Producer, ShareConsumer
from walrusmq.cli import main
from walrusmq.cli.copy import sides
from walrusmq.cli.copy.sides import Side
from walrusmq.client import TopicPartition
from walrusmq.client.offsets import lookups
from walrusmq.client.offsets.committed import Commit
from walrusmq.client.servers import Servers

pytestmark = pytest.mark.slow

WHERE = TopicPartition("t", 0)


def send(broker, values, topic="t"):
    for value in values:
        broker.send(topic, value, partition=0)


def values(broker):
    return "".join(each.value.decode() for each in broker.records("t"))


def unread(broker, group):
    offset = committed(broker.bootstrap_servers, group)
    return "".join(each.value.decode() for each in broker.records("t") if each.offset >= offset)


@contextmanager
def member(broker, group):
    with Consumer(broker.bootstrap_servers, "t", group=group, client_id="reader", enable_auto_commit=False) as consumer:
        eventually(lambda: consumer.getmany(timeout_ms=20) is not None and consumer.assignment())
        yield consumer


@contextmanager
def writer(broker):
    def write():
        while not stop.wait(0.02):
            producer.send("t", "w")

    stop = threading.Event()
    with Producer(broker.bootstrap_servers, client_id="writer") as producer:
        thread = threading.Thread(target=write)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()


def test_check_names_who_is_in_the_way_and_writes_nothing(source, target, copier):
    send(source, "abc")
    commit(source.bootstrap_servers, "g", "t", 1)
    (topic,) = copier.check("t")["topics"]
    assert (topic["state"], topic["lag"], topic["differences"]) == ("not copied", 3, ["t isn't copied yet"])
    with Admin(target.bootstrap_servers) as admin:
        assert admin.list_topics() == []

    copier.follow("t")
    with member(source, "g"), writer(source), Producer(source.bootstrap_servers, transactional_id="hung") as producer:
        with producer.transaction():
            producer.send("t", "open")
            found = copier.check("t")
        assert not found["is_ready"]
        assert found["topics"][0]["open_transactions"] == ["hung"]
        assert "writer at 127.0.0.1" in found["topics"][0]["writers"]
        assert found["groups"][0]["readers"] == ["reader at 127.0.0.1"]

    eventually(lambda: copier.check("t")["is_ready"])
    assert copier("t", "--verify")[1].endswith("you can switch now\n")


def test_the_check_advises_no_switch_once_the_topics_are_promoted(source, target, copier):
    send(source, "abc")
    copier("t", "--promote")
    assert copier("t", "--verify")[1].endswith("\nalready switched\n")

    send(source, "d")
    assert copier("t", "--verify")[1].endswith("\nalready switched, but with 1 difference\n")


def test_groups_move_one_at_a_time_and_are_then_left_alone(source, target, copier):
    send(source, "abcde")
    for group in ("first", "second"):
        commit(source.bootstrap_servers, group, "t", 2)
    follower = copier.follow("t")

    with writer(source), member(source, "second"):
        eventually(lambda: copier.check("-g", "first")["is_ready"])
        assert not copier.check("-g", "second")["is_ready"]
        commit(target.bootstrap_servers, "first", "t", 1)
        follower.says("group first has moved to the target")

        with member(target, "second"):
            follower.says("group second runs on both sides")
            assert "it runs on both sides" in copier.check("-g", "second")["differences"][0]

    follower.says("group second has stopped on the source, and can start on the target")
    commit(source.bootstrap_servers, "first", "t", 4)
    eventually(lambda: committed(target.bootstrap_servers, "first") == 4)
    assert follower.interrupt() == 0

    commit(target.bootstrap_servers, "first", "t", 1)
    assert copier("t")[0] == 0
    assert committed(target.bootstrap_servers, "first") == 1


def test_a_group_is_not_ready_while_a_transaction_is_about_to_commit_for_it(source, target, copier):
    send(source, "abc")
    commit(source.bootstrap_servers, "g", "t", 1)

    with Producer(source.bootstrap_servers, transactional_id="worker") as producer, producer.transaction():
        producer.send_offsets_to_transaction({WHERE: 2}, "g")
        code, said = copier("t")
        assert (code, "an open transaction is about to commit for it" in said) == (1, True), said
        assert not copier.check("-g", "g")["is_ready"]

    eventually(lambda: committed(source.bootstrap_servers, "g") == 2)
    assert (copier("t")[0], unread(target, "g")) == (0, "c")
    assert copier.check("-g", "g")["is_ready"]


def test_a_commits_text_is_kept_and_a_share_group_goes_on_with_its_unfinished_jobs(source, target, copier):
    async def commits(broker, new=None):
        async with Side("", "", Servers(broker.bootstrap_servers)) as side:
            await side.commit("g", new or {})
            return (await side.commits("g", is_stable=False))[0]

    def jobs(broker, count):
        with ShareConsumer(broker.bootstrap_servers, "t", group="workers") as worker:
            taken = [worker.getone() for _ in range(count)]
            for job in taken:
                worker.accept(job)
        return [job.value for job in taken]

    send(source, "abcde")
    with Admin(source.bootstrap_servers) as admin:
        admin.reset_share_group("workers", {WHERE: 2})
        admin.alter_group_configs("workers", {"share.delivery.count.limit": "3"})

    for offset in (1, 3):
        asyncio.run(commits(source, {WHERE: Commit(offset, f"state {offset}")}))
        assert copier("t")[0] == 0
        assert asyncio.run(commits(target)) == {WHERE: Commit(offset, f"state {offset}")}

    assert jobs(target, 3) == [b"c", b"d", b"e"]
    with Admin(target.bootstrap_servers) as admin:
        assert admin.describe_group_configs("workers")["share.delivery.count.limit"].value == "3"
        assert copier("t")[0] == 0
        assert admin.share_group_offsets("workers")[WHERE].start_offset == 5


def test_jobs_that_were_finished_out_of_order_are_a_difference(source, copier):
    send(source, "ab")
    with Admin(source.bootstrap_servers) as admin:
        admin.reset_share_group("workers", {WHERE: 0})
    with ShareConsumer(source.bootstrap_servers, "t", group="workers") as worker:
        (taken,) = worker.getmany(timeout_ms=10_000).values()
        worker.accept(taken[1])
        worker.release(taken[0])

    code, said = copier("t")
    assert (code, "up to 1 finished job of t-0 would run again" in said) == (1, True)


@pytest.mark.parametrize("options", [(), ("--renumber",)])
def test_one_topic_is_promoted_while_the_rest_is_followed(source, target, copier, options):
    send(source, "ab")
    send(source, "a", "other")
    follower = copier.follow("--all", *options)

    with writer(source):
        code, said = copier("t", "--promote")
        assert (code, "t is still being written on the source, by writer" in said) == (1, True)
        count = len(values(source))
        eventually(lambda: len(values(target)) > count)

    assert copier("t", "--promote")[0] == 0
    follower.says("t is promoted")
    copied = values(source)
    send(target, "X")
    send(source, "b", "other")
    target.wait_for_records("other", 2)

    send(source, "yz")
    follower.says("t has 2 records on the source from after the switch")
    assert copier("t")[0] == 1
    assert copier("t", "--append-late")[0] == copier("t", "--append-late")[0] == 0
    assert values(target) == f"{copied}Xyz"
    assert follower.interrupt() == 0


@pytest.mark.parametrize("arrives", [True, False])
def test_late_records_are_appended_once_though_the_command_is_killed(source, target, copier, arrives):
    send(source, "a")
    assert copier("t", "--promote")[0] == 0

    for write in range(1, 9):
        send(source, str(write) * 2)
        with killed_at(write, arrives=arrives):
            copier("t", "--append-late")
        send(target, "X")
        assert copier("t", "--append-late")[0] == 0

    assert values(target).replace("X", "") == values(source)


def test_a_promotion_that_is_killed_at_any_write_is_finished_by_the_next(source, target, copier):
    for write in range(1, 8):
        send(source, "a", topic := f"t{write}")
        copier.follow(topic).kill()
        send(source, "b", topic)
        with killed_at(write) as last:
            copier(topic, "--promote")

        assert copier(topic, "--promote")[0] == 0
        assert target.send(topic, "c").offset == 2
        if not last:
            break
    assert write > 3


def test_a_mirror_is_promoted_without_its_source_only_when_told(source, target, copier, monkeypatch):
    monkeypatch.setattr(sides, "TIMEOUT_MS", 300)
    send(source, "ab")
    follower = copier.follow("t")
    address = source.bootstrap_servers
    source.stop()

    assert copier("t", "--promote", "--yes")[0] == 1
    code, said = copier("t", "--failover")
    assert (code, "add --yes" in said) == (1, True)
    assert f"t was last fed from {address} at " in said

    assert copier("t", "--failover", "--yes")[0] == 0
    assert target.send("t", "c").offset == 2
    follower.kill()


def test_the_mirrors_of_another_source_are_not_promoted_without_it(source, target, copier, monkeypatch, capsys):
    monkeypatch.setattr(sides, "TIMEOUT_MS", 300)
    send(source, "ab")
    copier.follow("t")

    assert (
        main(["copy", "--all", "--from", free_address(), "--to", target.bootstrap_servers, "--failover", "--yes"]) == 1
    )
    assert f"t is a mirror of {source.bootstrap_servers}" in capsys.readouterr().err

    send(source, "c")
    eventually(lambda: values(target) == "abc")


@pytest.mark.parametrize("name", ["SIGTERM", "SIGHUP"])
@pytest.mark.skipif(sys.platform == "win32", reason="Windows has no such signals")
def test_only_ctrl_c_promotes_and_a_follower_that_was_told_to_stop_can_go_on(source, target, copier, name):
    send(source, "ab")
    follower = copier.follow("t")
    follower.process.send_signal(signal.Signals[name])
    assert follower.process.wait(PROCESS_PATIENCE_S) == 128 + signal.Signals[name]

    send(source, "c")
    copier.follow("t")
    eventually(lambda: values(target) == "abc")


def test_a_check_names_a_producer_that_has_paused_but_is_still_connected(source, target, copier):
    source.create_topic("t")
    with Producer(source.bootstrap_servers, client_id="sensor") as producer:
        producer.send("t", "a")
        copier.follow("t")
        assert "sensor at 127.0.0.1 has lately written to t" in copier("t", "--check")[1]

    assert "sensor" not in copier("t", "--check")[1]


def test_a_group_that_has_moved_is_no_difference_for_having_read_late_records(source, target, copier):
    send(source, "ab")
    assert copier("t", "--promote")[0] == 0
    send(source, "LM")
    commit(source.bootstrap_servers, "g", "t", 3)
    send(target, "c")
    copier("t", "--append-late")
    commit(target.bootstrap_servers, "g", "t", 5)

    code, said = copier("t", "--verify")
    assert code == 0, said


@pytest.mark.parametrize("options", [(), ("--renumber",)])
def test_a_topic_goes_back_and_forth_and_each_group_goes_on_where_it_was(source, target, copier, options):
    def move(copier, there, here, *options):
        """Each group is at another record, some of them before the last switch."""
        for number, record in enumerate(there.records("t")[-6:]):
            commit(there.bootstrap_servers, f"g{len(values(there))}.{number}", "t", record.offset)
        code, said = copier("t", "--promote", *options)
        assert code == 0, said

        assert values(here) == values(there)
        for group in (f"g{len(values(there))}.{number}" for number in range(6)):
            assert unread(here, group) == unread(there, group)
        assert copier("t", "--verify")[0] == 0

    source.create_topic("t")
    fill_with_gaps(source.bootstrap_servers, "t", 6)
    move(copier, source, target, *options)

    fill_with_gaps(target.bootstrap_servers, "t", 3)
    code, said = copier.back("t")
    assert (code, "Add --renumber" in said) == (1, True)
    move(copier.back, target, source, "--renumber")

    send(source, "xyz")
    move(copier, source, target, "--renumber")


def test_the_way_back_first_needs_the_late_records_and_doesnt_double_them(source, target, copier):
    send(source, "ab")
    assert copier("t", "--promote")[0] == 0
    send(source, "L")
    send(target, "cd")

    code, said = copier.back("t", "--renumber")
    assert (code, "first copy in the other direction, with --append-late" in said) == (1, True)
    assert copier("t", "--append-late")[0] == 0
    send(target, "e")

    for group, offset in {"before": 2, "between": 3, "after": 5}.items():
        commit(target.bootstrap_servers, group, "t", offset)
    code, said = copier.back("t", "--renumber")
    assert (code, "group between isn't up to date: it would skip the late records" in said) == (1, True)
    assert values(source) == "abLcde"
    assert [unread(source, group) for group in ("before", "after")] == ["Lcde", "e"]


def test_a_group_goes_back_while_its_topic_is_still_a_mirror(source, target, copier):
    send(source, "abcd")
    commit(source.bootstrap_servers, "g", "t", 1)
    copier.follow("t")
    commit(target.bootstrap_servers, "g", "t", 3)

    assert copier.back("t")[0] == 0
    assert (values(source), unread(source, "g")) == ("abcd", "d")


@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_verify_finds_a_record_that_differs(source, target, copier, monkeypatch, policy):
    source.create_topic("t", cleanup_policy=policy)
    for key, value in ("ka", "kb", "jc", "id"):
        source.send("t", value, key=key)
    records_in = Side.records_in

    def garbled(side, where, batch):
        for some in records_in(side, where, batch):
            yield [each._replace(value=b"?") if each.value == b"c" else each for each in some]

    with monkeypatch.context() as patch:
        patch.setattr(Side, "records_in", garbled)
        assert copier("t")[0] == 0
    source.compact()

    assert copier("t", "--check")[0] == 0
    code, said = copier("t", "--verify")
    assert (code, "at offset 2" in said or "for 1 of its keys" in said) == (1, True)
    assert copier("t", "--promote")[0] == (policy == "delete")  # a later pass may still mend keys


def test_a_check_asks_for_the_first_offsets_once_for_the_seams_and_once_for_the_rest(source, copier, monkeypatch):
    source.create_topic("t", retention_ms=-1)
    source.send("t", "a")
    source.send("t", "b")
    delete_records(source.bootstrap_servers, "t", 1)
    assert copier("t")[0] == 0
    ask_leader, asked = lookups._ask_leader, []

    async def counting(cluster, leader, wanted, *rest):
        is_source = str(cluster.metadata.nodes[leader].port) in source.bootstrap_servers
        asked.append(is_source and lookups.EARLIEST in wanted.values())
        return await ask_leader(cluster, leader, wanted, *rest)

    monkeypatch.setattr(lookups, "_ask_leader", counting)
    assert (copier("t", "--check", "--no-schemas")[0], sum(asked)) == (0, 2)

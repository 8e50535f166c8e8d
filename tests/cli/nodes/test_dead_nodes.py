"""Commands on a topic while the leader of one of its partitions is dead."""

import subprocess
import sys
from collections.abc import Iterator

import pytest
from support.timing.long_leases import LONG_LEASES

from walrusmq.blocking import Admin, Consumer
from walrusmq.cli import FAILED, main
from walrusmq.client import BrokerError, TopicPartition
from walrusmq.testing import Cluster


@pytest.fixture(scope="module")
def half_led() -> Iterator[tuple[str, int]]:
    """The address of a cluster, and which of the two partitions of ``halves`` still has a leader."""
    with Cluster(nodes=2, **LONG_LEASES) as cluster:
        cluster.create_topic("halves", partitions=2, replication_factor=1)
        for partition in range(2):
            cluster.send("halves", f"in {partition}", partition=partition)
        alive, dead = cluster.brokers
        with Admin(alive.bootstrap_servers) as admin:
            (topic,) = admin.describe_topics("halves")
            (led,) = (each.partition for each in topic.partitions if each.leader == 1)
            dead.kill()
            cluster.wait_for(lambda: admin.describe_topics("halves")[0].partitions[1 - led].leader == -1, timeout=30)
        yield alive.bootstrap_servers, led


def test_describe_shows_dashes_for_unknown_offsets(
    half_led: tuple[str, int], capsys: pytest.CaptureFixture[str]
) -> None:
    address, led = half_led
    assert main(["topics", "describe", "halves", "--bootstrap", address]) == 0
    title, _, *rows = capsys.readouterr().out.splitlines()
    assert title == "halves: 2 partitions, 1 record in those that have a leader"
    assert [row.split()[-2:] for row in rows] == [["0", "1"] if number == led else ["-", "-"] for number in range(2)]


def test_a_partition_that_has_a_leader_can_be_read_alone(
    half_led: tuple[str, int], capfdbinary: pytest.CaptureFixture[bytes]
) -> None:
    address, led = half_led
    assert main(["consume", "halves", "--partition", str(led), "--bootstrap", address]) == 0
    assert capfdbinary.readouterr().out == b"in %d\n" % led


def test_the_lag_of_groups_leaves_out_partitions_without_a_leader(
    half_led: tuple[str, int], capsys: pytest.CaptureFixture[str]
) -> None:
    address, led = half_led
    with Admin(address) as admin:
        admin.reset_group("readers", {TopicPartition("halves", led): 0, TopicPartition("halves", 1 - led): 0})
    assert main(["groups", "list", "--bootstrap", address]) == 0
    out, err = capsys.readouterr()
    assert out.splitlines()[1].split()[:4] == ["readers", "Empty", "1", "halves"]
    assert f"leader is down: halves-{1 - led}" in err


@pytest.mark.slow
def test_the_error_for_a_leaderless_partition_comes_last_and_gives_the_cause(half_led: tuple[str, int]) -> None:
    address, led = half_led
    with Consumer(address, "halves", request_timeout_ms=1000) as consumer:
        records = consumer.read(until="end")
        assert next(records).partition == led
        with pytest.raises(BrokerError, match="the node that leads it is down"):
            list(records)


def test_consume_prints_what_it_can_and_names_the_rest(
    half_led: tuple[str, int], capfd: pytest.CaptureFixture[str]
) -> None:
    address, led = half_led
    assert main(["consume", "halves", "--last", "1", "--bootstrap", address]) == FAILED
    out, err = capfd.readouterr()
    assert out == f"in {led}\n"
    assert f"can't read halves-{1 - led}: the leader is down" in err


def test_consume_as_a_group_fails_at_once_instead_of_waiting_for_the_leader(
    half_led: tuple[str, int], capfd: pytest.CaptureFixture[str]
) -> None:
    address, led = half_led
    assert main(["consume", "halves", "--group", "new", "--bootstrap", address]) == FAILED
    out, err = capfd.readouterr()
    assert out == ""
    assert f"can't read halves-{1 - led}: the leader is down" in err
    assert "read the others without --group" in err


@pytest.mark.slow
def test_consume_follows_a_partition_once_its_leader_is_back() -> None:
    with Cluster(nodes=2) as cluster:
        cluster.create_topic("halves", partitions=2, replication_factor=1)
        for partition in range(2):
            cluster.send("halves", str(partition), partition=partition)
        alive, dead = cluster.brokers
        dead.kill()  # the cluster notices this only after the command has started
        words = ["consume", "halves", "--follow", "--max", "2", "--bootstrap", alive.bootstrap_servers]
        with subprocess.Popen([sys.executable, "-m", "walrusmq", *words], stdout=subprocess.PIPE) as process:
            try:
                assert process.stdout is not None
                first = process.stdout.readline()
                dead.restart()
                assert {first, process.stdout.read()} == {b"0\n", b"1\n"}
                assert process.wait() == 0
            finally:
                process.kill()


@pytest.mark.slow
def test_consume_names_the_records_of_a_segment_whose_node_is_dead(
    capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("walrusmq.cli.consume.command.STUCK_AFTER_S", 0)
    with Cluster(nodes=2, **LONG_LEASES) as cluster:
        alive, dead = cluster.brokers
        where = ["--bootstrap", alive.bootstrap_servers]
        cluster.create_topic("chain", partitions=1, replication_factor=1)
        for node, value in ((1, "before"), (2, "lost"), (1, "after")):
            assert main(["rollover", "chain", "--to", str(node), *where]) == 0
            assert main(["produce", "chain", value, *where]) == 0
        dead.kill()
        capfd.readouterr()
        assert main(["consume", "chain", *where]) == FAILED
        out, err = capfd.readouterr()
        assert out == "before\nafter\n"
        assert "can't read offset 1 of chain-0: node 2 is down" in err
        assert main(["consume", "chain", "--group", "careful", *where]) == FAILED
        assert capfd.readouterr().out == "before\n"
        with Admin(alive.bootstrap_servers) as admin:
            assert admin.group_offsets("careful") == {TopicPartition("chain", 0): 1}

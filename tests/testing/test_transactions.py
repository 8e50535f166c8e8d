"""What the kit shows of transactions and of groups with the new protocol, and how it disrupts them."""

import contextlib
from collections.abc import Iterator

import pytest
from support.nodes.embedded import running_node
from support.timing.long_leases import LONG_LEASES

from walrusmq import client
from walrusmq.blocking import Admin, Consumer, Producer
from walrusmq.broker.metadata.topics import TRANSACTIONS_TOPIC
from walrusmq.client import BrokerError, Fenced, OutcomeUnknown, TransactionAborted, TransactionTimedOut
from walrusmq.client.producer import transaction_requests
from walrusmq.protocol.errors import NotCoordinator
from walrusmq.testing import Broker, Cluster
from walrusmq.testing.existing import ExistingBroker
from walrusmq.testing.state.transactions import transactions_in


@pytest.fixture(scope="module", params=[Broker, Cluster])
def shared(request: pytest.FixtureRequest) -> Iterator[Broker | Cluster]:
    with request.param(**LONG_LEASES) as running:
        yield running


@pytest.fixture
def kit(shared: Broker | Cluster) -> Iterator[Broker | Cluster]:
    yield shared
    shared.reset()


@contextlib.contextmanager
def begun(kit: Broker | Cluster, *sent: bytes, **how: object) -> Iterator[Producer]:
    with Producer(kit.bootstrap_servers, transactional_id="id", **how) as producer:
        producer.begin_transaction()
        for value in sent:
            producer.send("t", value)
        yield producer


def views(kit: Broker | Cluster | ExistingBroker) -> list[bytes]:
    """The committed, the aborted, and all values."""
    found = kit.records("t"), kit.aborted_records("t"), kit.records("t", isolation_level="read_uncommitted")
    return [b"".join(record.value for record in records) for records in found]


@pytest.mark.slow
def test_records_and_lag_are_those_of_a_committed_reader_across_segments(kit: Broker | Cluster) -> None:
    with begun(kit, b"a") as producer, ExistingBroker(kit.bootstrap_servers) as wire:
        producer.commit_transaction()
        producer.begin_transaction()
        producer.send("t", b"x")
        kit.send("t", b"b")
        kit.roll_over("t")
        producer.send("t", b"y")
        assert views(kit) == views(wire) == [b"a", b"", b"axby"]
        assert kit.transactions == wire.transactions == {"id": "Ongoing"}
        assert "hold readers back: id" in kit.summary()
        producer.abort_transaction()
        kit.wait_for_records("t", 2)
        assert views(kit) == views(wire) == [b"ab", b"xy", b"axby"]
        with Admin(kit.bootstrap_servers) as admin:
            for offset, lag in ((0, 2), (1, 1), (4, 0)):
                admin.reset_group("g", {("t", 0): offset})
                assert kit.lag("g") == wire.lag("g") == lag
            admin.delete_group("g")


def test_a_transaction_times_out_on_demand(kit: Broker | Cluster) -> None:
    with begun(kit, b"x") as producer:
        kit.time_out_transaction("id")
        assert views(kit) == [b"", b"x", b"x"]
        with pytest.raises(TransactionTimedOut):
            producer.commit_transaction()
        with pytest.raises(LookupError, match="no open transaction"):
            kit.time_out_transaction("id")
    with pytest.raises(LookupError, match="there are: id"):
        kit.time_out_transaction("other")


def test_a_producer_is_fenced_on_demand(kit: Broker | Cluster) -> None:
    with begun(kit, b"x") as producer:
        kit.fence_producer("id")
        assert views(kit) == [b"", b"x", b"x"]
        with pytest.raises(Fenced):
            producer.commit_transaction()


def test_the_response_to_a_commit_is_lost_on_demand(kit: Broker | Cluster) -> None:
    with begun(kit, b"x") as producer, kit.lose_commit_response(times=None) as fault:
        producer.abort_transaction()
        assert not fault.used
        producer.begin_transaction()
        producer.send("t", b"a")
        producer._client._accumulator.timeout_s = 0.2
        with pytest.raises(OutcomeUnknown):
            producer.commit_transaction()
        assert [record.value for record in kit.wait_for_records("t")] == [b"a"]
        fault.cancel()


@pytest.mark.parametrize("request_name", ["AddPartitionsToTxn", "AddOffsetsToTxn", "TxnOffsetCommit", "EndTxn"])
def test_each_request_of_a_transaction_can_fail(
    walrus: Broker, request_name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transaction_requests, "SECOND_LEVEL", 99)
    walrus.fail(request_name, error="TRANSACTIONAL_ID_AUTHORIZATION_FAILED")
    with Producer(walrus.bootstrap_servers, transactional_id="id") as producer:

        def write() -> None:
            with producer.transaction():
                producer.enqueue("t", b"a")
                producer.flush()
                producer.send_offsets_to_transaction({("t", 0): 1}, "g")

        with pytest.raises(BrokerError, match="TRANSACTIONAL_ID_AUTHORIZATION_FAILED"):
            write()
        fault = walrus.fail(request_name, error="NOT_COORDINATOR")
        write()
    walrus.wait_for(lambda: walrus.transactions == {"id": "CompleteCommit"})  # late markers follow the response
    assert (fault.used, views(walrus)[0], walrus.groups["g"].offsets) == (1, b"a", {("t", 0): 1})


def test_a_reset_aborts_open_transactions(kit: Broker | Cluster) -> None:
    with begun(kit, b"x") as producer:
        kit.reset()
        assert kit.transactions == {"id": "CompleteAbort"}
        with pytest.raises(TransactionTimedOut, match="before its transaction_timeout_ms"):
            producer.commit_transaction()


@pytest.mark.parametrize("second_level", [2, 99])
def test_a_repeated_commit_learns_that_the_transaction_has_timed_out(
    walrus: Broker, second_level: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transaction_requests, "SECOND_LEVEL", second_level)
    with begun(walrus, b"x") as producer:
        with walrus.drop_connection("EndTxn", times=None), monkeypatch.context() as patch:
            patch.setattr(producer._client._accumulator, "timeout_s", 0.1)
            with pytest.raises(OutcomeUnknown):
                producer.commit_transaction()
        walrus.time_out_transaction("id")
        for _ in range(2):
            with pytest.raises(TransactionTimedOut):
                producer.commit_transaction()
        producer.begin_transaction()


def test_the_same_cause_raises_the_same_error_at_every_try(walrus: Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    with begun(walrus, b"x", request_timeout_ms=1000) as producer:
        walrus.fail("Produce", error="INVALID_RECORD")
        for call in [lambda: producer.send("t", b"y")] * 2 + [producer.commit_transaction] * 2:
            with pytest.raises(BrokerError, match="INVALID_RECORD"):
                call()
        producer.begin_transaction()
        producer.send("t", b"x")
        walrus.kill()
        monkeypatch.setattr(producer._client._accumulator, "timeout_s", 0.1)
        producer.enqueue("t", b"y")
        for call in (producer.commit_transaction, producer.begin_transaction, producer.begin_transaction):
            with pytest.raises(TransactionAborted):
                call()


def test_a_group_with_the_new_protocol_is_shown_and_disrupted(kit: Broker | Cluster) -> None:
    kit.create_topic("t", partitions=2)
    lost: list[object] = []
    faults = [kit.fail(name, error="NOT_COORDINATOR") for name in ("JoinGroup", "Heartbeat")]
    how = {"group": "g", "group_protocol": "consumer", "on_lost": lost.append, "heartbeat_interval_ms": 20}
    with Consumer(kit.bootstrap_servers, "t", **how) as consumer:
        (member,) = kit.groups["g"].members
        assert member.partitions == (("t", 0), ("t", 1))
        kit.wait_for(lambda: [fault.used for fault in faults] == [1, 1])  # the start doesn't wait for a heartbeat
        epoch = consumer._client._member.generation
        kit.rebalance("g")
        kit.wait_for(lambda: consumer._client._member.generation > epoch)
        kit.expire_session(member)
        kit.wait_for(lambda: lost and len(consumer.assignment()) == 2)


async def test_a_shard_that_has_moved_while_it_was_listed_doesnt_count_as_empty(tmp_path, monkeypatch) -> None:
    async with (
        running_node(tmp_path, transaction_state_log_num_partitions=1) as node,
        client.Producer(node.bootstrap_servers, transactional_id="x"),
    ):
        shard = node.led.find(TRANSACTIONS_TOPIC, 0, -1)
        assert await transactions_in(node.services, shard) == {"x": "Empty"}

        with monkeypatch.context() as moved:
            moved.setattr(type(shard), "is_gone", True)
            with pytest.raises(NotCoordinator):
                await transactions_in(node.services, shard)

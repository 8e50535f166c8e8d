"""What the kit asks another broker, and how long it waits for a missing coordinator."""

import pytest
from support.external.foreign_broker import foreign_broker

from walrusmq.client import Admin, ConnectError
from walrusmq.protocol.coverage import ListedShards
from walrusmq.protocol.messages.list_groups import ListedGroup, ListGroupsResponse
from walrusmq.protocol.messages.list_transactions import ListTransactionsResponse, TransactionState
from walrusmq.testing import existing, wire
from walrusmq.testing.existing import ExistingBroker
from walrusmq.testing.results import Group

WHOLE = ListedShards(count=2, indexes=[0, 1])
PARTIAL = ListedShards(count=2, indexes=[0])


def transactions(shards, *states):
    listed = [TransactionState(transactional_id=str(at), transaction_state=state) for at, state in enumerate(states)]
    return ListTransactionsResponse(transaction_states=listed, shards=shards)


def groups(shards, *names):
    return ListGroupsResponse(groups=[ListedGroup(group_id=name) for name in names], shards=shards)


@pytest.fixture
def broker(monkeypatch):
    """A patient listing asks it twice for a missing shard."""
    monkeypatch.setattr("walrusmq.client.admin.listings.PATIENCE_S", 1e-6)
    with foreign_broker() as broker:
        yield broker


@pytest.mark.parametrize(
    "answers",
    [
        [(WHOLE, "Ongoing")],
        [(WHOLE, "Ongoing", "PrepareCommit"), (WHOLE, "PrepareAbort"), (WHOLE, "CompleteAbort")],
        [(PARTIAL, "PrepareCommit"), (PARTIAL, "PrepareCommit"), (PARTIAL, "CompleteCommit")],
        [(WHOLE, "PrepareCommit"), (PARTIAL,), (PARTIAL,)],
        [(PARTIAL,), (PARTIAL,)],
    ],
)
async def test_a_read_waits_for_ending_transactions_and_once_for_a_missing_coordinator(broker, answers):
    broker.answer("ListTransactions", *(transactions(*answer) for answer in answers))
    async with Admin(broker.address) as admin:
        await wire._wait_for_markers(admin)

    assert len(broker.requests("ListTransactions")) == len(answers)


async def test_only_a_broker_that_offers_no_transactions_counts_as_having_none(broker):
    async with Admin(broker.address) as admin:
        await wire._wait_for_markers(admin)
        assert await wire._transactions(admin) == {}

    with pytest.raises(ConnectError), wire._if_offered():
        raise ConnectError(ConnectError.LOST, broker.address, "it has hung up")


@pytest.mark.parametrize(
    ("before", "after", "expected"), [(WHOLE, WHOLE, ["new"]), (WHOLE, PARTIAL, ["new"]), (PARTIAL, WHOLE, [])]
)
def test_a_group_is_deleted_only_if_it_is_certainly_the_tests(broker, monkeypatch, caplog, before, after, expected):
    deleted = []

    async def delete(admin, name):
        deleted.append(name)

    monkeypatch.setattr(existing, "_delete_group", delete)
    broker.answer("ListGroups", groups(before, "old"))
    with ExistingBroker(broker.address):
        broker.answer("ListGroups", groups(after, "old", "new"))

    assert deleted == expected
    assert ("the test's groups may stay" in caplog.text) == (PARTIAL in (before, after))


def test_a_group_is_found_without_a_wait_for_the_coordinators_of_others(broker, monkeypatch):
    async def describe(admin, name):
        return Group(name, "Empty", (), {})

    monkeypatch.setattr(wire, "_described", describe)
    broker.answer("ListGroups", groups(WHOLE, "near", "far"))

    with ExistingBroker(broker.address) as kit:
        for name, listings in ("near", 1), ("far", 2):
            broker.asked.clear()
            broker.answer("ListGroups", groups(PARTIAL, "near"), groups(WHOLE, "near", "far"))

            with pytest.raises(LookupError, match=f"'{name}' doesn't read any topic yet"):
                kit.lag(name)
            assert len(broker.requests("ListGroups")) == listings

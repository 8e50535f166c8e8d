"""Removing in-process nodes: the controller drops them from the membership, and they stop serving clients."""

import asyncio
from pathlib import Path

import pytest
from support.nodes.embedded import Wire, running_node
from support.nodes.embedded_clusters import members, three_nodes, voters
from support.processes.broker_process import free_address
from support.waiting import PATIENCE_S, until

from walrusmq.broker.cluster.errors import RemovedFromCluster
from walrusmq.broker.cluster.joins import Joins
from walrusmq.broker.cluster.removal import DONE, Outcome, Removal
from walrusmq.broker.metadata.commands import NEVER_REGISTERED, ResourceType, SetConfigs, UnregisterNode
from walrusmq.consensus.raft.configuration import AddLearner, PromoteLearners, RemoveMember
from walrusmq.consensus.raft.types import NOBODY
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.internal.remove_node import RemoveNodeRequest
from walrusmq.protocol.messages.unregister_broker import UnregisterBrokerRequest
from walrusmq.runtime.network.address import Address

pytestmark = pytest.mark.medium


@pytest.fixture
def patient_notice(monkeypatch: pytest.MonkeyPatch) -> None:
    """The controller waits until the node has seen its removal, however busy the disk is."""
    monkeypatch.setattr("walrusmq.broker.cluster.removal.NOTIFY_TIMEOUT_MS", PATIENCE_S * 1000)
    monkeypatch.setattr("walrusmq.broker.cluster.applied_everywhere.TIMEOUT_MS", PATIENCE_S * 1000)


async def test_the_controller_finishes_a_removal_that_its_predecessor_started(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as (one, two, three), await Wire.to(three) as wire:
        await one.proposer.propose(UnregisterNode(node_id=3, incarnation=three.me.incarnation))
        # and then it is deposed
        await until(lambda: members(one) == members(two) == {1, 2})
        await until(three.has_failed.is_set)
        assert isinstance(three.failure, RemovedFromCluster)
        assert three.monitoring.readiness.reasons() == [str(three.failure)]
        assert await wire.is_closed_by_peer()
        with pytest.raises(OSError, match="Connect call failed"):
            await Wire.to(three)


@pytest.mark.usefixtures("patient_notice")
async def test_a_node_that_is_asked_to_remove_itself_answers_before_it_closes(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as (one, _, three), await Wire.to(three) as wire:
        answer = await wire.ask(UnregisterBrokerRequest(broker_id=3), 0)
        assert (answer.error_code, answer.error_message) == (ErrorCode.NONE, "")
        assert await wire.is_closed_by_peer()
        assert three.image.removed_nodes == {3}, "it was notified before it was dropped"
        await until(three.has_failed.is_set)
        assert members(one) == {1, 2}


async def test_a_node_that_missed_its_removal_finds_out_by_asking(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def without_a_word(self: Removal, node_id: int) -> None:
        """The node lags."""

    monkeypatch.setattr(Removal, "_notify_removed", without_a_word)
    async with three_nodes(tmp_path) as (one, _, three):
        await one.proposer.propose(UnregisterNode(node_id=3, incarnation=three.me.incarnation))
        await one.log.change_members(RemoveMember(3))
        await until(three.has_failed.is_set)
        assert isinstance(three.failure, RemovedFromCluster)


@pytest.mark.usefixtures("patient_notice")
async def test_a_removal_has_the_same_outcome_on_every_node(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as (one, two, three):
        unknown = [await node.cluster.remove_node(9) for node in (one, two, three)]
        assert [outcome.code for outcome in unknown] == [ErrorCode.BROKER_ID_NOT_REGISTERED] * 3
        assert len(set(unknown)) == 1
        assert await two.cluster.remove_node(3) == DONE
        assert members(two) == {1, 2}
        assert 3 not in one.image.nodes
        assert three.image.removed_nodes == {3}


async def test_removing_two_of_three_nodes_at_once_leaves_the_third_running(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as (one, two, three):
        outcomes = await asyncio.gather(one.cluster.remove_node(2), one.cluster.remove_node(3))
        assert outcomes == [DONE, DONE]
        assert members(one) == {1}
        await until(lambda: two.has_failed.is_set() and three.has_failed.is_set())
        assert one.log.is_alone
        assert (await one.cluster.remove_node(1)).code == ErrorCode.POLICY_VIOLATION


async def test_removing_an_unregistered_member_retires_its_id(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as (one, two, _):
        await one.log.change_members(AddLearner(7, "127.0.0.1", 1))
        await until(lambda: 7 in members(two))
        assert await two.cluster.remove_node(7) == DONE
        assert members(one) == {1, 2, 3}
        assert 7 in one.image.removed_nodes


async def test_a_node_that_never_joined_can_only_be_removed_once(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node:
        assert (await node.cluster.remove_node(5)).code == ErrorCode.BROKER_ID_NOT_REGISTERED
        await node.proposer.propose(UnregisterNode(node_id=5, incarnation=NEVER_REGISTERED))
        outcome = await node.cluster.remove_node(5)
        assert outcome == Outcome(ErrorCode.BROKER_ID_NOT_REGISTERED, "node 5 has already been removed")
        assert (await node.cluster.remove_node(1)).message.startswith("node 1 is the only voter")


async def test_a_node_killed_during_its_removal_votes_after_a_restart_until_it_is_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # a cluster only has two voters briefly, while a controller is replaced
    monkeypatch.setattr(Joins, "on_change", lambda self, now_s: None)

    async with running_node(tmp_path / "1") as one:
        join = "{}:{}".format(*(one.internal_address or ()))
        there = free_address()
        async with running_node(tmp_path / "2", join=join, internal_listen=there) as two:
            await one.log.change_members(PromoteLearners((2,)))
            await until(lambda: voters(two) == {1, 2})
            with monkeypatch.context() as patched:
                patched.setattr(Removal, "on_change", lambda self: None)  # the node dies before it is dropped
                await one.proposer.propose(UnregisterNode(node_id=2, incarnation=two.me.incarnation))
                await until(lambda: bool(two.monitoring.readiness.reasons()))
                await two.stop()
                await until(lambda: one.log.leader == NOBODY)
        with pytest.raises(RemovedFromCluster):
            async with running_node(tmp_path / "2", internal_listen=there):
                raise AssertionError("it serves")
        assert members(one) == {1}
        assert one.log.is_alone
        await one.proposer.propose(SetConfigs(resource_type=ResourceType.BROKER, name="1", configs=[]))


async def test_removing_the_only_voter_promotes_the_other_node(tmp_path: Path) -> None:
    async with running_node(tmp_path / "1") as one:
        join = "{}:{}".format(*(one.internal_address or ()))
        async with running_node(tmp_path / "2", join=join) as two:
            await until(lambda: members(two) == {1, 2})
            assert voters(one) == {1}
            assert await two.cluster.remove_node(1) == DONE
            await until(one.has_failed.is_set)
            assert voters(two) == members(two) == {2}
            await two.proposer.propose(SetConfigs(resource_type=ResourceType.BROKER, name="2", configs=[]))


class Answers:
    """The outcomes of successive requests to the controller."""

    def __init__(self, *outcomes: Outcome) -> None:
        self.outcomes = list(outcomes)

    def of(self, removal: Removal, node_id: int) -> Outcome:
        outcome = self.outcomes.pop(0)
        if outcome is LOST_AND_DONE:
            removal._image.removed_nodes.add(node_id)
        return outcome


NOT_NOW = Outcome(ErrorCode.NOT_CONTROLLER, "no controller")
LOST = Outcome(ErrorCode.REQUEST_TIMED_OUT, "it died")
LOST_AND_DONE = Outcome(ErrorCode.REQUEST_TIMED_OUT, "it died, and had done it")
UNKNOWN_NODE = Outcome(ErrorCode.BROKER_ID_NOT_REGISTERED, "there is no node 9")
REFUSED = Outcome(ErrorCode.POLICY_VIOLATION, "it holds much")


@pytest.mark.parametrize(
    ("answers", "outcome"),
    [
        ((NOT_NOW, REFUSED), REFUSED),
        ((LOST, REFUSED), REFUSED),
        ((LOST_AND_DONE,), DONE),
        ((LOST, NOT_NOW, LOST_AND_DONE), DONE),
        ((LOST, UNKNOWN_NODE), UNKNOWN_NODE),
        ((NOT_NOW, UNKNOWN_NODE), UNKNOWN_NODE),
    ],
    ids=["elected later", "died, then refused", "died, and had done it", "died twice", "died, unknown", "unknown"],
)
async def test_a_removal_is_retried_with_the_next_controller(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, answers: tuple[Outcome, ...], outcome: Outcome
) -> None:
    asked = Answers(*answers)

    async def ask(self: Removal, request: RemoveNodeRequest) -> Outcome:
        return asked.of(self, request.node_id)

    monkeypatch.setattr(Removal, "_ask_controller", ask)
    monkeypatch.setattr("walrusmq.broker.cluster.removal.CALL_TIMEOUT_MS", 100)

    async with running_node(tmp_path) as node:
        assert await node.cluster.remove_node(9) == outcome
        assert asked.outcomes == []


@pytest.mark.parametrize(
    ("always", "told"), [(NOT_NOW, "no controller"), (LOST, "node 9 may or may not have been removed")]
)
async def test_a_removal_eventually_times_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, always: Outcome, told: str
) -> None:
    async def ask(self: Removal, request: RemoveNodeRequest) -> Outcome:
        return always

    monkeypatch.setattr(Removal, "_ask_controller", ask)
    monkeypatch.setattr("walrusmq.broker.cluster.removal.REMOVE_TIMEOUT_S", 0.2)
    async with running_node(tmp_path) as node:
        outcome = await node.cluster.remove_node(9)
        assert outcome.code == always.code
        assert told in outcome.message


async def test_a_node_that_is_sent_to_its_own_address_does_not_take_itself_for_a_twin(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Another node may name it as the controller, and its ``join`` may list all nodes."""
    async with three_nodes(tmp_path) as (one, _, _):
        response = await one.cluster._multi_node.membership._ask(Address(*one.internal_address))
        assert response.cluster_id == one.cluster_id
        assert "another node uses its id" not in caplog.text


async def test_a_removal_doesnt_shorten_the_retention(tmp_path: Path) -> None:
    address = free_address()
    async with running_node(tmp_path / "1", internal_listen=address, log_retention_ms=1000) as first:
        async with running_node(tmp_path / "2", internal_listen=free_address(), join=address, log_retention_ms=-1):
            await until(lambda: first.settings.log_retention_ms == -1)

        await until(lambda: not first.image.is_live(2))
        async with await Wire.to(first) as wire:
            assert (await wire.ask(UnregisterBrokerRequest(broker_id=2), 0)).error_code == 0
        assert (list(first.image.nodes), first.settings.log_retention_ms) == ([1], -1)

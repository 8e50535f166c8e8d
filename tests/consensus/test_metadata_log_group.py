"""The metadata logs of several members: what a proposer on any of them may rely on."""

import asyncio
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from support.consensus.journal import fail, heal, outcomes, snapshot_written
from support.consensus.log_group import FOLDER, LogGroup
from support.waiting import PATIENCE_S, until

from walrusmq.consensus import forwarding, metadata_log
from walrusmq.consensus.entry import MAX_COMMAND_BYTES
from walrusmq.consensus.errors import CommandTooLarge, LogNotRunning, ProposalUncertain, TooManyProposals
from walrusmq.consensus.raft.configuration import AddLearner
from walrusmq.consensus.raft.errors import InvalidRaftMessage, NotLeader
from walrusmq.consensus.raft.types import AppendRequest
from walrusmq.consensus.reserve import CATCH_UP_BYTES
from walrusmq.protocol.errors import InvalidRequest, KafkaError


@asynccontextmanager
async def running_group(**settings: Any) -> AsyncIterator[LogGroup]:
    group = LogGroup(**settings)
    async with asyncio.timeout(2 * PATIENCE_S):
        await group.start(1)
        try:
            yield group
        finally:
            await group.stop_all()


async def test_commands_from_any_member_are_applied_everywhere_in_the_same_order() -> None:
    async with running_group() as group:
        await group.grow(2, 3)
        commands = [b"%d" % number for number in range(150)]
        answers = [group.logs[1 + place % 3].propose(command) for place, command in enumerate(commands)]
        assert await outcomes(answers) == [b"done " + command for command in commands]
        await group.agree(lambda applied: len(applied) == 150)
        assert sorted(group.journals[1].applied) == sorted(commands)


async def test_members_reserve_space_for_catching_up_as_soon_as_they_have_joined(virtual_time) -> None:
    async with running_group() as group:
        assert (group.disks[1].size_of(f"{FOLDER}/reserve") or 0) < CATCH_UP_BYTES
        await group.grow(2, 3)
        while any(log._writer._maintenance for log in group.logs.values()):  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        assert min(disk.size_of(f"{FOLDER}/reserve") for disk in group.disks.values()) > CATCH_UP_BYTES


async def test_a_refusal_by_the_state_machine_reaches_a_proposer_on_a_follower() -> None:
    async with running_group() as group:
        await group.grow(2, 3)
        assert type((await outcomes([group.logs[2].propose(b"no")]))[0]) is InvalidRequest


async def test_a_command_is_answered_even_if_it_is_applied_before_its_index_is_known() -> None:
    async with running_group() as group:
        await group.grow(2, 3)
        leader = await group.leader()
        follower = group.followers()[0]
        group.before_forward_is_answered = lambda: until(lambda: follower.applied_index >= leader.core.log.last_index)  # type: ignore[method-assign]
        assert await follower.propose(b"a") == b"done a"


async def test_a_new_leader_accepts_commands_and_keeps_the_acknowledged_ones() -> None:
    async with running_group() as group:
        await group.grow(2, 3)
        await outcomes([group.logs[1].propose(b"%d" % number) for number in range(20)])
        await group.stop((await group.leader()).core.node_id)
        assert await group.followers()[0].propose(b"later") == b"done later"
        await group.agree(lambda applied: applied[-1:] == [b"later"])
        assert len(group.journals[next(iter(group.logs))].applied) == 21
        await group.start(({1, 2, 3} - group.logs.keys()).pop())
        await group.agree(lambda applied: len(applied) == 21)


async def test_without_a_majority_a_command_times_out_with_an_unknown_outcome(
    monkeypatch: pytest.MonkeyPatch,
) -> None:

    async with running_group() as group:
        await group.grow(2, 3)
        leader = await group.leader()
        monkeypatch.setattr(metadata_log, "PROPOSAL_TIMEOUT_S", 0.3)
        group.cut_off = {node_id for node_id in group.logs if node_id != leader.core.node_id}
        (answer,) = await outcomes([leader.propose(b"unknown")])
        assert type(answer) is ProposalUncertain
        (answer,) = await outcomes([leader.propose(b"refused")])
        assert isinstance(answer, KafkaError)
        group.cut_off = set()
        await group.leader()
        assert b"refused" not in group.journals[leader.core.node_id].applied
        await group.agree(lambda applied: True)


async def test_a_lagging_member_gets_a_snapshot_and_the_entries_after_it() -> None:
    async with running_group(snapshot_every_entries=20, log_file_bytes=500) as group:
        await group.grow(2, 3)
        leader = await group.leader()
        late = group.followers()[0].core.node_id
        await group.stop(late)
        for place in range(0, 200, 20):
            await outcomes([leader.propose(b"%d" % (place + number)) for number in range(20)])
            await snapshot_written(leader)
        await until(lambda: leader.core.log.prev_index > 60)
        await group.start(late)
        await group.agree(lambda applied: len(applied) == 200)
        await group.stop(late)
        await group.start(late)
        await group.agree(lambda applied: len(applied) == 200)


async def test_a_snapshot_is_taken_even_under_constant_writes() -> None:
    async with running_group(snapshot_every_entries=50) as group:
        answers = []
        async with asyncio.timeout(PATIENCE_S):
            while not any(name.endswith(".snapshot") for name in group.disks[1].listdir(FOLDER)):
                answers.append(group.logs[1].propose(b"x"))
                await asyncio.sleep(0)
        await outcomes(answers)


async def test_a_proposal_overtaken_by_a_snapshot_fails_promptly_as_uncertain() -> None:
    async with running_group(snapshot_every_entries=10, log_file_bytes=500) as group:
        await group.grow(2, 3)
        leader = await group.leader()
        follower = group.followers()[0]
        released = asyncio.Event()

        async def hold_up() -> None:
            group.cut_off = {follower.core.node_id}
            for number in range(100):
                await leader.propose(b"%d" % number)
                await snapshot_written(leader)
            await until(lambda: leader.core.log.prev_index > follower.applied_index + 10)
            released.set()
            group.cut_off = set()

        group.before_forward_is_answered = hold_up  # type: ignore[method-assign]
        async with asyncio.timeout(PATIENCE_S):
            (answer,) = await outcomes([follower.propose(b"swallowed")])
        assert released.is_set()
        assert type(answer) is ProposalUncertain
        assert "snapshot" in str(answer)


async def test_stopping_fails_a_forwarded_proposal_as_uncertain() -> None:
    async with running_group() as group:
        await group.grow(2, 3)
        follower = group.followers()[0]
        forwarded = asyncio.Event()

        async def hang() -> None:
            forwarded.set()
            await asyncio.Event().wait()

        group.before_forward_is_answered = hang  # type: ignore[method-assign]
        answer = follower.propose(b"a")
        await forwarded.wait()
        await group.stop(follower.core.node_id)
        assert type((await outcomes([answer]))[0]) is ProposalUncertain


async def test_a_proposal_cancelled_before_it_is_forwarded_is_refused() -> None:
    async with running_group() as group:
        await group.grow(2, 3)
        follower = group.followers()[0]
        answer = follower.propose(b"a")
        for task in follower._forwarding.tasks:
            task.cancel()
        assert type((await outcomes([answer]))[0]) is LogNotRunning


@pytest.mark.traceback
async def test_a_failed_member_refuses_proposals_that_wait_for_a_leader() -> None:
    async with running_group() as group:
        await group.grow(2, 3)
        follower = group.followers()[0]
        group.cut_off = {follower.core.node_id}
        await until(lambda: follower.core.leader == -1)
        answer = follower.propose(b"a")
        follower._fail(RuntimeError("poison"))
        async with asyncio.timeout(PATIENCE_S):
            assert type((await outcomes([answer]))[0]) is LogNotRunning


async def test_commands_that_wait_for_a_leader_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(forwarding, "MAX_FORWARDED_PROPOSALS", 5)

    async with running_group() as group:
        await group.grow(2, 3)
        follower = group.followers()[0]
        group.cut_off = {follower.core.node_id}
        answers = [follower.propose(b"%d" % number) for number in range(8)]
        assert [type(answer.exception()) for answer in answers[5:]] == [TooManyProposals] * 3
        group.cut_off = set()
        assert await outcomes(answers[:5]) == [b"done %d" % number for number in range(5)]


async def test_a_leader_whose_disk_fails_gives_way_and_commands_continue() -> None:
    async with running_group() as group:
        await group.grow(2, 3)
        leader = await group.leader()
        disk = group.disks[leader.core.node_id]
        fail(disk, "fdatasync")
        answer = leader.propose(b"a")
        await until(lambda: leader.core.leadership is None)
        other = await group.leader()
        assert await other.propose(b"b") == b"done b"
        assert not answer.done()
        heal(disk)
        assert await answer == b"done a"
        await group.agree(lambda applied: applied[-1:] == [b"b"])
        assert await leader.propose(b"c") == b"done c"


async def test_a_member_whose_disk_fails_can_be_stopped() -> None:
    async with running_group() as group:
        await group.grow(2, 3)
        follower = group.followers()[0]
        disk = group.disks[follower.core.node_id]
        fail(disk, "fdatasync")
        await (await group.leader()).propose(b"a")
        await until(lambda: follower.is_disk_failing)
        async with asyncio.timeout(PATIENCE_S):
            await group.stop(follower.core.node_id)
        heal(disk)
        await group.start(follower.core.node_id)
        await group.agree(lambda applied: applied == [b"a"])


async def test_a_follower_acknowledges_nothing_before_it_is_synced() -> None:
    async with running_group() as group:
        await group.grow(2)
        leader = await group.leader()
        (follower,) = group.followers()
        syncing, held_back = threading.Event(), threading.Event()

        def before_call(name: str) -> None:
            if name == "fdatasync":
                syncing.set()
                assert held_back.wait(PATIENCE_S)

        group.disks[follower.core.node_id].before_call = before_call
        answer = leader.propose(b"a")
        await asyncio.get_running_loop().run_in_executor(None, syncing.wait, PATIENCE_S)
        for _ in range(50):
            await asyncio.sleep(0.001)
        assert not answer.done()
        assert leader.core.leadership is not None, "a slow disk keeps no heartbeat from being answered"
        held_back.set()
        assert await answer == b"done a"


@pytest.mark.traceback
async def test_an_exception_in_a_callback_stops_the_log_and_is_reported() -> None:
    async with running_group() as group:
        log = group.logs[1]
        log._on_change = lambda now_s: 1 // 0  # type: ignore[assignment, return-value]
        (answer,) = await outcomes([log.propose(b"a")])
        assert type(answer) in (ProposalUncertain, LogNotRunning)
        assert [type(failure) for failure in group.failures] == [ZeroDivisionError]


async def test_proposals_succeed_during_a_leadership_transfer() -> None:
    async with running_group() as group:
        await group.grow(2, 3)
        for _ in range(4):
            leader = await group.leader()
            others = group.followers()
            answers = [log.propose(b"%d" % number) for number in range(30) for log in (leader, *others)]
            await leader.transfer_leadership({1, 2, 3}, PATIENCE_S)
            assert leader.core.leadership is None
            assert leader.core.leader in {log.core.node_id for log in others}
            assert set(await outcomes(answers)) == {b"done %d" % number for number in range(30)}
        assert max(log.term for log in group.logs.values()) < 12, "each time at the first election"


async def test_leadership_is_only_transferred_to_an_eligible_member() -> None:
    async with running_group() as group:
        await group.grow(2, 3)
        leader = await group.leader()
        await leader.transfer_leadership({leader.core.node_id, 7}, PATIENCE_S)
        assert leader.core.accepts_proposals
        (successor, other) = sorted(log.core.node_id for log in group.followers())
        await leader.transfer_leadership({successor}, PATIENCE_S)
        assert leader.core.leader == successor
        await group.logs[other].transfer_leadership({1, 2, 3}, PATIENCE_S)  # not the leader, so nothing happens
        assert group.logs[successor].core.accepts_proposals


async def test_only_a_leader_that_is_not_handing_over_adds_an_empty_entry(virtual_time) -> None:
    async with running_group() as group:
        await group.grow(2, 3)
        leader = await group.leader()
        successor, other = group.followers()
        last_index = leader.core.log.last_index

        assert other.add_empty_entry() is None
        assert leader.add_empty_entry() == last_index + 1
        await until(lambda: other.applied_index > last_index)

        group.cut_off.add(successor.core.node_id)
        transfer = asyncio.create_task(leader.transfer_leadership({successor.core.node_id}, 0.1))
        await until(lambda: leader.core.leadership.is_transferring)
        assert leader.add_empty_entry() is None

        await transfer
        assert leader.core.log.last_index == last_index + 1


async def test_a_transfer_to_a_dead_member_times_out_and_the_leader_continues(virtual_time) -> None:
    async with running_group() as group:
        await group.grow(2, 3)
        leader = await group.leader()
        dead = group.followers()[0].core.node_id
        group.cut_off.add(dead)
        began_s = virtual_time.elapsed_s
        answer = leader.propose(b"meanwhile")
        await leader.transfer_leadership({dead}, 0.1)
        assert virtual_time.elapsed_s - began_s < PATIENCE_S
        assert await answer == b"done meanwhile"
        assert await leader.propose(b"later") == b"done later"
        assert leader.core.leadership is not None


async def test_a_leader_gives_way_to_a_chosen_member_and_a_follower_has_nothing_to_give(virtual_time) -> None:
    async with running_group() as group:
        await group.grow(2, 3)
        leader = await group.leader()
        successor, other = group.followers()

        other.give_way({1, 2, 3})
        leader.give_way({successor.core.node_id})
        assert (other.leader, leader.core.leadership.is_transferring) == (leader.core.node_id, True)

        await asyncio.sleep(0.005)
        assert successor.core.may_serve


@pytest.mark.parametrize("others", [(), (2, 3)])
async def test_a_leader_with_an_unsynced_change_of_members_resigns_unless_it_is_the_only_voter(virtual_time, others):
    async with running_group() as group:
        await group.grow(*others)
        leader = await group.leader()

        leader.core.change_members(AddLearner(4, "node4", 4))
        leader.give_way({1, 2, 3})

        assert (leader.core.leadership is None) == bool(others)


async def test_the_news_of_a_leaders_crash_starts_an_election_before_any_timeout(virtual_time) -> None:
    async with running_group() as group:
        await group.grow(2, 3)
        crashed = (await group.leader()).core.node_id
        await asyncio.sleep(0.1)
        await group.stop(crashed)
        began_s = virtual_time.elapsed_s

        for log in group.logs.values():
            log.leader_has_crashed(crashed)
        await group.leader()
        assert virtual_time.elapsed_s - began_s < 0.08

        await group.start(crashed)
        await asyncio.sleep(0.5)
        await (await group.leader()).transfer_leadership({crashed}, 1)
        term = group.logs[crashed].term
        await asyncio.sleep(1)
        assert {(log.leader, log.term) for log in group.logs.values()} == {(crashed, term)}


async def test_only_the_leader_takes_a_forwarded_command_and_answers_with_its_place(virtual_time) -> None:
    async with running_group() as group:
        await group.grow(2, 3)
        leader = await group.leader()
        follower = group.followers()[0]
        index = leader.core.log.last_index + 1

        leader.propose_forwarded(b"given up").cancel()
        too_large = bytes(MAX_COMMAND_BYTES + 1)
        asked = [(leader, b"a"), (follower, b"b"), (leader, too_large)]
        place, *errors = await outcomes([log.propose_forwarded(command) for log, command in asked])

        assert (place, list(map(type, errors))) == ((index + 1, leader.term), [NotLeader, CommandTooLarge])
        await group.agree(lambda applied: applied == [b"given up", b"a"])


async def test_commands_that_wait_on_a_deposed_leader_go_to_the_next_or_back_to_their_follower(virtual_time) -> None:
    async with running_group() as group:
        await group.grow(2, 3)
        leader = await group.leader()
        answers = [leader.propose(b"own"), leader.propose_forwarded(b"a follower's")]

        leader.give_way({1, 2, 3})

        own, forwarded = await outcomes(answers)
        assert (own, type(forwarded)) == (b"done own", NotLeader)


async def test_invalid_messages_are_refused_and_those_beyond_the_inbox_are_dropped(virtual_time, monkeypatch) -> None:
    async with running_group() as group:
        await group.grow(2, 3)
        log = group.followers()[0]
        group.cut_off = {log.core.node_id}
        monkeypatch.setattr(metadata_log, "MAX_INBOX_MESSAGES", 2)
        await asyncio.sleep(0.001)

        def heartbeat(term: int, prev_term: int = 0) -> AppendRequest:
            return AppendRequest(
                sender=1, to=log.core.node_id, term=term, prev_index=0, prev_term=prev_term, commit=0, round=1
            )

        with pytest.raises(InvalidRaftMessage):
            log.received(heartbeat(50, prev_term=-1))
        for term in 51, 52, 53:
            log.received(heartbeat(term))

        await asyncio.sleep(0.001)
        assert log.term == 52


async def test_a_log_is_new_until_its_first_entry_and_alone_until_it_has_a_second_member(virtual_time) -> None:
    async with running_group() as group:
        founder, joining = group.logs[1], await group.start(2)
        assert [(log.is_new, log.is_alone, log.term) for log in (founder, joining)] == [
            (True, True, 1),
            (True, False, 0),
        ]

        await founder.change_members(AddLearner(2, "node2", 2))
        assert await joining.wait_until(lambda: not joining.is_new, 1)
        assert (founder.is_new, founder.is_alone) == (False, False)

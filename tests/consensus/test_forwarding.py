"""A follower looks for the leader until a command times out, and never hands a command over twice."""

import asyncio

import pytest

from walrusmq.consensus.errors import CommandTooLarge, LogNotRunning, NoController, ProposalUncertain
from walrusmq.consensus.forwarding import RETRY_S, Forwarding
from walrusmq.consensus.proposals import Proposals
from walrusmq.consensus.raft.errors import NotLeader
from walrusmq.consensus.raft.types import NOBODY

TIMEOUT_S = 10 * RETRY_S


class Follower:
    """Node 1. It is the log and the peers of its `Forwarding`, and the leader gives it these replies."""

    def __init__(self, *replies, leader=2):
        self.leader = leader
        self.leads = False
        self.error = None
        self.replies = list(replies)
        self.forwarded = []
        self.proposals = Proposals()

        loop = asyncio.get_running_loop()
        self.answer = loop.create_future()
        self.forwarding = Forwarding(1, self, self, self.proposals, loop.time)
        self.forwarding.send(b"command", self.answer, loop.time() + TIMEOUT_S)

    def refusal(self, command):
        return self.error

    def propose_if_leader(self, command, answer):
        if self.leads:
            asyncio.get_running_loop().call_later(1, answer.set_result, "applied here")
        return self.leads

    async def forward(self, node_id, command, timeout_s):
        self.forwarded.append((node_id, round(timeout_s / RETRY_S)))
        if isinstance(reply := self.replies.pop(0), Exception):
            raise reply
        return reply


async def test_a_command_is_offered_with_its_remaining_time_until_a_leader_takes_it(virtual_time):
    follower = Follower(NotLeader(), NotLeader(), (7, 1))

    await asyncio.sleep(2 * TIMEOUT_S)
    follower.proposals.report_outcome(7, 1, "result", None)

    assert follower.forwarded == [(2, 10), (2, 9), (2, 8)]
    assert (follower.answer.result(), follower.forwarding.tasks) == ("result", set())


@pytest.mark.parametrize(
    ("reply", "error"), [(CommandTooLarge("no"), CommandTooLarge), (ZeroDivisionError(), ProposalUncertain)]
)
@pytest.mark.traceback
async def test_any_other_reply_ends_the_search(virtual_time, reply, error):
    follower = Follower(reply)

    await asyncio.sleep(2 * TIMEOUT_S)

    assert (type(follower.answer.exception()), len(follower.forwarded)) == (error, 1)


@pytest.mark.parametrize("leader", [NOBODY, 1], ids=["no leader", "this node hands its leadership over"])
async def test_without_a_leader_nothing_is_sent_and_the_command_times_out(virtual_time, leader):
    follower = Follower(leader=leader)
    began_s = virtual_time.elapsed_s

    with pytest.raises(NoController):
        await follower.answer

    assert virtual_time.elapsed_s - began_s == pytest.approx(TIMEOUT_S, abs=1.1 * RETRY_S)
    assert follower.forwarded == []


async def test_a_follower_that_becomes_the_leader_proposes_the_command_itself(virtual_time):
    follower = Follower(leader=NOBODY)
    await asyncio.sleep(2 * RETRY_S)

    follower.leads = True

    assert await follower.answer == "applied here"


async def test_a_failed_log_gives_its_own_error_even_at_the_timeout(virtual_time):
    follower = Follower(leader=NOBODY)
    await asyncio.sleep(RETRY_S / 2)

    follower.error = LogNotRunning("failed")
    virtual_time.block(TIMEOUT_S)

    with pytest.raises(LogNotRunning, match="failed"):
        await follower.answer


async def test_a_command_whose_caller_has_given_up_is_not_sent(virtual_time):
    follower = Follower(leader=NOBODY)
    await asyncio.sleep(RETRY_S / 2)

    follower.answer.cancel()
    follower.leader = 2
    await asyncio.sleep(RETRY_S)

    assert (follower.forwarded, follower.forwarding.tasks) == ([], set())

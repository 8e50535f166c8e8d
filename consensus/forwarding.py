"""Forwards commands from followers to the leader."""

import asyncio
import logging
from collections.abc import Callable
from typing import Any, Protocol

from walrusmq.consensus.errors import LogNotRunning, NoController, ProposalUncertain, TooManyProposals
from walrusmq.consensus.proposals import Place, Proposals, fail
from walrusmq.consensus.raft.errors import NotLeader
from walrusmq.consensus.raft.types import NOBODY, Message
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.work.tasks import start_task

logger = logging.getLogger("walrusmq.metadata")

RETRY_S = 0.05
MAX_FORWARDED_PROPOSALS = 10_000
"""The limit on commands waiting for a leader to take them."""


class Peers(Protocol):
    """Sends messages and commands to the other members."""

    def send(self, node_id: int, message: Message) -> object:
        """Send a message. It may get lost."""
        ...

    async def forward(self, node_id: int, command: bytes, timeout_s: float) -> Place:
        """Forward a command to the leader. Raises NotLeader, ProposalUncertain, and the KafkaError that refuses it."""
        ...


class LocalLog(Protocol):
    """The local member, which receives the proposals."""

    @property
    def leader(self) -> int:
        """The leader that the member knows, or NOBODY."""
        ...

    def refusal(self, command: bytes) -> KafkaError | None:
        """The error for a command that is too large, or for a log that isn't running. Otherwise None."""
        ...

    def propose_if_leader(self, command: bytes, answer: asyncio.Future[Any]) -> bool:
        """Queue the command if this member is the leader. Returns whether ``answer`` will get the outcome."""
        ...


class Forwarding:
    """Runs one task for each command. The task looks for the leader until the command times out."""

    def __init__(
        self, node_id: int, local: LocalLog, peers: Peers | None, proposals: Proposals, monotonic: Callable[[], float]
    ) -> None:
        """``proposals`` reports the outcome of a command when it shows up in the log of this node."""
        self._node_id = node_id
        self._local = local
        self._peers = peers
        self._proposals = proposals
        self._monotonic = monotonic
        self.tasks: set[asyncio.Task[None]] = set()

    def send(self, command: bytes, answer: asyncio.Future[Any], until_s: float) -> None:
        """Forward the command to the leader, once. ``answer`` gets the result of applying it here, or the error."""
        if len(self.tasks) >= MAX_FORWARDED_PROPOSALS:
            waiting = f"{len(self.tasks)} metadata commands are already waiting for the controller"
            fail(answer, TooManyProposals(f"{waiting}: try again later"))
            return
        task = start_task(self._deliver(command, answer, until_s))
        self.tasks.add(task)

        def ended(task: asyncio.Task[None]) -> None:
            self.tasks.discard(task)
            if task.cancelled():  # A task can be cancelled before it starts, and its caller must still get an answer.
                fail(answer, LogNotRunning("the metadata log has stopped: nothing was written"))

        task.add_done_callback(ended)

    def stop(self) -> None:
        """Cancel all commands in progress."""
        for task in list(self.tasks):
            task.cancel()

    async def _deliver(self, command: bytes, answer: asyncio.Future[Any], until_s: float) -> None:
        while not answer.done():
            refusal = self._local.refusal(command)
            if refusal is None and self._monotonic() >= until_s:
                refusal = NoController("the cluster has no reachable controller: nothing was written")
            if refusal is not None:
                fail(answer, refusal)
            elif self._local.propose_if_leader(command, answer) or await self._forward(command, answer, until_s):
                return
            else:
                await asyncio.sleep(RETRY_S)

    async def _forward(self, command: bytes, answer: asyncio.Future[Any], until_s: float) -> bool:
        """Forward the command to the leader. Returns False if it definitely wasn't accepted."""
        leader = self._local.leader
        if leader in (NOBODY, self._node_id) or self._peers is None:
            return False

        try:
            with self._proposals.remembering():
                place = await self._peers.forward(leader, command, until_s - self._monotonic())
                self._proposals.await_outcome(place, answer, until_s)
        except NotLeader:
            return False
        except KafkaError as refusal:
            fail(answer, refusal)
        except asyncio.CancelledError:
            fail(answer, ProposalUncertain("the metadata log has stopped: the outcome is unknown"))
            raise
        except Exception as fault:
            logger.exception("forwarding a command to node %d failed", leader)
            fail(answer, ProposalUncertain(f"forwarding the command failed ({fault}): its outcome is unknown"))
        return True

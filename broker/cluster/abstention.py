"""Keeps a node out of elections while it may have forgotten its votes, or entries that it had acknowledged.

This applies if the node's metadata folder was lost, or is a *copy*, such as a restored backup. The node abstains until
it has caught up with a controller that the other nodes have elected. But if the voters with original folders don't form
a majority, the whole cluster was restored or moved. The nodes with copies then vote too.
"""

import asyncio
import logging
from pathlib import Path

from walrusmq.broker.cluster.errors import OutdatedMetadata
from walrusmq.broker.cluster.peer_handlers import SendRequest
from walrusmq.broker.cluster.runs import NodeRun
from walrusmq.broker.node_parts import NodeParts
from walrusmq.consensus.raft.types import AppendRequest, Message, TimeoutNow, VoteRequest
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.messages.internal.describe_members import DescribeMembersRequest, DescribeMembersResponse
from walrusmq.runtime.text.shell_commands import command

logger = logging.getLogger("walrusmq.cluster")

ASK_EVERY_S = 0.1
ASK_TIMEOUT_MS = 500
WARN_AFTER_S = 5.0
"""Longer than an election, and longer than nodes that start together need to find each other."""


class Abstention:
    """Decides which Raft messages a node drops. Dropping is always safe, because Raft tolerates lost messages."""

    def __init__(self, parts: NodeParts, run: NodeRun, send_request: SendRequest) -> None:
        self._parts = parts
        self._run = run
        self._send_request = send_request
        self._may_vote = False

    @property
    def is_behind(self) -> bool:
        """Whether this node's metadata is a copy, and hasn't caught up."""
        return self._run.has_copied_metadata and self._parts.me.incarnation < 0

    def drops(self, message: Message) -> bool:
        """Whether to drop an incoming or outgoing message.

        This node stops if its metadata came from a backup and lists it as the only voter while another node leads. A
        sole voter follows no leader, so it could never catch up.
        """
        if not self.is_behind:
            return False

        me = self._parts.me.node_id
        voters = self._parts.proposer.log.configuration.voters
        is_other_leaders = isinstance(message, AppendRequest) and message.sender != me
        if is_other_leaders and voters == {me} and message.sender not in self._parts.image.removed_nodes:
            self._parts.lifecycle.fail(OutdatedMetadata(self._parts.settings.data_dir, message.sender))
        return not self._may_vote and isinstance(message, VoteRequest | TimeoutNow)

    async def watch(self) -> None:
        """Ask the other voters whether they are copies too, until this node may vote."""
        parts = self._parts
        has_warned = False
        began_s = parts.awake.monotonic()
        while self.is_behind:
            voters = parts.proposer.log.configuration.voters
            are_copies = await asyncio.gather(*map(self._is_copy, voters - {parts.me.node_id}))
            if voters and 2 * are_copies.count(False) <= len(voters):
                self._may_vote = True
                return

            if not has_warned and parts.awake.monotonic() >= began_s + WARN_AFTER_S:
                has_warned = True
                logger.warning(
                    "this node's metadata is a copy, so it doesn't vote until the other nodes have brought it up to "
                    "date: start them. If the folder was only moved, and is this node's latest, stop the node and run "
                    "%s",
                    _recover_command(parts.settings.data_dir),
                )
            await asyncio.sleep(ASK_EVERY_S)

    async def _is_copy(self, node_id: int) -> bool:
        try:
            view: DescribeMembersResponse = await self._send_request(node_id, DescribeMembersRequest(), ASK_TIMEOUT_MS)
        except TransportError as error:
            logger.debug("asking node %d whether its metadata is a copy: %s", node_id, error)
            return False
        return view.is_copy


def _recover_command(data_dir: str) -> str:
    return command("node recover --moved --data-dir", Path(data_dir).absolute())

"""Gives a share group's new member its partitions only with its second heartbeat, and notes what else groups wait for.

The node's settings cause those other delays.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from walrusmq.broker.server.handling import when_ready
from walrusmq.runtime.limits.bounded_dict import BoundedDict
from walrusmq.testing.state.contents import OWN_CLIENT_ID
from walrusmq.testing.strict.notes import NOTES, Note, quoted

if TYPE_CHECKING:
    from walrusmq.broker.handlers.context import Context
    from walrusmq.testing.faults.injection import Handler

JOIN_EPOCH = 0
MAX_WAITING_MEMBERS = 10_000
KIND = "late assignments"


class LateAssignments:
    """A `Watcher` for all nodes of a cluster."""

    def __init__(self) -> None:
        self._withheld: BoundedDict[tuple[str, str], Any] = BoundedDict(MAX_WAITING_MEMBERS)
        """The assignments by group and member."""

    def __call__(self, serve: Handler, request: Any, context: Context) -> Any:
        if context.client_id == OWN_CLIENT_ID:
            return serve(request, context)

        match type(request).__name__:
            case "JoinGroupRequest" if not request.member_id:
                if delay_ms := context.node.settings.group_initial_rebalance_delay_ms:
                    wait = f"delayed the first rebalance of the group {quoted(request.group_id)}"
                    NOTES.add(Note(KIND, f"{wait} by {delay_ms / 1000:g} s (group.initial.rebalance.delay.ms)"))
            case "ConsumerGroupHeartbeatRequest" if request.member_epoch == JOIN_EPOCH:
                return when_ready(serve(request, context), partial(_note_heartbeats, request))
            case "ShareGroupHeartbeatRequest":
                return when_ready(serve(request, context), partial(self._assign_late, request))
        return serve(request, context)

    def _assign_late(self, request: Any, response: Any) -> Any:
        if getattr(response, "error_code", True):
            return response

        key = request.group_id, response.member_id
        withheld = self._withheld.pop(key, None)
        if request.member_epoch > JOIN_EPOCH and response.assignment is None:
            response.assignment = withheld
        elif request.member_epoch == JOIN_EPOCH and response.assignment is not None:
            self._withheld[key] = response.assignment
            response.assignment = None

            seconds = response.heartbeat_interval_ms / 1000
            text = f"gave a new member of {quoted(request.group_id)} its partitions only after {seconds:g} s"
            NOTES.add(Note(KIND, text))
        return response


def _note_heartbeats(request: Any, response: Any) -> Any:
    if not getattr(response, "error_code", True):
        text = (
            f"let the members of {quoted(request.group_id)} learn of changes only every "
            f"{response.heartbeat_interval_ms / 1000:g} s, and a crashed one keep its partitions for its whole session"
        )
        NOTES.add(Note(KIND, text))
    return response

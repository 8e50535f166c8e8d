"""Gives a share group a new topic's partitions only with a second heartbeat, and notes what else groups wait for.

Kafka must first store where the group begins in those partitions. The node's settings cause the other delays.
"""

from collections.abc import Container
from functools import partial
from typing import TYPE_CHECKING, Any

from walrusmq.broker.server.handling import when_ready
from walrusmq.broker.settings.group_configs import DEAD_LETTER_TOPIC, KAFKAS_DEFAULTS
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.limits.bounded_dict import BoundedDict
from walrusmq.runtime.timing import clocks
from walrusmq.testing.faults.aims import api_name
from walrusmq.testing.faults.refusals import changed
from walrusmq.testing.state.contents import OWN_CLIENT_ID
from walrusmq.testing.strict.delays import Delay
from walrusmq.testing.strict.notes import note_effect, quoted

if TYPE_CHECKING:
    from walrusmq.broker.handlers.context import Context
    from walrusmq.testing.faults.injection import Handler

REBALANCE_DELAY = "group.initial.rebalance.delay.ms"
JOIN_EPOCH = 0
STARTING_S = 1.0
"""How long after a share group's first member others still have to wait for a second heartbeat."""
MAX_WAITING_MEMBERS = 10_000
MAX_STARTED_TOPICS = 10_000


class LateAssignments:
    """A `Watcher` for all nodes of a cluster."""

    def __init__(self, delays: Container[Delay], given_settings: Container[str]) -> None:
        self._delays = delays
        self._given_settings = given_settings
        self._withheld: BoundedDict[tuple[str, str], Any] = BoundedDict(MAX_WAITING_MEMBERS)
        """The assignments by group and member."""
        self._started_s: BoundedDict[tuple[str, bytes], float] = BoundedDict(MAX_STARTED_TOPICS)
        """When each share group was first assigned a topic, by its id."""

    def __call__(self, serve: Handler, request: Any, context: Context) -> Any:
        if context.client_id == OWN_CLIENT_ID:
            return serve(request, context)

        match api_name(request):
            case "JoinGroup" if Delay.FIRST_REBALANCE in self._delays and not self._is_given(REBALANCE_DELAY, context):
                _note_first_rebalance(request.group_id, context)
            case "ConsumerGroupHeartbeat":
                return when_ready(serve(request, context), partial(self._note_heartbeats, request, context))
            case "ShareGroupHeartbeat":
                if Delay.SHARE_GROUPS in self._delays and request.member_epoch == JOIN_EPOCH:
                    _note_share_defaults(request.group_id, context)
                return when_ready(serve(request, context), partial(self._assign_late, request, context))
            case "ShareGroupDescribe":
                return when_ready(serve(request, context), self._without_withheld)
        return serve(request, context)

    def _is_given(self, name: str, context: Context) -> bool:
        """Whether the user has chosen a setting. It then wins over strict mode."""
        settings = context.node.settings
        return name in self._given_settings or name in settings.for_all_nodes or name in settings.for_this_node

    def _assign_late(self, request: Any, context: Context, response: Any) -> Any:
        if getattr(response, "error_code", True):
            return response

        key = request.group_id, response.member_id or request.member_id
        withheld = self._withheld.pop(key, None)
        if response.assignment is None:
            response.assignment = withheld if request.member_epoch > JOIN_EPOCH else None
            return response

        is_starting = self._is_starting(request.group_id, response.assignment)
        if not (is_starting and request.member_epoch == JOIN_EPOCH and Delay.HEARTBEATS in self._delays):
            return self._note_heartbeats(request, context, response)

        self._withheld[key] = response.assignment
        response.assignment = None

        seconds = response.heartbeat_interval_ms / 1000
        text = f"gave a new member of {quoted(request.group_id)} its partitions only after {seconds:g} s"
        note_effect(Delay.HEARTBEATS, text, context)
        return response

    def _is_starting(self, group: str, assignment: Any) -> bool:
        """Whether all of these topics are new to the group."""
        now_s = clocks.steady_s()
        keys = [(group, topic.topic_id) for topic in assignment.topic_partitions]
        for key in keys:
            self._started_s[key] = self._started_s.get(key, now_s)
        return bool(keys) and all(now_s < self._started_s.get(key, now_s) + STARTING_S for key in keys)

    def _without_withheld(self, response: Any) -> Any:
        for group in getattr(response, "groups", ()):
            for member in group.members:
                if (group.group_id, member.member_id) in self._withheld:
                    member.assignment = changed(member.assignment, topic_partitions=[])
        return response

    def _note_heartbeats(self, request: Any, context: Context, response: Any) -> Any:
        if getattr(response, "error_code", True) or Delay.HEARTBEATS not in self._delays:
            return response

        if request.member_epoch == JOIN_EPOCH or response.assignment is not None:
            seconds = response.heartbeat_interval_ms / 1000
            text = (
                f"let the members of {quoted(request.group_id)} learn of changes only every "
                f"{seconds:g} s, and a crashed one keep its partitions for its whole session"
            )
            note_effect(Delay.HEARTBEATS, text, context)
        return response


def _note_first_rebalance(name: str, context: Context) -> None:
    """Only a group without members waits."""
    try:
        group = context.node.groups().group(name)
    except KafkaError:  # the handler refuses the request with this error
        return

    delay_ms = context.node.settings.group_initial_rebalance_delay_ms
    if delay_ms and not getattr(group, "members", None):
        wait = f"delayed the first rebalance of the group {quoted(name)} by {delay_ms / 1000:g} s"
        note_effect(Delay.FIRST_REBALANCE, f"{wait} ({REBALANCE_DELAY})", context)


def _note_share_defaults(name: str, context: Context) -> None:
    configs = context.node.image.group_configs.get(name, {})
    defaults = [f"{config}={value}" for config, value in KAFKAS_DEFAULTS.items() if config not in configs]
    if DEAD_LETTER_TOPIC not in configs:
        defaults.append("no dead-letter topic")

    if defaults:
        note_effect(Delay.SHARE_GROUPS, f"gave the share group {quoted(name)} {', '.join(defaults)}", context)

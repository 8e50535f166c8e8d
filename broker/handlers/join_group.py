"""JoinGroup: a member joins its group's next generation (KIP-62, KIP-345, KIP-394)."""

from walrusmq.broker.groups.causes import Cause
from walrusmq.broker.groups.classic.classic_group import ClassicGroup
from walrusmq.broker.groups.classic.group_messages import refused_join
from walrusmq.broker.groups.consumer import classic_requests
from walrusmq.broker.groups.consumer.consumer_group import ConsumerGroup
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import READ, on_group
from walrusmq.broker.handlers.steps.removed_members import join_alone
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import InconsistentGroupProtocol, KafkaError, NotCoordinator, UnknownMemberId
from walrusmq.protocol.messages.join_group import JoinGroupRequest, JoinGroupResponse
from walrusmq.runtime.timing.waits import Deferred

#: From this version on, a member without an id is given one first, and joins with it (KIP-394).
FIRST_VERSION_WITH_IDS_FIRST = 4
#: From this version on, the response's protocol name may be null, as it is in every refusal.
FIRST_VERSION_WITHOUT_PROTOCOL = 7
#: From this version on, a returning static leader is told that it leads, and to skip the assignment (KIP-814).
FIRST_VERSION_THAT_SKIPS_ASSIGNMENT = 9
#: The limit on assignment protocols per member. Clients offer one to five.
MAX_PROTOCOLS = 100


@handles(JoinGroupRequest, needs=on_group(READ, lambda _, error, context: _build_refusal(error, context)))
def join_group(request: JoinGroupRequest, context: Context) -> JoinGroupResponse | Deferred:
    """Respond when the generation begins, or immediately if the member is refused."""
    reply = _join(request, context)
    if context.api_version >= FIRST_VERSION_WITHOUT_PROTOCOL:
        return reply
    if isinstance(reply, JoinGroupResponse):
        return _with_protocol(reply)
    named = Deferred()
    reply.when_done(lambda response: named.resolve(_with_protocol(response)))
    return named


def _join(request: JoinGroupRequest, context: Context) -> JoinGroupResponse | Deferred:
    if len(request.protocols) > MAX_PROTOCOLS:
        return refused_join(
            request.member_id, InconsistentGroupProtocol(f"a member can offer at most {MAX_PROTOCOLS} protocols")
        )

    coordinator = context.node.groups()
    client_host = f"/{context.connection.client_host}"
    try:
        if coordinator.was_removed_by_reset(request.group_id, request.member_id):
            return join_alone(request, context)
        group = coordinator.group_to_join(request, client_host)
    except KafkaError as error:
        return refused_join(request.member_id, error)
    if group is None:
        return refused_join(request.member_id, UnknownMemberId(f"there is no group {request.group_id}"))

    dropped = refused_join(request.member_id, NotCoordinator("this node no longer coordinates the group"))
    response = coordinator.waiting(group.group_id, dropped)
    new_id = coordinator.new_member_id(_member_id_prefix(request, context))
    needs_id = context.api_version >= FIRST_VERSION_WITH_IDS_FIRST
    client_id = context.client_id or ""
    now_ms = coordinator.now_ms()

    member_id = request.member_id or new_id
    activity = context.connection.activity
    activity.note_group(group.group_id)
    if member_id in group.members:
        coordinator.history.explain(group.group_id, member_id, request.reason, Cause.ASKED, Cause.NEW_SUBSCRIPTION)
    elif activity.comes_back_to(group.group_id):
        coordinator.history.explain_return(group.group_id, member_id)

    if isinstance(group, ConsumerGroup):
        classic_requests.join(
            group=group,
            request=request,
            member_id_if_new=new_id,
            needs_member_id=needs_id,
            client_id=client_id,
            client_host=client_host,
            to=response,
            now_ms=now_ms,
        )
    else:
        assert isinstance(group, ClassicGroup)
        can_skip_assignment = context.api_version >= FIRST_VERSION_THAT_SKIPS_ASSIGNMENT
        group.join(
            request=request,
            member_id_if_new=new_id,
            needs_member_id=needs_id,
            client_id=client_id,
            client_host=client_host,
            to=response,
            now_ms=now_ms,
            can_skip_assignment=can_skip_assignment,
        )
    coordinator.run_effects(group)
    return response


def _build_refusal(error: KafkaError, context: Context) -> JoinGroupResponse:
    response = refused_join("", error)
    return response if context.api_version >= FIRST_VERSION_WITHOUT_PROTOCOL else _with_protocol(response)


def _member_id_prefix(request: JoinGroupRequest, context: Context) -> str:
    """The prefix of a member's id."""
    return (context.client_id or "") if request.group_instance_id is None else request.group_instance_id


def _with_protocol(response: JoinGroupResponse) -> JoinGroupResponse:
    if response.protocol_name is None:
        response.protocol_name = ""
    return response

"""AlterConfigs: replace the configs of topics, nodes and groups (KIP-133, KIP-226)."""

from collections import Counter
from collections.abc import AsyncIterator, Sequence
from functools import partial
from typing import Any

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import ALTER_CONFIGS, each_config_resource
from walrusmq.broker.handlers.steps.audit import audit, audit_refusal
from walrusmq.broker.handlers.steps.omitted_configs import check_mirror_stays, check_omissions
from walrusmq.broker.metadata.commands import ResourceType, SetConfigs
from walrusmq.broker.metadata.config_changes import Alteration, Change, ConfigPlanner, Operation, check_change_total
from walrusmq.broker.metadata.proposer import propose_each
from walrusmq.broker.security.dead_letter_acls import TOPIC_CONFIG, refusal_of_topic
from walrusmq.broker.server.handling import handles
from walrusmq.protocol import mirrors
from walrusmq.protocol.errors import ErrorCode, InvalidRequest, KafkaError, PolicyViolation, RequestTimedOut
from walrusmq.protocol.messages.alter_configs import (
    AlterConfigsRequest,
    AlterConfigsResourceResponse,
    AlterConfigsResponse,
)

#: How long to wait for the metadata log to commit a change. These requests have no timeout of their own.
PROPOSAL_TIMEOUT_MS = 30_000


#: The resources whose configs are never secret, and how many configs a line of the log names.
OWNERS: dict[int, str] = {ResourceType.TOPIC: "topic", ResourceType.GROUP: "group"}
MAX_LOGGED_CONFIGS = 20


@handles(AlterConfigsRequest, needs=each_config_resource(ALTER_CONFIGS))
async def alter_configs(request: AlterConfigsRequest, context: Context) -> AlterConfigsResponse:
    """Replace each resource's configs with the given ones."""
    alterations = [
        Alteration(
            resource.resource_type,
            resource.resource_name,
            [
                Change(config.name, Operation.SET, config.value)
                async for config in context.slicer.each(resource.configs)
            ],
            is_whole=True,
        )
        async for resource in context.slicer.each(request.resources)
    ]

    return AlterConfigsResponse(
        responses=[
            AlterConfigsResourceResponse(**response)
            async for response in alter_resources(alterations, request.validate_only, context)
        ]
    )


async def alter_resources(
    alterations: Sequence[Alteration], validate_only: bool, context: Context
) -> AsyncIterator[dict[str, Any]]:
    """Alter each resource, and yield the fields of its response. IncrementalAlterConfigs uses this too."""
    outcomes = await _alter(alterations, validate_only, context)
    async for alteration, error in context.slicer.each(zip(alterations, outcomes, strict=True)):
        if not validate_only:
            _audit(alteration, error, context)
        yield {
            "error_code": ErrorCode.NONE if error is None else error.code,
            "error_message": None if error is None else str(error),
            "resource_type": alteration.resource_type,
            "resource_name": alteration.resource_name,
        }


async def _alter(alterations: Sequence[Alteration], validate_only: bool, context: Context) -> list[KafkaError | None]:
    """Apply the changes, and return each resource's error, or None for success. ``validate_only`` only checks them."""
    node = context.node
    try:
        check_change_total(alterations)
    except PolicyViolation as refusal:
        return [refusal] * len(alterations)

    await node.cluster.catch_up()
    planner = ConfigPlanner(node.image, node.settings, node.me.node_id)
    counts = Counter((alteration.resource_type, alteration.resource_name) for alteration in alterations)

    outcomes: list[KafkaError | None] = [None] * len(alterations)
    requested: dict[int, Alteration] = {}
    async for place, alteration in context.slicer.each(enumerate(alterations)):
        if counts[alteration.resource_type, alteration.resource_name] > 1:
            outcomes[place] = InvalidRequest("Each resource must appear at most once.")
        elif (denied := _refusal_of_dead_letters(alteration, context)) is not None:
            outcomes[place] = denied
        elif validate_only:
            outcomes[place] = _fault(context, planner, alteration)
        else:
            requested[place] = alteration

    results = await propose_each(
        partial(_apply, context, planner), list(requested.values()), PROPOSAL_TIMEOUT_MS, context.slicer
    )
    await node.proposer.others_have_applied()

    for place, result in zip(requested, results, strict=True):
        outcomes[place] = result
    return outcomes


def _audit(alteration: Alteration, outcome: KafkaError | None, context: Context) -> None:
    """Log a change of configs. Only the values of topics and groups are shown, because a node's may be secret.

    A refusal is logged too: aiokafka raises nothing for it, and kafkajs drops its reason.
    """
    if outcome is None and {change.name for change in alteration.changes} == {mirrors.FED_MS, mirrors.LAG}:
        return  # a copy does this each minute

    kind = OWNERS.get(alteration.resource_type)
    what = kind or "the settings of"
    owner = alteration.resource_name or "all nodes"
    if outcome is not None and not isinstance(outcome, RequestTimedOut):
        audit_refusal(context, f"change {what}", owner, outcome)
        return

    changes = [
        f"{name}={'(default)' if value is None else value}" if kind else name
        for name, _, value in alteration.changes[:MAX_LOGGED_CONFIGS]
    ]
    audit(context, f"changed {what}", owner, ", ".join(changes), outcome=outcome)


def _refusal_of_dead_letters(alteration: Alteration, context: Context) -> KafkaError | None:
    if alteration.resource_type != ResourceType.GROUP:
        return None
    present = context.node.image.group_configs.get(alteration.resource_name, {}).get(TOPIC_CONFIG)
    named = {
        change.value
        for change in alteration.changes
        if change.name == TOPIC_CONFIG and change.operation == Operation.SET
    }
    return next(filter(None, (refusal_of_topic(context.access, name) for name in named - {present} if name)), None)


def _plan(context: Context, planner: ConfigPlanner, alteration: Alteration) -> SetConfigs:
    command = planner.plan(alteration)
    if context.client_id != mirrors.COPY_CLIENT_ID:
        check_mirror_stays(command, context.node)
    if alteration.is_whole:
        check_omissions(command, context.node)
    return command


def _fault(context: Context, planner: ConfigPlanner, alteration: Alteration) -> KafkaError | None:
    try:
        _plan(context, planner, alteration)
    except KafkaError as error:
        return error
    return None


async def _apply(context: Context, planner: ConfigPlanner, alteration: Alteration) -> None:
    """Wait for earlier changes to the same resource, then apply this alteration. Raises a KafkaError."""
    node = context.node
    async with node.proposer.config_lock(alteration.resource_type, alteration.resource_name):
        command = _plan(context, planner, alteration)
        if command.configs:
            await node.proposer.propose(command)

"""ShareAcknowledge: accept, release or reject a share group's records, or renew their locks (KIP-932)."""

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.steps.share_requests import NEEDS, Outcomes, add_leader_hint, begin, endpoints
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.messages.share_acknowledge import (
    LeaderIdAndEpoch,
    NodeEndpoint,
    PartitionData,
    ShareAcknowledgeRequest,
    ShareAcknowledgeResponse,
    ShareAcknowledgeTopicResponse,
)
from walrusmq.runtime.timing.time_slicer import Steps


@handles(ShareAcknowledgeRequest, needs=NEEDS)
async def share_acknowledge(request: ShareAcknowledgeRequest, context: Context) -> ShareAcknowledgeResponse:
    """Respond once the acknowledgements are stored. Those of one partition succeed or fail together."""
    try:
        session, outcomes = await begin(request, context)
    except KafkaError as error:
        return ShareAcknowledgeResponse(error_code=error.code, error_message=str(error))
    response = await context.slicer.run(_response(outcomes, context))
    response.acquisition_lock_timeout_ms = context.node.shares().rules.of(session.group_id).lock_ms
    return response


def _response(outcomes: Outcomes, context: Context) -> Steps[ShareAcknowledgeResponse]:
    topics: dict[bytes, ShareAcknowledgeTopicResponse] = {}
    leaders: set[int] = set()
    for (topic_id, index), error in outcomes.items():
        data = PartitionData(partition_index=index)
        if error is not None:
            data.error_code = error.code
            data.error_message = str(error)
            add_leader_hint(LeaderIdAndEpoch, (topic_id, index), data, leaders, context)

        if topic_id not in topics:
            topics[topic_id] = ShareAcknowledgeTopicResponse(topic_id=topic_id)
        topics[topic_id].partitions.append(data)
        yield

    return ShareAcknowledgeResponse(
        responses=list(topics.values()), node_endpoints=endpoints(NodeEndpoint, leaders, context)
    )

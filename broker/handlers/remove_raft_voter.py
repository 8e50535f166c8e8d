"""RemoveRaftVoter: a voter leaves the cluster for good (KIP-853)."""

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import ALTER, on_cluster
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.remove_raft_voter import RemoveRaftVoterRequest, RemoveRaftVoterResponse
from walrusmq.protocol.primitives import ZERO_UUID


@handles(RemoveRaftVoterRequest, needs=on_cluster(ALTER))
async def remove_raft_voter(request: RemoveRaftVoterRequest, context: Context) -> RemoveRaftVoterResponse:
    """Remove the whole node. If only its vote were removed, the controller would give it back.

    Log directories have no ids in WalrusMQ, so each voter's directory id is the zero UUID.
    """
    refusal = _refusal(request, context)
    if refusal is None:
        code, message = await context.node.cluster.remove_node(request.voter_id)
        return RemoveRaftVoterResponse(error_code=code, error_message=message)
    return refusal


def _refusal(request: RemoveRaftVoterRequest, context: Context) -> RemoveRaftVoterResponse | None:
    """Validate the request as Kafka does, with the same error codes."""
    node = context.node
    if request.cluster_id not in (None, node.me.cluster_id):
        return RemoveRaftVoterResponse(
            error_code=ErrorCode.INCONSISTENT_CLUSTER_ID,
            error_message=f"the request is for cluster {request.cluster_id}, and this is {node.me.cluster_id}",
        )

    voters = node.proposer.log.configuration.voters
    if request.voter_id not in voters or request.voter_directory_id != ZERO_UUID:
        known = ", ".join(map(str, sorted(voters)))
        return RemoveRaftVoterResponse(
            error_code=ErrorCode.VOTER_NOT_FOUND,
            error_message=f"there is no such voter: the voters are {known}, all with an all-zero directory id",
        )
    if voters == {request.voter_id}:
        return RemoveRaftVoterResponse(
            error_code=ErrorCode.VOTER_NOT_FOUND,
            error_message=f"node {request.voter_id} is the only voter: without it there is no cluster",
        )
    return None

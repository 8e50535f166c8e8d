"""UnregisterBroker and RemoveRaftVoter: error codes, which match Kafka 4.4 where it has an equivalent."""

import asyncio
from pathlib import Path
from typing import Any

import pytest
from support.nodes.embedded import Wire, running_node

from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.remove_raft_voter import RemoveRaftVoterRequest
from walrusmq.protocol.messages.unregister_broker import UnregisterBrokerRequest


def asked(folder: Path, request: Any) -> tuple[int, str]:
    """The error code and message from a single node."""

    async def scenario() -> tuple[int, str]:
        async with running_node(folder) as node, await Wire.to(node) as wire:
            response = await wire.ask(request, 0)
            assert not node.image.removed_nodes
            assert response.throttle_time_ms == 0
            return response.error_code, response.error_message

    return asyncio.run(scenario())


@pytest.mark.parametrize("broker_id", [77, -1])
def test_an_unknown_broker_cannot_be_removed(tmp_path: Path, broker_id: int) -> None:
    code, message = asked(tmp_path, UnregisterBrokerRequest(broker_id=broker_id))
    assert (code, message) == (
        ErrorCode.BROKER_ID_NOT_REGISTERED,
        f"there is no node {broker_id}: the cluster has 1",
    )


def test_the_last_node_cannot_be_removed(tmp_path: Path) -> None:
    code, message = asked(tmp_path, UnregisterBrokerRequest(broker_id=1))
    assert (code, message) == (
        ErrorCode.POLICY_VIOLATION,
        "node 1 is the only voter: without it there is no cluster",
    )


@pytest.mark.parametrize(
    ("request_", "code", "told"),
    [
        (RemoveRaftVoterRequest(cluster_id=None, voter_id=77), ErrorCode.VOTER_NOT_FOUND, "voters are 1, all"),
        (
            RemoveRaftVoterRequest(cluster_id=None, voter_id=1, voter_directory_id=b"\1" * 16),
            ErrorCode.VOTER_NOT_FOUND,
            "an all-zero directory id",
        ),
        (RemoveRaftVoterRequest(cluster_id=None, voter_id=1), ErrorCode.VOTER_NOT_FOUND, "the only voter"),
        (
            RemoveRaftVoterRequest(cluster_id="another", voter_id=1),
            ErrorCode.INCONSISTENT_CLUSTER_ID,
            "the request is for cluster another",
        ),
    ],
    ids=["unknown", "another directory", "the last", "another cluster"],
)
def test_an_invalid_voter_removal_is_rejected(
    tmp_path: Path, request_: RemoveRaftVoterRequest, code: ErrorCode, told: str
) -> None:
    answer = asked(tmp_path, request_)
    assert answer[0] == code
    assert told in answer[1]

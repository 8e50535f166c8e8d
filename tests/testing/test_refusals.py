"""An injected error is in the field where clients of each version look for it."""

from __future__ import annotations

from typing import Any, get_args

import pytest

from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnRequest, AddPartitionsToTxnTopic
from walrusmq.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest, DeleteTopicState
from walrusmq.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.leave_group import LeaveGroupRequest, MemberIdentity
from walrusmq.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from walrusmq.protocol.messages.offset_commit import (
    NOT_LIVE,
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from walrusmq.protocol.messages.offset_fetch import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopic,
)
from walrusmq.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from walrusmq.protocol.messages.txn_offset_commit import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)
from walrusmq.protocol.schema import is_declared, schema_of
from walrusmq.testing.faults import api_named
from walrusmq.testing.planned_fault import Request
from walrusmq.testing.refusals import refuse

ERROR = ErrorCode.COORDINATOR_NOT_AVAILABLE


def asked(name: str, version: int) -> Any:
    """A non-empty request, as clients of this version send it."""
    match name:
        case "Produce":
            return ProduceRequest(
                acks=-1, topic_data=[TopicProduceData(name="a", partition_data=[PartitionProduceData(index=3)])]
            )
        case "Fetch":
            return FetchRequest(topics=[FetchTopic(topic="a", partitions=[FetchPartition(partition=3)])])
        case "ListOffsets":
            return ListOffsetsRequest(
                topics=[ListOffsetsTopic(name="a", partitions=[ListOffsetsPartition(partition_index=3)])]
            )
        case "OffsetCommit":
            partitions = [OffsetCommitRequestPartition(partition_index=3)]
            return OffsetCommitRequest(topics=[OffsetCommitRequestTopic(name="a", partitions=partitions)])
        case "TxnOffsetCommit":
            partitions = [TxnOffsetCommitRequestPartition(partition_index=3)]
            return TxnOffsetCommitRequest(topics=[TxnOffsetCommitRequestTopic(name="a", partitions=partitions)])
        case "AddPartitionsToTxn" if version < 4:
            return AddPartitionsToTxnRequest(v3_and_below_topics=[AddPartitionsToTxnTopic(name="a", partitions=[3])])
        case "OffsetFetch" if version < 8:
            return OffsetFetchRequest(topics=[OffsetFetchRequestTopic(name="a", partition_indexes=[3])])
        case "OffsetFetch":
            return OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id="g")])
        case "FindCoordinator" if version < 4:
            return FindCoordinatorRequest(key="g")
        case "FindCoordinator":
            return FindCoordinatorRequest(coordinator_keys=["g"])
        case "LeaveGroup" if version >= 3:
            return LeaveGroupRequest(members=[MemberIdentity(member_id="m")])
        case "CreateTopics":
            return CreateTopicsRequest(topics=[CreatableTopic(name="a")])
        case "DeleteTopics" if version < 6:
            return DeleteTopicsRequest(topic_names=["a"])
        case "DeleteTopics":
            return DeleteTopicsRequest(topics=[DeleteTopicState(name="a")])
    return api_named(name).request()


def errors(answer: Any) -> set[int]:
    """All error codes in a struct, at any depth."""
    found = set()
    for field in schema_of(type(answer)).fields:
        value = getattr(answer, field.name)
        if field.name.endswith("error_code") and value not in (0, NOT_LIVE):
            found.add(value)
        if isinstance(value, list):
            found.update(*(errors(each) for each in value if is_declared(type(each))))
    return found


@pytest.mark.parametrize(
    ("name", "version"),
    [
        (api.name, version)
        for api in API_BY_KEY.values()
        if api.name in get_args(Request) and api.name != "Metadata"  # whose answer comes from its handler
        for version in range(api.min_version, api.max_version + 1)
    ],
)
def test_a_client_of_any_version_finds_the_error(name: str, version: int) -> None:
    api = api_named(name)
    refused = refuse(None, asked(name, version), None, api, ERROR)  # type: ignore[arg-type]
    encoded = codec(api.response, version).encode(refused)
    answer, _ = codec(api.response, version).decode(encoded, 0)
    assert errors(answer) == {ERROR}

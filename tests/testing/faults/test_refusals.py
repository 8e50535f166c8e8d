"""An injected error is in the field where clients of each version look for it."""

from pathlib import Path
from types import SimpleNamespace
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
from walrusmq.testing.faults.injection import api_named
from walrusmq.testing.faults.planned_fault import Request
from walrusmq.testing.faults.refusals import refuse

ERROR = ErrorCode.COORDINATOR_NOT_AVAILABLE
IDS = {"group_id": "g", "member_id": "m", "group_instance_id": "i", "transactional_id": "t", "producer_id": 7}
RELEASED_ANSWERS = Path(__file__).parents[2] / "data" / "refusals.txt"
"""What `answer_to` gave with 0.6.0, for each request type and version."""


def asked(name: str, version: int) -> Any:
    """A non-empty request, as clients of this version send it."""
    match name:
        case "Produce":
            return ProduceRequest(
                acks=-1, topic_data=[TopicProduceData(name="a", partition_data=[PartitionProduceData(index=3)])]
            )
        case "Fetch":
            return FetchRequest(
                topics=[FetchTopic(topic="a", topic_id=b"a" * 16, partitions=[FetchPartition(partition=3)])]
            )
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
            return LeaveGroupRequest(members=[MemberIdentity(member_id="m", group_instance_id="i")])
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
    answer, _ = codec(api_named(name).response, version).decode(answer_to(name, version), 0)
    assert errors(answer) == {ERROR}


def answer_to(name: str, version: int) -> bytes:
    """The encoded refusal of a request that has all the ids that a response may repeat."""
    api = api_named(name)
    request = asked(name, version)
    for field, value in IDS.items():
        if hasattr(request, field):
            setattr(request, field, value)

    context = SimpleNamespace(api_version=version)
    return bytes(codec(api.response, version).encode(refuse(None, request, context, api, ERROR)))


def test_the_answers_are_those_of_earlier_releases() -> None:
    for line in RELEASED_ANSWERS.read_text().splitlines():
        name, version, answer = line.split()
        assert answer_to(name, int(version)).hex() == answer, f"{name} v{version}"

"""The gateway answers an API itself unless it is in `FORWARDED`. So each new API needs a decision."""

from walrusmq.broker.gateway.listener import FORWARDED
from walrusmq.broker.handlers import HANDLER_MODULES
from walrusmq.protocol.messages import API_BY_KEY

LOCAL = {
    "AlterClientQuotas", "AlterPartitionReassignments", "AlterUserScramCredentials", "ApiVersions", "CreateAcls",
    "CreatePartitions", "CreateTopics", "DeleteAcls", "DeleteTopics", "DescribeAcls", "DescribeClientQuotas",
    "DescribeCluster", "DescribeQuorum", "DescribeTopicPartitions", "DescribeUserScramCredentials", "ElectLeaders",
    "FindCoordinator", "ListConfigResources", "ListPartitionReassignments", "Metadata", "Produce", "RemoveRaftVoter",
    "SaslAuthenticate", "SaslHandshake", "UnregisterBroker",
    "CreateDelegationToken", "DescribeDelegationToken", "ExpireDelegationToken", "RenewDelegationToken",
}  # fmt: skip
"""The APIs that any node can answer, or whose handlers ask the other nodes themselves."""


def test_each_api_is_either_forwarded_or_known_to_be_local() -> None:
    assert sorted([*FORWARDED, *LOCAL]) == sorted(API_BY_KEY[key].name for key in HANDLER_MODULES)

"""Checks new access rules, and adds and removes rules through the metadata log."""

from collections.abc import Sequence

from walrusmq.broker.metadata.acls import ChangeAcls, saved_acl
from walrusmq.broker.metadata.proposer import Proposer
from walrusmq.broker.security.authorizer import network_of
from walrusmq.protocol.acls import CLUSTER_NAME, Acl, Operation, PatternType, Permission, ResourceType
from walrusmq.protocol.errors import InvalidRequest
from walrusmq.runtime.timing.time_slicer import batches

#: The limit on rules that one request adds or removes, as in Kafka.
MAX_CHANGED_ACLS = 10_000
#: How many rules go into one metadata command. Applying them takes about 2 ms.
ACLS_PER_COMMAND = 200
#: The limit on the length of a rule's name, principal and host together.
MAX_ACL_LENGTH = 2000


def check_acl(rule: Acl) -> None:
    """Raise InvalidRequest for a rule that can't be stored."""
    if rule.resource_type is ResourceType.CLUSTER and rule.name != CLUSTER_NAME:
        raise InvalidRequest(f"the cluster's name in a rule must be {CLUSTER_NAME}")
    if not rule.name:
        raise InvalidRequest("a rule's resource name can't be empty")
    if rule.pattern_type not in (PatternType.LITERAL, PatternType.PREFIXED):
        raise InvalidRequest("a rule's pattern type must be LITERAL or PREFIXED")
    if rule.resource_type is ResourceType.ANY or rule.operation is Operation.ANY or rule.permission is Permission.ANY:
        raise InvalidRequest("ANY is for filters: a rule needs a resource type, an operation and a permission")

    if len(rule.name) + len(rule.principal) + len(rule.host) > MAX_ACL_LENGTH:
        raise InvalidRequest(f"a rule's name, principal and host have at most {MAX_ACL_LENGTH} characters together")
    if ":" not in rule.principal:
        raise InvalidRequest("a principal needs its type, as in User:alice")
    if not rule.host or ("/" in rule.host and network_of(rule.host) is None):
        raise InvalidRequest("a rule's host must be *, an IP address, or a range such as 10.0.0.0/8")


async def add_acls(proposer: Proposer, rules: Sequence[Acl]) -> None:
    """Add rules, and wait until the live nodes enforce them. Raises a KafkaError, perhaps after some were added.

    DENY rules are added first, so that a half-applied change never allows what the whole change denies.
    """
    for batch in batches(sorted(rules, key=lambda rule: rule.permission), ACLS_PER_COMMAND):
        for rule in batch:
            check_acl(rule)
        await proposer.propose(ChangeAcls(added=list(map(saved_acl, batch))))
    await proposer.others_have_applied()


async def remove_acls(proposer: Proposer, rules: Sequence[Acl]) -> None:
    """The opposite of `add_acls`. Rules that deny go last."""
    for batch in batches(sorted(rules, key=lambda rule: -rule.permission), ACLS_PER_COMMAND):
        await proposer.propose(ChangeAcls(removed=list(map(saved_acl, batch))))
    await proposer.others_have_applied()

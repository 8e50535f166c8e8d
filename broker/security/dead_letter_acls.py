"""Keeps users from bypassing ACLs through a share group's dead-letter topic.

The broker copies records that a share group can't process (*dead letters*) to a topic that the group's configs name. No
ACL restricts the broker, so a user could otherwise have it write or reveal records on their behalf.
"""

from itertools import chain

from walrusmq.broker.metadata.acls import Acls
from walrusmq.broker.security.authorizer import Access, Authorizer, network_of
from walrusmq.protocol.acls import Operation, ResourceType
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.timing.time_slicer import Steps

TOPIC_CONFIG = "errors.deadletterqueue.topic.name"
#: Stands for the users and addresses that no rule names.
ANY_OTHER = ("User:", "")


def refusal_of_topic(access: Access, topic: str) -> KafkaError | None:
    """Return an error unless the client may choose this dead-letter topic. It needs READ, WRITE or ALTER_CONFIGS."""
    if any(
        access.allows(operation, ResourceType.TOPIC, topic) for operation in (Operation.READ, Operation.ALTER_CONFIGS)
    ):
        return None
    return access.refusal(Operation.WRITE, ResourceType.TOPIC, topic)


def would_gain_copies(authorizer: Authorizer, acls: Acls, group: str, source: str, target: str) -> Steps[str | None]:
    """Find a principal who could use dead letters to read ``source`` without permission, or return None.

    Such a principal may configure the group, and may read the dead-letter topic ``target``.

    This is checked when dead letters are written, since a group may get new topics after its configs were set.
    """
    patterns = [
        *acls.covering(ResourceType.GROUP, group),
        *acls.covering(ResourceType.TOPIC, target),
        *acls.covering(ResourceType.TOPIC, source),
    ]
    rules = [rule for by_principal in patterns for of_principal in by_principal.values() for rule in of_principal]

    for principal, hosts in chain(((rule.principal, rule.host) for rule in rules), [ANY_OTHER]):
        network = network_of(hosts)
        access = authorizer.access(principal, hosts if network is None else str(network.network_address))
        if (
            access.allows(Operation.ALTER_CONFIGS, ResourceType.GROUP, group)
            and access.allows(Operation.READ, ResourceType.TOPIC, target)
            and not access.allows(Operation.READ, ResourceType.TOPIC, source)
        ):
            return principal
        yield
    return None

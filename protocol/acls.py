"""Access rules (ACLs) and filters for them, with Kafka's numbers (KIP-11, KIP-140, KIP-290)."""

from enum import IntEnum
from typing import NamedTuple

#: As a literal resource name, this matches every resource of the rule's type. As a host, it matches every host.
WILDCARD = "*"
USER_PREFIX = "User:"
ALL_USERS = USER_PREFIX + WILDCARD
#: The name of the one resource of the type CLUSTER.
CLUSTER_NAME = "kafka-cluster"


class ResourceType(IntEnum):
    """The type of resource that a rule applies to. ANY is only valid in filters."""

    ANY = 1
    TOPIC = 2
    GROUP = 3
    CLUSTER = 4
    TRANSACTIONAL_ID = 5
    DELEGATION_TOKEN = 6
    USER = 7


class PatternType(IntEnum):
    """How a rule's name is matched. ANY and MATCH are only valid in filters: MATCH finds all rules covering a name."""

    ANY = 1
    MATCH = 2
    LITERAL = 3
    PREFIXED = 4


class Operation(IntEnum):
    """The operation that a rule allows or denies. ANY is only valid in filters."""

    ANY = 1
    ALL = 2
    READ = 3
    WRITE = 4
    CREATE = 5
    DELETE = 6
    ALTER = 7
    DESCRIBE = 8
    CLUSTER_ACTION = 9
    DESCRIBE_CONFIGS = 10
    ALTER_CONFIGS = 11
    IDEMPOTENT_WRITE = 12
    CREATE_TOKENS = 13
    DESCRIBE_TOKENS = 14
    TWO_PHASE_COMMIT = 15

    @classmethod
    def parse(cls, text: str) -> Operation:
        """Read a name such as ``read``, ``describe-configs`` or ``DescribeConfigs``. Raises ValueError."""
        letters = text.replace("_", "").replace("-", "").upper()
        for operation in cls:
            if operation is not cls.ANY and operation.name.replace("_", "") == letters:
                return operation
        known = ", ".join(member.name.lower() for member in cls if member is not cls.ANY)
        raise ValueError(f"there is no operation {text!r}: use {known}")


class Permission(IntEnum):
    """Whether a rule allows or denies. ANY is only valid in filters."""

    ANY = 1
    DENY = 2
    ALLOW = 3


class Acl(NamedTuple):
    """An access rule. Make one with `allow` or `deny`, or the usual sets with `producer` and `consumer`.

    These take a principal, such as ``User:alice`` or just ``alice``, and one resource: ``topic``, ``group``,
    ``transactional_id`` or ``cluster=True``. The name ``*`` matches all resources of that type. With ``prefixed``, the
    rule matches all names that begin with the given name. An unknown operation raises ValueError, and so does passing
    `allow` or `deny` no resource or several.

    Args:
        resource_type: The kind of resource, such as a topic or a group.
        name: The resource's name.
        pattern_type: Whether ``name`` is a whole name or a prefix.
        principal: The client's identity, such as ``User:alice``.
        host: The client's IP address. A rule for all addresses has ``*``.
        operation: The action, such as reading or writing.
        permission: Whether the rule allows or denies the action.
    """

    resource_type: ResourceType
    name: str
    pattern_type: PatternType
    principal: str
    host: str
    operation: Operation
    permission: Permission

    @classmethod
    def allow(
        cls,
        principal: str,
        operation: Operation | str,
        *,
        topic: str | None = None,
        group: str | None = None,
        transactional_id: str | None = None,
        cluster: bool = False,
        prefixed: bool = False,
        host: str = WILDCARD,
    ) -> Acl:
        """A rule that allows an operation."""
        resources = named_resources(topic, group, transactional_id, cluster)
        if len(resources) != 1:
            raise ValueError("a rule is about exactly one of topic, group, transactional_id and cluster")
        return cls(
            *resources[0],
            PatternType.PREFIXED if prefixed and not cluster else PatternType.LITERAL,
            full_principal(principal),
            host,
            Operation.parse(operation) if isinstance(operation, str) else Operation(operation),
            Permission.ALLOW,
        )

    @classmethod
    def deny(
        cls,
        principal: str,
        operation: Operation | str,
        *,
        topic: str | None = None,
        group: str | None = None,
        transactional_id: str | None = None,
        cluster: bool = False,
        prefixed: bool = False,
        host: str = WILDCARD,
    ) -> Acl:
        """A rule that denies an operation, whatever other rules allow."""
        return cls.allow(
            principal,
            operation,
            topic=topic,
            group=group,
            transactional_id=transactional_id,
            cluster=cluster,
            prefixed=prefixed,
            host=host,
        )._replace(permission=Permission.DENY)

    @classmethod
    def producer(
        cls,
        principal: str,
        *,
        topic: str,
        transactional_id: str | None = None,
        prefixed: bool = False,
        host: str = WILDCARD,
    ) -> list[Acl]:
        """The rules that let a producer create a topic and write to it, as ``kafka-acls.sh --producer`` does."""
        rules = [
            cls.allow(principal, operation, topic=topic, prefixed=prefixed, host=host)
            for operation in (Operation.WRITE, Operation.DESCRIBE, Operation.CREATE)
        ]
        if transactional_id is not None:
            rules += [
                cls.allow(principal, operation, transactional_id=transactional_id, prefixed=prefixed, host=host)
                for operation in (Operation.WRITE, Operation.DESCRIBE)
            ]
        return rules

    @classmethod
    def consumer(
        cls, principal: str, *, topic: str, group: str, prefixed: bool = False, host: str = WILDCARD
    ) -> list[Acl]:
        """The rules that let a consumer read a topic in a group, as ``kafka-acls.sh --consumer`` does."""
        return [
            cls.allow(principal, Operation.READ, topic=topic, prefixed=prefixed, host=host),
            cls.allow(principal, Operation.DESCRIBE, topic=topic, prefixed=prefixed, host=host),
            cls.allow(principal, Operation.READ, group=group, prefixed=prefixed, host=host),
        ]

    @classmethod
    def of_numbers(
        cls,
        resource_type: int,
        name: str,
        pattern_type: int,
        principal: str,
        host: str,
        operation: int,
        permission: int,
    ) -> Acl:
        """A rule from the fields of a message. Raises ValueError for an unknown number."""
        kind = ResourceType(resource_type)
        pattern = PatternType(pattern_type)
        return cls(kind, name, pattern, principal, host, Operation(operation), Permission(permission))

    def covers(self, name: str) -> bool:
        """Whether the rule applies to the resource of this name."""
        if self.pattern_type is PatternType.PREFIXED:
            return name.startswith(self.name)
        return self.name in (name, WILDCARD)


class AclFilter(NamedTuple):
    """Selects rules. None and ANY match everything. ``AclFilter(*rule)`` matches just that rule.

    Args:
        resource_type: The kind of resource, such as a topic or a group.
        name: The resource's name.
        pattern_type: Whether ``name`` is a whole name or a prefix. ``MATCH`` selects all rules that apply to the name.
        principal: The client's identity, such as ``User:alice``.
        host: The client's IP address. A rule for all addresses has ``*``.
        operation: The action, such as reading or writing.
        permission: Whether the rule allows or denies the action.
    """

    resource_type: ResourceType = ResourceType.ANY
    name: str | None = None
    pattern_type: PatternType = PatternType.ANY
    principal: str | None = None
    host: str | None = None
    operation: Operation = Operation.ANY
    permission: Permission = Permission.ANY

    def matches(self, rule: Acl) -> bool:
        """Whether the filter selects this rule."""
        if self.pattern_type is PatternType.MATCH:
            has_name = self.name is None or rule.covers(self.name)
        else:
            has_name = self.name in (None, rule.name) and self.pattern_type in (PatternType.ANY, rule.pattern_type)
        return (
            has_name
            and self.resource_type in (ResourceType.ANY, rule.resource_type)
            and self.principal in (None, rule.principal)
            and self.host in (None, rule.host)
            and self.operation in (Operation.ANY, rule.operation)
            and self.permission in (Permission.ANY, rule.permission)
        )


def full_principal(text: str) -> str:
    """A principal with its type: ``User:alice`` for ``alice``."""
    return text if ":" in text else USER_PREFIX + text


def named_resources(
    topic: str | None, group: str | None, transactional_id: str | None, cluster: bool
) -> list[tuple[ResourceType, str]]:
    """The type and name of each resource that is given."""
    names = {
        ResourceType.TOPIC: topic,
        ResourceType.GROUP: group,
        ResourceType.TRANSACTIONAL_ID: transactional_id,
        ResourceType.CLUSTER: CLUSTER_NAME if cluster else None,
    }
    return [(resource_type, name) for resource_type, name in names.items() if name is not None]

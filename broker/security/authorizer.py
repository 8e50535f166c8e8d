"""Decides what a principal may do, in the same way as Kafka's StandardAuthorizer (KIP-801). It has no I/O.

A super user may do everything. For other principals, a rule (an ACL) that denies wins over any that allows. If no rule
matches a resource at all, ``allow.everyone.if.no.acl.found`` decides.
"""

from collections.abc import Callable, Collection, Iterator
from functools import lru_cache
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from typing import Any

from walrusmq.broker.metadata.acls import ByPrincipal
from walrusmq.broker.metadata.image_state import ImageState
from walrusmq.broker.metadata.restore_points import is_hidden
from walrusmq.protocol.acls import (
    ALL_USERS,
    CLUSTER_NAME,
    WILDCARD,
    Acl,
    Operation,
    PatternType,
    Permission,
    ResourceType,
    named_resources,
)
from walrusmq.protocol.errors import (
    ClusterAuthorizationFailed,
    GroupAuthorizationFailed,
    KafkaError,
    TopicAuthorizationFailed,
    TransactionalIdAuthorizationFailed,
)

#: The limit on cached decisions (a few megabytes), and on the length of their names. A full cache starts over.
MAX_DECISIONS = 20_000
MAX_CACHED_NAME_LENGTH = 255
MAX_PARSED_HOSTS = 1024
#: The name that Kafka tries first when it asks whether a principal may use any resource of a type.
ANY_NAME = "hardcode"

_IMPLIED_BY = {
    Operation.DESCRIBE: (Operation.READ, Operation.WRITE, Operation.DELETE, Operation.ALTER),
    Operation.DESCRIBE_CONFIGS: (Operation.ALTER_CONFIGS,),
}
"""Each operation, and the operations whose ALLOW rules also grant it. A DENY rule implies nothing."""

_CONFIGS = Operation.DESCRIBE_CONFIGS, Operation.ALTER_CONFIGS
OPERATIONS: dict[ResourceType, tuple[Operation, ...]] = {
    ResourceType.TOPIC: (
        Operation.READ,
        Operation.WRITE,
        Operation.CREATE,
        Operation.DELETE,
        Operation.ALTER,
        Operation.DESCRIBE,
        *_CONFIGS,
    ),
    ResourceType.GROUP: (Operation.READ, Operation.DELETE, Operation.DESCRIBE, *_CONFIGS),
    ResourceType.CLUSTER: (
        Operation.CREATE,
        Operation.ALTER,
        Operation.DESCRIBE,
        Operation.CLUSTER_ACTION,
        *_CONFIGS,
        Operation.IDEMPOTENT_WRITE,
    ),
    ResourceType.TRANSACTIONAL_ID: (Operation.WRITE, Operation.DESCRIBE, Operation.TWO_PHASE_COMMIT),
}
"""The operations that apply to each type of resource."""

_ERRORS: dict[ResourceType, tuple[type[KafkaError], str]] = {
    ResourceType.TOPIC: (TopicAuthorizationFailed, "this topic"),
    ResourceType.GROUP: (GroupAuthorizationFailed, "this group"),
    ResourceType.CLUSTER: (ClusterAuthorizationFailed, "the cluster"),
    ResourceType.TRANSACTIONAL_ID: (TransactionalIdAuthorizationFailed, "this transactional id"),
}

type Denied = Callable[[str, str, Operation, ResourceType, str], None]
"""The callback for a denied request. It gets the principal, host, operation, resource type and resource name."""


class Access:
    """What a client may do. This class allows everything: it is for super users, and nodes without an authorizer."""

    __slots__ = ()

    identity: tuple[str, str] | None = None
    """The client's principal and host, or None if the client is unrestricted."""

    def allows(self, operation: Operation, resource_type: ResourceType, name: str = CLUSTER_NAME) -> bool:
        """Whether the operation is allowed. Unlike `refusal`, this logs nothing, so use it to filter listings."""
        return True

    def allows_any(self, operation: Operation, resource_type: ResourceType) -> bool:
        """Whether the operation is allowed on at least one resource of this type, which needn't exist."""
        return True

    def refusal(self, operation: Operation, resource_type: ResourceType, name: str = CLUSTER_NAME) -> KafkaError | None:
        """Return Kafka's error if the operation is denied, and count and log the denial. The error omits ``name``."""
        return None

    def require(self, operation: Operation, resource_type: ResourceType, name: str = CLUSTER_NAME) -> None:
        """Raise the `refusal`, if there is one."""
        error = self.refusal(operation, resource_type, name)
        if error is not None:
            raise error

    def sees(self, topic: str | None = None, group: str | None = None) -> bool:
        """Whether the client may describe this topic and this group, or the cluster if neither is given."""
        if topic is not None and is_hidden(topic):
            return False
        if self.identity is None:
            return True
        resources = named_resources(topic, group, None, cluster=topic is None and group is None)
        return all(self.allows(Operation.DESCRIBE, *resource) for resource in resources)

    def operations(self, resource_type: ResourceType, name: str = CLUSTER_NAME) -> int:
        """All that the client may do with a resource, with one bit for each operation (KIP-430)."""
        return sum(
            1 << operation for operation in OPERATIONS[resource_type] if self.allows(operation, resource_type, name)
        )


UNRESTRICTED = Access()


class Authorizer:
    """Applies the ACLs in the cluster's metadata. A change of the ACLs takes effect with the next decision."""

    def __init__(
        self, image: ImageState, super_users: Collection[str], allows_without_acl: bool, denied: Denied
    ) -> None:
        self.denied = denied
        self._image = image
        self._super_users = frozenset(super_users)
        self._allows_without_acl = allows_without_acl
        self._decisions: dict[tuple[Any, ...], bool] = {}
        self._version = image.acls.version

    def access(self, principal: str, host: str) -> Access:
        """This principal's permissions when it connects from this address."""
        return UNRESTRICTED if principal in self._super_users else _Restricted(self, principal, host)

    def allows(self, principal: str, host: str, operation: Operation, kind: ResourceType, name: str | None) -> bool:
        """Decide for a principal that isn't a super user. If ``name`` is None, any resource of the type will do."""
        if self._version is not self._image.acls.version or len(self._decisions) >= MAX_DECISIONS:
            self._version = self._image.acls.version
            self._decisions.clear()
        key = principal, host, operation, kind, name
        is_allowed = self._decisions.get(key)
        if is_allowed is None:
            is_allowed = self._decide_any(*key[:4]) if name is None else self._decide(*key[:4], name)
            if len(name or "") <= MAX_CACHED_NAME_LENGTH:
                self._decisions[key] = is_allowed
        return is_allowed

    def _decide(self, principal: str, host: str, operation: Operation, kind: ResourceType, name: str) -> bool:
        if kind is ResourceType.TOPIC and is_hidden(name):
            return False  # the rules for its former name don't cover it

        has_rules = is_allowed = False
        for rules in self._image.acls.covering(kind, name):
            has_rules = True
            for rule in _rules_for(principal, host, rules):
                is_about_it = rule.operation in (operation, Operation.ALL)
                if rule.permission is Permission.ALLOW:
                    is_allowed |= is_about_it or rule.operation in _IMPLIED_BY.get(operation, ())
                elif is_about_it:
                    return False
        return is_allowed if has_rules else self._allows_without_acl

    def _decide_any(self, principal: str, host: str, operation: Operation, kind: ResourceType) -> bool:
        """Whether some ALLOW rule for the operation isn't entirely covered by a DENY rule."""

        def rules_among(rules: ByPrincipal, permission: Permission) -> Iterator[Acl]:
            for rule in _rules_for(principal, host, rules):
                is_about_it = rule.resource_type is kind and rule.operation in (operation, Operation.ALL)
                if is_about_it and rule.permission is permission:
                    yield rule

        def is_overruled(allowing: Acl) -> bool:
            patterns = self._image.acls.covering(kind, allowing.name)
            return any(
                PatternType.LITERAL is allowing.pattern_type
                or rule.pattern_type is PatternType.PREFIXED
                or rule.name == WILDCARD
                for rules in patterns
                for rule in rules_among(rules, Permission.DENY)
            )

        allowing = rules_among(self._image.acls.by_principal, Permission.ALLOW)
        return self._decide(principal, host, operation, kind, ANY_NAME) or not all(map(is_overruled, allowing))


class _Restricted(Access):
    __slots__ = ("_authorizer", "identity")

    identity: tuple[str, str]

    def __init__(self, authorizer: Authorizer, principal: str, host: str) -> None:
        self._authorizer = authorizer
        self.identity = principal, host

    def allows(self, operation: Operation, resource_type: ResourceType, name: str = CLUSTER_NAME) -> bool:
        return self._authorizer.allows(*self.identity, operation, resource_type, name)

    def allows_any(self, operation: Operation, resource_type: ResourceType) -> bool:
        return self._authorizer.allows(*self.identity, operation, resource_type, None)

    def refusal(self, operation: Operation, resource_type: ResourceType, name: str = CLUSTER_NAME) -> KafkaError | None:
        if self.allows(operation, resource_type, name):
            return None
        self._authorizer.denied(*self.identity, operation, resource_type, name)
        error, resource = _ERRORS[resource_type]
        return error(f"{self.identity[0]} lacks the right {operation.name} on {resource}")


def _rules_for(principal: str, host: str, rules: ByPrincipal) -> Iterator[Acl]:
    for user in (principal, ALL_USERS):
        for rule in rules.get(user, ()):
            if rule.host in (WILDCARD, host) or _is_within(host, rule.host):
                yield rule


def _is_within(host: str, pattern: str) -> bool:
    """Whether ``host`` matches a rule's address or range. Both are parsed, since Java spells ``::1`` in full."""
    address = _address(host)
    network = network_of(pattern)
    return address is not None and network is not None and address in network


@lru_cache(MAX_PARSED_HOSTS)
def _address(host: str) -> IPv4Address | IPv6Address | None:
    try:
        address = ip_address(host.partition("%")[0])
    except ValueError:
        return None
    return getattr(address, "ipv4_mapped", None) or address


@lru_cache(MAX_PARSED_HOSTS)
def network_of(pattern: str) -> IPv4Network | IPv6Network | None:
    """The addresses that a rule's host stands for: one, or a range such as ``10.0.0.0/8``. None for other text."""
    try:
        return ip_network(pattern, strict=False)
    except ValueError:
        return None

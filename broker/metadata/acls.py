"""The access rules in the cluster image, and the command that changes them."""

from collections import Counter
from collections.abc import Iterable, Iterator

from walrusmq.protocol.acls import WILDCARD, Acl, AclFilter, PatternType, ResourceType
from walrusmq.protocol.errors import InvalidRequest, PolicyViolation
from walrusmq.protocol.primitives import Array, Int8, String
from walrusmq.protocol.schema import field, message, struct
from walrusmq.runtime.timing.time_slicer import Steps

#: The limit on rules in a cluster. Every node keeps all of them in memory.
MAX_ACLS = 100_000

type ByPrincipal = dict[str, dict[Acl, None]]


@struct
class SavedAcl:
    """An `Acl`, field for field."""

    resource_type: int = field(Int8, "0+")
    name: str = field(String, "0+")
    pattern_type: int = field(Int8, "0+")
    principal: str = field(String, "0+")
    host: str = field(String, "0+")
    operation: int = field(Int8, "0+")
    permission: int = field(Int8, "0+")


@message(api_key=None, kind="data", versions="0", flexible="0+")
class ChangeAcls:
    """Remove rules, then add others. Removing a missing rule or adding a present one has no effect."""

    removed: list[SavedAcl] = field(Array(SavedAcl), "0+")
    added: list[SavedAcl] = field(Array(SavedAcl), "0+")


class Acls:
    """A set of rules, indexed by resource and by principal."""

    def __init__(self) -> None:
        self.rules: dict[Acl, None] = {}
        """Oldest first."""
        self.by_principal: ByPrincipal = {}
        self.version = object()
        """A token that is replaced at each change, so that caches can detect stale decisions."""
        self._by_pattern: dict[tuple[ResourceType, PatternType, str], ByPrincipal] = {}
        self._prefix_lengths: Counter[int] = Counter()

    def add(self, rule: Acl) -> None:
        """Add a rule, unless it is there."""
        if rule in self.rules:
            return

        self.rules[rule] = None
        self.version = object()
        for index in (self.by_principal, self._by_pattern.setdefault(_pattern(rule), {})):
            index.setdefault(rule.principal, {})[rule] = None
        if rule.pattern_type is PatternType.PREFIXED:
            self._prefix_lengths[len(rule.name)] += 1

    def remove(self, rule: Acl) -> None:
        """Remove a rule, if it is there."""
        if rule not in self.rules:
            return

        del self.rules[rule]
        self.version = object()

        for index in (self.by_principal, self._by_pattern[_pattern(rule)]):
            del index[rule.principal][rule]
            if not index[rule.principal]:
                del index[rule.principal]
        if not self._by_pattern[_pattern(rule)]:
            del self._by_pattern[_pattern(rule)]

        if rule.pattern_type is PatternType.PREFIXED:
            self._prefix_lengths[len(rule.name)] -= 1
            if not self._prefix_lengths[len(rule.name)]:
                del self._prefix_lengths[len(rule.name)]

    def covering(self, resource_type: ResourceType, name: str) -> Iterator[ByPrincipal]:
        """The rules that apply to a resource, one pattern at a time."""
        patterns = [(PatternType.LITERAL, name), (PatternType.LITERAL, WILDCARD)]
        patterns += [(PatternType.PREFIXED, name[:length]) for length in self._prefix_lengths if length <= len(name)]
        return filter(None, (self._by_pattern.get((resource_type, *pattern)) for pattern in patterns))

    def candidates(self, wanted: AclFilter) -> list[Acl]:
        """The rules that a filter may match. If it names a resource or a principal, the others cost nothing."""
        if wanted.name is None:
            return list(self.rules if wanted.principal is None else self.by_principal.get(wanted.principal, ()))

        found: dict[Acl, None] = {}
        for resource_type in ResourceType if wanted.resource_type is ResourceType.ANY else [wanted.resource_type]:
            for by_principal in self.covering(resource_type, wanted.name):
                for principal in by_principal if wanted.principal is None else [wanted.principal]:
                    found |= by_principal.get(principal, {})
        return list(found)


def _pattern(rule: Acl) -> tuple[ResourceType, PatternType, str]:
    return rule.resource_type, rule.pattern_type, rule.name


def saved_acl(rule: Acl) -> SavedAcl:
    """A rule as it is stored."""
    return SavedAcl(**rule._asdict())


def _load_acl(saved: SavedAcl) -> Acl:
    try:
        return Acl.of_numbers(*(getattr(saved, name) for name in Acl._fields))
    except ValueError as error:
        raise InvalidRequest(str(error)) from None


def change_acls(acls: Acls, command: ChangeAcls) -> None:
    """Apply the command. Raises InvalidRequest, PolicyViolation."""
    removed = set(map(_load_acl, command.removed))
    added = list(map(_load_acl, command.added))
    new_count = len({rule for rule in added if rule not in acls.rules})
    if new_count and len(acls.rules) + new_count > MAX_ACLS:
        raise PolicyViolation(f"a cluster has at most {MAX_ACLS} ACLs: use prefixed ones")

    for rule in removed:
        acls.remove(rule)
    for rule in added:
        acls.add(rule)


def saved_acls(acls: Acls) -> Steps[list[SavedAcl]]:
    """The rules for a snapshot."""
    saved = []
    for rule in acls.rules:
        saved.append(saved_acl(rule))
        yield
    return saved


def loaded_acls(saved: Iterable[SavedAcl]) -> Steps[Acls]:
    """The rules of a snapshot."""
    acls = Acls()
    for saved_rule in saved:
        acls.add(_load_acl(saved_rule))
        yield
    return acls

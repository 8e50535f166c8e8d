"""How the members' settings became the cluster's at feature level 9. It is part of applying old commands."""

from walrusmq.broker.metadata.cluster_values import Statements, agreed_meaning, never_less, stated_values
from walrusmq.broker.metadata.profiles import StatedValue


def by_agreement(name: str, value: StatedValue | None, before: Statements, after: Statements) -> StatedValue | None:
    """A `Rule`: a value applies when all members come to state it."""
    old = stated_values(name, before)
    new = stated_values(name, after)
    agreed = agreed_meaning(new, len(after))
    if agreed is not None and agreed != agreed_meaning(old, len(before)):
        return new[0]
    return never_less(value, old, new)

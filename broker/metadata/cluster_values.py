"""Decides the cluster's value of each setting from the values that its members state. No I/O.

These rules are part of applying commands, so they must never change. None stands for a setting's built-in default.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from walrusmq.broker.metadata.image_parts import NodeImage
from walrusmq.broker.metadata.profiles import StatedValue
from walrusmq.broker.settings.scopes import keeps_as_much

type Values = dict[str, StatedValue]
"""By the setting's name."""
type Statements = dict[int, Values | None]
"""What each member states, dead or live, the oldest first. None if the image has no profile of it yet."""
type Rule = Callable[[str, StatedValue | None, Statements, Statements], StatedValue | None]
"""Gets a setting's name, its value, and the statements before and after a change. Returns the new value."""


class _Edit(NamedTuple):
    """A member has returned, and states a value that it didn't state before."""

    old: StatedValue | None
    new: StatedValue


def statements_of(nodes: Mapping[int, NodeImage]) -> Statements:
    """Collect the settings in the members' profiles."""
    return {
        node.id: None if node.profile is None else {value.name: value for value in node.profile.settings}
        for node in nodes.values()
    }


def next_values(values: Values, before: Statements, after: Statements, rule: Rule) -> Values:
    """The cluster's values after one member has joined, left, or stated something else."""
    names = set(values).union(*(stated or () for stated in after.values()))

    decided = {}
    for name in sorted(names):
        value = _with_first_profile(name, values.get(name), before, after)
        decided[name] = rule(name, value, before, after)
    return {name: value for name, value in decided.items() if value is not None}


def keeps_all_of(value: StatedValue | None, other: StatedValue | None) -> bool:
    """Whether ``value`` deletes nothing that ``other`` keeps."""
    if value is None:
        return other is None or keeps_as_much(other.default_keeps, other.keeps)
    return keeps_as_much(value.keeps, value.default_keeps if other is None else other.keeps)


def _with_first_profile(
    name: str, value: StatedValue | None, before: Statements, after: Statements
) -> StatedValue | None:
    for node_id, stated in after.items():
        if stated is not None and node_id in before and before[node_id] is None:
            value = _after_upgrade(value, stated.get(name), node_id, before)
    return value


def by_edit(name: str, value: StatedValue | None, before: Statements, after: Statements) -> StatedValue | None:
    """The `Rule`: only an edit lets a value keep less."""
    old = stated_values(name, before)
    new = stated_values(name, after)
    edit = _find_edit(name, before, after)

    if new and not new[0].keeps:
        if edit is not None:
            return edit.new
        is_withdrawn = value in old and value not in new
        return new[0] if is_withdrawn else value

    if edit is not None:
        was_in_effect = edit.old is not None and _meaning(edit.old) == _meaning(value)
        keeping_most = [each for each in new if all(keeps_all_of(each, other) for other in new)]
        if keeping_most and (was_in_effect or agreed_meaning(new, len(after)) is not None):
            return keeping_most[0]
    return never_less(value, old, new)


def _find_edit(name: str, before: Statements, after: Statements) -> _Edit | None:
    for node_id, stated in after.items():
        former = before.get(node_id)
        if former is None or stated is None or name not in stated:
            continue
        if _meaning(stated[name]) != _meaning(former.get(name)):
            return _Edit(former.get(name), stated[name])
    return None


def never_less(value: StatedValue | None, old: list[StatedValue], new: list[StatedValue]) -> StatedValue | None:
    """The value after the members' statements have changed from ``old`` to ``new``, if none of them is an edit."""
    if old and not new and keeps_all_of(None, value):
        return None

    for candidate in new:
        if candidate.keeps and keeps_all_of(candidate, value):
            value = candidate
    return value


def _after_upgrade(
    value: StatedValue | None, own: StatedValue | None, node_id: int, before: Statements
) -> StatedValue | None:
    """Add the value of a member that has used its ``own`` until now. Its silence counts as the built-in default."""
    either = own or value
    if either is None or not either.keeps:
        is_oldest = node_id == next(iter(before))
        return own if is_oldest else value

    is_first = all(stated is None for stated in before.values())
    if is_first or keeps_all_of(own, value):
        return own
    if keeps_all_of(value, own):
        return value

    # Of the cleanup policies delete and compact, each removes records that the other keeps. The empty one keeps both.
    both = (either.default_keeps if each is None else each.keeps for each in (own, value))
    keeps = [max(numbers) for numbers in zip(*both, strict=False)]
    return StatedValue(name=either.name, text="", keeps=keeps, default_keeps=either.default_keeps)


def stated_values(name: str, statements: Statements) -> list[StatedValue]:
    """What the members state for one setting, the oldest first."""
    return [stated[name] for stated in statements.values() if stated is not None and name in stated]


def agreed_meaning(values: Sequence[StatedValue], member_count: int) -> object:
    """What all members state, however they spell it. None if they don't agree."""
    meanings = set(map(_meaning, values))
    return meanings.pop() if len(values) == member_count and len(meanings) == 1 else None


def _meaning(value: StatedValue | None) -> object:
    return None if value is None else tuple(value.keeps) or value.text

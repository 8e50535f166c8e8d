"""Says how the values in effect change, for a node's log and for the commands that remove nodes. No I/O."""

from collections.abc import Iterable, Iterator, Mapping
from copy import copy
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.broker.metadata.cluster_values import statements_of
from walrusmq.broker.metadata.commands import ALL_NODES
from walrusmq.broker.metadata.contenders import follow_members
from walrusmq.broker.metadata.values_in_effect import (
    APPEND_TIME,
    TIMESTAMP_TYPE,
    default_text,
    meaning_of,
    pins_before_removal,
    texts_in_effect,
)
from walrusmq.broker.settings.node_settings import SETTINGS
from walrusmq.broker.settings.scopes import Measure, keeps_as_much, more_if_higher, more_if_true
from walrusmq.findings.finding import Finding, warning
from walrusmq.findings.wording import command

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image_state import ImageState


def _more_if_lower(least: int) -> list[int]:
    return [-least]


def _more_with_append_time(timestamp_type: str) -> list[int]:
    return [int(timestamp_type == APPEND_TIME)]


_CEILINGS = (
    "message.max.bytes",
    "log.message.timestamp.before.max.ms",
    "log.message.timestamp.after.max.ms",
    "offset.metadata.max.bytes",
    "transaction.max.timeout.ms",
    "group.max.session.timeout.ms",
    "group.max.size",
    "group.consumer.max.size",
    "group.share.max.size",
    "group.share.delivery.count.limit",
)
_FLOORS = ("min.insync.replicas", "default.replication.factor", "group.min.session.timeout.ms")
_PERMISSIONS = ("auto.create.topics.enable", "allow.fewer.replicas", "errors.deadletterqueue.auto.create.topics.enable")

ACCEPTS: dict[str, Measure] = {
    **dict.fromkeys(_CEILINGS, more_if_higher),
    **dict.fromkeys(_FLOORS, _more_if_lower),
    **dict.fromkeys(_PERMISSIONS, more_if_true),
    TIMESTAMP_TYPE: _more_with_append_time,
}
"""How much of what clients send a value accepts and keeps. Unlike a data setting's measure, this isn't stored."""


class ValueChange(NamedTuple):
    """A cluster setting's value in effect, before and after."""

    name: str
    old: str
    new: str

    @property
    def is_stricter(self) -> bool:
        """Whether the new value can delete or refuse more."""
        setting = SETTINGS[self.name]
        measure = setting.keeps or ACCEPTS.get(self.name)
        if measure is None:
            return False
        return not keeps_as_much(measure(setting.type.parse(self.new)), measure(setting.type.parse(self.old)))

    def describe(self) -> str:
        """Words to follow "changes"."""
        risk = ", which can delete or refuse more" if self.is_stricter else ""
        return f"{self.name} from {self.old or '(empty)'} to {self.new or '(empty)'}{risk}"


def find_changes(before: Mapping[str, str], after: Mapping[str, str]) -> Iterator[ValueChange]:
    """Compare two results of `texts_in_effect`. A value that this version can't read is left out."""
    for name in sorted(before.keys() | after.keys()):
        change = ValueChange(name, before.get(name, default_text(name)), after.get(name, default_text(name)))
        meanings = {meaning_of(name, change.old), meaning_of(name, change.new)}
        if len(meanings) > 1 and None not in meanings:
            yield change


def removal_effects(image: ImageState, node_ids: Iterable[int]) -> Iterator[Finding]:
    """What removing these nodes in turn would pin, and what it would change on the others."""
    after = copy(image)
    for node_id in node_ids:
        yield from _rehearse_removal(after, node_id)

    changes: dict[ValueChange, None] = {}
    for node_id in after.nodes:
        old = texts_in_effect(image, node_id) or {}
        changes |= dict.fromkeys(find_changes(old, texts_in_effect(after, node_id) or {}))

    for change in changes:
        advice = f"to keep the old value, start the other nodes with {change.name}={change.old}"
        yield warning(f"the removal changes {change.describe()}", advice)


def _rehearse_removal(image: ImageState, node_id: int) -> list[Finding]:
    """Change a shallow copy of an image as far as settings go, and report the pins."""
    pins = {pin.name: pin.value or "" for each in pins_before_removal(image, node_id) for pin in each.configs}
    image.node_configs = image.node_configs | {ALL_NODES: image.node_configs.get(ALL_NODES, {}) | pins}

    before = statements_of(image.nodes)
    image.nodes = {other: node for other, node in image.nodes.items() if other != node_id}
    follow_members(image, before)

    return [
        warning(
            f"the removal pins {name}={text or '(empty)'}, because records could be deleted without it",
            f"the pin wins over the nodes' own settings. To end it, run {command('node set', name, '--reset')}",
        )
        for name, text in pins.items()
    ]

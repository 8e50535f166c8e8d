"""Says where a node differs from its cluster, for its log, `walrusmq doctor`, the page and a metric. No I/O."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.cluster_values import statements_of
from walrusmq.broker.settings.node_settings import CLUSTER_SETTINGS, Settings
from walrusmq.broker.settings.sources import Source
from walrusmq.findings.finding import Finding, warning
from walrusmq.findings.wording import command

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image_state import ImageState


def unapplied_values(node_id: int, settings: Settings) -> Iterator[Finding]:
    """Report the values that this node states in vain, because the cluster has another."""
    for name in settings.from_cluster:
        if settings.is_stated(name) and settings.source(name) is Source.CLUSTER:
            own = settings.value_at_start(name)
            what = (
                f"node {node_id} has {_pair(name, own)}, but the cluster's {_pair(name, settings.value(name))} applies"
            )
            yield warning(what, f"to apply the node's value, {_how_to_apply(name, own)}")


def overridden_values(settings: Settings) -> Iterator[str]:
    """Describe the stated cluster settings that `walrusmq node set` or an admin client has replaced."""
    for name in sorted(CLUSTER_SETTINGS.keys() & (settings.for_all_nodes | settings.for_this_node).keys()):
        own = settings.value_at_start(name)
        if settings.is_stated(name) and own != settings.value(name):
            applied = _pair(name, settings.value(name))
            yield f"this node has {_pair(name, own)}, but {applied} was {settings.origin(name)}"


def unstated_values(image: ImageState, settings: Settings) -> Iterator[Finding]:
    """Report the cluster's values that have stayed, although no member states them any more."""
    stated = {name for values in statements_of(image.nodes).values() for name in values or ()}
    for name, value in settings.from_cluster.items():
        default = CLUSTER_SETTINGS[name].default
        if name not in stated and value != default and settings.source(name) is Source.CLUSTER:
            what = f"the cluster keeps {_pair(name, value)}, although no node was started with it"
            yield warning(what, f"to return to the default, {_how_to_apply(name, default)}")


def awaited_capabilities(node_id: int, image: ImageState) -> Iterator[Finding]:
    """Report what this node needs before it may lead."""
    node = image.nodes.get(node_id)
    if node is not None and node.awaited:
        what = f"node {node_id} gets no partitions to lead, because it lacks {' and '.join(node.awaited)}"
        yield warning(what, "restart it with what the other nodes have. `walrusmq node get` shows their settings")


def differing_capabilities(image: ImageState) -> Iterator[Finding]:
    """Report each capability and protection in which the members differ. Values are left out, since ACLs guard them."""
    for name, by_node in compare_capabilities(image).items():
        if len(set(by_node.values())) > 1:
            lacking = [str(node_id) for node_id, value in sorted(by_node.items()) if value is None]
            who = f", which these lack: {', '.join(lacking)}" if lacking else ""
            yield warning(f"nodes differ in {name}{who}", "set up all nodes alike. `walrusmq node get` compares them")


def compare_capabilities(image: ImageState) -> dict[str, dict[int, str | None]]:
    """The value of each capability and protection on the members that it applies to. None where it is missing."""
    profiles = {node.id: node.profile for node in image.nodes.values() if node.profile is not None}
    values: defaultdict[str, dict[int, str | None]] = defaultdict(dict)
    for node_id, profile in profiles.items():
        for capability in profile.capabilities:
            values.setdefault(capability.name, dict.fromkeys(profiles))[node_id] = capability.value
        for name in profile.protections:
            values[name][node_id] = ""
        for name in profile.absent_protections:
            values[name][node_id] = None
    return values


def _pair(name: str, value: object) -> str:
    return f"{name}={CLUSTER_SETTINGS[name].render(value) or '(empty)'}"


def _how_to_apply(name: str, value: object) -> str:
    setting = CLUSTER_SETTINGS[name]
    if setting.is_changeable:
        return f"run {command('node set', name, setting.type.render(value))}"
    return f"start all nodes with {_pair(name, value)}"

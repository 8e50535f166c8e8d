"""Says where a node differs from its cluster, for its log, `walrusmq doctor`, the page and a metric. No I/O."""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any

from walrusmq.broker.metadata.cluster_values import statements_of
from walrusmq.broker.metadata.commands import ALL_NODES
from walrusmq.broker.metadata.values_in_effect import (
    DATA_SETTINGS,
    clusters_text,
    default_text,
    meaning_of,
    texts_in_effect,
)
from walrusmq.broker.settings.node_settings import CLUSTER_SETTINGS, SETTINGS, Settings
from walrusmq.broker.settings.sources import Source
from walrusmq.findings.finding import Finding, Verdict, warning
from walrusmq.findings.wording import command

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image_parts import NodeImage
    from walrusmq.broker.metadata.image_state import ImageState
    from walrusmq.broker.metadata.profiles import StatedValue


def of_node(node_id: int, image: ImageState, settings: Settings) -> Iterator[Finding]:
    """All that a node both logs and reports about itself."""
    yield from unapplied_values(node_id, image, settings)
    yield from contended_values(node_id, image, settings)
    yield from omissions(node_id, image, settings)
    yield from awaited_capabilities(node_id, image)


def unapplied_values(node_id: int, image: ImageState, settings: Settings) -> Iterator[Finding]:
    """Report the values that this node states in vain, whatever overrides them."""
    replaced = settings.from_cluster | settings.for_all_nodes | settings.for_this_node
    for name in sorted(replaced.keys() & SETTINGS.keys()):
        own = settings.value_at_start(name)
        applied = settings.value(name)
        measure = SETTINGS[name].keeps or SETTINGS[name].render
        if not settings.is_stated(name) or measure(own) == measure(applied):
            continue

        rival = f"{_pair(name, applied)} was set at run time"
        if settings.source(name) is Source.CLUSTER:
            rival = f"the cluster's {_pair(name, applied)} applies"

        steps = [_how_to_edit(name, own, image)] if name in settings.from_cluster else []
        steps += _how_to_reset(name, node_id, image)
        what = f"node {node_id} has {_pair(name, own)}, but {rival}"
        yield warning(what, f"to apply the node's value, {', and '.join(steps)}")


def contended_values(node_id: int, image: ImageState, settings: Settings) -> Iterator[Finding]:
    """Report a data setting that was set for this node in vain, or that applies here but was set for another."""
    own = image.node_configs.get(str(node_id), {})
    for name in sorted(image.contenders.keys() & DATA_SETTINGS):
        applied = _pair(name, settings.value(name))
        if name in own and meaning_of(name, own[name]) != meaning_of(name, settings.text(name) or ""):
            what = f"{name} was set for node {node_id} at run time, but {applied} keeps more, and applies on all nodes"
            yield warning(what, "to apply the node's value, set it for each broker with an admin client")
        elif name not in own and name in settings.for_this_node:
            what = f"{applied} was set for a single node at run time, and applies on all nodes"
            yield warning(what, f"to undo that, {', and '.join(_how_to_reset(name, node_id, image))}")


def unstated_values(node_id: int, image: ImageState, settings: Settings) -> Iterator[Finding]:
    """Report the cluster's values that have stayed, although no member states them any more."""
    for name in _unstated_names(image.nodes.values(), settings):
        what = f"the cluster keeps {_pair(name, settings.value(name))}, although no node was started with it"
        yield warning(what, _how_to_keep_or_end(name, node_id, image))


def values_without_live_node(node_id: int, image: ImageState, settings: Settings) -> Iterator[Finding]:
    """Report the `unstated_values`, and the cluster's values that only dead members state."""
    yield from unstated_values(node_id, image, settings)

    unstated = _unstated_names(image.nodes.values(), settings)
    for name in _unstated_names(image.live_nodes, settings):
        if name not in unstated:
            what = f"the cluster has {_pair(name, settings.value(name))} only from a node that is down"
            yield warning(what, _how_to_keep_or_end(name, node_id, image))

    yield from _hidden_values(image, settings)


def _hidden_values(image: ImageState, settings: Settings) -> Iterator[Finding]:
    """Report the cluster's values that no live member states, and that a reset of a run-time value would bring back."""
    stated = {value.name for value in _stated_by(image.live_nodes)}
    for name, value in settings.from_cluster.items():
        if name in stated or value in (SETTINGS[name].default, settings.value(name)):
            continue

        down = [str(node.id) for node in image.nodes.values() if any(each.name == name for each in _stated_by([node]))]
        origin = f"only a node that is down has ({', '.join(down)})" if down else "no node was started with"
        what = f"a reset of {name} brings back {_pair(name, value)}, which {origin}"
        yield warning(
            what, f"before a reset, start all nodes with {_pair(name, settings.value(name))}, or another value"
        )


def run_time_values(image: ImageState, settings: Settings) -> Iterator[Finding]:
    """Name the cluster settings that `walrusmq node set` or a removal has set, and no live member states alike."""
    stated = {(value.name, meaning_of(value.name, value.text)) for value in _stated_by(image.live_nodes)}
    for name in sorted(settings.for_all_nodes.keys() & CLUSTER_SETTINGS.keys()):
        meaning = meaning_of(name, settings.text(name) or "")
        is_default = meaning == meaning_of(name, default_text(name))
        if settings.source(name) is Source.ALL_NODES and not is_default and (name, meaning) not in stated:
            what = f"the cluster has {_pair(name, settings.value(name))}, which was set at run time"
            advice = f"it stays, even through restarts, until you run {command('node set', name, '--reset')}"
            yield Finding(Verdict.GOOD, what, advice)


def omissions(node_id: int, image: ImageState, settings: Settings) -> Iterator[Finding]:
    """Report what this node had in its previous run, and may have been started without by mistake."""
    node = image.nodes.get(node_id)
    if node is None or node.profile is None or node.former_profile is None:
        return

    advice = "restart it with its former settings. If you meant this, the warning ends at its next restart"

    # A limit returns to its default while a long retention stays. Nobody has asked for that mix.
    kept = ", ".join(_pair(name, settings.value(name)) for name in _unstated_names(image.nodes.values(), settings))
    for former in node.former_profile.settings:
        if kept and former.keeps < former.default_keeps and settings.source(former.name) is Source.DEFAULT:
            what = f"node {node_id} has lost {former.name}={former.text} in its last restart, while {kept} stays"
            yield warning(what, advice)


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


def differing_values(image: ImageState) -> Iterator[Finding]:
    """Report each cluster setting whose value in effect depends on the node."""
    for name, by_node in compare_values(image).items():
        if len(set(by_node.values())) > 1:
            advice = f"give all nodes the same value. {command('node get', name)} compares them"
            yield warning(f"nodes differ in {name}", advice)


def compare_values(image: ImageState) -> dict[str, dict[int, Any]]:
    """For each cluster setting that is given anywhere, what its value in effect means on each member."""
    given = {node_id: texts for node_id in image.nodes if (texts := texts_in_effect(image, node_id)) is not None}
    return {
        name: {node_id: meaning_of(name, texts.get(name, default_text(name))) for node_id, texts in given.items()}
        for name in sorted(set().union(*given.values()))
    }


def _stated_by(nodes: Iterable[NodeImage]) -> list[StatedValue]:
    profiles = [node.profile for node in nodes if node.profile is not None]
    return [value for profile in profiles for value in profile.settings if value.name in CLUSTER_SETTINGS]


def _unstated_names(nodes: Iterable[NodeImage], settings: Settings) -> list[str]:
    """The settings that have the cluster's value and not the default, although none of these nodes states them."""
    stated = {value.name for value in _stated_by(nodes)}
    return [
        name
        for name, value in settings.from_cluster.items()
        if name not in stated and value != SETTINGS[name].default and settings.source(name) is Source.CLUSTER
    ]


def _how_to_keep_or_end(name: str, node_id: int, image: ImageState) -> str:
    steps = [_how_to_edit(name, SETTINGS[name].default, image), *_how_to_reset(name, node_id, image)]
    return f"if you want it, add it to all nodes' settings. To return to the default, {', and '.join(steps)}"


def _pair(name: str, value: object) -> str:
    return f"{name}={SETTINGS[name].render(value) or '(empty)'}"


def _how_to_edit(name: str, value: object, image: ImageState) -> str:
    """How to make a value the cluster's. `walrusmq node set` would be quicker, but would defeat all later edits."""
    wanted = meaning_of(name, SETTINGS[name].render(value) or "")
    statements = statements_of(image.nodes).values()
    if all(stated and name in stated and meaning_of(name, stated[name].text) == wanted for stated in statements):
        present = clusters_text(image, name) or "(empty)"
        return f"restart it with {name}={present}, then with {_pair(name, value)}"
    return f"start all nodes with {_pair(name, value)}"


def _how_to_reset(name: str, node_id: int, image: ImageState) -> list[str]:
    """The steps that remove each run-time value that counts on a node."""
    is_contended = name in image.contenders and name in DATA_SETTINGS
    counting = map(str, image.nodes if is_contended else [node_id])
    holders = [each for each in counting if name in image.node_configs.get(each, {})]

    steps = [f"delete that config of broker {', '.join(holders)} with an admin client"] if holders else []
    if name in image.node_configs.get(ALL_NODES, {}) or (is_contended and not holders):
        steps.append(f"run {command('node set', name, '--reset')}")
    return steps

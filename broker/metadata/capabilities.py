"""Compares the capabilities in the nodes' profiles: whether a new node may join, and whether it may lead. No I/O.

These rules are part of applying commands, so they must never change.
"""

from collections.abc import Iterable

from walrusmq.broker.metadata.commands import ALL_NODES
from walrusmq.broker.metadata.image_parts import NodeImage
from walrusmq.broker.metadata.image_state import ImageState
from walrusmq.broker.metadata.refusals import ProtectionMissing

CODECS_EXTRA = "the extra codecs"
SCHEMAS_EXTRA = "the extra schema-registry"


def check_protections(image: ImageState, absent: Iterable[str]) -> None:
    """Raise ProtectionMissing if all members have a protection that is ``absent`` from a new node."""
    profiles = [node.profile for node in image.nodes.values() if node.profile is not None]
    missing = [name for name in absent if profiles and all(name in profile.protections for profile in profiles)]
    if missing:
        raise ProtectionMissing(
            f"all members have a protection that this node lacks ({'; '.join(missing)}): start it with their "
            "settings, which `walrusmq node get` shows"
        )


def missing_to_lead(image: ImageState, node: NodeImage) -> tuple[str, ...]:
    """The capabilities that the cluster uses and the node lacks. Other nodes that still wait for some don't count."""
    others = [
        other.profile.capabilities
        for other in image.nodes.values()
        if other is not node and other.profile is not None and not other.awaited
    ]
    if node.profile is None or not others:
        return ()

    missing = []
    for capability in others[0]:
        all_others_have_it = all(capability in other for other in others)
        is_needed = capability.is_needed_to_lead and all_others_have_it and _is_used(image, capability.name)
        if is_needed and capability not in node.profile.capabilities:
            missing.append(capability.name)
    return tuple(missing)


def release_capable_nodes(image: ImageState) -> None:
    """Let the new nodes stop waiting for what they have now, or the cluster no longer needs."""
    for node in image.nodes.values():
        if node.awaited:
            node.awaited = missing_to_lead(image, node)


def _is_used(image: ImageState, capability: str) -> bool:
    if capability == SCHEMAS_EXTRA:
        return "_schemas" in image.topics_by_name
    return _uses_codecs(image) if capability == CODECS_EXTRA else True


def _uses_codecs(image: ImageState) -> bool:
    """Whether a leader has to unpack its producers' batches: to compress them differently, or to compact them."""
    defaults = {name: value.text for name, value in image.cluster_values.items()}
    defaults |= image.node_configs.get(ALL_NODES, {})
    codec = defaults.get("compression.type", "producer")
    policy = defaults.get("log.cleanup.policy", "delete")

    configs = [topic.configs for topic in image.topics.values() if not topic.name.startswith(("__", "_schemas"))]
    return any(
        own.get("compression.type", codec) != "producer" or "compact" in own.get("cleanup.policy", policy)
        for own in ({}, *configs)
    )

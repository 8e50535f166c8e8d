"""Works out from the image which value of a cluster setting applies on a node. No I/O.

This uses the table of settings, so it is no part of applying commands.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from walrusmq.broker.metadata.cluster_values import Statements, keeps_all_of, statements_of
from walrusmq.broker.metadata.commands import ALL_NODES, NamedValue, ResourceType, SetConfigs
from walrusmq.broker.metadata.contenders import SHARED, values_after
from walrusmq.broker.settings.node_settings import CLUSTER_SETTINGS, SETTINGS
from walrusmq.broker.settings.scopes import keeps_as_much
from walrusmq.broker.settings.topic_defaults import EFFECTIVE_DEFAULTS

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image_state import ImageState
    from walrusmq.broker.metadata.profiles import StatedValue

DATA_SETTINGS = {name for name, setting in CLUSTER_SETTINGS.items() if setting.keeps is not None}
TIMESTAMP_TYPE = "log.message.timestamp.type"
APPEND_TIME = "LogAppendTime"
"""It is no data setting, but without it retention deletes new records that have old timestamps."""


def meaning_of(name: str, text: str) -> Any:
    """What a value means, however it is spelt: for a data setting, its measure. None if this version can't read it."""
    setting = SETTINGS[name]
    try:
        value = setting.type.parse(text)
    except ValueError:
        return None
    return setting.type.render(value) if setting.keeps is None else tuple(setting.keeps(value))


def clusters_text(image: ImageState, name: str) -> str:
    """The cluster's value, or else the default."""
    if name in image.cluster_values:
        return image.cluster_values[name].text
    return SETTINGS[name].render(SETTINGS[name].default) or ""


def default_text(name: str) -> str:
    """The value that applies if none is given."""
    return EFFECTIVE_DEFAULTS.get(name) or SETTINGS[name].render(SETTINGS[name].default) or ""


def texts_in_effect(image: ImageState, node_id: int) -> dict[str, str] | None:
    """A member's values of the cluster settings that are given anywhere. None if the image lacks its profile."""
    node = image.nodes.get(node_id)
    if node is None or node.profile is None:
        return None

    texts = {name: value.text for name, value in image.cluster_values.items()}
    texts |= {value.name: value.text for value in node.profile.settings if not value.keeps}
    texts |= image.node_configs.get(ALL_NODES, {}) | run_time_texts(image, node_id)
    return {name: text for name, text in texts.items() if name in CLUSTER_SETTINGS}


def run_time_texts(image: ImageState, node_id: int) -> dict[str, str]:
    """The values that win on one node over those for all nodes. Those that delete data are the same on each."""
    texts = dict(image.node_configs.get(str(node_id), {}))
    node = image.nodes.get(node_id)
    if node is None or node.profile is None:  # the cluster's values don't take it into account yet
        return texts

    for name in sorted(image.contenders.keys() & DATA_SETTINGS):
        shared = image.node_configs.get(ALL_NODES, {}).get(name, clusters_text(image, name))
        winner = _keeping_most(name, [shared if text is SHARED else text for text in image.contenders[name]])
        if winner is None or meaning_of(name, texts.get(name, shared)) == meaning_of(name, winner):
            continue

        if winner == shared:
            del texts[name]
        else:
            texts[name] = winner
    return texts


def pins_before_removal(image: ImageState, node_id: int) -> Iterator[SetConfigs]:
    """Yield commands that set those values at run time without which a node's removal could delete records.

    A removal drops `APPEND_TIME`. In ``node recover`` at feature level 9, it can also look like an agreement.
    """
    before = statements_of(image.nodes)
    after = {other: stated for other, stated in before.items() if other != node_id}
    values = values_after(image, before, after)

    lowered = [
        name
        for name, value in values.items()
        if name in DATA_SETTINGS and not keeps_all_of(value, image.cluster_values.get(name))
    ]
    if _loses_append_time(image, values.get(TIMESTAMP_TYPE), after):
        lowered.append(TIMESTAMP_TYPE)

    for name in lowered:
        if SETTINGS[name].is_changeable and name not in image.node_configs.get(ALL_NODES, {}):
            pin = NamedValue(name=name, value=clusters_text(image, name))
            yield SetConfigs(resource_type=ResourceType.BROKER, name=ALL_NODES, configs=[pin])


def _loses_append_time(image: ImageState, next_value: StatedValue | None, staying: Statements) -> bool:
    """Whether a member that stays has taken `APPEND_TIME` from the cluster, and would no longer get it."""
    is_taken = any(stated is not None and TIMESTAMP_TYPE not in stated for stated in staying.values())
    is_kept = next_value is not None and next_value.text == APPEND_TIME
    return is_taken and not is_kept and clusters_text(image, TIMESTAMP_TYPE) == APPEND_TIME


def _keeping_most(name: str, texts: list[str]) -> str | None:
    """None if this version can read none of them."""
    measures = {text: measure for text in texts if (measure := meaning_of(name, text)) is not None}
    for text, measure in measures.items():
        if all(keeps_as_much(measure, other) for other in measures.values()):
            return text

    # Only cleanup policies have no order. The empty one keeps all.
    return "" if measures else None

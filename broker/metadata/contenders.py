"""Records the *contenders* for each setting that admin clients have set for single nodes. No I/O.

If the setting deletes data, all nodes use the contender that keeps most: see ``values_in_effect``. Only a change of the
setting at run time drops a contender. These rules are part of applying commands, so they must never change.
"""

from walrusmq.broker.metadata.cluster_values import Statements, Values, by_edit, next_values, statements_of
from walrusmq.broker.metadata.commands import ALL_NODES, SetConfigs
from walrusmq.broker.metadata.features import Feature
from walrusmq.broker.metadata.image_state import ImageState
from walrusmq.broker.migrations.agreed_values import by_agreement

SHARED = None
"""As a contender: the run-time value for all nodes, or else the cluster's value, or else the default."""
#: Each stop sets this mark, and it concerns no other node.
_DRAINING = "node.draining"


def follow_members(image: ImageState, before: Statements) -> None:
    """Update the cluster's values and the contenders, after a member has joined, left or returned."""
    image.cluster_values = values_after(image, before, statements_of(image.nodes))
    update_contenders(image)


def values_after(image: ImageState, before: Statements, after: Statements) -> Values:
    """The cluster's values after such a change."""
    rule = by_edit if image.supports(Feature.EDITED_SETTINGS) else by_agreement
    return next_values(image.cluster_values, before, after, rule)


def update_contenders(image: ImageState, edit: SetConfigs | None = None) -> None:
    """Follow a change of the members, of their settings, or of the feature level."""
    if not image.supports(Feature.EDITED_SETTINGS):
        return

    edited = {} if edit is None else {config.name: config.value for config in edit.configs}
    of_members = [image.node_configs.get(str(node_id), {}) for node_id in image.nodes]
    contenders = {}
    for name in sorted(set(image.contenders).union(*of_members) - {_DRAINING}):
        kept = () if name in edited else image.contenders.get(name, ())
        texts = [configs.get(name, SHARED) for configs in of_members]
        own = [text for text in texts if text is not SHARED]

        # A mere default yields to a value that is set for one node. It doesn't in an upgrade or a reset.
        is_given = name in image.cluster_values or name in image.node_configs.get(ALL_NODES, {})
        default_yields = own and not is_given and (kept or edited.get(name) is not None)
        if own or kept:
            contenders[name] = tuple(dict.fromkeys([*kept, *(own if default_yields else texts)]))

    image.contenders = contenders

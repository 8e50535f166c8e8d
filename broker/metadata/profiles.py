"""A node's *profile*: the cluster settings that it states, and its capabilities. It is a part of its registration.

A profile has all that the image needs to compare it with others. The image never consults the table of settings,
because that changes between versions, and all versions must build the same image.
"""

from walrusmq.protocol.primitives import Array, Bool, Int32, Int64, String
from walrusmq.protocol.schema import field, message, struct


@struct
class StatedValue:
    """The value of a cluster setting, from a node's flags, variables or files."""

    name: str = field(String, "0+")
    text: str = field(String, "0+")
    keeps: list[int] = field(Array(Int64), "0+")
    """How much data the value keeps: see ``settings/scopes.py``. Empty if the setting deletes nothing."""
    default_keeps: list[int] = field(Array(Int64), "0+")
    """The same for the built-in default."""


@struct
class Capability:
    """Something that all nodes should have alike, such as a listener."""

    name: str = field(String, "0+")
    value: str = field(String, "0+")
    is_needed_to_lead: bool = field(Bool, "0+")


@struct
class NodeProfile:
    """It never contains a secret."""

    settings: list[StatedValue] = field(Array(StatedValue), "0+")
    capabilities: list[Capability] = field(Array(Capability), "0+")
    protections: list[str] = field(Array(String), "0+")
    absent_protections: list[str] = field(Array(String), "0+")
    """A protection is in neither list if it doesn't apply, such as the logins of a listener that the node lacks."""


@message(api_key=None, kind="data", versions="0", flexible="0+")
class SetProfile:
    """The profile of a node that registered before the cluster had `Feature.CLUSTER_SETTINGS`."""

    node_id: int = field(Int32, "0+")
    incarnation: int = field(Int64, "0+")
    profile: NodeProfile = field(NodeProfile, "0+")

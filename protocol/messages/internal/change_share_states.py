"""ChangeShareStates: a partition's leader loads or stores share states at their groups' coordinator.

A *share state* is a share group's progress in one partition. A leader first *claims* the state, which returns it and
fences earlier leaders. It can then write changes.
"""

from walrusmq.protocol.primitives import Array, Bool, Bytes, ErrorText, Int16, Int32, Int64, String, Uuid
from walrusmq.protocol.schema import Request, field, message, struct


@struct
class ShareStateChange:
    """A claim or a write.

    A claim sets ``leader_epoch``, and a write sets ``state_epoch``, ``sequence``, ``start_offset`` and ``runs``.
    """

    group_id: str = field(String, "0+")
    topic_id: bytes = field(Uuid, "0+")
    partition: int = field(Int32, "0+")
    is_claim: bool = field(Bool, "0+")
    leader_epoch: int = field(Int32, "0+")
    state_epoch: int = field(Int64, "0+")
    sequence: int = field(Int64, "0+")
    start_offset: int = field(Int64, "0+")
    runs: bytes = field(Bytes, "0+")


@message(api_key=10080, kind="request", versions="0", flexible="0+")
class ChangeShareStatesRequest(Request["ChangeShareStatesResponse"]):
    """Before a claim, the receiver applies the metadata log up to ``applied_index``."""

    applied_index: int = field(Int64, "0+")
    changes: list[ShareStateChange] = field(Array(ShareStateChange), "0+")


@struct
class ShareStateAnswer:
    """Only the answer to a claim has a state."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    state_epoch: int = field(Int64, "0+")
    start_offset: int = field(Int64, "0+")
    runs: bytes = field(Bytes, "0+")


@message(api_key=10080, kind="response", versions="0", flexible="0+")
class ChangeShareStatesResponse:
    """One answer for each change, in request order."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    answers: list[ShareStateAnswer] = field(Array(ShareStateAnswer), "0+")

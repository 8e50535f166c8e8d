"""IssueTickets: a partition's leader asks a coordinator whether transactions include the leader's partitions.

A positive answer is a *ticket*, which permits the leader to append that transaction's batches.
"""

from walrusmq.protocol.primitives import Array, Bool, ErrorText, Int16, Int32, Int64, String
from walrusmq.protocol.schema import Request, field, message, struct


@struct
class TicketPartition:
    """A partition, named as in the transaction's state."""

    topic: str = field(String, "0+")
    partition: int = field(Int32, "0+")


@struct
class TicketQuestion:
    """With ``adds_partitions``, the coordinator adds the partitions that the transaction lacks."""

    transactional_id: str = field(String, "0+")
    producer_id: int = field(Int64, "0+")
    producer_epoch: int = field(Int16, "0+")
    adds_partitions: bool = field(Bool, "0+")
    partitions: list[TicketPartition] = field(Array(TicketPartition), "0+")


@message(api_key=10050, kind="request", versions="0", flexible="0+")
class IssueTicketsRequest(Request["IssueTicketsResponse"]):
    """The receiver first applies the metadata log up to ``applied_index``."""

    applied_index: int = field(Int64, "0+")
    questions: list[TicketQuestion] = field(Array(TicketQuestion), "0+")


@struct
class TicketAnswer:
    """The transaction's number, or why there is no ticket."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    number: int = field(Int32, "0+", default=-1)


@message(api_key=10050, kind="response", versions="0", flexible="0+")
class IssueTicketsResponse:
    """One answer for each partition of each question, in request order."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    answers: list[TicketAnswer] = field(Array(TicketAnswer), "0+")

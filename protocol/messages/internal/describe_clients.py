"""DescribeClients: a node asks another for its clients, on behalf of a user who can reach only one of them."""

from walrusmq.protocol.messages.clients import ClientQuery, ClientReport
from walrusmq.protocol.primitives import ErrorText, Int16, String
from walrusmq.protocol.schema import Request, field, message


@message(api_key=10100, kind="request", versions="0", flexible="0+")
class DescribeClientsRequest(Request["DescribeClientsResponse"]):
    """The query, and who asks. The answer names only the topics and groups that this user may describe."""

    query: ClientQuery = field(ClientQuery, "0+")
    principal: str = field(String, "0+")
    host: str = field(String, "0+")


@message(api_key=10100, kind="response", versions="0", flexible="0+")
class DescribeClientsResponse:
    """The report."""

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    report: ClientReport = field(ClientReport, "0+")

"""The admin client's requests about transactions."""

from walrusmq.client.admin.descriptions import TransactionDescription, described_transaction
from walrusmq.client.errors import check, the_one
from walrusmq.client.network.cluster import TRANSACTION, Cluster
from walrusmq.protocol.messages.describe_transactions import DescribeTransactionsRequest


async def describe_transaction(cluster: Cluster, transactional_id: str) -> TransactionDescription:
    """See `Admin.describe_transaction`."""
    what = f"transactional id {transactional_id}"
    response = await cluster.ask_coordinator(
        transactional_id,
        DescribeTransactionsRequest(transactional_ids=[transactional_id], is_direct=True),
        lambda answer: [state.error_code for state in answer.transaction_states],
        kind=TRANSACTION,
    )
    found = the_one(response.transaction_states, what)
    check(found.error_code, what)
    return described_transaction(found, await cluster.coordinator(transactional_id, TRANSACTION))

"""Which code a transactional producer gets for an error."""

import pytest
from support.metadata.handler_fakes import FakeContext

from walrusmq.broker.handlers.steps.transaction_requests import code_of
from walrusmq.protocol.errors import ErrorCode, error_for

ABORTABLE = ErrorCode.TRANSACTION_ABORTABLE
FENCED = ErrorCode.PRODUCER_FENCED
OLD_EPOCH = ErrorCode.INVALID_PRODUCER_EPOCH
STREAMS = "app-StreamThread-12-producer"


@pytest.mark.parametrize(
    ("code", "version", "client_id", "expected"),
    [
        (FENCED, 1, None, OLD_EPOCH),
        (FENCED, 2, STREAMS, FENCED),
        (ABORTABLE, 1, None, ABORTABLE),
        (ABORTABLE, 2, STREAMS, OLD_EPOCH),
        (ABORTABLE, 2, f"{STREAMS}-2", ABORTABLE),
    ],
)
def test_a_producer_gets_a_code_that_it_knows_and_recovers_from(code, version, client_id, expected):
    context = FakeContext(None, version, client_id=client_id)

    assert code_of(error_for(code, "refused"), context, first_version_with_fenced=2) == expected

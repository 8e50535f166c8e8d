"""The groups in which ``redrive`` and ``get`` keep their positions never have consumers."""

import pytest

from walrusmq.findings.applications import behind
from walrusmq.findings.lags import Lag
from walrusmq.protocol.cursors import GET_CURSOR, REDRIVE_CURSOR


@pytest.mark.parametrize(("group", "verb"), [(REDRIVE_CURSOR, "redrive"), (GET_CURSOR, "get")])
def test_a_cursor_that_is_behind_is_not_to_be_deleted(group: str, verb: str) -> None:
    finding = behind(Lag(group, "dlq.orders", members=0, records=1, seconds=60))

    assert "groups delete" not in finding.advice
    assert f"`walrusmq {verb} dlq.orders`" in finding.advice

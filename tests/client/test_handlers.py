"""Which errors of a handler count against its record."""

import pytest

from walrusmq.client import handlers
from walrusmq.client.handlers import NoThread, described, is_records_fault


@pytest.mark.parametrize(
    ("error", "counts", "counts_at_exit"),
    [
        (RuntimeError("cannot schedule new futures after interpreter shutdown"), False, False),
        (RuntimeError("cannot schedule new futures after shutdown"), True, False),
        (RuntimeError("an interpreter shutdown is no valid order"), True, True),
        (ValueError("unknown order: interpreter shutdown"), True, True),
        (NoThread("there is none"), False, False),
    ],
)
def test_a_refused_thread_is_no_records_fault(error, counts, counts_at_exit, monkeypatch):
    assert is_records_fault(error) == counts

    monkeypatch.setattr(handlers, "is_exiting", lambda: True)
    assert is_records_fault(error) == counts_at_exit


def test_a_group_is_described_by_its_distinct_errors():
    inner = ExceptionGroup("more tasks", [KeyError("id"), ValueError("no price")])
    assert described(ExceptionGroup("tasks", [KeyError("id"), inner])) == "KeyError: 'id'; ValueError: no price"

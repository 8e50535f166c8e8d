"""Which errors of a handler count against its record."""

import logging
from contextlib import nullcontext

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

    monkeypatch.setattr(handlers.threading.main_thread(), "is_alive", lambda: False)
    assert is_records_fault(error) == counts_at_exit


def test_a_group_is_described_by_its_distinct_errors():
    inner = ExceptionGroup("more tasks", [KeyError("id"), ValueError("no price")])
    assert described(ExceptionGroup("tasks", [KeyError("id"), inner])) == "KeyError: 'id'; ValueError: no price"


def caused_by(cause, error=None):
    error = error or ValueError("outer")
    error.__cause__ = cause
    return error


OUTAGE = OSError("down")
CYCLE = ValueError("cycle")


@pytest.mark.parametrize(
    ("error", "text", "is_by_cause"),
    [
        (OUTAGE, "OSError: down", False),
        (ExceptionGroup("g", [ValueError(), ExceptionGroup("h", [OUTAGE])]), ", from OSError: down", False),
        (caused_by(caused_by(OUTAGE)), "ValueError: outer, from OSError: down", True),
        (ExceptionGroup("g", [caused_by(OUTAGE), caused_by(CYCLE, CYCLE)]), ", from OSError: down", True),
        (caused_by(CYCLE), None, None),
    ],
)
def test_an_outage_is_found_among_causes_and_members(error, text, is_by_cause) -> None:
    assert handlers.find_cause(error, (OSError,)) is (text and OUTAGE)
    if text:
        assert handlers.described_with_cause(error, OUTAGE).endswith(text)
        assert handlers.is_only_caused_by(error, (OSError,)) == is_by_cause


@pytest.mark.traceback
@pytest.mark.parametrize(
    ("text", "shown"),
    [("x" * 988, "x" * 988), ("x" * 989, "x" * 988 + "... (1001 characters)"), ("\udc80", "\\udc80")],
    ids=["longest", "too long", "no text"],
)
def test_an_errors_text_and_its_traceback_are_fit_for_a_log(caplog, text, shown) -> None:
    error = ValueError(text)
    handlers.warn_with_traceback(logging.getLogger("walrusmq.client"), "failed", error)

    (record,) = caplog.records
    assert handlers.described(error) == f"ValueError: {shown}"
    assert record.getMessage() == ("failed" if text == shown else f"failed\nValueError: {shown}")
    assert (record.exc_info and record.exc_info[1]) == (error if text == shown else None)


@pytest.mark.parametrize(
    ("handler", "fits"), [(print, True), (dict, True), (lambda _: 0, True), (lambda: 0, False), (None, False)]
)
def test_a_handler_must_take_one_record_if_its_signature_can_be_seen(handler, fits) -> None:
    with nullcontext() if fits else pytest.raises(handlers.WrongHandler, match="takes one record"):
        handlers.check_handler(handler)

"""Rate limiting of log lines."""

from __future__ import annotations

from walrusmq.runtime.log_budget import LogBudget


def test_lines_beyond_the_limit_are_suppressed_and_counted() -> None:
    budget = LogBudget(2)
    flood = [budget.admit(10 + n / 100) for n in range(50)]
    assert flood == ["", ""] + [None] * 48
    assert budget.admit(11.0) == " (48 similar lines suppressed)"
    assert budget.admit(11.1) == ""
    assert budget.admit(11.2) is None


def test_occasional_lines_are_always_logged() -> None:
    budget = LogBudget(1)
    assert [budget.admit(float(second)) for second in range(5)] == [""] * 5

"""Rate limiting of log lines."""

import asyncio
import logging

from support.waiting import until

from walrusmq.runtime.limits import log_budget
from walrusmq.runtime.limits.log_budget import LogBudget, LogInterval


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


async def test_a_storm_is_summed_up_without_waiting_for_another_line(caplog, monkeypatch) -> None:
    monkeypatch.setattr(log_budget, "SUMMED_S", 0.001)
    monkeypatch.setattr(log_budget, "MAX_SOURCES", 2)
    caplog.set_level(logging.INFO, "storm")
    budget = LogBudget.summed(logging.getLogger("storm"), "events", lines=3, per_source=2)
    sources = ["busy"] * 1000 + ["quiet", "late", "later", "latest"]
    assert [each for each in sources if budget.admit(0, each) == ""] == ["busy", "busy", "quiet"]
    await until(lambda: caplog.messages)
    assert budget.admits("busy")
    budget.flush()
    assert caplog.messages == ["1001 more events in the last 0 s: busy (998); late (1); others (2)"]


def test_each_lasting_problem_is_logged_once_in_its_own_interval():
    repeats = LogInterval(60)
    events = [(0, "disk"), (30, "store"), (59, "disk"), (60, "disk"), (60, "store"), (90, "store")]

    logged = [(now_s, key) for now_s, key in events if repeats.admit(now_s, key)]

    assert logged == [(0, "disk"), (30, "store"), (60, "disk"), (90, "store")]


async def test_each_summary_comes_at_the_end_of_its_period_and_has_only_its_own_lines(virtual_time, caplog) -> None:
    caplog.set_level(logging.INFO, "storm")
    budget = LogBudget.summed(logging.getLogger("storm"), "events", lines=2, per_source=1)
    for sources, summary in [
        ("aab", "1 more events in the last 10 s: a (1)"),
        ("abcdefghh", "h (2); c (1); d (1); e (1); f (1); others (1)"),
    ]:
        caplog.clear()
        assert budget.admits(sources[0])
        await asyncio.sleep(4)
        assert [source for source in sources[1:] if budget.admits(source)] == ["b"]

        await asyncio.sleep(5.9)
        assert caplog.messages == []
        await asyncio.sleep(0.2)
        assert [message[-len(summary) :] for message in caplog.messages] == [summary]


def test_what_clients_choose_takes_bounded_room() -> None:
    assert [log_budget.shortened("x" * length) for length in (255, 256)] == ["x" * 255, "x" * 254 + "…"]

    repeats = LogInterval(60)
    assert all(repeats.admit(0, key) for key in range(log_budget.MAX_SOURCES))
    assert [repeats.admit(0, key) for key in (0, "one more", 0)] == [False, True, True]

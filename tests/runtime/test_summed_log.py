"""A storm of lines is summed up, and hides no other source."""

import logging

from support.waiting import until

from walrusmq.runtime import summed_log
from walrusmq.runtime.summed_log import SummedLog


async def test_a_storm_is_summed_up_without_waiting_for_another_line(caplog, monkeypatch) -> None:
    monkeypatch.setattr(summed_log, "WINDOW_S", 0)
    monkeypatch.setattr(summed_log, "MAX_SOURCES", 2)
    caplog.set_level(logging.INFO, "storm")
    log = SummedLog(logging.getLogger("storm"), "events", lines=3, lines_per_source=2)
    for source in ["busy"] * 1000 + ["quiet", "late", "later", "latest"]:
        log.log(source, f"{source} at 100%")
    await until(lambda: len(caplog.messages) > 3)
    log.log("busy", "again")
    log.flush()
    summary = "1001 more events in the last 0 s: busy (998); late (1); others (2)"
    assert caplog.messages == ["busy at 100%", "busy at 100%", "quiet at 100%", summary, "again"]

"""Makes nodes seal segments as releases before 0.14.0 did."""

from walrusmq.segments.log.open_log import OpenLog
from walrusmq.segments.segment import NO_TIMESTAMP


def store_no_times_of_writing(monkeypatch):
    """A segment is then as old as its records' timestamps, or without any, as its file."""
    monkeypatch.setattr(OpenLog, "last_write_ms", lambda _: NO_TIMESTAMP)

"""Runs ``assert_survives_crashes`` with short waits, and several at once."""

import re
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from walrusmq.runtime.system.process_tree import STOP_SIGNALS
from walrusmq.testing import Broker


def service(name):
    """The command for a function of ``crashing_services.py``."""
    return [sys.executable, "-P", Path(__file__).with_name("crashing_services.py"), name]


def verdict(command, *, new_broker=Broker, topic="orders", output="invoices", **arguments):
    """The failure of a crash test, or None. A result is the first number in a record, or in a line of results.txt."""
    # A service that has escaped its kill may create its files again while the folder is being removed.
    with new_broker() as broker, tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        broker.create_topic(topic, partitions=3)
        broker.create_topic(output)
        file = Path(folder, "results.txt")
        file.touch()

        def results():
            whole_lines = file.read_bytes().split(b"\n")[:-1]
            values = whole_lines + [record.value for record in broker.records(output)]
            return [found[0] for value in values if (found := re.search(rb"\d+", value))]

        defaults = {"group": "billing", "record": str, "results": results, "stall_for": 1, "kills": 1}
        try:
            broker.assert_survives_crashes(command, topic=topic, cwd=folder, **(defaults | arguments))
        except AssertionError as failure:
            return str(failure)
    return None


def side_by_side(function, cases, signals=STOP_SIGNALS[:1]):
    """The function's result for each case. Crash tests mostly wait, so they run in threads.

    Starting services takes most of their CPU time, so the kill at a commit isn't repeated, and only one signal is sent.
    """
    with pytest.MonkeyPatch.context() as patch, ThreadPoolExecutor(len(cases)) as threads:
        patch.setattr("walrusmq.testing.crashes.crash_test.MORE_COMMIT_KILLS", 0)
        patch.setattr("walrusmq.testing.crashes.crash_test.STOP_SIGNALS", signals)
        return dict(zip(cases, threads.map(function, cases), strict=True))

"""Notices output that a service writes after it has committed all its input, for ``assert_at_least_once``."""

import threading
from typing import Any

from walrusmq.broker.handlers.context import Context
from walrusmq.client.records import Record
from walrusmq.testing.at_least_once.commits import Commit, Commits
from walrusmq.testing.at_least_once.held_output import Output, outputs_in
from walrusmq.testing.faults.aims import api_name
from walrusmq.testing.faults.injection import Handler


class LateOutput:
    """A `Watcher`. Polling couldn't tell whether a commit or an output has come first.

    Args:
        group: The service's group.
        uncommitted: The input records that it hasn't committed.
        outputs: Its output so far. Only the same clients' records for the same topics count.
    """

    def __init__(self, group: str, uncommitted: list[Record], outputs: list[Output]) -> None:
        self.first: Output | None = None
        self._commits = Commits(group)
        self._uncommitted = uncommitted
        self._writers = {(output.client_id, output.topic) for output in outputs}
        self._lock = threading.Lock()

    def __call__(self, serve: Handler, request: Any, context: Context) -> Any:
        with self._lock:
            for commit in self._commits.made_by(request, context):
                self._uncommitted = [record for record in self._uncommitted if not _covers(commit, record)]

            if api_name(request) == "Produce" and not self._uncommitted:
                for output in outputs_in(request, context):
                    if self.first is None and (output.client_id, output.topic) in self._writers:
                        self.first = output

        return serve(request, context)


def _covers(commit: Commit, record: Record) -> bool:
    return commit.topic == record.topic and commit.partition == record.partition and record.offset in commit.offsets

"""One run of a service, from its start to its kill. It sees the service's requests in the nodes' threads."""

import threading
from functools import partial
from typing import Any

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.metadata.topics import is_internal
from walrusmq.broker.server.connection import Connection
from walrusmq.broker.server.handling import CLOSE_CONNECTION
from walrusmq.runtime.system.process_tree import ProcessTree
from walrusmq.testing.at_least_once.commits import Commits
from walrusmq.testing.at_least_once.fixes import library_of
from walrusmq.testing.at_least_once.held_output import HeldOutput
from walrusmq.testing.crashes.status import Behaviour, Moment
from walrusmq.testing.faults.aims import api_name, fetch_offsets, groups_of, partitions_of
from walrusmq.testing.faults.injection import Handler

MEMBERS_REQUESTS = {"JoinGroup", "SyncGroup", "Heartbeat", "ConsumerGroupHeartbeat", "ShareGroupHeartbeat"}


class ServiceRun:
    """A `Watcher` for the connections that were opened during this run. ``lock`` guards it and ``behaviour``."""

    def __init__(
        self, processes: ProcessTree, *, group: str | None, topic: str, behaviour: Behaviour, lock: threading.RLock
    ) -> None:
        self.processes = processes
        self.is_killed = False
        self.is_signalled = False
        self.memberships: set[tuple[Connection, str]] = set()
        """The connections of groups' members, each with its group. Some may be the test's own consumers."""
        self.start_offsets: dict[int, int] = {}
        self.held_output: HeldOutput | None = None
        self.kill_moment: Moment | None = None
        self.kill_topic: str | None = None
        """For `Moment.AT_PRODUCE`, the topic that the request must write to."""
        self.end_offsets: dict[int, int] | None = None
        """Once it is dead, where the input topic has ended at that time."""

        self._group = group
        self._topic = topic
        self._behaviour = behaviour
        self._lock = lock
        self._commits = Commits(group)

    def kill(self) -> None:
        """Kill the service, and drop its stalled output. A second call does nothing."""
        with self._lock:
            if self.is_killed:
                return
            self.is_killed = True
            self.processes.kill()

        if self.held_output is not None:
            self.held_output.release()

    def reads_after_death(self, request: Any, context: Context) -> bool:
        """Whether this request shows that its sender has received inputs which were sent after the kill."""
        if self.end_offsets is None or api_name(request) != "Fetch":
            return False

        return any(
            offset > self.end_offsets.get(partition, 0)
            for (topic, partition), offset in fetch_offsets(request, context).items()
            if topic == self._topic and partition is not None
        )

    def __call__(self, serve: Handler, request: Any, context: Context) -> Any:
        if self.held_output is None:
            return self._serve_or_drop(serve, request, context)
        return self.held_output(partial(self._serve_or_drop, serve), request, context)

    def _serve_or_drop(self, serve: Handler, request: Any, context: Context) -> Any:
        with self._lock:
            if api_name(request) in MEMBERS_REQUESTS:
                self.memberships.add((context.connection, request.group_id))

            if self.is_killed:
                is_dropped = self._may_be_left_over(request)
            else:
                self._observe(request, context)
                is_dropped = self._kill_if_due(request, context)

        return CLOSE_CONNECTION if is_dropped else serve(request, context)

    def _may_be_left_over(self, request: Any) -> bool:
        """Whether this may be a write from the dead service's sockets. The test's own consumers go on reading."""
        return hasattr(request, "transactional_id") or getattr(request, "group_id", "") == self._group

    def _observe(self, request: Any, context: Context) -> None:
        behaviour = self._behaviour
        if transactional_id := getattr(request, "transactional_id", None):
            behaviour.transactional_ids.add(transactional_id)

        match api_name(request):
            case "Produce":
                topics = _topics_of(request, context) - {self._topic, ""}
                behaviour.output_topics.update(topic for topic in topics if not is_internal(topic))
            case "Fetch":
                self._observe_fetch(fetch_offsets(request, context), context)
            case "ShareFetch" if self._topic in _topics_of(request, context):
                behaviour.groups.add(request.group_id)
                if request.group_id == self._group:
                    behaviour.is_share_group = True
                self._observe_fetch(dict.fromkeys(partitions_of(request, context), 0), context)
            case "OffsetFetch" | "OffsetCommit" | "TxnOffsetCommit" if self._topic in _topics_of(request, context):
                behaviour.groups.update(groups_of(request))

    def _observe_fetch(self, offsets: dict[Any, int], context: Context) -> None:
        for (topic, partition), offset in offsets.items():
            if topic == self._topic and partition not in self.start_offsets:
                self.start_offsets[partition] = offset
                self._behaviour.library = library_of(context.client_id or "", context.connection.software)

    def _kill_if_due(self, request: Any, context: Context) -> bool:
        """Kill the service if this request is the chosen moment. Returns whether the request dies with it."""
        is_produce = api_name(request) == "Produce"
        if self.kill_moment is Moment.AT_PRODUCE and is_produce and self.kill_topic in _topics_of(request, context):
            self.kill()
            return True

        new_offsets = self._new_commit_offsets(request, context)
        if new_offsets and self.kill_moment is Moment.BEFORE_COMMIT:
            self.kill()
            return True

        # The kill comes before the commit is stored, so that the service has no time to finish its records.
        if new_offsets and self.kill_moment is Moment.AT_COMMIT:
            self.kill()
        self._behaviour.commit_offsets.update(new_offsets)
        return False

    def _new_commit_offsets(self, request: Any, context: Context) -> dict[int, int]:
        """The partitions in which this request commits more than any earlier one, and their offsets."""
        highest = self._behaviour.commit_offsets
        return {
            commit.partition: commit.offsets.stop
            for commit in self._commits.made_by(request, context)
            if commit.topic == self._topic and commit.offsets.stop > highest.get(commit.partition, 0)
        }


def _topics_of(request: Any, context: Context) -> set[str]:
    return {topic for topic, _ in partitions_of(request, context)}

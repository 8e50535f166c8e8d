"""The object that the fixtures return with ``--walrus-bootstrap``, or for a broker that another process runs."""

from __future__ import annotations

import logging
from functools import partial
from typing import Any

from walrusmq.client import Admin, BrokerError
from walrusmq.client.admin import listings
from walrusmq.client.network.addresses import plain_addresses
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.leave_group import LeaveGroupRequest, MemberIdentity
from walrusmq.testing.broker import Broker
from walrusmq.testing.nodes.broker_thread import BrokerThread
from walrusmq.testing.wire import OverTheWire

__tracebackhide__ = True

ALREADY_GONE = (ErrorCode.GROUP_ID_NOT_FOUND, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)

logger = logging.getLogger("walrusmq.testing")
_leftovers: dict[str, set[tuple[str, str]]] = {}
"""For each broker's address, the topics and groups that earlier tests created and failed to delete."""


class ExistingBroker(OverTheWire):
    """An existing broker, such as Apache Kafka. Topics and groups that a test creates are deleted afterwards.

    It doesn't support faults, so tests that use them are skipped.
    """

    def __init__(self, bootstrap_servers: str) -> None:
        super().__init__(plain_addresses(bootstrap_servers))
        self._topics: set[str] = set()
        self._groups: set[str] = set()
        self._gap = ""
        """What the listing of those earlier groups has lacked."""

    def __enter__(self) -> ExistingBroker:
        self._thread = BrokerThread("walrusmq-client")
        self._thread.start()
        try:
            self._topics, self._groups, self._gap = self._ask(_names)
        except BaseException:
            self._thread.stop()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        assert self._thread is not None, "entered first"
        try:
            if not self._thread.is_forked:
                self._ask(self._clean_up)
        finally:
            self._thread.stop()
            self._thread = None

    def reset(self) -> None:
        """Delete the topics and groups that were created since the fixture began."""
        self._ask(self._clean_up)

    def __getattr__(self, name: str) -> Any:
        from unittest import SkipTest

        if hasattr(Broker, name):
            raise SkipTest(f"{name} needs a broker of the test's own, not the one at {self._bootstrap_servers}")
        raise AttributeError(f"{type(self).__name__!r} object has no attribute {name!r}")

    async def _clean_up(self, admin: Admin) -> None:
        """Delete the test's topics and groups. A failure is logged, and retried after the next test."""
        topics, groups, gap = await _names(admin)
        if gap := self._gap or gap:
            logger.warning("the test's groups may stay on %s: %s", self._bootstrap_servers, gap)

        earlier_groups = groups if self._gap else self._groups  # any group may have been there, but unlisted
        left = _leftovers.setdefault(self._bootstrap_servers, set())

        # Delete topics first. That also deletes their offsets, even if an open consumer keeps its group alive.
        for kind, names, earlier, delete in (
            ("topic", topics, self._topics, admin.delete_topic),
            ("group", groups, earlier_groups, partial(_delete_group, admin)),
        ):
            for name in sorted(name for name in names if name not in earlier or (kind, name) in left):
                left.discard((kind, name))
                try:
                    await delete(name)
                except BrokerError as error:
                    if error.code not in ALREADY_GONE:
                        left.add((kind, name))
                        logger.warning("the test's %s %r stays on %s: %s", kind, name, self._bootstrap_servers, error)


async def _delete_group(admin: Admin, name: str) -> None:
    """Remove a group's members, and delete the group. An unclosed consumer would otherwise delay the next test."""
    group = await admin.describe_group(name)
    if group.members and group.protocol != "share":  # Kafka can't remove the members of a share group
        members = [MemberIdentity(member_id=member.member_id) for member in group.members]
        request = LeaveGroupRequest(group_id=name, members=members)
        await admin._cluster.ask_coordinator(name, request, lambda answer: [answer.error_code])
    await admin.delete_group(name)


class SharedBroker(ExistingBroker):
    """The broker of ``--walrus-port``, as one of xdist's workers sees it."""

    def __init__(self, port: int, registry_port: int | None) -> None:
        super().__init__(f"127.0.0.1:{port}")
        self.port = port
        if registry_port is not None:
            self.schema_registry_url = f"http://127.0.0.1:{registry_port}"

    def __getattr__(self, name: str) -> Any:
        raise AttributeError(
            f"the broker of --walrus-port has no {name!r} here, because xdist's workers share it: "
            "use the fixture walrus for a broker of the test's own"
        )

    def reset(self) -> None:
        raise RuntimeError("the broker of --walrus-port can't be reset, because xdist's workers share it")

    async def _clean_up(self, admin: Admin) -> None:
        """Delete nothing, because the other workers may still be using their topics."""


async def _names(admin: Admin) -> tuple[set[str], set[str], str]:
    """The topics, the groups, and what the listing of the groups lacks."""
    topics = await admin.list_topics()
    groups = await listings.list_available(admin, listings.GROUPS)
    return set(topics), set(groups.entries), groups.gap

"""The object that the fixtures return with ``--walrus-bootstrap``, or for a broker that another process runs."""

import logging
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from walrusmq.client import Admin, BrokerError
from walrusmq.client.addresses import plain_addresses
from walrusmq.client.admin import listings
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.leave_group import LeaveGroupRequest, MemberIdentity
from walrusmq.testing.broker import Broker
from walrusmq.testing.nodes.broker_thread import BrokerThread
from walrusmq.testing.spared import OLDER, OPTION, SPARED, note_listing
from walrusmq.testing.state.contents import OWN_CLIENT_ID
from walrusmq.testing.values import Schema, encode_for_send
from walrusmq.testing.wire import OverTheWire

if TYPE_CHECKING:
    from walrusmq.client import RecordMetadata
    from walrusmq.client.admin.descriptions import GroupDescription
    from walrusmq.client.records import Record
    from walrusmq.testing.results import Group
    from walrusmq.testing.state.contents import View

__tracebackhide__ = True

type Deletion = Callable[[Admin, str], Awaitable[None]]

ALREADY_GONE = (ErrorCode.GROUP_ID_NOT_FOUND, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)

logger = logging.getLogger("walrusmq.testing")
_leftovers: dict[str, set[tuple[str, str]]] = {}
"""For each broker's address, the topics and groups that earlier tests created and failed to delete."""


class ExistingBroker(OverTheWire):
    """An existing broker, such as Apache Kafka. The topics and groups that appear during a test are deleted afterwards.

    If it ``has_other_users``, only those are deleted whose names the test has given to this object's methods.

    It doesn't support faults, so tests that use them are skipped.
    """

    def __init__(self, bootstrap_servers: str, *, has_other_users: bool = False) -> None:
        super().__init__(plain_addresses(bootstrap_servers))
        self._has_other_users = has_other_users
        self._topics: set[str] = set()
        self._groups: set[str] = set()
        self._gap = ""
        """What the listing of those earlier groups has lacked."""
        self._named: set[tuple[str, str]] = set()
        """The topics and groups that the test has given to a method, each after its kind."""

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
        """Delete the test's topics and groups. Logs those that stay because they may be somebody else's."""
        earlier = set(SPARED)
        self._ask(partial(self._clean_up, delete_group=_reset_group))

        for kind, name in sorted(SPARED - earlier):
            logger.warning("reset() has left the %s %r, which may be somebody else's: see %s", kind, name, OPTION)

    def create_topic(self, name: str, **arguments: Any) -> None:
        super().create_topic(name, **arguments)
        self._named.add(("topic", name))

    def send(
        self, topic: str, value: object = None, *, schema: Schema | None = None, **arguments: Any
    ) -> RecordMetadata:
        data = encode_for_send(value, schema, topic, self)
        self._named.add(("topic", topic))
        return super().send(topic, data, **arguments)

    def _records(self, topic: str, view: View) -> list[Record]:
        self._named.add(("topic", topic))
        return super()._records(topic, view)

    def _count_offsets(self, topic: str) -> int:
        self._named.add(("topic", topic))
        return super()._count_offsets(topic)

    def _groups_with(self, name: str) -> dict[str, Group]:
        self._named.add(("group", name))
        return super()._groups_with(name)

    def __getattr__(self, name: str) -> Any:
        from unittest import SkipTest

        if hasattr(Broker, name):
            raise SkipTest(f"{name} needs a broker of the test's own, not the one at {self._bootstrap_servers}")
        raise AttributeError(f"{type(self).__name__!r} object has no attribute {name!r}")

    async def _clean_up(self, admin: Admin, delete_group: Deletion | None = None) -> None:
        """Delete the test's topics and groups. A failure is logged, and retried after the next test."""
        topics, groups, gap = await _names(admin)
        if gap := self._gap or gap:
            logger.warning("the test's groups may stay on %s: %s", self._bootstrap_servers, gap)

        # Delete topics first. That also deletes their offsets, even if an open consumer keeps its group alive.
        await self._delete_new("topic", topics, self._topics, admin.delete_topic)

        earlier_groups = groups if self._gap else self._groups  # any group may have been there, but unlisted
        await self._delete_new("group", groups, earlier_groups, partial(delete_group or _delete_group, admin))

    async def _delete_new(
        self, kind: str, names: set[str], earlier: set[str], delete: Callable[[str], Awaitable[None]]
    ) -> None:
        left = _leftovers.setdefault(self._bootstrap_servers, set())
        retried = {name for name in names if (kind, name) in left}
        left -= {entry for entry in left if entry[0] == kind}  # if one has gone, somebody else may take its name

        note_listing(kind, names)
        OLDER.update(self._named.intersection((kind, name) for name in (names & earlier) - retried))

        for name in sorted(names - earlier | retried):
            if self._has_other_users and (kind, name) not in self._named and name not in retried:
                SPARED.add((kind, name))
                continue

            SPARED.discard((kind, name))
            try:
                await delete(name)
            except BrokerError as error:
                if error.code not in ALREADY_GONE:
                    left.add((kind, name))
                    logger.warning("the test's %s %r stays on %s: %s", kind, name, self._bootstrap_servers, error)


def has_topics(bootstrap_servers: str, **admins_arguments: Any) -> bool:
    """Whether a broker has any topic that isn't internal. Raises a ClientError, or ValueError for a wrong address."""

    async def ask() -> bool:
        async with Admin(plain_addresses(bootstrap_servers), client_id=OWN_CLIENT_ID, **admins_arguments) as admin:
            return bool(await admin.list_topics())

    thread = BrokerThread("walrusmq-client")
    thread.start()
    try:
        return thread.run(ask())
    finally:
        thread.stop()


async def _delete_group(admin: Admin, name: str) -> None:
    """Remove a group's members, and delete the group. An unclosed consumer would otherwise delay the next test."""
    await _remove_members(admin, await admin.describe_group(name))
    await admin.delete_group(name)


async def _reset_group(admin: Admin, name: str) -> None:
    """Keep a running group of the new protocol, without its offsets. Deleting it would end librdkafka's consumers."""
    group = await admin.describe_group(name)
    if group.protocol != "consumer" or not group.members:
        await _delete_group(admin, name)
        return

    topics = {partition.topic for partition in await admin.group_offsets(name)}
    await _remove_members(admin, group)
    if topics:
        await admin.delete_group_offsets(name, *topics)


async def _remove_members(admin: Admin, group: GroupDescription) -> None:
    if group.members and group.protocol != "share":  # Kafka can't remove the members of a share group
        members = [MemberIdentity(member_id=member.member_id) for member in group.members]
        request = LeaveGroupRequest(group_id=group.group, members=members)
        await admin._cluster.ask_coordinator(group.group, request, lambda answer: [answer.error_code])


class SharedBroker(ExistingBroker):
    """The broker of ``--walrus-port``, as one of xdist's workers sees it."""

    def __init__(self, port: int, registry_port: int | None, *, is_strict: bool) -> None:
        super().__init__(f"127.0.0.1:{port}")
        self.port = port
        self._is_strict = is_strict
        if registry_port is not None:
            self.schema_registry_url = f"http://127.0.0.1:{registry_port}"

    def __getattr__(self, name: str) -> Any:
        raise AttributeError(
            f"the broker of --walrus-port has no {name!r} here, because xdist's workers share it: "
            "use the fixture walrus for a broker of the test's own"
        )

    def reset(self) -> None:
        raise RuntimeError("the broker of --walrus-port can't be reset, because xdist's workers share it")

    async def _clean_up(self, admin: Admin, delete_group: Deletion | None = None) -> None:
        """Delete nothing, because the other workers may still be using their topics."""


async def _names(admin: Admin) -> tuple[set[str], set[str], str]:
    """The topics, the groups, and what the listing of the groups lacks."""
    topics = await admin.list_topics()
    groups = await listings.list_available(admin, listings.GROUPS)
    return set(topics), set(groups.entries), groups.gap

"""Finds out whether a running group follows a change of its offsets."""

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from walrusmq.cli.output.explanations import explained
from walrusmq.cli.parsing.commands import Failed, listed, tell
from walrusmq.cli.parsing.doubts import Doubts
from walrusmq.client.errors import BrokerError, ClientError
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.runtime.text.plurals import counted

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin, GroupDescription, MemberDescription
    from walrusmq.client.metadata import TopicPartition

POLL_S = 0.25
MAX_WAIT_S = 86_400
REPEATS_COMMITS = "platformatic"
"""This library repeats a refused commit once it has joined again. The broker can't tell that from a new commit."""


class Progress(NamedTuple):
    """A group at one moment."""

    members: Sequence[MemberDescription]
    offsets: Mapping[TopicPartition, int]

    @property
    def assigned(self) -> set[TopicPartition]:
        """The partitions that have a member."""
        return {where for member in self.members for where in member.partitions}

    def behind(self, offsets: Mapping[TopicPartition, int]) -> list[TopicPartition]:
        """The partitions whose committed offset is lower than in ``offsets``."""
        return sorted(where for where, offset in offsets.items() if self.offsets.get(where, offset) < offset)


def wait_option(default_s: int, meaning: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Add ``--wait``. The command receives it as ``wait_s``."""
    return click.option(
        "--wait",
        "wait_s",
        type=click.IntRange(0, MAX_WAIT_S),
        default=default_s,
        metavar="SECONDS",
        help=f"{meaning} Default: {default_s}.",
    )


def warn_if_given(parameter: str, message: str) -> None:
    """Warn of an option that has a default, if the user has typed it."""
    if click.get_current_context().get_parameter_source(parameter) is click.core.ParameterSource.COMMANDLINE:
        tell(message, err=True)


async def find_group(admin: Admin, name: str) -> GroupDescription | None:
    """Describe a group, if it exists. This asks only its coordinator, so it works while other nodes are down."""
    try:
        return await admin.describe_group(name)
    except BrokerError as error:
        if error.code is not ErrorCode.GROUP_ID_NOT_FOUND:
            raise
        return None


async def require_group(admin: Admin, name: str) -> tuple[str, GroupDescription | None]:
    """A group's state and description. Raises BrokerError if there is no such group.

    The description is None for a group that is listed but can't be described, such as Kafka's streams groups.
    """
    try:
        group = await admin.describe_group(name)
    except BrokerError as error:
        if error.code is not ErrorCode.GROUP_ID_NOT_FOUND:
            raise

        from walrusmq.client.admin import listings

        # Its coordinator has just answered, so an outage of others doesn't matter.
        states = listings.group_states((await listings.list_available(admin, listings.GROUPS)).entries)
        if name not in states:
            raise
        return states[name], None
    return group.state, group


async def progress_of(admin: Admin, name: str) -> Progress:
    """A group's members and offsets."""
    group = await find_group(admin, name)
    offsets = await admin.group_offsets(name)
    return Progress(group.members if group else (), offsets)


async def watch(admin: Admin, name: str, until: Callable[[Progress], bool], wait_s: float) -> Progress | None:
    """Poll a group until a condition holds or the time is up, and return its last state.

    After an error, this warns and returns None: a command that failed now would be repeated, and move offsets twice.
    """
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + wait_s

    while True:
        try:
            progress = await progress_of(admin, name)
        except ClientError as error:
            tell(f"Group {name} can't be watched: {explained(error)}", err=True)
            return None

        if until(progress) or loop.time() >= deadline_s:
            return progress
        await asyncio.sleep(POLL_S)


async def report_return(
    admin: Admin, name: str, members: int, offsets: Mapping[TopicPartition, int], wait_s: int
) -> None:
    """Wait for the members that a live reset has removed, and raise Failed unless the new offsets hold."""

    def are_back(progress: Progress) -> bool:
        return len(progress.members) >= members and bool(progress.assigned)

    tell(f"The offsets are set. Waiting up to {wait_s} s for {counted(members, 'member')} to join again.", err=True)
    progress = await watch(admin, name, until=are_back, wait_s=wait_s)
    if progress is None:
        return

    if undone := progress.behind(offsets):
        raise Failed(f"the reset was undone. {undone_text(undone)}")
    if are_back(progress):
        tell(f"Group {name} has {counted(len(progress.members), 'member')} again.", err=True)
    else:
        back = sum(bool(member.partitions) for member in progress.members)
        advice = "Restart the consumers that have exited, or that hang in their own code"
        tell(f"Only {back} of {counted(members, 'member')} came back in {wait_s} s. {advice}.", err=True)


def undone_text(partitions: Collection[TopicPartition]) -> str:
    """What to say when a consumer has overwritten new offsets."""
    return f"A consumer has committed an older offset in {listed(partitions)}. Stop it, and set the offset again."


async def warn_of_missing_offsets(admin: Admin, partitions: Collection[TopicPartition], doubts: Doubts) -> None:
    """Name the partitions that have records, but no offset at which members that join again could continue."""
    from walrusmq.client.admin.offset_queries import find_bounds

    if with_records := [where for where, offsets in (await find_bounds(admin, partitions)).items() if offsets]:
        doubts.add(
            f"the group has no offset in {listed(with_records)}. There, its members begin anew at auto.offset.reset, "
            "and may skip records: first give it offsets there"
        )


async def warn_of_libraries(admin: Admin, members: Sequence[MemberDescription], doubts: Doubts) -> None:
    """Name the members whose library can undo a live reset. The offsets alone don't show that for a move back."""
    try:
        connections = await admin.list_clients()
    except ClientError as error:
        tell(f"The members' libraries weren't checked: {explained(error)}", err=True)
        return

    suspects = {client.client_id for client in connections if REPEATS_COMMITS in (client.library or "")}
    if names := listed(suspects & {member.client_id for member in members}):
        doubts.add(f"client {names} uses @platformatic/kafka, which undoes a reset if it is busy: stop it first")

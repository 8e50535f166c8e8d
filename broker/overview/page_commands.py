"""The commands that the page offers to copy. Its scripts get finished text, and quote nothing."""

from collections.abc import Mapping, Sequence

from walrusmq.broker.overview.segment_map import Json
from walrusmq.runtime.text.shell_commands import UnsafeWord, command_line

type Offer = tuple[str, str, Sequence[str], Sequence[str]]
"""What a command does, its verb, its arguments and its options."""


def cluster_commands(bootstrap: str) -> Json:
    """The commands that name no topic or group."""
    address = address_options(bootstrap)
    return {
        "greet": command_line("produce", ["greetings", "hello"], address),
        "topics": command_line("topics list", options=address),
        "groups": command_line("groups list", options=address),
    }


def commands_about(given: Mapping[str, str], bootstrap: str) -> list[Json]:
    """The commands for the ``topic``, ``group``, ``queue`` or ``transaction`` of a query. An unsafe one has no line."""
    commands = []
    for what, verb, arguments, options in _offers(given):
        try:
            line = command_line(verb, arguments, [*options, *address_options(bootstrap)])
        except UnsafeWord:
            line = None
        commands.append({"what": what, "line": line})

    return commands


def address_options(bootstrap: str) -> list[str]:
    """Even the usual address is named: the viewer's shell may have another default."""
    return ["-b", bootstrap] if bootstrap else []


def _offers(given: Mapping[str, str]) -> list[Offer]:
    if topic := given.get("topic"):
        return [
            ("Follow its records", "consume", [topic], ["--follow", "--last", "10"]),
            ("Send one", "produce", [topic, "hello"], []),
            ("Show offsets and leaders", "topics describe", [topic], []),
            ("Show who writes and reads it", "clients", [], [f"--topic={topic}"]),
            ("Roll it over to other nodes", "rollover", [topic], []),
        ]

    if transaction := given.get("transaction"):
        return [
            ("Show the oldest", "transactions describe", [transaction], []),
            ("Abort it, and fence its producer", "transactions abort", [transaction], []),
        ]

    offers: list[Offer] = []
    if group := given.get("group") or given.get("queue"):
        offers.append(("Show each partition", "groups describe", [group], []))
        offers.append(("Show its members' connections", "clients", [], [f"--group={group}"]))
    if group := given.get("group"):
        offers.append(("Get past a record that it fails at", "groups skip", [group], []))
    return offers

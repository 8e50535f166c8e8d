"""``kafka-consumer-groups``: lists, describes and deletes consumer groups, and resets and deletes their offsets."""

from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from walrusmq.cli.kafka_tools import offset_resets
from walrusmq.cli.kafka_tools.clients import connect_admin, list_all_groups, list_groups_to_show
from walrusmq.cli.kafka_tools.flags import Flags, Refused, tool, warn
from walrusmq.cli.kafka_tools.java import (
    ToolError,
    explain,
    format_exception,
    format_message,
    in_map_order,
    print_line,
)
from walrusmq.cli.kafka_tools.offset_resets import SCENARIOS, format_row, parse_partitions, print_error, width_of
from walrusmq.cli.parsing.commands import tell
from walrusmq.client.admin import kafka_details
from walrusmq.client.errors import BrokerError, ClientError
from walrusmq.client.metadata import TopicPartition
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.topic_partition import by_topic

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin, GroupDescription

FLAGS = {
    "--list": "Print the names of groups.",
    "--describe": "Print the offsets and the lag of groups.",
    "--delete": "Delete groups that have no members.",
    "--reset-offsets": "Set the offsets of groups that have no members.",
    "--delete-offsets": "Delete a group's offsets of some topics.",
    "--group NAME": "A group.",
    "--all-groups": "All consumer groups.",
    "--topic NAME": "A topic, or some of its partitions, as in orders:0,1.",
    "--all-topics": "All topics for which the group has offsets.",
    "--offsets": "Describe offsets. This is the default.",
    "--members": "Describe members.",
    "--state [STATE,...]": "Show the state. With --list, it can also select groups.",
    "--type [TYPE,...]": "With --list, show the protocol, and select classic or consumer.",
    "--verbose": "Describe more.",
    **SCENARIOS,
    "--execute": "Carry out the reset.",
    "--yes": "Carry it out even if an offset or a time beyond the end skips records. Kafka's tool lacks this flag.",
    "--dry-run": "Only show the reset. This is the default.",
    "--export": "Show the reset as CSV, for --from-file.",
    "--timeout MS": "How long to wait for the cluster. Default: 30000.",
}
TIMEOUT_MS = 30_000
STATES = ("PreparingRebalance", "CompletingRebalance", "Stable", "Dead", "Empty", "Assigning", "Reconciling")
TYPES = ("Classic", "Consumer")
MISSING = "-"
#: The values of ``member_type`` in ConsumerGroupDescribe.
IS_UPGRADED = {0: "false", 1: "true"}


@tool("kafka-consumer-groups", FLAGS)
async def kafka_consumer_groups(flags: Flags) -> None:
    """List, describe, reset or delete consumer groups, as Kafka's tool does.

    Unlike that tool, it exits with 1 if the cluster refuses or can't be reached.
    """
    actions = {
        "--list": _list,
        "--describe": _describe,
        "--delete": _delete,
        "--reset-offsets": _reset,
        "--delete-offsets": _delete_offsets,
    }
    action = flags.choose(*actions)
    _check_usage(flags, action)

    try:
        async with connect_admin(flags, timeout_ms=flags.number("--timeout", 1) or TIMEOUT_MS) as admin:
            await actions[action](admin, flags)
    except (ClientError, ToolError) as error:
        cause = format_message(error) if action == "--reset-offsets" else format_exception(error)
        print_error(f"Executing consumer group command failed due to {cause}")
        warn(explain(error))
        flags.has_failed = True


def _check_usage(flags: Flags, action: str) -> None:
    flags.require("--bootstrap-server")
    for flag in ("--members", "--offsets", "--verbose"):
        flags.allow_only_with(flag, "--describe")
    flags.allow_only_with("--state", "--describe", "--list")
    flags.allow_only_with("--type", "--list")
    flags.forbid_with("--members", "--offsets", "--state")
    flags.forbid_with("--offsets", "--state")
    flags.forbid_with("--group", "--all-groups", "--list")
    flags.forbid_with("--topic", "--list", "--describe", "--delete")
    flags.forbid_with("--dry-run", "--execute", "--delete", "--delete-offsets")  # Kafka would delete all the same

    flags.forbid_with("--from-file", "--topic")  # Kafka would reset all topics of the file

    if action == "--delete-offsets":
        flags.require("--group", "--topic")
    elif action != "--list":
        flags.allow_only_with(action, "--group", "--all-groups")
    if action == "--describe" and flags.text("--state"):
        raise Refused("with --describe, --state takes no value")


def _consumer_groups_in(groups: Mapping[str, Any]) -> dict[str, Any]:
    return {name: groups[name] for name in in_map_order(n for n in groups if _is_consumer_group(groups[n]))}


def _is_consumer_group(listing: Any) -> bool:
    return listing.protocol_type in ("consumer", "") and listing.group_type.title() in (*TYPES, "")


async def _select_groups(admin: Admin, flags: Flags) -> list[str]:
    if flags.has("--all-groups"):
        list_groups = list_groups_to_show if flags.has("--describe") else list_all_groups
        return list(_consumer_groups_in(await list_groups(admin)))
    return list(dict.fromkeys(flags.texts("--group")))


async def _list(admin: Admin, flags: Flags) -> None:
    types = _parse_names(flags, "--type", TYPES)
    states = _parse_names(flags, "--state", STATES)
    titles = [title for title in ("TYPE", "STATE") if f"--{title.lower()}" in flags]

    rows = []
    for name, group in _consumer_groups_in(await list_groups_to_show(admin)).items():
        cells = {"TYPE": group.group_type.title() or "Unknown", "STATE": group.group_state or "Unknown"}
        if (not types or cells["TYPE"] in types) and (not states or cells["STATE"] in states):
            rows.append([name, *(cells[title] for title in titles)])

    widths = [width_of(row[0] for row in rows) + 10, 20, 20] if titles else [0]
    for row in [["GROUP", *titles], *rows] if titles else rows:
        print_line(format_row(row, widths))


def _parse_names(flags: Flags, flag: str, known: Sequence[str]) -> list[str]:
    text = flags.text(flag)
    wanted = {part.strip().lower() for part in text.split(",")} if text else set()
    names = [name for name in known if name.lower() in wanted]
    if len(names) < len(wanted):
        raise Refused(f"{flag} takes {', '.join(known)}, not {text!r}")
    return names


async def _describe(admin: Admin, flags: Flags) -> None:
    views = {"--members": _print_members, "--state": _print_state, "--offsets": _print_offsets}
    view = next(filter(flags.has, views), "--offsets")
    is_verbose = flags.has("--verbose")
    names = sorted(await _select_groups(admin, flags))

    for group in [await offset_resets.describe_consumer_group(admin, name) for name in names]:
        if group.state == "Empty":
            tell("", err=True)
            tell(f"Consumer group '{group.group}' has no active members.", err=True)
        elif group.state != "Stable":
            tell("", err=True)
            tell(f"Warning: Consumer group '{group.group}' is rebalancing.", err=True)
        await views[view](admin, group, is_verbose=is_verbose)


def _print_table(columns: dict[str, int], rows: Iterable[dict[str, object]], end: str = "") -> None:
    """Print the columns with these titles and widths, after an empty line."""
    header: dict[str, object] = {title: title for title in columns}
    print_line()
    for row in [header, *rows]:
        print_line(format_row([row.get(title, MISSING) for title in columns], list(columns.values())) + end)


def _fit(rows: Sequence[dict[str, object]], title: str, least: int = 15) -> dict[str, int]:
    """A column that is as wide as its widest cell."""
    return {title: width_of((str(row.get(title, MISSING)) for row in rows), least)}


async def _print_offsets(admin: Admin, group: GroupDescription, *, is_verbose: bool) -> None:
    committed = await admin.group_offsets(group.group)
    epochs = await kafka_details.fetch_leader_epochs(admin, group.group) if is_verbose else {}

    owners: list[tuple[TopicPartition, dict[str, object]]] = []
    for member in sorted(group.members, key=lambda member: -len(member.partitions)):
        cells: dict[str, object] = {"CONSUMER-ID": member.member_id, "HOST": member.host, "CLIENT-ID": member.client_id}
        owners += [(where, cells) for where in sorted(member.partitions)]
    owners += [(where, {}) for where in sorted(committed.keys() - {where for where, _ in owners})]
    ends = await _find_ends(admin, [where for where, _ in owners])

    rows = []
    for where, cells in owners:
        row = {"GROUP": group.group, "TOPIC": where.topic, "PARTITION": where.partition, **cells}
        row["LEADER-EPOCH"] = epochs.get(where, MISSING)
        row["CURRENT-OFFSET"] = committed.get(where, MISSING)
        row["LOG-END-OFFSET"] = ends.get(where, MISSING)
        row["LAG"] = ends[where] - committed[where] if where in ends and where in committed else MISSING
        rows.append(row)

    columns = _fit(rows, "GROUP") | _fit(rows, "TOPIC") | {"PARTITION": 10}
    columns |= {"LEADER-EPOCH": 15} if is_verbose else {}
    columns |= {"CURRENT-OFFSET": 15, "LOG-END-OFFSET": 15, "LAG": 15}
    columns |= _fit(rows, "CONSUMER-ID") | _fit(rows, "HOST") | {"CLIENT-ID": 0}
    if rows:
        _print_table(columns, rows)


async def _find_ends(admin: Admin, partitions: list[TopicPartition]) -> dict[TopicPartition, int]:
    """The end offsets of those of the partitions that have a leader."""
    ends: dict[TopicPartition, int] = {}
    for name, numbers in by_topic(partitions).items():
        (topic,) = await admin.describe_topics(name)
        with_leader = {found.partition for found in topic.partitions if found.leader >= 0}
        ends |= await admin.find_offsets(name, partitions=with_leader.intersection(numbers))
    return ends


async def _print_members(admin: Admin, group: GroupDescription, *, is_verbose: bool) -> None:
    rows: dict[str, dict[str, object]] = {}
    for member in group.members:
        rows[member.member_id] = {
            "GROUP": group.group,
            "CONSUMER-ID": member.member_id,
            "GROUP-INSTANCE-ID": member.instance_id or "",
            "HOST": member.host,
            "CLIENT-ID": member.client_id,
            "#PARTITIONS": len(member.partitions),
            "CURRENT-ASSIGNMENT": _format_assignment(by_topic(member.partitions)),
        }

    if is_verbose and group.protocol == "consumer":
        found = await kafka_details.fetch_full_description(admin, group.group)
        for member in found.members:
            target = {topic.topic_name: topic.partitions for topic in member.target_assignment.topic_partitions}
            row = rows.get(member.member_id, {})  # the member may have joined just now
            row["CURRENT-EPOCH"] = member.member_epoch
            row["TARGET-EPOCH"] = found.assignment_epoch
            row["TARGET-ASSIGNMENT"] = _format_assignment(target)
            row["UPGRADED"] = IS_UPGRADED.get(member.member_type, MISSING)

    table = list(rows.values())
    columns = _fit(table, "GROUP") | _fit(table, "CONSUMER-ID")
    columns |= _fit(table, "GROUP-INSTANCE-ID", 17) if any(row["GROUP-INSTANCE-ID"] for row in table) else {}
    columns |= _fit(table, "HOST") | _fit(table, "CLIENT-ID") | {"#PARTITIONS": 15}
    if is_verbose:
        columns |= {"CURRENT-EPOCH": 15} | _fit(table, "CURRENT-ASSIGNMENT", 20)
        columns |= {"TARGET-EPOCH": 15} | _fit(table, "TARGET-ASSIGNMENT", 20)
        columns |= {"UPGRADED": 0} if {row.get("UPGRADED") for row in table} >= {"true", "false"} else {}
    _print_table(columns, table, end="" if is_verbose else " ")


def _format_assignment(topics: dict[str, list[int]]) -> str:
    parts = [f"{name}:{','.join(map(str, sorted(numbers)))}" for name, numbers in topics.items() if numbers]
    return ";".join(sorted(parts)) or MISSING


async def _print_state(admin: Admin, group: GroupDescription, *, is_verbose: bool) -> None:
    nodes = {node.node_id: f"{node.host}:{node.port}" for node in (await admin.describe_cluster()).nodes}
    row: dict[str, object] = {
        "GROUP": group.group,
        "COORDINATOR (ID)": f"{nodes.get(group.coordinator, MISSING)}  ({group.coordinator})",
        "ASSIGNMENT-STRATEGY": group.assignor or MISSING,
        "STATE": group.state,
        "#MEMBERS": len(group.members),
    }
    if is_verbose and group.protocol == "consumer":
        found = await kafka_details.fetch_full_description(admin, group.group)
        row |= {"GROUP-EPOCH": found.group_epoch, "TARGET-ASSIGNMENT-EPOCH": found.assignment_epoch}

    columns = _fit([row], "GROUP") | _fit([row], "COORDINATOR (ID)", 25) | {"ASSIGNMENT-STRATEGY": 20, "STATE": 20}
    columns |= {"GROUP-EPOCH": 15, "TARGET-ASSIGNMENT-EPOCH": 25} if is_verbose else {}
    _print_table(columns | {"#MEMBERS": 0}, [row])


async def _reset(admin: Admin, flags: Flags) -> None:
    await offset_resets.reset_groups(admin, flags, await _select_groups(admin, flags))


async def _delete(admin: Admin, flags: Flags) -> None:
    names = await _select_groups(admin, flags)
    refusals = {}
    for name in names:
        try:
            await admin.delete_group(name)
        except BrokerError as error:
            refusals[name] = error

    deleted = ", ".join(f"'{name}'" for name in in_map_order(name for name in names if name not in refusals))
    if not refusals:
        print_line(f"Deletion of requested consumer groups ({deleted}) was successful.")
        return

    flags.has_failed = True
    print_error("Deletion of some consumer groups failed:")
    for name in in_map_order(refusals):
        print_line(f"* Group '{name}' could not be deleted due to: {format_exception(refusals[name])}")
    if deleted:
        print_line(f"\nThese consumer groups were deleted successfully: {deleted}")


async def _delete_offsets(admin: Admin, flags: Flags) -> None:
    group = flags.text("--group") or ""
    topics = await kafka_details.list_all_topics(admin)

    partitions = []
    unknown = {}
    for text in flags.texts("--topic"):
        if ":" in text:
            partitions += parse_partitions(text)
        elif text in topics:
            partitions += [TopicPartition(text, number) for number in range(len(topics[text].partitions))]
        else:
            unknown[TopicPartition(text, -1)] = BrokerError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, text)

    try:
        refusals = await kafka_details.delete_offsets(admin, group, dict.fromkeys(partitions))
    except BrokerError as error:
        refusals = dict.fromkeys(partitions, error)
        print_error(format_message(error))
    else:
        if refusals:
            print_error("Encountered some partition-level error, see the follow-up details.")
        else:
            print_line(f"Request succeeded for deleting offsets from group {group}.")

    refusals |= unknown
    flags.has_failed = bool(refusals)

    rows: list[dict[str, object]] = []
    for where in sorted({*partitions, *unknown}, key=lambda where: f"{where.topic}{where.partition}"):
        status = f"Error: {format_exception(refusals[where])}" if where in refusals else "Successful"
        rows.append(
            {"TOPIC": where.topic, "PARTITION": MISSING if where in unknown else where.partition, "STATUS": status}
        )
    _print_table(_fit(rows, "TOPIC") | {"PARTITION": 10, "STATUS": 15}, rows)

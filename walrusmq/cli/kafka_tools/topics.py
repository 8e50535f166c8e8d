"""``kafka-topics``: lists, creates, describes, grows and deletes topics."""

from collections.abc import Iterable
from dataclasses import dataclass
from itertools import batched
from typing import Any

from walrusmq.cli.connecting.bootstrap import SECURITY_OPTIONS
from walrusmq.cli.kafka_tools.clients import connect_admin
from walrusmq.cli.kafka_tools.flags import Flags, Refused, parse_number, tool, warn
from walrusmq.cli.kafka_tools.java import (
    ToolError,
    compile_topic_filter,
    explain,
    format_message,
    format_uuid,
    in_map_order,
    print_line,
)
from walrusmq.cli.parsing.commands import Failed, by_name
from walrusmq.client.admin import kafka_details
from walrusmq.client.admin.admin import CLUSTER_DEFAULT, Admin, PartitionDescription, TopicDescription
from walrusmq.client.admin.kafka_details import EligibleLeaders
from walrusmq.client.admin.topic_reports import Setting
from walrusmq.client.errors import BrokerError, ClientError, ConnectError
from walrusmq.protocol.error_codes import ErrorCode

#: This tool also takes the flags for logins and TLS that our own commands have.
LOGIN_FLAGS = {flag: details for flag, details in SECURITY_OPTIONS.items() if flag != "--command-config"}
FLAGS = {
    "--list": "Print the names of topics.",
    "--create": "Create a topic.",
    "--describe": "Print the settings and partitions of topics.",
    "--alter": "Add partitions to topics.",
    "--delete": "Delete topics.",
    "--topic NAME": "The topic. Except with --create, it is a regular expression.",
    "--topic-id ID": "Describe the topic with this id.",
    "--partitions N": "How many partitions the topic has.",
    "--replication-factor N": "How many replicas each partition has.",
    "--replica-assignment IDS": "The nodes of each partition, such as 1:2,2:3.",
    "--config NAME=VALUE": "A setting of the new topic.",
    "--if-exists": "Succeed if there is no such topic.",
    "--if-not-exists": "Succeed if the topic exists already.",
    "--exclude-internal": "Leave out internal topics.",
    "--topics-with-overrides": "Describe only topics that have settings, without their partitions.",
    "--under-replicated-partitions": "Describe only partitions with a replica that isn't in sync.",
    "--under-min-isr-partitions": "Describe only partitions with fewer in-sync replicas than they need.",
    "--at-min-isr-partitions": "Describe only partitions with just as many in-sync replicas as they need.",
    "--unavailable-partitions": "Describe only partitions without a leader.",
    "--partition-size-limit-per-response N": "How many partitions to ask for at a time. Default: 2000.",
    **{f"{flag} {details.get('metavar', '')}".strip(): details["help"] for flag, details in LOGIN_FLAGS.items()},
}
ALIASES = {"-b": "--bootstrap-server", "--bootstrap": "--bootstrap-server", "-c": "--config"}
REPORTS = (
    "--under-replicated-partitions",
    "--under-min-isr-partitions",
    "--at-min-isr-partitions",
    "--unavailable-partitions",
)
#: The actions with which each flag may be used.
ACTIONS_OF = {
    "--config": ("--create",),
    "--partitions": ("--create", "--alter"),
    "--replication-factor": ("--create",),
    "--replica-assignment": ("--create", "--alter"),
    "--if-exists": ("--alter", "--delete", "--describe"),
    "--if-not-exists": ("--create",),
    "--exclude-internal": ("--list", "--describe"),
    **dict.fromkeys((*REPORTS, "--topics-with-overrides"), ("--describe",)),
}
COLLISION_WARNING = (
    "WARNING: Due to limitations in metric names, topics with a period ('.') or underscore ('_') could collide. "
    "To avoid issues it is best to use either, but not both."
)
DEFAULT_SOURCE = 5
"""The source of a setting that nobody has set."""
MAX_REPLICAS = 32_767
TOPICS_PER_REQUEST = 200
"""A topic's settings take a few kB, so this many keep a response small."""


@tool("kafka-topics", FLAGS, ALIASES)
async def kafka_topics(flags: Flags) -> None:
    """List, create, describe, grow or delete topics, as Kafka's tool does."""
    actions = {"--list": _list, "--create": _create, "--describe": _describe, "--alter": _alter, "--delete": _delete}
    action = flags.choose(*actions)
    _check_usage(flags, action)

    try:
        async with connect_admin(flags, LOGIN_FLAGS) as admin:
            await actions[action](admin, flags)
    except (ClientError, ToolError) as error:
        print_line(f"Error while executing topic command : {format_message(error)}")
        raise Failed(explain(error)) from None


def _check_usage(flags: Flags, action: str) -> None:
    if action == "--alter" and "--config" in flags:
        raise Refused("--config can't be used with --alter: change settings with kafka-configs")
    for flag, actions in ACTIONS_OF.items():
        flags.allow_only_with(flag, *actions)

    flags.forbid_with("--topic-id", "--create", "--alter", "--delete")
    flags.forbid_with("--topics-with-overrides", *REPORTS)
    flags.allow_only_with("--if-exists", "--topic", "--topic-id")
    if action == "--create":
        flags.require("--topic")
        flags.forbid_with("--replica-assignment", "--partitions", "--replication-factor")
    if action in ("--alter", "--delete"):
        flags.require("--topic", "--bootstrap-server")  # never guess the cluster for these
    if action == "--alter":
        flags.require("--partitions")


async def _find_topics(admin: Admin, flags: Flags) -> dict[str, TopicDescription]:
    """The metadata of the topics that ``--topic`` selects, sorted by name."""
    text = flags.text("--topic")
    pattern = compile_topic_filter(".*" if text is None else text)
    excludes_internal = flags.has("--exclude-internal")

    topics = await kafka_details.list_all_topics(admin)
    names = [name for name in sorted(topics) if not (excludes_internal and topics[name].is_internal)]
    return {name: topics[name] for name in names if pattern.fullmatch(name)}


async def _find_existing(admin: Admin, flags: Flags) -> dict[str, TopicDescription]:
    """Like `_find_topics`, but raises ToolError if none matches, unless ``--if-exists`` was given."""
    topics = await _find_topics(admin, flags)
    if not flags.has("--if-exists") and not topics and (text := flags.text("--topic")):
        raise ToolError(f"Topic '{text}' does not exist as expected")
    return topics


async def _list(admin: Admin, flags: Flags) -> None:
    print_line("\n".join(await _find_topics(admin, flags)))


async def _create(admin: Admin, flags: Flags) -> None:
    name = flags.text("--topic") or ""
    partitions = _read_count(flags, "--partitions")
    factor = _read_count(flags, "--replication-factor")
    assignment = _parse_assignment(flags)
    configs = _parse_configs(flags.texts("--config"))
    may_exist = flags.has("--if-not-exists")

    if "." in name or "_" in name:
        print_line(COLLISION_WARNING)
    if factor is not None and not 1 <= factor <= MAX_REPLICAS:
        raise ToolError(f"The replication factor must be between 1 and {MAX_REPLICAS} inclusive")
    if partitions is not None and partitions < 1:
        raise ToolError("The partitions must be greater than 0")

    try:
        await admin.create_topic(
            name,
            partitions=partitions or CLUSTER_DEFAULT,
            replication_factor=factor or CLUSTER_DEFAULT,
            configs=configs,
            assignment=assignment,
        )
    except BrokerError as error:
        if not may_exist or error.code is not ErrorCode.TOPIC_ALREADY_EXISTS:
            raise
    else:
        print_line(f"Created topic {name}.")


def _parse_configs(texts: list[str]) -> dict[str, str]:
    pairs = [[part.strip() for part in text.split("=")] for text in texts]
    if any(len(pair) != 2 for pair in pairs):
        raise ToolError(
            'requirement failed: Invalid topic config: all configs to be added must be in the format "key=val".'
        )
    return by_name("--config", ((name, _to_plain_value(name, value)) for name, value in pairs))


def _to_plain_value(name: str, text: str) -> str:
    """Turn units, as in ``retention.ms=7d``, into a number."""
    from walrusmq.broker.settings.topic_configs import plain_config

    try:
        return plain_config(name, text)
    except ValueError:
        return text  # the broker says what is wrong with it


def _read_count(flags: Flags, flag: str) -> int | None:
    try:
        return flags.number(flag)
    except Refused:
        raise ToolError(f"Cannot parse argument '{flags.text(flag)}' of option {flag[2:]}") from None


def _parse_assignment(flags: Flags) -> list[list[int]]:
    """The nodes of each partition. Empty if the cluster chooses them."""
    flag = "--replica-assignment"
    text = flags.text(flag)
    if not text:
        return []

    assignment = [[parse_number(flag, node.strip()) for node in part.split(":")] for part in text.split(",")]
    for number, nodes in enumerate(assignment):
        if repeated := sorted({node for node in nodes if nodes.count(node) > 1}):
            raise ToolError(f"Partition replica lists may not contain duplicate entries: {_join(repeated)}")
        if len(nodes) != len(assignment[0]):
            raise ToolError(f"Partition {number} has different replication factor: {nodes}")
    return assignment


async def _alter(admin: Admin, flags: Flags) -> None:

    total = _read_count(flags, "--partitions") or 0
    assignment = _parse_assignment(flags)

    refusals = []
    for name, topic in (await _find_existing(admin, flags)).items():
        try:
            await admin.add_partitions(
                name, total, assignment=assignment[len(topic.partitions) :] if assignment else None
            )
        except BrokerError as error:
            refusals.append(error)
    if refusals:
        raise refusals[0]


async def _delete(admin: Admin, flags: Flags) -> None:
    refusals = []
    for name in await _find_existing(admin, flags):
        try:
            await admin.delete_topic(name)
        except BrokerError as error:
            refusals.append(error)
    if refusals:
        raise refusals[0]


async def _describe(admin: Admin, flags: Flags) -> None:
    reports = [flag for flag in REPORTS if flags.has(flag)]
    only_overrides = flags.has("--topics-with-overrides")
    page_size = flags.number("--partition-size-limit-per-response", 1)
    topics = await _find_described(admin, flags)
    names = in_map_order(in_map_order(topics, is_presized=True), is_presized=True)
    moves = await kafka_details.list_reassignments(admin)

    for batch in batched(names, TOPICS_PER_REQUEST, strict=False):
        some = {name: topics[name] for name in batch}
        configs = await _describe_configs(admin, some, are_needed=bool(reports) or only_overrides)
        partitions = await _describe_partitions(admin, some, page_size)

        for name, topic in some.items():
            rows = [Partition(name, *each, moves.get((name, each.found.partition))) for each in partitions[name]]
            overrides = _format_overrides(configs[name])
            if not reports and (overrides or not only_overrides):
                topic_id = f"\tTopicId: {format_uuid(topic.topic_id)}" if any(topic.topic_id) else ""
                sizes = f"PartitionCount: {len(rows)}\tReplicationFactor: {rows[0].factor}"
                print_line(f"Topic: {name}{topic_id}\t{sizes}\tConfigs: {overrides}")

            for row in () if only_overrides else rows:
                if not reports or row.is_in_any(reports, int(configs[name]["min.insync.replicas"].value or 0)):
                    print_line(str(row))


@dataclass(slots=True)
class Partition:
    """A partition's line in a description. ``move`` is its reassignment, if one is under way."""

    topic: str
    found: PartitionDescription
    eligible: list[int] | None
    last_eligible: list[int] | None
    move: Any

    @property
    def factor(self) -> int:
        """The replication factor, without the replicas that are being added."""
        move = self.move
        if move is not None and {*move.adding_replicas, *move.removing_replicas} & set(self.found.replicas):
            return len(move.replicas) - len(move.adding_replicas)
        return len(self.found.replicas)

    def is_in_any(self, reports: list[str], min_in_sync: int) -> bool:
        """Whether one of these flags of `REPORTS` selects the partition."""
        in_sync = len(self.found.in_sync)
        has_leader = self.found.leader >= 0
        is_selected = {
            "--under-replicated-partitions": in_sync < self.factor,
            "--under-min-isr-partitions": in_sync < min_in_sync or not has_leader,
            "--at-min-isr-partitions": in_sync == min_in_sync,
            "--unavailable-partitions": not has_leader,
        }
        return any(is_selected[flag] for flag in reports)

    def __str__(self) -> str:
        found = self.found
        cells = {
            "Topic": self.topic,
            "Partition": found.partition,
            "Leader": found.leader if found.leader >= 0 else "none",
            "Replicas": _join(found.replicas),
            "Isr": _join(found.in_sync),
        }
        if self.move is not None:
            cells["Adding Replicas"] = _join(self.move.adding_replicas)
            cells["Removing Replicas"] = _join(self.move.removing_replicas)

        cells["Elr"] = "N/A" if self.eligible is None else _join(self.eligible)
        cells["LastKnownElr"] = "N/A" if self.last_eligible is None else _join(self.last_eligible)
        return "".join(f"\t{title}: {cell}" for title, cell in cells.items())


async def _find_described(admin: Admin, flags: Flags) -> dict[str, TopicDescription]:
    topic_id = flags.text("--topic-id")
    if topic_id is None or topic_id == format_uuid(bytes(16)):
        return await _find_existing(admin, flags)

    topics = await kafka_details.list_all_topics(admin)
    found = {name: topic for name, topic in topics.items() if format_uuid(topic.topic_id) == topic_id}
    if not flags.has("--if-exists") and not found:
        raise ToolError(f"TopicId '{topic_id}' does not exist as expected")
    return found


async def _describe_configs(admin: Admin, names: Iterable[str], *, are_needed: bool) -> dict[str, dict[str, Setting]]:
    """The settings of each topic. Unless they are needed, a user who may not see them gets only a warning."""
    configs: dict[str, dict[str, Setting]] = {}
    for name, found in (await kafka_details.describe_topic_settings(admin, names)).items():
        if not isinstance(found, BrokerError):
            configs[name] = {setting.name: setting for setting in found}
        elif found.code is ErrorCode.TOPIC_AUTHORIZATION_FAILED and not are_needed:
            warn(f"the settings of {name} are left out: that needs the right DescribeConfigs")
            configs[name] = {}
        else:
            raise found
    return configs


async def _describe_partitions(
    admin: Admin, topics: dict[str, TopicDescription], page_size: int | None
) -> dict[str, list[EligibleLeaders]]:
    """The partitions of each topic, in their order. Brokers before Kafka 3.8 only have the topics' metadata."""
    try:
        partitions = await kafka_details.describe_partitions(admin, topics, page_size)
    except ConnectError as error:
        if error.reason != ConnectError.VERSION:
            raise
        partitions = {name: [*map(EligibleLeaders, topic.partitions)] for name, topic in topics.items()}

    for name in topics:
        if not partitions.get(name):
            raise BrokerError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"topic {name}")
    return {name: sorted(found, key=lambda each: each.found.partition) for name, found in partitions.items()}


def _format_overrides(configs: dict[str, Setting]) -> str:
    names = [name for name in in_map_order(configs) if configs[name].source != DEFAULT_SOURCE]
    return ",".join(f"{name}={'null' if configs[name].value is None else configs[name].value}" for name in names)


def _join(nodes: Iterable[int]) -> str:
    return ",".join(map(str, nodes))

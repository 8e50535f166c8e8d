"""``kafka-topics``: lists, creates, describes, grows and deletes topics."""

from collections.abc import Iterable
from itertools import batched
from typing import TYPE_CHECKING, Any

from walrusmq.cli.connecting.bootstrap import SECURITY_OPTIONS
from walrusmq.cli.kafka_tools.clients import ask, connect_admin, list_all_topics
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
from walrusmq.client.errors import BrokerError, ClientError, ConnectError, check
from walrusmq.protocol.error_codes import ErrorCode

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin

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
"""The ``config_source`` of a setting that nobody has set."""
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


async def _find_topics(admin: Admin, flags: Flags) -> dict[str, Any]:
    """The metadata of the topics that ``--topic`` selects, sorted by name."""
    text = flags.text("--topic")
    pattern = compile_topic_filter(".*" if text is None else text)
    excludes_internal = flags.has("--exclude-internal")

    topics = await list_all_topics(admin)
    names = [name for name in sorted(topics) if not (excludes_internal and topics[name].is_internal)]
    return {name: topics[name] for name in names if pattern.fullmatch(name)}


async def _find_existing(admin: Admin, flags: Flags) -> dict[str, Any]:
    """Like `_find_topics`, but raises ToolError if none matches, unless ``--if-exists`` was given."""
    topics = await _find_topics(admin, flags)
    if not flags.has("--if-exists") and not topics and (text := flags.text("--topic")):
        raise ToolError(f"Topic '{text}' does not exist as expected")
    return topics


async def _list(admin: Admin, flags: Flags) -> None:
    print_line("\n".join(await _find_topics(admin, flags)))


async def _create(admin: Admin, flags: Flags) -> None:
    from walrusmq.client.admin.admin import CLUSTER_DEFAULT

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
        if assignment:
            await _create_assigned(admin, name, assignment, configs)
        else:
            await admin.create_topic(
                name,
                partitions=partitions or CLUSTER_DEFAULT,
                replication_factor=factor or CLUSTER_DEFAULT,
                configs=configs,
            )
    except BrokerError as error:
        if not may_exist or error.code is not ErrorCode.TOPIC_ALREADY_EXISTS:
            raise
    else:
        print_line(f"Created topic {name}.")


async def _create_assigned(admin: Admin, name: str, assignment: list[list[int]], configs: dict[str, str]) -> None:
    from walrusmq.protocol.messages import create_topics as messages

    topic = messages.CreatableTopic(name=name, num_partitions=-1, replication_factor=-1)
    topic.configs = [messages.CreatableTopicConfig(name=key, value=value) for key, value in configs.items()]
    topic.assignments = [
        messages.CreatableReplicaAssignment(partition_index=number, broker_ids=nodes)
        for number, nodes in enumerate(assignment)
    ]
    await ask(admin, f"creating topic {name}", messages.CreateTopicsRequest(topics=[topic]), "topics")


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
    from walrusmq.protocol.messages import create_partitions as messages

    total = _read_count(flags, "--partitions") or 0
    assignment = _parse_assignment(flags)

    async def grow(name: str, present: int) -> None:
        if not assignment:
            await admin.add_partitions(name, total)
            return
        added = [messages.CreatePartitionsAssignment(broker_ids=nodes) for nodes in assignment[present:]]
        topic = messages.CreatePartitionsTopic(name=name, count=total, assignments=added)
        request = messages.CreatePartitionsRequest(topics=[topic], timeout_ms=30_000)
        await ask(admin, f"adding partitions to {name}", request, "results")

    refusals = []
    for name, topic in (await _find_existing(admin, flags)).items():
        try:
            await grow(name, len(topic.partitions))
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
    moves = await _list_reassignments(admin)

    for batch in batched(names, TOPICS_PER_REQUEST, strict=False):
        some = {name: topics[name] for name in batch}
        configs = await _describe_configs(admin, some, are_needed=bool(reports) or only_overrides)
        partitions = await _describe_partitions(admin, some, page_size)

        for name, topic in some.items():
            rows = [Partition(name, found, moves.get((name, found.partition_index))) for found in partitions[name]]
            overrides = _format_overrides(configs[name])
            if not reports and (overrides or not only_overrides):
                topic_id = f"\tTopicId: {format_uuid(topic.topic_id)}" if any(topic.topic_id) else ""
                sizes = f"PartitionCount: {len(rows)}\tReplicationFactor: {rows[0].factor}"
                print_line(f"Topic: {name}{topic_id}\t{sizes}\tConfigs: {overrides}")

            for row in () if only_overrides else rows:
                if not reports or row.is_in_any(reports, int(configs[name]["min.insync.replicas"].value)):
                    print_line(str(row))


class Partition:
    """A partition's line in a description. ``move`` is its reassignment, if one is under way."""

    def __init__(self, topic: str, found: Any, move: Any) -> None:
        self._topic = topic
        self._found = found
        self._move = move

    @property
    def factor(self) -> int:
        """The replication factor, without the replicas that are being added."""
        move = self._move
        if move is not None and {*move.adding_replicas, *move.removing_replicas} & set(self._found.replica_nodes):
            return len(move.replicas) - len(move.adding_replicas)
        return len(self._found.replica_nodes)

    def is_in_any(self, reports: list[str], min_in_sync: int) -> bool:
        """Whether one of these flags of `REPORTS` selects the partition."""
        in_sync = len(self._found.isr_nodes)
        has_leader = self._found.leader_id >= 0
        is_selected = {
            "--under-replicated-partitions": in_sync < self.factor,
            "--under-min-isr-partitions": in_sync < min_in_sync or not has_leader,
            "--at-min-isr-partitions": in_sync == min_in_sync,
            "--unavailable-partitions": not has_leader,
        }
        return any(is_selected[flag] for flag in reports)

    def __str__(self) -> str:
        found = self._found
        cells = {
            "Topic": self._topic,
            "Partition": found.partition_index,
            "Leader": found.leader_id if found.leader_id >= 0 else "none",
            "Replicas": _join(found.replica_nodes),
            "Isr": _join(found.isr_nodes),
        }
        if self._move is not None:
            cells["Adding Replicas"] = _join(self._move.adding_replicas)
            cells["Removing Replicas"] = _join(self._move.removing_replicas)

        has_elr = hasattr(found, "last_known_elr")
        cells["Elr"] = _join(found.eligible_leader_replicas or ()) if has_elr else "N/A"
        cells["LastKnownElr"] = _join(found.last_known_elr or ()) if has_elr else "N/A"
        return "".join(f"\t{title}: {cell}" for title, cell in cells.items())


async def _find_described(admin: Admin, flags: Flags) -> dict[str, Any]:
    topic_id = flags.text("--topic-id")
    if topic_id is None or topic_id == format_uuid(bytes(16)):
        return await _find_existing(admin, flags)

    topics = await list_all_topics(admin)
    found = {name: topic for name, topic in topics.items() if format_uuid(topic.topic_id) == topic_id}
    if not flags.has("--if-exists") and not found:
        raise ToolError(f"TopicId '{topic_id}' does not exist as expected")
    return found


async def _describe_configs(admin: Admin, names: Iterable[str], *, are_needed: bool) -> dict[str, dict[str, Any]]:
    """The settings of each topic. Unless they are needed, a user who may not see them gets only a warning."""
    from walrusmq.client.configs import TOPIC
    from walrusmq.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource

    resources = [
        DescribeConfigsResource(resource_type=TOPIC, resource_name=name, configuration_keys=None) for name in names
    ]
    response = await ask(admin, "describing settings", DescribeConfigsRequest(resources=resources))

    for result in response.results:
        if result.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED and not are_needed:
            warn(f"the settings of {result.resource_name} are left out: that needs the right DescribeConfigs")
        else:
            check(result.error_code, "describing settings", result.error_message)
    return {result.resource_name: {config.name: config for config in result.configs} for result in response.results}


async def _describe_partitions(admin: Admin, topics: dict[str, Any], page_size: int | None) -> dict[str, list[Any]]:
    """The partitions of each topic, in their order. Brokers before Kafka 3.8 only have the topics' metadata."""
    from walrusmq.protocol.messages.describe_topic_partitions import DescribeTopicPartitionsRequest, TopicRequest
    from walrusmq.protocol.topic_pages import pages

    what = "describing topics"
    request = DescribeTopicPartitionsRequest(topics=[TopicRequest(name=name) for name in topics])
    request.response_partition_limit = page_size or request.response_partition_limit
    partitions: dict[str, list[Any]] = {name: [] for name in topics}
    try:
        async for topic in pages(request, lambda page: ask(admin, what, page)):
            check(topic.error_code, f"topic {topic.name}")
            partitions[topic.name or ""] += topic.partitions
    except ConnectError as error:
        if error.reason != ConnectError.VERSION:
            raise
        partitions = {name: topic.partitions for name, topic in topics.items()}

    for name, found in partitions.items():
        if not found:
            raise BrokerError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"topic {name}")
    return {name: sorted(found, key=lambda part: part.partition_index) for name, found in partitions.items()}


async def _list_reassignments(admin: Admin) -> dict[tuple[str, int], Any]:
    """The reassignments under way. Empty if the user may not see them, or the broker can't list them."""
    from walrusmq.protocol.messages.list_partition_reassignments import ListPartitionReassignmentsRequest

    try:
        response = await admin.ask(ListPartitionReassignmentsRequest())
    except ConnectError as error:
        if error.reason != ConnectError.VERSION:
            raise
        return {}

    # A cluster with ZooKeeper answers only on its controller.
    if response.error_code not in (ErrorCode.CLUSTER_AUTHORIZATION_FAILED, ErrorCode.NOT_CONTROLLER):
        check(response.error_code, "listing reassignments", response.error_message)
    return {(topic.name, move.partition_index): move for topic in response.topics for move in topic.partitions}


def _format_overrides(configs: dict[str, Any]) -> str:
    names = [name for name in in_map_order(configs) if configs[name].config_source != DEFAULT_SOURCE]
    return ",".join(f"{name}={'null' if configs[name].value is None else configs[name].value}" for name in names)


def _join(nodes: Iterable[int]) -> str:
    return ",".join(map(str, nodes))

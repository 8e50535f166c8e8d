"""``kafka-console-consumer``: prints the records of topics."""

import asyncio
import contextlib
import math
import random
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

from walrusmq.cli.consume.record_output import Printer, is_terminal
from walrusmq.cli.kafka_tools.clients import CONNECT_AGAIN_S, Properties, find_servers, wait_for_broker
from walrusmq.cli.kafka_tools.flags import MAX_LONG, Flags, Refused, parse_number, tool, warn
from walrusmq.cli.kafka_tools.java import (
    ERRORS_PACKAGE,
    ToolError,
    compile_regex,
    explain,
    print_line,
)
from walrusmq.cli.kafka_tools.record_formats import RecordFormatter
from walrusmq.cli.output.terminal import drop_output
from walrusmq.cli.parsing.commands import tell
from walrusmq.client.errors import BrokerError, ClientError
from walrusmq.client.metadata import TopicPartition
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.runtime.text.iso_durations import parse_iso_duration_ms
from walrusmq.runtime.timing import clocks

if TYPE_CHECKING:
    from walrusmq.client import Consumer, Record

FLAGS = {
    "--topic NAME": "The topic.",
    "--include REGEX": "All topics that match.",
    "--from-beginning": "Where there is no committed offset, begin at the first record and not at the end.",
    "--group NAME": "Read as a member of this group, and commit.",
    "--partition N": "Read only this partition.",
    "--offset OFFSET": "With --partition, where to begin: a number, earliest, or latest (the default).",
    "--max-messages N": "Exit after this many records.",
    "--timeout-ms MS": "Exit if no record arrives for this long.",
    "--isolation-level LEVEL": "read_uncommitted (the default) or read_committed.",
    "--formatter-property NAME=VALUE": "How to print records, such as print.key=true or key.separator=:.",
    "--formatter-config FILE": "A file with such properties.",
    "--formatter CLASS": "Kafka's DefaultMessageFormatter, LoggingMessageFormatter or NoOpMessageFormatter.",
    "--key-deserializer CLASS": "One of Kafka's deserializers for text and numbers.",
    "--value-deserializer CLASS": "The same for values.",
    "--skip-message-on-error": "Go on if a record doesn't fit its deserializer.",
    "--command-property NAME=VALUE": "A property of the consumer, such as enable.auto.commit=false.",
}
ALIASES = {
    "--whitelist": "--include",
    "--property": "--formatter-property",
    "--consumer-property": "--command-property",
    "--consumer.config": "--command-config",
}
#: The formatters' packages in Kafka 4 and Kafka 3.
FORMATTER_PACKAGES = ("org.apache.kafka.tools.consumer", "kafka.tools")
FORMATTERS = ("DefaultMessageFormatter", "LoggingMessageFormatter", "NoOpMessageFormatter")
ASSIGNORS = {
    "RangeAssignor": "range",
    "RoundRobinAssignor": "roundrobin",
    "StickyAssignor": "sticky",
    "CooperativeStickyAssignor": "cooperative-sticky",
}
COMMIT_INTERVAL_MS = 5000
SESSION_TIMEOUT_MS = 45_000
MAX_NAME_BYTES = 32_767
"""The longest string that a request can hold."""
MAX_POLL_RECORDS = 500
AFTER_ALL_RECORDS = datetime(9999, 1, 1, tzinfo=UTC)
"""Like "latest", but the library doesn't commit where the group begins. A mere look mustn't decide that."""
POLL_S = 0.25
"""How often a waiting consumer checks whether it should commit, or has lost the reader of its output."""


@tool("kafka-console-consumer", FLAGS, ALIASES)
async def kafka_console_consumer(flags: Flags) -> None:
    """Print the records of topics, as Kafka's tool does.

    Like that tool, it exits with 0 after --timeout-ms. Unlike it, it exits with 1 if the cluster refuses.
    """
    flags.require("--bootstrap-server")
    flags.choose("--topic", "--include")
    flags.allow_only_with("--partition", "--topic")
    flags.allow_only_with("--offset", "--partition")
    flags.forbid_with("--offset", "--from-beginning")

    for flag in ("--command-property", "--command-config", "--formatter-property"):
        if (old := flags.spelling(flag)) not in (None, flag):
            print_line(f"Option {old} is deprecated and will be removed in a future version. Use {flag} instead.")

    run = ConsoleRun(flags)
    try:
        await run.print_records()
    except ClientError as error:
        warn(explain(error))
        flags.has_failed = True
    except TimeoutError:
        warn(f"no record has arrived within --timeout-ms [{ERRORS_PACKAGE}.TimeoutException]")
    except BrokenPipeError:
        drop_output()
        if run.committing_group is not None:
            warn(f"the pipe closed early, so group {run.committing_group} gets records again: use --max-messages")
            flags.has_failed = True
    finally:
        tell(f"Processed a total of {run.count} messages", err=True)


class ConsoleRun:
    """One run of the tool. Creating it reads all flags."""

    def __init__(self, flags: Flags) -> None:
        self.count = 0
        """How many records have been printed."""

        maximum = flags.number("--max-messages")
        timeout_ms = flags.number("--timeout-ms", -MAX_LONG, MAX_LONG)
        self._maximum = math.inf if maximum in (None, -1) else maximum or 0
        self._timeout_s = math.inf if timeout_ms is None or timeout_ms < 0 else timeout_ms / 1000
        self._topic = flags.text("--topic")
        self._partition = flags.number("--partition", 0)
        self._offset = _parse_offset(flags)
        self._skips_errors = flags.has("--skip-message-on-error")
        self._formatter = _make_formatter(flags)
        self._servers = find_servers(flags)

        properties = Properties(flags)
        group, commits = _read_group(flags, properties)
        self._settings = _read_settings(flags, properties)
        self._may_create = properties.take_choice("allow.auto.create.topics", "true", "false") != "false"
        self._poll_records = properties.take_number("max.poll.records") or MAX_POLL_RECORDS

        interval_ms = properties.take_number("auto.commit.interval.ms", 0) if commits else None
        self._commit_interval_s = (COMMIT_INTERVAL_MS if interval_ms is None else interval_ms) / 1000
        if group is not None:
            self._settings |= _read_group_settings(properties) | {"group": group, "enable_auto_commit": False}
        if group is not None and not commits and self._settings["auto_offset_reset"] == "latest":
            self._settings["auto_offset_reset"] = AFTER_ALL_RECORDS
        properties.report_rest()

        self.committing_group = group if commits else None
        self._printer = Printer(self._formatter, self.committing_group, self._formatter.ending)

    async def print_records(self) -> None:
        """Print records until there are enough. Raises TimeoutError if none arrives in time."""
        if self._maximum <= 0:
            return  # Kafka's tool doesn't join the group then

        async with contextlib.AsyncExitStack() as stack:
            consumer = await wait_for_broker(lambda: self._start(stack), self._timeout_s)
            loop = asyncio.get_running_loop()
            deadline = loop.time() + max(self._timeout_s, POLL_S)
            commit_at = loop.time() + self._commit_interval_s
            at_once = 1 if self._formatter.may_fail else self._poll_records  # print all records before a bad one

            while self.count < self._maximum:
                wait_s = min(max(deadline - loop.time(), 0), POLL_S)
                wanted = int(min(self._maximum - self.count, at_once))
                batches = await consumer.getmany(timeout_ms=wait_s * 1000, max_records=wanted)
                for records in batches.values():
                    await self._print(records)
                    deadline = loop.time() + self._timeout_s

                if not batches:
                    self._printer.output.check_reader()
                    if loop.time() >= deadline:
                        await self._printer.finish()
                        raise TimeoutError
                if loop.time() >= commit_at:
                    await self._printer.commit()
                    commit_at = loop.time() + self._commit_interval_s

            await self._printer.finish()

    async def _start(self, stack: contextlib.AsyncExitStack) -> Consumer:
        """Start a consumer that the stack will close. It waits for a topic that doesn't exist yet."""
        deadline = clocks.steady_s() + self._timeout_s
        has_warned = False
        while True:
            try:
                async with contextlib.AsyncExitStack() as attempt:
                    consumer = await self._open(attempt)
                    stack.push_async_exit(attempt.pop_all())
                    return consumer
            except BrokerError as error:
                if error.code is not ErrorCode.UNKNOWN_TOPIC_OR_PARTITION or clocks.steady_s() >= deadline:
                    raise
                if not has_warned:
                    warn(f"{explain(error)}. Trying again.")
                has_warned = True
            await asyncio.sleep(CONNECT_AGAIN_S)

    async def _open(self, stack: contextlib.AsyncExitStack) -> Consumer:
        if self._topic is not None and not self._may_create:
            await self._require_topic(self._topic)

        topics = [self._topic] if self._topic is not None and self._partition is None else []
        try:
            consumer = await stack.enter_async_context(
                self._printer.consuming(self._servers, *topics, **self._settings)
            )
        except ValueError as error:
            raise Refused(str(error)) from None

        if self._topic is not None and self._partition is not None:
            where = TopicPartition(self._topic, self._partition)
            await consumer.assign([where])
            if isinstance(self._offset, int):
                consumer.seek(where, self._offset)
            else:
                await consumer.seek_to(self._offset)
        return consumer

    async def _require_topic(self, name: str) -> None:
        """Raise BrokerError if the topic doesn't exist. A consumer would create it."""
        from walrusmq.client import Admin

        async with Admin(self._servers, client_id=self._settings["client_id"]) as admin:
            await admin.describe_topics(name)

    async def _print(self, records: list[Record]) -> None:
        await self._printer.print([*filter(self._fits, records)] if self._skips_errors else records)
        self.count += len(records)

    def _fits(self, record: Record) -> bool:
        try:
            self._formatter(record)
        except ValueError as error:
            warn(f"skipping a record: {error}")
            return False
        return True


def _parse_offset(flags: Flags) -> str | int:
    text = (flags.text("--offset") or ("earliest" if flags.has("--from-beginning") else "latest")).lower()
    return text if text in ("earliest", "latest") else parse_number("--offset", text, 0, MAX_LONG)


def _make_formatter(flags: Flags) -> RecordFormatter:
    name = flags.text("--formatter") or "kafka.tools.DefaultMessageFormatter"
    package, _, kind = name.rpartition(".")
    if package not in FORMATTER_PACKAGES or kind not in FORMATTERS:
        raise Refused(f"--formatter {name} isn't supported: use Kafka's {', '.join(FORMATTERS)}")
    if kind == "NoOpMessageFormatter":
        return RecordFormatter({"print.value": "false"}, is_for_terminal=False)

    properties = {f"{part}.deserializer": flags.text(f"--{part}-deserializer") or "" for part in ("key", "value")}
    properties |= flags.properties("--formatter-config", "--formatter-property")
    return RecordFormatter(properties, is_for_terminal=is_terminal())


def _read_group(flags: Flags, properties: Properties) -> tuple[str | None, bool]:
    """The group to join, and whether to commit."""
    names = {flags.text("--group"), properties.take("group.id")} - {None}
    if len(names) > 1:
        raise Refused("--group and the property group.id name different groups")
    if any(not name or not name.isprintable() or len(name.encode()) > MAX_NAME_BYTES for name in names):
        raise Refused(f"a group's name must be printable text of 1 to {MAX_NAME_BYTES} bytes")
    if names and "--partition" in flags:
        raise Refused("--partition can't be used with a group")

    if "--partition" in flags:
        return None, False

    commits = properties.take_choice("enable.auto.commit", "true", "false")
    if names:
        return names.pop(), commits != "false"
    return f"console-consumer-{random.randrange(100_000)}", commits == "true"


def _read_settings(flags: Flags, properties: Properties) -> dict[str, Any]:
    """The arguments for `Consumer`, except those for a group."""
    properties.refuse("interceptor.classes")

    isolation = properties.take("isolation.level") or "read_uncommitted"
    settings: dict[str, Any] = {
        "auto_offset_reset": _read_reset(flags, properties),
        "isolation_level": (flags.text("--isolation-level") or isolation).lower(),
        "client_id": properties.take("client.id") or "console-consumer",
        "request_timeout_ms": properties.take_number("request.timeout.ms") or 30_000,
        "unreachable_timeout_ms": None,
        "rack": properties.take("client.rack") or None,
    }

    if (text := flags.text("--include")) is not None:
        try:
            settings["pattern"] = compile_regex(text)
        except ToolError as error:
            raise Refused(f"--include: {error}") from None
    return settings


def _read_reset(flags: Flags, properties: Properties) -> str | int:
    from_beginning = flags.has("--from-beginning")
    text = properties.take("auto.offset.reset") or ("earliest" if from_beginning else "latest")
    if from_beginning and text != "earliest":
        raise Refused(f"--from-beginning can't be used with auto.offset.reset={text}")
    if text in ("earliest", "latest"):
        return text

    kind, _, duration = text.partition(":")
    if kind != "by_duration" or (duration_ms := parse_iso_duration_ms(duration)) is None:
        raise Refused(f"auto.offset.reset={text} isn't supported: use earliest, latest, or by_duration:PT1H")
    return max(clocks.wall_ms() - duration_ms, 0)


def _read_group_settings(properties: Properties) -> dict[str, Any]:
    protocol = properties.take_choice("group.protocol", "classic", "consumer") or "classic"
    settings: dict[str, Any] = {"group_protocol": protocol, "group_instance_id": properties.take("group.instance.id")}
    if poll_interval_ms := properties.take_number("max.poll.interval.ms"):
        settings["rebalance_timeout_ms"] = poll_interval_ms
    if protocol == "consumer":
        assignor = properties.take("group.remote.assignor")
        return settings | ({"assignors": [assignor]} if assignor else {})

    classes = properties.take("partition.assignment.strategy") or "RangeAssignor,CooperativeStickyAssignor"
    names = [name.strip().removeprefix("org.apache.kafka.clients.consumer.") for name in classes.split(",")]
    if not set(names) <= ASSIGNORS.keys():
        raise Refused(f"partition.assignment.strategy can only have Kafka's {', '.join(ASSIGNORS)}")

    settings["assignors"] = [ASSIGNORS[name] for name in names]
    settings["session_timeout_ms"] = properties.take_number("session.timeout.ms") or SESSION_TIMEOUT_MS
    if heartbeat_ms := properties.take_number("heartbeat.interval.ms"):
        settings["heartbeat_interval_ms"] = heartbeat_ms
    return settings

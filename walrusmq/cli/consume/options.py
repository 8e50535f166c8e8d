"""What ``walrusmq consume`` was asked for, and which of its options go together."""

from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

import click

from walrusmq.cli.connecting.registries import has_registry_options
from walrusmq.cli.consume.record_lines import Line
from walrusmq.cli.parsing.commands import tell
from walrusmq.findings import wording

if TYPE_CHECKING:
    from datetime import datetime

    from walrusmq.client.records import IsolationLevel


class Start(NamedTuple):
    """Where to begin in each partition: not before an offset, and at most this many records before the end."""

    offset: int | None = None
    last: int | None = None


@dataclass(frozen=True, slots=True)
class ConsumeOptions:
    """The command's arguments, as click has parsed them."""

    topics: tuple[str, ...]
    follow: bool
    most: int | None
    group: str | None
    share_group: str | None
    rack: str | None
    from_beginning: bool
    since: datetime | None
    last: int | None
    start: Start | None
    partitions: tuple[int, ...]
    until: datetime | None
    in_order: bool
    find: str | None
    keys: tuple[str, ...]
    headers: tuple[tuple[str, bytes | None], ...]
    uncommitted: bool
    line: Line | None
    template: Line | None
    decode: bool | None

    @property
    def is_filtered(self) -> bool:
        """Whether records are picked by their contents."""
        return self.find is not None or bool(self.keys or self.headers)

    @property
    def isolation(self) -> IsolationLevel:
        """Which records of transactions are read."""
        return "read_uncommitted" if self.uncommitted else "read_committed"

    @property
    def beginning(self) -> Start:
        """--offset and --last together."""
        start = self.start or Start()
        if self.last is not None and (start.last is None or self.last < start.last):
            return start._replace(last=self.last)
        return start

    @property
    def _starts(self) -> list[str]:
        given = {"--since": self.since, "--last": self.last, "--offset": self.start}
        return [name for name, value in given.items() if value is not None]

    def check(self) -> None:
        """Raise UsageError for options that contradict each other, and warn of those that another overrides."""
        if formats := [topic for topic in self.topics if "%" in topic or "{" in topic]:
            raise click.UsageError(f"{formats[0]!r} isn't a topic: -f means --follow here, and a format needs --format")

        self._check_filters()
        self._check_groups()
        if self.from_beginning and self._starts:
            raise click.UsageError(f"choose one: --from-beginning or {self._starts[0]}")

        if len(self._starts) > 1:
            tell(f"With {' and '.join(self._starts)}, each partition begins at whichever comes last.", err=True)
        if self.line and self.template and self.line is not self.template:
            tell("--json has no effect with --format.", err=True)
        if self.decode is False and has_registry_options():
            tell("The registry's options have no effect with --raw.", err=True)

    def _check_filters(self) -> None:
        is_in_group = self.group is not None or self.share_group is not None
        if is_in_group and (self.is_filtered or self.until is not None):
            filters = "--find, --until, --key and --header"
            raise click.UsageError(f"a group reads every record: {filters} work only without one")

        if self.find == "":
            raise click.UsageError("--find needs a text")
        if self.in_order and self.until is None:
            raise click.UsageError("--in-order needs --until")
        if self.until is not None and self.follow:
            raise click.UsageError("choose one: --until or --follow")
        if self.until is not None and self.since is not None and self.until <= self.since:
            raise click.UsageError("--until must be later than --since")

    def _check_groups(self) -> None:
        has_place = bool(self._starts or self.partitions)

        if self.share_group is not None:
            if has_place or self.uncommitted or self.group is not None or self.rack is not None:
                allowed = "--from-beginning, --follow, --max, --json and --format"
                raise click.UsageError(f"--share-group goes only with {allowed}")
            if not self.share_group.strip():
                raise click.UsageError("--share-group needs a name")

        if self.group is not None and has_place:
            reset = wording.command("groups reset", self.group, "--to", "WHERE")
            raise click.UsageError(f"a group resumes from its committed offsets: {reset} moves them")

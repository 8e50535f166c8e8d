"""``produce --dry-run``: shows the first records of the input, and counts all. It asks the cluster nothing."""

import asyncio
import json
from collections.abc import Sequence
from typing import Any

from walrusmq.cli.consume.record_lines import json_line
from walrusmq.cli.output.progress import BAR
from walrusmq.cli.output.terminal import show_line
from walrusmq.cli.parsing.commands import Failed, aimed, show_result
from walrusmq.cli.produce.loads import Load
from walrusmq.cli.produce.notices import Notices
from walrusmq.cli.produce.record_dumps import InputRecord
from walrusmq.cli.produce.record_formats import BadInput, RecordReader
from walrusmq.cli.produce.target import warn_of_overruled_options
from walrusmq.runtime.text.plurals import counted

SHOWN_RECORDS = 5
SHOWN_BYTES = 500
"""Of each key, value and header. ``--json`` has all of them."""


class DryRun:
    """Takes the place of the topic. ``defaults`` has the key, headers and partition that the options gave."""

    def __init__(self, topic: str, defaults: InputRecord, notices: Notices, *, as_json: bool) -> None:
        self._topic = topic
        self._defaults = defaults
        self._notices = notices
        self._as_json = as_json
        self._count = 0
        self._first: list[InputRecord] = []

    async def run(self, given: Sequence[InputRecord], loads: Sequence[Load]) -> None:
        """Show the given records, or those of the inputs. Raises Failed."""
        for number, sent in enumerate(given, 1):
            self._add(f"record {number}", sent)

        try:
            for load in loads:
                with load.naming_errors():
                    await self._read(load)
        except BadInput as error:
            raise Failed(str(error)) from None
        self._finish()

    def _add(self, place: str, sent: InputRecord) -> None:
        """Count a record, and show it if it is among the first. ``place`` is such as "line 2"."""
        self._count += 1
        if self._count > SHOWN_RECORDS:
            return

        key = self._defaults.key if sent.key is None else sent.key
        sent = InputRecord(key, sent.value, sent.headers or self._defaults.headers)
        self._first.append(sent)
        if not self._as_json:
            BAR.hide()
            show_line(f"{place}: {_describe(sent)}")

    async def _read(self, load: Load) -> None:
        """Check an input to its end. Values are checked against their schema, but stay JSON."""
        syntax = load.syntax

        def check(value: bytes) -> bytes:
            assert syntax.encode is not None
            syntax.encode(value)
            return value

        source = await load.open(self._notices.show)
        reader = RecordReader(syntax._replace(encode=syntax.encode and check), load.named(self._notices.show))
        async for steps in source.parse(reader):
            for parsed in steps:
                step = await syntax.corrected(reader.unit, parsed)
                warn_of_overruled_options(step, self._defaults, self._notices)
                if self._count < SHOWN_RECORDS:
                    for number, sent in step.records():
                        self._add(f"{reader.unit} {number}{load.name and f' of {load.name}'}", sent)
                else:
                    self._count += len(step.numbers)

                if not source.is_typed:
                    BAR.show(f"checking: {self._count:,} records", *source.progress())
                await asyncio.sleep(0)

    def _finish(self) -> None:
        """Print the count. After a warning, this fails as the real run would, but prints the JSON first."""
        if self._as_json:
            result = {
                "topic": self._topic,
                "records": self._count,
                "dry_run": True,
                "first_records": [*map(_content_of, self._first)],
                "warnings": [aimed(f"{warning}.") for warning in self._notices.warnings],
            }
            show_result(True, result, "")

        self._notices.refuse()
        if not self._as_json:
            show_result(False, None, f"would send {counted(self._count, 'record')} to {self._topic}")


def _describe(sent: InputRecord) -> str:
    labels = [] if sent.key is None else [f"key {_shortened(sent.key)}"]
    labels += [f"header {name}={_shortened(value)}" for name, value in sent.headers]
    return ", ".join([*labels, f"value {_shortened(sent.value)}"])


def _shortened(data: bytes | None) -> str:
    if not data:
        return "(null)" if data is None else "(empty)"

    text = data[:SHOWN_BYTES].decode(errors="backslashreplace")
    return text if len(data) <= SHOWN_BYTES else f"{text}... ({len(data):,} bytes)"


def _content_of(sent: InputRecord) -> dict[str, Any]:
    """The key, value and headers, as in ``consume --json``."""
    from walrusmq.client import Record

    fields = json.loads(json_line(Record("", 0, 0, 0, sent.key, sent.value, sent.headers)))
    return {name: field for name, field in fields.items() if name.startswith(("key", "value", "headers"))}

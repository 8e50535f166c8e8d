"""``produce --dry-run``: shows the first records of the input, and counts all. It asks the cluster nothing."""

from __future__ import annotations

import asyncio
import json
from typing import Any

from walrusmq.cli.consume.record_lines import json_line
from walrusmq.cli.output.progress import BAR
from walrusmq.cli.output.terminal import show_line
from walrusmq.cli.parsing.commands import Failed, aimed, show_result
from walrusmq.cli.produce.notices import Notices
from walrusmq.cli.produce.record_dumps import InputRecord
from walrusmq.cli.produce.record_formats import BadInput, RecordReader
from walrusmq.cli.produce.record_input import Input
from walrusmq.cli.produce.syntax import Syntax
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

    def add(self, place: str, sent: InputRecord) -> None:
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

    async def read(self, source: Input, syntax: Syntax) -> None:
        """Check the input to its end. Values are checked against their schema, but stay JSON. Raises Failed."""

        def check(value: bytes) -> bytes:
            assert syntax.encode is not None
            syntax.encode(value)
            return value

        reader = RecordReader(syntax._replace(encode=syntax.encode and check), self._notices.show)
        try:
            async for steps in source.parse(reader):
                for step in steps:
                    if self._count < SHOWN_RECORDS:
                        for number, sent in step.records():
                            self.add(f"{reader.unit} {number}", sent)
                    else:
                        self._count += len(step.numbers)

                    if not source.is_typed:
                        BAR.show(f"checking: {self._count:,} records", *source.progress())
                    await asyncio.sleep(0)
        except BadInput as error:
            raise Failed(str(error)) from None

    def finish(self) -> None:
        """Print the count. Raises Failed if a warning is a refusal, but prints the JSON first."""
        if self._as_json:
            result = {
                "topic": self._topic,
                "records": self._count,
                "dry_run": True,
                "first_records": [*map(_content_of, self._first)],
                "warnings": [aimed(notice.finding) for notice in self._notices.warnings],
            }
            show_result(True, result, "")

        self._notices.refuse_if_warned()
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

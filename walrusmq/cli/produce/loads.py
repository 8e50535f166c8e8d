"""Sends the records of files and pipes in two passes: the first checks them, and the second sends them."""

import asyncio
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import BinaryIO

import click

from walrusmq.cli.output.progress import BAR
from walrusmq.cli.parsing.commands import Failed
from walrusmq.cli.produce.deliveries import Deliveries
from walrusmq.cli.produce.notices import Note, Notices
from walrusmq.cli.produce.record_formats import BadInput, RecordReader
from walrusmq.cli.produce.record_input import Input
from walrusmq.cli.produce.record_steps import Step
from walrusmq.cli.produce.syntax import Syntax
from walrusmq.cli.produce.target import Target
from walrusmq.cli.produce.topic_fit import TopicFit
from walrusmq.runtime.text.plurals import counted

QUESTION = "Send the records anyway?"


class Load:
    """One input. ``file`` is None for standard input. Messages begin with its ``name``, unless that is empty."""

    def __init__(self, file: BinaryIO | None, syntax: Syntax, *, name: str) -> None:
        self.syntax = syntax
        self.name = name
        self.is_checked = False
        """Whether the first pass has seen all records."""
        self._file = file
        self._source: Input

    async def open(self, note: Note) -> Input:
        """Raises Failed and BadInput."""
        stream = self._file or sys.stdin
        if stream is None:
            raise Failed("there is no value to send, and standard input is closed")
        if stream.isatty():
            click.echo("Each line becomes a record. Press Ctrl-D to finish.", err=True)
        return await Input(stream.fileno()).unpacked(str(self._file.name) if self._file else "", note)

    def named(self, note: Note) -> Note:
        """Put the name before each notice."""
        return (lambda text: note(type(text)(f"{self.name}: {text}"))) if self.name else note

    @contextmanager
    def naming_errors(self) -> Iterator[None]:
        """Put the name before the message of a BadInput."""
        try:
            yield
        except BadInput as error:
            raise BadInput(f"{self.name}: {error}" if self.name else str(error)) from None

    async def check(self, target: Target, fit: TopicFit, notices: Notices, *, holds_pipe: bool) -> None:
        """Open the input, and check as much as can be read ahead. Raises BadInput and Failed."""
        syntax = self.syntax
        self._source = await self.open(notices.show)

        is_plain = not (self._file or syntax.as_json or syntax.separator or syntax.encode or syntax.format != "lines")
        if is_plain and not syntax.encoding and not self._source.is_packed:
            return
        if holds_pipe:
            self._source = await self._source.as_file(notices.show)

        def measure(unit: str, step: Step) -> None:
            fit.measure(unit, step)
            target.foresee(step)

        await self._source.check(syntax, measure, self.named(notices.show_if_warning))
        self.is_checked = self._source.is_checked
        if fit.needs_check:
            fit.check(target.topic, await target.configs())

    async def send(self, target: Target, notices: Notices, deliveries: Deliveries) -> None:
        """A warning that the first pass couldn't give ends the load. Raises BadInput, Failed or a ClientError."""
        source = self._source
        reader = RecordReader(self.syntax, self.named(notices.show))
        records = 0
        async for steps in source.parse(reader):
            deliveries.check()

            progress = source.progress()
            for parsed in steps:
                deliveries.unit = reader.unit
                step = await self.syntax.corrected(reader.unit, parsed)
                if not self.is_checked:
                    target.foresee(step)
                    await target.compare(has_seen_all=False)

                notices.refuse()
                await target.prepare()
                await deliveries.send_step(target.placed(step))

                records += len(step.numbers)
                if not source.is_typed:
                    BAR.show(f"sending: {counted(records, 'record')}", *progress)
                await asyncio.sleep(0)


async def send_loads(
    loads: Sequence[Load],
    target: Target,
    notices: Notices,
    deliveries: Deliveries,
    compression: str,
    *,
    is_strict: bool,
) -> None:
    """Check all inputs, and then send them in their order. With ``is_strict``, no question is asked."""
    for load in loads:
        with load.naming_errors():
            await load.check(target, TopicFit(compression, target.default_key), notices, holds_pipe=is_strict)

    await target.compare(has_seen_all=all(load.is_checked for load in loads))
    if is_strict:
        notices.refuse()
    notices.settle(QUESTION)

    for index, load in enumerate(loads):
        await deliveries.begin_input(load.name, [later.name for later in loads[index + 1 :]])
        with load.naming_errors():
            await load.send(target, notices, deliveries)

    deliveries.has_more = False
    await target.compare(has_seen_all=True)  # only now is it known how many partitions a pipe gives to a new topic
    if notices.are_open:
        raise Failed("the warning above showed only at the end of the input")

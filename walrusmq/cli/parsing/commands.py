"""The click classes and helpers that give all commands the same help layout, errors and signal handling."""

import copy
import gc
import inspect
import os
import sys
from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

import click
from click.exceptions import Exit, NoArgsIsHelpError

from walrusmq.cli.output.progress import BAR
from walrusmq.cli.output.terminal import SIGNALLED, at_stop_signals, interrupt, printable, show_line
from walrusmq.runtime.text.plurals import some_of
from walrusmq.runtime.text.shell_commands import Word, aim
from walrusmq.runtime.timing import clocks

HELP_COLUMNS = 100
CANCEL_AGAIN_S = 0.25
"""How long the cancellation for a second signal is delayed.

Without a delay the task might not run between the two cancellations, and asyncio would merge them into one.
"""
OPTIONS = "Options"
SHOWS_ALL = "walrusmq.shows_all"
"""The key in the context's ``meta`` that ``--help-all`` sets."""
TARGET = "walrusmq.target"
"""The key in the context's ``meta`` for the addresses of the command's cluster."""
REACH = "walrusmq.reach"
"""The key in the context's ``meta`` for the options with which another command reaches the same cluster."""
MAX_LISTED = 10
"""How many names a message lists. The rest are counted."""


class Failed(click.ClickException):
    """The command failed. The message says why in one line, and what to do."""

    def __init__(self, message: str) -> None:
        super().__init__(message)
        context = click.get_current_context(silent=True)
        self.command = context.command_path.rstrip() if context else "walrusmq"  # an inner context may have no name
        self.reach = options_to_reach(context)


@contextmanager
def in_brokers_words() -> Iterator[None]:
    """Turn a BrokerError into `Failed`, for requests whose refusals WalrusMQ explains in full."""
    from walrusmq.cli.output.explanations import refusal
    from walrusmq.client.errors import BrokerError

    try:
        yield
    except BrokerError as error:
        raise Failed(refusal(error.code, error.what, error.message)) from None


class Formatter(click.HelpFormatter):
    """Writes help with coloured headings and names. click removes the colours unless a terminal reads them."""

    def write_usage(self, prog: str, args: str = "", prefix: str | None = None) -> None:
        super().write_usage(prog, args, prefix or _heading("Usage: "))

    def write_heading(self, heading: str) -> None:
        super().write_heading(_heading(heading))

    def write_dl(self, rows: Iterable[tuple[str, str]], col_max: int = 30, col_spacing: int = 2) -> None:
        super().write_dl([(click.style(name, fg="cyan"), text) for name, text in rows], col_max, col_spacing)

    def write_examples(self, examples: str) -> None:
        """Write command lines as they are."""
        with self.section("Examples"):
            for line in examples.strip().splitlines():
                self.write(f"  {line.strip()}\n")


class Context(click.Context):
    formatter_class = Formatter


class Option(click.Option):
    """An option in a section of the help. Rarely used options appear only in ``--help-all``."""

    def __init__(self, *arguments: Any, section: str = OPTIONS, is_rare: bool = False, **more: Any) -> None:
        super().__init__(*arguments, **more)
        self.section = section
        self.is_rare = is_rare


class Command(click.Command):
    """A command whose help has sections and examples. ``details`` are paragraphs that only ``--help-all`` shows."""

    context_class = Context

    def __init__(self, *arguments: Any, examples: str = "", details: str = "", **more: Any) -> None:
        super().__init__(*arguments, **more)
        self.examples = examples
        self.details = details
        self.has_rare_options = any(getattr(parameter, "is_rare", False) for parameter in self.params)
        if self.has_rare_options:
            self.params.append(_help_all())

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        try:
            if not ctx.resilient_parsing:
                self._refuse_slips(ctx, args)
            return super().parse_args(ctx, args)
        except click.UsageError as error:
            error.ctx = error.ctx or ctx  # click omits the context for some errors
            raise

    def _refuse_slips(self, ctx: click.Context, words: list[str]) -> None:
        """click would take ``-key`` for ``-k ey``, and only the last of a repeated option."""
        parser = self.make_parser(ctx)
        options = [option for option in self.get_params(ctx) if isinstance(option, click.Option) and not option.count]
        for option in options:
            collecting = copy.copy(option)
            collecting.multiple = True
            collecting.add_to_parser(parser, ctx)

        given, _, _ = parser.parse_args(list(words))
        for option in options:
            values = given.get(option.name or "", ())
            for value in values:
                self._refuse_single_dash(f"{option.opts[0]}{value}", words)
            if len(set(values)) > 1 and not option.multiple:
                name = "/".join([max(option.opts, key=lambda name: name.startswith("--")), *option.secondary_opts])
                raise click.UsageError(f"{name} is given {len(values)} times, but takes one value")

    def _refuse_single_dash(self, word: str, words: list[str]) -> None:
        meant = f"-{word}".partition("=")[0]
        if word in words and any(meant in option.opts for option in self.params):
            raise click.UsageError(f"{meant[1:]} would be read as {word[:2]} with a value. Did you mean {meant}?")

    def invoke(self, ctx: click.Context) -> Any:
        """Run the function. It may be ``async``. SIGTERM and SIGHUP interrupt it as Ctrl-C does."""
        try:
            with at_stop_signals(interrupt):
                result = super().invoke(ctx)
                return _run(result) if inspect.iscoroutine(result) else result
        except click.UsageError as error:
            error.ctx = error.ctx or ctx
            raise

    def format_help_text(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        _write_paragraphs(formatter, self.help)

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        _write_paragraphs(formatter, self.epilog)
        if SHOWS_ALL in ctx.meta:
            _write_paragraphs(formatter, self.details)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        sections: dict[str, list[tuple[str, str]]] = {}
        shows_all = SHOWS_ALL in ctx.meta
        for option in self.get_params(ctx):
            row = None if isinstance(option, click.Argument) else option.get_help_record(ctx)
            if row is not None and (shows_all or not getattr(option, "is_rare", False)):
                is_short = self.has_rare_options and not shows_all
                sections.setdefault(OPTIONS if is_short else getattr(option, "section", OPTIONS), []).append(row)
        for title, rows in sections.items():
            with formatter.section(title):
                formatter.write_dl(rows)
        if self.examples:
            assert isinstance(formatter, Formatter)
            formatter.write_examples(self.examples)


class Group(click.Group):
    """A command with subcommands, such as ``walrusmq topics``."""

    context_class = Context
    command_class = Command

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(self.commands)  # click would sort them

    def format_help_text(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        _write_paragraphs(formatter, self.help)

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        _write_paragraphs(formatter, self.epilog)


def command(name: str, **more: Any) -> Callable[[Callable[..., Any]], Command]:
    """Make a command from a function. Its docstring is the help, and its return value is the exit code."""
    return click.command(name, cls=Command, **more)


def rare_option(*names: str, **more: Any) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Like `click.option`, for an option that only ``--help-all`` shows."""
    return click.option(*names, cls=Option, is_rare=True, **more)


def json_option(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add ``--json``. The command receives it as ``as_json``."""
    return click.option("--json", "as_json", is_flag=True, help="Print JSON.")(function)


def show_result(as_json: bool, result: object, text: str) -> None:
    """Print what a command did, as one line of JSON or as text."""
    import json

    if as_json:
        BAR.hide()
        click.echo(json.dumps(result))
    else:
        tell(text)


def tell(line: str, *, err: bool = False) -> None:
    """Print one line of a message, whose commands get this command's cluster.

    Names in it may come from any client or broker, so control characters are escaped.
    """
    BAR.hide()
    show_line(aimed(line), err=err)


def aimed(text: str) -> str:
    """Make the commands in a text reach the cluster of the running command."""
    return aim(text, options_to_reach(click.get_current_context(silent=True)))


def options_to_reach(context: click.Context | None) -> Sequence[Word]:
    """The address and the login of a command, as options for another."""
    return context.meta.get(REACH, ()) if context else ()


def can_ask() -> bool:
    """Whether an answer would come from a terminal."""
    return sys.stdin is not None and sys.stdin.isatty()


def confirm(question: str) -> None:
    """Return only after a yes. Raises Abort, or Failed without a terminal. The question names the cluster."""
    if not can_ask():
        raise Failed("can't ask you to confirm, since the input isn't a terminal: add --yes")

    context = click.get_current_context(silent=True)
    if context is not None and TARGET in context.meta:
        tell(f"Cluster: {context.meta[TARGET]}", err=True)

    with at_stop_signals(interrupt):  # the prompt blocks the event loop
        click.confirm(printable(question), abort=True, err=True)


def by_name(option: str, pairs: Iterable[tuple[str, str]]) -> dict[str, str]:
    """The values of a repeated ``NAME=VALUE`` option. Raises UsageError if a name has two."""
    values: dict[str, str] = {}
    for name, value in pairs:
        if values.setdefault(name, value) != value:
            raise click.UsageError(f"{option} gives {name} two values")
    return values


def listed(things: Iterable[Any]) -> str:
    """Format names or partitions in their order, such as ``a, b and 12 more``."""
    names = [str(thing) for thing in sorted(things)]
    return some_of(names[:MAX_LISTED], total=len(names))


def report(error: click.ClickException) -> None:
    """Print an error on standard error: one line, or the help if the command got no arguments."""
    BAR.hide()
    if isinstance(error, NoArgsIsHelpError):
        error.show()
        return
    context = getattr(error, "ctx", None)
    path = context.command_path if context else getattr(error, "command", "walrusmq")
    message = error.format_message()
    if isinstance(error, click.UsageError):
        advice = "" if message.endswith("?") else f" (see `{path} --help`)"
        message = " ".join(message.split())  # click puts choices on lines of their own
        first_word = message.partition(" ")[0]
        if first_word.isalpha() and first_word.istitle():  # click's sentences. Ours may begin with the user's own text
            message = message[0].lower() + message[1:]
        message = f"{message.rstrip('.')}{advice}"

    message = aim(message, error.reach if isinstance(error, Failed) else options_to_reach(context))
    click.echo(f"{click.style(f'{path}:', fg='red', bold=True)} {printable(message)}", err=True, color=colors_wanted())


def colors_wanted() -> bool | None:
    """False if the user wants no colours (https://no-color.org), None to have them on terminals."""
    return False if os.environ.get("NO_COLOR") else None


def _run(work: Coroutine[Any, Any, int | None]) -> int | None:
    """Run an async command, and turn client errors into command errors."""
    import asyncio
    import logging

    from walrusmq.cli.output.explanations import explained
    from walrusmq.client.errors import ClientError
    from walrusmq.protocol.errors import MalformedMessage, UnencodableMessage

    class Warnings(logging.Handler):
        """Prints the clients' warnings, unless the command sets up a log of its own."""

        def emit(self, record: logging.LogRecord) -> None:
            if record.name == "walrusmq.client.advice":  # it tells a program which calls to make
                return
            with suppress(OSError):  # nobody reads standard error
                tell(f"{path}: {record.getMessage()}", err=True)
                if record.exc_info:
                    click.echo(logging.Formatter().formatException(record.exc_info), err=True)

    path = click.get_current_context().command_path
    last_resort = logging.lastResort
    logging.lastResort = Warnings(logging.WARNING)
    gc.enable()  # the command may run for weeks
    try:
        return asyncio.run(_until_stopped(work))
    except asyncio.CancelledError:
        raise KeyboardInterrupt from None
    except ClientError as error:
        raise Failed(explained(error)) from error
    except UnencodableMessage as error:
        raise Failed(f"a name is too long or isn't valid text, or a number is too large: {error}") from error
    except MalformedMessage as error:
        raise Failed(f"the broker's answer can't be read: {error}") from error
    finally:
        logging.lastResort = last_resort


async def _until_stopped(work: Coroutine[Any, Any, int | None]) -> int | None:
    """Cancel the work at the first stop signal, with its number as the message, and interrupt it at the second.

    asyncio does the same for Ctrl-C, but cancels inside the signal handler, which can race with a future that is about
    to get its result. Here the event loop does the cancelling.
    """
    import asyncio

    from walrusmq.cli.processes.signals import is_echo

    loop = asyncio.get_running_loop()
    task = asyncio.current_task()
    assert task is not None
    received: list[int] = []
    received_at = 0.0
    is_interrupted = False

    def cancel(number: int) -> None:
        nonlocal received_at, is_interrupted
        if not received:
            received.append(number)
            received_at = clocks.steady_s()
            loop.call_soon_threadsafe(task.cancel, number)
        elif not is_echo(number, received_at):
            loop.call_soon_threadsafe(lambda: loop.call_later(CANCEL_AGAIN_S, task.cancel))
            if asyncio.current_task(loop) is not None:  # the running task may be blocked, as on a full pipe
                is_interrupted = True
                interrupt(number)

    with at_stop_signals(cancel):
        try:
            code = await work
            await asyncio.sleep(0)  # a signal during the last step counts too
        except asyncio.CancelledError:
            # While asyncio shuts down, it would log any exception other than CancelledError.
            if not received or is_interrupted:
                raise
            raise Exit(SIGNALLED + received[0]) from None
    return code


def _write_paragraphs(formatter: click.HelpFormatter, text: str | None) -> None:
    """Write paragraphs without click's indentation."""
    if text:
        formatter.write_paragraph()
        formatter.write_text(inspect.cleandoc(text))


def _heading(text: str) -> str:
    return click.style(text, fg="green", bold=True)


def _help_all() -> click.Option:
    def show(ctx: click.Context, _: click.Parameter, is_given: bool) -> None:
        if is_given and not ctx.resilient_parsing:
            ctx.meta[SHOWS_ALL] = True
            click.echo(ctx.get_help(), color=ctx.color)
            ctx.exit()

    meaning = "Show all options, also those for logins and TLS."
    return click.Option(["--help-all"], is_flag=True, is_eager=True, expose_value=False, callback=show, help=meaning)

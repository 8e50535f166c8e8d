"""Reads a tool's command line by Kafka's rules.

They differ from click's: one dash is as good as two, the order of flags can matter, and wrong usage exits with 1.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

import click

from walrusmq import __version__
from walrusmq.cli import FAILED
from walrusmq.cli.parsing.commands import Command, by_name, tell
from walrusmq.runtime.text.properties import entries, unescaped
from walrusmq.runtime.text.saved_text import UnreadableText, expand_path, read_text, unquoted

KAFKA_VERSION = "4.4.0"
MAX_INT = 2**31 - 1
MAX_LONG = 2**63 - 1
COMMON_FLAGS = {
    "--bootstrap-server HOST:PORT": "Addresses of one or more brokers, with commas between them.",
    "--command-config FILE": "The client's properties, such as those for a login and TLS.",
    "--version": "Show which version of Kafka's tool this one follows.",
}
#: Flags that reach Kafka without going through a broker.
NOT_THROUGH_BROKERS = ("--zookeeper", "--authorizer", "--authorizer-properties", "--bootstrap-controller")
#: A line with one of these changes something, so it may have no word that Kafka would skip.
CHANGING_FLAGS = ("--create", "--alter", "--delete", "--execute", "--delete-offsets", "--add", "--remove")
#: Web pages often turn the start of a flag into a typographic dash.
DASHES = ("-", "\N{EN DASH}", "\N{EM DASH}")

#: A short flag with its value, as in ``-blocalhost:9092``, rather than a misspelled long flag with one dash.
_JOINED_VALUE = re.compile(r"-[^=]*[.:]|-b\w+\Z|-c\w+=")


class Refused(click.UsageError):
    """Wrong usage, with Kafka's exit code."""

    exit_code = 1


class Flags:
    """The flags of a line, in their order. It notes which ones the tool has used, so that none is silently ignored."""

    def __init__(self, given: Sequence[tuple[str, str]], spellings: Mapping[str, list[str]]) -> None:
        self.has_failed = False
        """Set by a tool that has reported a failure in Kafka's words. It then exits with 1."""
        self._given = given
        self._spellings = spellings
        self._unused = dict.fromkeys(flag for flag, _ in given)

    def __contains__(self, flag: str) -> bool:
        """Whether the flag was given. This is for checks, and doesn't count as a use."""
        return flag in self._spellings

    @property
    def unused(self) -> list[str]:
        """The flags that haven't been used."""
        return [spelling for flag in self._unused for spelling in self._spellings[flag]]

    def spelling(self, flag: str) -> str | None:
        """The name under which a flag was given. Raises Refused if a line mixes its names."""
        if flag not in self:
            return None

        first, *others = self._spellings[flag]
        if others:
            raise Refused(f"{others[0]} can't be used with {first}")
        return first

    def in_order(self, *flags: str) -> list[tuple[str, str]]:
        """Each occurrence of these flags, with its value."""
        for flag in flags:
            self._unused.pop(flag, None)
        return [(flag, value) for flag, value in self._given if flag in flags]

    def has(self, flag: str) -> bool:
        """Whether the flag was given."""
        return bool(self.in_order(flag))

    def texts(self, flag: str) -> list[str]:
        """The values of a flag that may be repeated."""
        return [value for _, value in self.in_order(flag)]

    def text(self, flag: str) -> str | None:
        """The value of a flag that may be given once."""
        values = self.texts(flag)
        if len(values) > 1:
            raise Refused(f"{flag} may be given only once")
        return values[0] if values else None

    def number(self, flag: str, least: int = -MAX_INT, most: int = MAX_INT) -> int | None:
        """The value of a flag that takes a whole number."""
        text = self.text(flag)
        return None if text is None else parse_number(flag, text, least, most)

    def path(self, flag: str) -> str | None:
        """The value of a flag that names a file. An unset variable in a script leaves it empty."""
        text = self.text(flag)
        return None if text is None else unquoted(text) or None

    def properties(self, file_flag: str, pair_flag: str) -> dict[str, str]:
        """The properties from a file, overridden by ``name=value`` flags."""
        path = self.path(file_flag)
        from_file = {} if path is None else {name: unescaped(text) for _, name, text in read_entries(path)}
        return from_file | by_name(pair_flag, (text.partition("=")[::2] for text in self.texts(pair_flag)))

    def choose(self, *flags: str) -> str:
        """The one of these flags that was given."""
        chosen = [flag for flag in flags if self.has(flag)]
        if len(chosen) != 1:
            raise Refused(f"give exactly one of {', '.join(flags)}")
        return chosen[0]

    def require(self, *flags: str) -> None:
        """Refuse a line that lacks one of these flags."""
        for flag in flags:
            if flag not in self:
                raise Refused(f"{flag} is missing")

    def allow_only_with(self, flag: str, *others: str) -> None:
        """Refuse a flag unless one of the others comes with it."""
        if flag in self and not any(other in self for other in others):
            raise Refused(f"{flag} needs {' or '.join(others)}")

    def forbid_with(self, flag: str, *others: str) -> None:
        """Refuse a flag if one of the others comes with it."""
        for other in others:
            if flag in self and other in self:
                raise Refused(f"{flag} can't be used with {other}")


class Tool(Command):
    """One of Kafka's tools. Its function gets the `Flags`.

    ``flags`` has the help for each flag. Its keys look like ``--list``, ``--topic NAME``, or ``--state [NAME]`` if the
    value is optional. ``aliases`` maps other spellings to these flags.
    """

    def __init__(self, name: str, flags: Mapping[str, str], aliases: Mapping[str, str], **more: Any) -> None:
        self._aliases = aliases
        self._values: dict[str, str] = {}
        options: list[click.Parameter] = []
        for usage, meaning in {**flags, **COMMON_FLAGS}.items():
            flag, _, value = usage.partition(" ")
            self._values[flag] = value
            spellings = [flag, *(alias for alias, meant in aliases.items() if meant == flag)]
            options.append(click.Option(spellings, is_flag=not value, metavar=value, help=meaning))
        super().__init__(name, params=options, **more)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if ctx.resilient_parsing:  # during shell completion
            return []

        given = []
        spellings: dict[str, list[str]] = {}
        strays = []
        for spelling, value in self._split(ctx, args):
            if not spelling:
                strays.append(value)
                continue

            flag = self._aliases.get(spelling, spelling)
            if spelling not in spellings.setdefault(flag, []):
                spellings[flag].append(spelling)
            given.append((flag, value))

        if "--version" in spellings:
            tell(f"{ctx.command_path}: this is WalrusMQ {__version__}, which follows this version of Kafka:", err=True)
            tell(KAFKA_VERSION)
            ctx.exit()

        is_changing = self.name == "kafka-console-producer" or not spellings.keys().isdisjoint(CHANGING_FLAGS)
        for word in strays:  # Kafka skips them, and scripts have them: `--if-not-exists true`
            if is_changing and word.lower() != "true":
                raise Refused(f"{word!r} belongs to no flag: put its flag before it, or leave it out", ctx)
            tell(f"{ctx.command_path}: {word!r} belongs to no flag, and has no effect", err=True)

        ctx.params = {"flags": Flags(given, spellings)}
        return []

    def _split(self, ctx: click.Context, args: list[str]) -> Iterator[tuple[str, str]]:
        """Yield each flag with its value. The value is empty if there is none, and so is a stray word's flag."""
        words = args[::-1]
        while words:
            word = words.pop()
            if word == "--" and not words:
                continue
            if not word.startswith(DASHES):
                if word.strip():
                    yield "", word
                continue

            spelling, equals, value = word.partition("=")
            if spelling not in self._aliases and re.match(r"-\w", spelling):
                spelling = f"-{spelling}"
            if spelling in ("--help", "--h"):
                click.echo(ctx.get_help(), color=ctx.color)
                ctx.exit()

            is_known = spelling in self._aliases or spelling in self._values
            if not is_known and word[:2] in self._aliases and _JOINED_VALUE.match(word):
                spelling, equals, value = word[:2], "=", word[2:]

            kind = self._values.get(self._aliases.get(spelling, spelling))
            if kind is None:
                raise Refused(self._describe_unknown(word.partition("=")[0]), ctx)
            if equals and not kind:
                raise Refused(f"{spelling} takes no value", ctx)

            is_optional = kind.startswith("[")
            if kind and not equals:
                if words and not (is_optional and words[-1].startswith(DASHES)):
                    value = words.pop()
                elif not is_optional:
                    raise Refused(f"{spelling} needs a value", ctx)
            yield spelling, value

    def _describe_unknown(self, flag: str) -> str:
        if flag in NOT_THROUGH_BROKERS:
            return f"{flag} isn't supported: use --bootstrap-server with a broker's address"
        if not flag.startswith("-"):
            return f"{flag} begins with a typographic dash: type -- instead"
        return f"{flag} isn't supported"

    def invoke(self, ctx: click.Context) -> Any:
        try:
            code = super().invoke(ctx)
        except click.UsageError as error:
            raise Refused(error.format_message(), ctx) from None

        flags: Flags = ctx.params["flags"]
        if flags.has_failed:  # it may not have got to all its flags
            return FAILED
        if flags.unused:
            warn(f"these flags had no effect: {', '.join(flags.unused)}")
        return code


def tool(
    name: str, flags: Mapping[str, str], aliases: Mapping[str, str] | None = None
) -> Callable[[Callable[..., Any]], Tool]:
    """Make a `Tool` from a function. Its docstring is the help."""
    return lambda function: Tool(name, flags, aliases or {}, callback=function, help=function.__doc__)


def warn(message: str) -> None:
    """Print a line on standard error, after the tool's name."""
    tell(f"{click.get_current_context().command_path}: {message}", err=True)


def parse_number(name: str, text: str, least: int = -MAX_INT, most: int = MAX_INT) -> int:
    """Read the whole number of a flag or a property. Raises Refused."""
    if not re.fullmatch(r"[+-]?[0-9]{1,19}", text.strip()) or not least <= int(text) <= most:
        limits = "" if least <= -MAX_INT else f" from {least} to {most}"
        raise Refused(f"{name} takes a whole number{limits}, not {text!r}")
    return int(text)


def read_entries(path: str) -> list[tuple[int, str, str]]:
    """The line number, name and raw value of each property in a file. Raises Refused."""
    from walrusmq.cli.connecting.client_properties import VERBATIM

    # A pipe, as in `--command-config <(...)`, can be read only once.
    known: dict[str, list[tuple[int, str, str]]] = click.get_current_context().meta.setdefault(__name__, {})
    try:
        if path not in known:
            known[path] = list(entries(read_text(expand_path(path)), VERBATIM))
    except (OSError, UnreadableText) as error:
        raise Refused(f"can't read {path}: {error.strerror if isinstance(error, OSError) else error}") from None
    return known[path]

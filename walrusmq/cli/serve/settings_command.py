"""Commands that take the settings of a node: a flag for each, the environment, and a file."""

import os
from collections.abc import Callable, Iterator
from typing import Any

import click

from walrusmq.broker.settings import SETTINGS, Settings
from walrusmq.broker.settings.listeners import OVERRIDE
from walrusmq.broker.settings.node_settings import SECTIONS, load_for_tool
from walrusmq.broker.settings.sources import (
    CONFIG_VARIABLE,
    KAFKAS_NAMES,
    Setting,
    SettingError,
    Source,
    unknown_setting,
)
from walrusmq.broker.settings.topic_defaults import EFFECTIVE_DEFAULTS
from walrusmq.broker.settings.typed_values import unit_of
from walrusmq.broker.settings.value_types import (
    AddressesText,
    AddressText,
    Boolean,
    Choice,
    Decimal,
    Integer,
    ListenersText,
    SecretText,
    UrlText,
)
from walrusmq.cli.output.terminal import printable
from walrusmq.cli.parsing.commands import SHOWS_ALL, Command, Failed, Option
from walrusmq.runtime.system import system
from walrusmq.runtime.timing import clocks

MAIN_SETTINGS = (
    "data.dir",
    "listen",
    "advertised.listener",
    "join",
    "restore",
    "schema.registry",
    "num.partitions",
    "log.retention.ms",
    "fsync",
    "log.level",
)
"""The settings that ``--help`` shows. ``--help-all`` shows the rest too."""

SPELLINGS = f"""
Each setting x.y.z is the flag --x-y-z, the variable WALRUS_X_Y_Z or the key x.y.z in a TOML file (named by --config or
{CONFIG_VARIABLE}). Flags override the environment, which overrides the file. Sizes and durations may have units: 1GB,
512MiB, 10s, 7d.
"""
KAFKAS_OTHERS = "walrusmq.kafkas_others"
"""The key in the context's ``meta`` for the hidden flags, which are only added when an option isn't recognised."""
TYPED_WORDS = "walrusmq.typed_words"
"""The key in the context's ``meta`` for the words of the command line, each without its ``=VALUE``."""
PRESET = "walrusmq.preset"
"""The key in the context's ``meta`` for settings that another option implies. Flags override them."""
SWITCH = "--schema-registry"
FILE_ENDINGS = (".toml", ".properties")
#: Placeholders for values in the help, by the type of a setting.
PLACEHOLDERS_OF_TYPES: dict[type, str] = {
    Boolean: "true|false",
    Decimal: "NUMBER",
    AddressesText: "HOST:PORT,...",
    ListenersText: "NAME://HOST:PORT,...",
    AddressText: "HOST:PORT",
    UrlText: "URL",
    SecretText: "SECRET",
}
#: Those for other types, by a setting's description of its allowed values.
PLACEHOLDERS = {"a folder": "FOLDER", "a file": "FILE"}


class SettingsCommand(Command):
    """Passes the command one :class:`Settings`, made of the flags, the environment and the file."""

    allow_extra_args = True  # `parse_args` checks them

    def __init__(self, *arguments: Any, params: list[click.Parameter] | None = None, **more: Any) -> None:
        file = Option(
            ["--config"], metavar="FILE", help="A TOML file, or Kafka's server.properties.", section="Settings"
        )
        super().__init__(*arguments, params=[*(params or []), *_setting_options(), file], details=SPELLINGS, **more)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """A settings file may be named without ``--config``, as for Kafka's start script."""
        extra = self._parse_flags(ctx, args)
        if not extra or ctx.resilient_parsing:
            return extra
        is_file = extra[0].endswith(FILE_ENDINGS) or os.path.isfile(extra[0])
        if len(extra) > 1 or not is_file or ctx.params["config"] is not None:
            raise click.UsageError(f"got unexpected extra argument ({printable(' '.join(extra))})", ctx)
        ctx.params["config"] = extra.pop()
        return extra

    def _parse_flags(self, ctx: click.Context, args: list[str]) -> list[str]:
        args = list(_with_switch_value(args))
        words = list(args)  # click consumes the list
        if not ctx.resilient_parsing:  # shell completion needs all flags
            ctx.meta[TYPED_WORDS] = {word.partition("=")[0] for word in words}
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption:
            ctx.meta[KAFKAS_OTHERS] = [*_kafkas_other_options(), *_listener_options(words)]
        try:
            return super().parse_args(ctx, words)
        except click.NoSuchOption as error:
            name = error.option_name.lstrip("-").replace("-", ".")
            raise click.UsageError(str(unknown_setting(name, Source.FLAG, SETTINGS)), ctx) from None

    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        """Leave out the flags of settings that weren't typed. click would process each of them at every start."""
        params = [*super().get_params(ctx), *ctx.meta.get(KAFKAS_OTHERS, ())]
        if (typed := ctx.meta.get(TYPED_WORDS)) is None:
            return params
        return [param for param in params if not isinstance(param, SettingOption) or param.opts[0] in typed]

    def get_help(self, ctx: click.Context) -> str:
        ctx.meta.pop(TYPED_WORDS, None)
        return super().get_help(ctx)

    def invoke(self, ctx: click.Context) -> Any:
        system.raise_file_limit()  # before loading, since the default of max.open.files depends on the limit
        given = ctx.meta.get(PRESET, {}) | {
            option.setting: value
            for option in self.get_params(ctx)
            if isinstance(option, SettingOption) and (value := ctx.params.pop(option.name)) is not None
        }
        try:
            ctx.params["settings"] = self.load(given, ctx.params.pop("config"))
        except SettingError as error:
            raise Failed(str(error)) from None
        return super().invoke(ctx)

    def load(self, given: dict[str, object], file: str | None) -> Settings:
        """Raises SettingError."""
        return Settings.load(given, os.environ, file)


class ToolCommand(SettingsCommand):
    """A command that takes a node's settings, but runs no node."""

    def load(self, given: dict[str, object], file: str | None) -> Settings:
        return load_for_tool(given, os.environ, file)


class SettingOption(Option):
    """The flag of a setting."""

    def __init__(self, name: str, **more: Any) -> None:
        #: The dotted name.
        self.setting = name
        super().__init__(["--" + name.replace(".", "-")], **more)

    def get_help_record(self, ctx: click.Context) -> tuple[str, str] | None:
        """Show the first sentence, or with ``--help-all`` the full text."""
        row = super().get_help_record(ctx)
        if row is None or SHOWS_ALL in ctx.meta:
            return row
        default = SETTINGS[self.setting].render(SETTINGS[self.setting].default)
        first = row[1].partition(". ")[0].removesuffix(".")
        return row[0], f"{first}. Default: {default}." if default else f"{first}."


def settings_command(name: str, **more: Any) -> Callable[[Callable[..., int | None]], SettingsCommand]:
    """Make a command from a function with a parameter ``settings``."""
    return click.command(name, cls=SettingsCommand, **more)


def _preset_timestamp(ctx: click.Context, _: click.Parameter, text: str | None) -> None:
    if text is None:
        return
    from walrusmq.cli.parsing.moments import parse_moment

    try:
        moment = parse_moment(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None

    if moment > clocks.wall_datetime():
        raise click.BadParameter("that is in the future. For the newest snapshot, leave it out")
    ctx.meta[PRESET] = ctx.meta.get(PRESET, {}) | {"restore.timestamp": round(moment.timestamp() * 1000)}


at_option = click.option(
    "--at",
    metavar="TIME",
    callback=_preset_timestamp,
    expose_value=False,
    help="Restore the last snapshot from before this time, such as 2h or 2026-01-31T12:00, and nothing later.",
)


def _setting_options() -> Iterator[SettingOption]:
    for section, settings in SECTIONS.items():
        for setting in settings:
            yield SettingOption(
                setting.name,
                metavar=_choose_placeholder(setting),
                help=_help(setting),
                section=section,
                is_rare=setting.name not in MAIN_SETTINGS,
            )


def _with_switch_value(words: list[str]) -> Iterator[str]:
    """Rewrite a bare ``--schema-registry`` to ``--schema-registry=true``, even if a settings file follows it."""
    for word, following in zip(words, [*words[1:], "-"], strict=False):
        is_alone = word == SWITCH and (following.startswith("-") or following.endswith(FILE_ENDINGS))
        yield f"{SWITCH}=true" if is_alone else word


def _kafkas_other_options() -> Iterator[SettingOption]:
    """Hidden flags for Kafka's alternative names of our settings, and for Kafka settings that have no effect here."""
    from walrusmq.broker.settings.without_effect import SETTINGS_WITHOUT_EFFECT

    for name in (*KAFKAS_NAMES, *SETTINGS_WITHOUT_EFFECT):
        yield SettingOption(name, hidden=True)


def _listener_options(words: list[str]) -> Iterator[SettingOption]:
    """The flags among these words that set something for one listener."""
    flags = {word[2:].partition("=")[0] for word in words if word.startswith("--")}
    for flag in sorted(flags):
        if OVERRIDE.fullmatch(name := flag.replace("-", ".")):
            yield SettingOption(name, hidden=True)


def _choose_placeholder(setting: Setting) -> str:
    value_type = setting.type
    if isinstance(value_type, Integer):
        return {None: "N", "bytes": "SIZE"}.get(unit_of(setting.name), "DURATION")
    if isinstance(value_type, Choice):
        return "|".join(value_type.words)

    for kind, placeholder in PLACEHOLDERS_OF_TYPES.items():
        if isinstance(value_type, kind):
            return placeholder

    return PLACEHOLDERS.get(value_type.allowed, "TEXT")


def _help(setting: Setting) -> str:
    default = EFFECTIVE_DEFAULTS.get(setting.name) or setting.render(setting.default)
    return setting.meaning if default is None else f"{setting.meaning} Default: {default or 'empty'}."

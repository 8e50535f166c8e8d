"""``walrusmq config``: each setting, its value, and where the value came from."""

import json

import click

from walrusmq.broker.settings import SETTINGS, Settings
from walrusmq.cli.output.terminal import one_line
from walrusmq.cli.parsing.commands import json_option, tell
from walrusmq.cli.serve.settings_command import settings_command

UNSET = "(unset)"


@settings_command("config")
@json_option
def config(settings: Settings, as_json: bool) -> None:
    """Show each setting, its value, and where the value came from.

    These are the settings that `walrusmq serve` would use with the same flags, environment and file. Those that
    you have set come first.
    """
    click.echo(_as_json(settings) if as_json else _as_table(settings))
    if not as_json:
        tell("A running cluster may use other values: `walrusmq node get` shows them.", err=True)


def _as_table(settings: Settings) -> str:
    rows = [(name, settings.text(name) or UNSET, settings.origin(name)) for name in SETTINGS]
    for name in settings.without_effect:
        rows.append((name, settings.text(name) or UNSET, f"{settings.origin(name)}; no effect here"))
    rows.sort(key=lambda row: not settings.is_given(row[0]))

    name_width = max(len(name) for name, _, _ in rows)
    value_width = max(len(value) for _, value, _ in rows)
    return "\n".join(
        one_line(f"{name:<{name_width}}  {value:<{value_width}}  {origin}") for name, value, origin in rows
    )


def _as_json(settings: Settings) -> str:
    described = {
        name: {
            "value": settings.text(name),
            "source": settings.source(name).value,
            "origin": settings.origin(name),
            "default": setting.render(setting.default),
            "allowed": setting.type.allowed,
            "meaning": setting.meaning,
            "kafka": setting.is_kafkas,
            "flag": setting.flag,
            "variable": setting.variable,
        }
        for name, setting in SETTINGS.items()
    }
    return json.dumps(described, indent=2)

"""Write the parts of the docs that come from the code: ``python docs/generate.py`` (``--check`` only compares).

A generated part goes between ``<!-- generated: NAME -->`` and ``<!-- end -->``; the rest is written by hand.
"""

import inspect
import re
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import takewhile
from pathlib import Path

import click

from walrusmq import cli
from walrusmq.broker.handlers import HANDLER_MODULES
from walrusmq.broker.settings import SETTINGS
from walrusmq.broker.settings.node_settings import SECTIONS
from walrusmq.broker.settings.scopes import Scope
from walrusmq.broker.settings.sources import Setting, TopicConfig
from walrusmq.broker.settings.topic_defaults import EFFECTIVE_DEFAULTS, TOPIC_CONFIGS
from walrusmq.broker.settings.value_types import Fixed
from walrusmq.broker.settings.without_effect import MEANING, SETTINGS_WITHOUT_EFFECT, TOPIC_CONFIGS_WITHOUT_EFFECT
from walrusmq.cli.serve.settings_command import SettingOption, SettingsCommand
from walrusmq.metrics.catalogue import CATALOGUE, Metric
from walrusmq.metrics.kafka_names import KAFKA_CATALOGUE
from walrusmq.protocol.messages import API_BY_KEY

MIN_FAMILY = 3
"""This many settings with the same first word get a line of their own."""
DOCS = Path(__file__).parent
BLOCK = re.compile(r"(<!-- generated: (\w+) -->\n).*?(<!-- end -->)", re.DOTALL)
SCOPE_MARKS = {Scope.NODE: "", Scope.CLUSTER: "ᶜ", Scope.DATA: "ᴰ", Scope.CAPABILITY: "ᴬ"}
GROUP_BOUND = re.compile(r"The (lowest|highest) value of the group config")
#: The allowed values that the settings page leaves out. A wrong value gets an error that names them.
OBVIOUS_VALUES = re.compile(
    r"true or false|(any|some) text|a (file|folder|whole number|region's name)|at least [01]|([01]|-2147483647) or more"
    r"|(NAME://)?host:port.*"
)
#: What the metrics page says once, for all metrics of a kind.
USUAL_VALUES = re.compile(r": 1 or 0| \(1 or 0\)| The value is always 1\.")
#: The flags that the commands page explains once. A command's usage line names those that it has.
USUAL_FLAGS = {
    ("`-y, --yes`", "Don't ask for confirmation."): "[--yes]",
    ("`--config FILE`", "A TOML file, or Kafka's server.properties."): "[--config FILE]",
}
#: A command refers to an earlier one of its group if it has all of that one's flags, and they are at least so many.
MIN_REPEATED_FLAGS = 2

type Flags = list[tuple[str, str]]


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """A markdown table; bars in cells are escaped."""
    lines = [header, ["---"] * len(header), *rows]
    return "".join("| " + " | ".join(cell.replace("|", "\\|") for cell in line) + " |\n" for line in lines)


def apis() -> str:
    """Each API that is advertised, with its versions."""

    def entry(key: int) -> str:
        api = API_BY_KEY[key]
        return f"{api.name} {'-'.join(map(str, sorted({api.advertised_min_version, api.max_version})))}"

    return ", ".join(map(entry, sorted(HANDLER_MODULES))) + "\n"


def clients() -> str:
    """A summary of the measured table of clients in tests/interop/README.md."""
    measured = (DOCS.parent / "tests/interop/README.md").read_text().partition("<!-- measured: clients -->")[2]
    lines = measured.partition("<!-- end -->")[0].strip().splitlines()
    (_, _, *features), _, *rows = ([cell.strip() for cell in line.strip("|").split("|")] for line in lines)

    def result(verdicts: Sequence[str]) -> str:
        def having(verdict: str) -> str:
            return ", ".join(feature for feature, each in zip(features, verdicts, strict=True) if each == verdict)

        parts = [f"{having('pass')}; the others aren't tried" if having("not tried") else "all"]
        if lacking := having("not in client"):
            parts.append(f"that it has (it lacks {lacking})")
        if failing := having("missing"):
            parts.append(f"except {failing}")
        return " ".join(parts)

    return table(("client", "version", "passes"), ((name, version, result(rest)) for name, version, *rest in rows))


def default(setting: Setting) -> str:
    if setting.name in EFFECTIVE_DEFAULTS:
        return EFFECTIVE_DEFAULTS[setting.name]
    text = setting.render(setting.default)
    return "unset" if text is None else f"`{text}`" if text else "empty"


def meaning(text: str, setting: Setting | TopicConfig) -> str:
    """What a setting does, followed by its allowed values unless those are obvious or the text names them."""
    allowed = re.sub(r"^a whole number (from|of) ", "", setting.type.allowed)
    allowed = re.sub(r" to 2147483647\b", " or more", allowed)
    is_named = all(f"{value}:" in text for value in re.split(r", | or ", allowed))
    return text if is_named or OBVIOUS_VALUES.fullmatch(allowed) else f"{text} Allowed: {allowed}."


def topic_configs() -> str:
    """Each topic setting that has an effect, with the node setting that is its default."""

    def row(config: TopicConfig) -> tuple[str, ...]:
        node = SETTINGS[config.node_config]
        return (
            f"`{config.name}`",
            f"`{node.name}`{SCOPE_MARKS[node.scope]}",
            default(node),
            meaning(config.documentation, config),
        )

    return table(("topic setting", "node setting", "default", "meaning"), map(row, TOPIC_CONFIGS.values()))


def topic_configs_without_effect() -> str:
    """The names of Kafka's topic settings that are accepted, but do nothing."""
    return names(each for each in TOPIC_CONFIGS_WITHOUT_EFFECT.values() if each.documentation == MEANING)


def settings_without_effect() -> str:
    """The names of Kafka's broker settings that are accepted, but do nothing."""
    families: dict[str, list[Setting]] = {}
    for name, setting in sorted(SETTINGS_WITHOUT_EFFECT.items()):
        if not isinstance(setting.type, Fixed):
            families.setdefault(name.partition(".")[0], []).append(setting)

    large = [family for family in families.values() if len(family) >= MIN_FAMILY]
    others = [setting for family in families.values() if family not in large for setting in family]
    return "".join(f"- {names(family)}" for family in [*large, others])


def refused_settings() -> str:
    """Kafka's settings that may only have one value, with the reasons."""
    every = (*SETTINGS_WITHOUT_EFFECT.values(), *TOPIC_CONFIGS_WITHOUT_EFFECT.values())
    fixed: dict[str, list[Setting | TopicConfig]] = {}
    for each in every:
        if isinstance(each.type, Fixed):
            fixed.setdefault(each.type.allowed, []).append(each)
    return table(("settings", "must be"), sorted((names(group).strip(), value) for value, group in fixed.items()))


def names(of: Iterable[Setting | TopicConfig]) -> str:
    """Names in one paragraph, in alphabetical order."""
    return ", ".join(sorted(f"`{each.name}`" for each in of)) + "\n"


def settings() -> str:
    """Each setting of a node by section, except for those that `topic_configs` and `group_bounds` list."""
    listed = {config.node_config for config in TOPIC_CONFIGS.values()}

    def rows(section: Iterable[Setting]) -> Iterator[tuple[str, ...]]:
        for setting in section:
            if setting.name not in listed and not GROUP_BOUND.match(setting.meaning):
                marks = "ᴷ" * setting.is_kafkas + "ᴿ" * setting.is_changeable + SCOPE_MARKS[setting.scope]
                yield f"`{setting.name}`{marks}", default(setting), meaning(setting.meaning, setting)

    header = ("setting", "default", "meaning")
    return "\n".join(f"### {title}\n\n{table(header, rows(section))}" for title, section in SECTIONS.items())


def group_bounds() -> str:
    """The settings that bound the configs of groups, with their defaults."""
    bounds = (setting for _, setting in sorted(SETTINGS.items()) if GROUP_BOUND.match(setting.meaning))
    return ", ".join(f"`{setting.name}`{SCOPE_MARKS[setting.scope]} ({default(setting)})" for setting in bounds) + "\n"


def metrics(of: Iterable[Metric] = CATALOGUE) -> str:
    """Each metric of a node."""
    return table(
        ("metric", "kind", "labels", "meaning"),
        ((f"`{each.name}`", each.kind.value, ", ".join(each.labels), USUAL_VALUES.sub("", each.help)) for each in of),
    )


def kafka_metrics() -> str:
    """Each metric of /metrics/kafka."""
    return metrics(KAFKA_CATALOGUE)


def commands() -> str:
    """Each command with its flags. The flags that many commands share are listed once."""
    root = click.Context(cli.commands, info_name=cli.PROGRAM)
    every = {context.command_path: context for context in subcommands(root)}
    leaves = {path: context for path, context in every.items() if not isinstance(context.command, click.Group)}
    connection = [row for row in flags(every["walrusmq topics list"]) if row in flags(every["walrusmq put"])]
    registry = flags(every["walrusmq schemas list"])
    own = {path: [row for row in flags(context) if row not in connection + registry] for path, context in every.items()}
    own["walrusmq copy"] = without_logins(own["walrusmq copy"], connection + registry)

    def lacking(rows: Flags) -> list[str]:
        return [path for path, context in leaves.items() if rows[-1] not in flags(context)]

    def listed(paths: Iterable[str]) -> str:
        return ", ".join(f"`{path.partition(' ')[2]}`" for path in paths)

    summary = ((f"[`{name}`](#walrusmq-{name})", entry.meaning) for name, entry in cli.COMMANDS.items())
    parts = [
        table(("command", "purpose"), summary),
        "## Connection flags\n",
        f"All commands take these, except {listed(lacking(connection))}.\n",
        table(("flag", "meaning"), connection),
        "## Registry flags\n",
        f"These commands take them: {listed(path for path in leaves if path not in lacking(registry))}.\n",
        table(("flag", "meaning"), registry),
        "A command that lists `--schema-registry` among its own flags has another default for it.\n",
    ]
    return "\n".join([*parts, *(part for context in every.values() for part in command_parts(context, own))])


def without_logins(rows: Flags, shared: Flags) -> Flags:
    """The flags of `copy`, where one row stands for each side's forms of the shared flags."""
    logins = [names.removeprefix("`--") for names, _ in shared if not names.startswith(("`-b,", "`--schema-registry"))]
    for side, cluster in ("from", "source"), ("to", "target"):
        forms = [row for row in rows if row[0].removeprefix(f"`--{side}-") in logins]
        names = ", ".join(f"`{form.strip('`').split()[0]}`" for form, _ in forms)
        text = f"The [connection](#connection-flags) and [registry flags](#registry-flags) for the {cluster}."
        rows = [(names, text) if row == forms[0] else row for row in rows if row not in forms[1:]]
    return rows


def subcommands(parent: click.Context) -> Iterator[click.Context]:
    """A context for each visible command below ``parent``, at any depth, in the order of the help."""
    if isinstance(parent.command, click.Group):
        for name in parent.command.list_commands(parent):
            command = parent.command.get_command(parent, name)
            if not command.hidden:
                context = click.Context(command, parent, info_name=name)
                yield context
                yield from subcommands(context)


def command_parts(context: click.Context, own: dict[str, Flags]) -> Iterator[str]:
    """The paragraphs about one command: its heading, description, usage, flags and examples."""
    command, path = context.command, context.command_path
    yield f"{'#' * len(path.split())} {path}\n"
    purpose, _, rest = help_as_markdown(command.help).partition("\n\n")
    if not isinstance(command, click.Group):
        yield f"{purpose}\n"
    if rest:
        yield f"{rest}\n"
    if isinstance(command, click.Group):
        return

    usual = [USUAL_FLAGS[row] for row in own[path] if row in USUAL_FLAGS]
    if usage := [*usual, *(piece for piece in command.collect_usage_pieces(context) if piece != "[OPTIONS]")]:
        yield f"Usage: `{' '.join([path, *usage])}`\n"
    if isinstance(command, SettingsCommand):
        yield "It accepts each [setting](settings.md) as a flag.\n"
    else:
        for text in filter(None, (command.epilog, getattr(command, "details", ""))):
            yield help_as_markdown(text) + "\n"

    rows = [row for row in own[path] if row not in USUAL_FLAGS]
    if model := model_of(path, own):
        rows = [row for row in rows if row not in own[model]]
        link = f"[`{model.partition(' ')[2]}`](#{model.replace(' ', '-')})"
        yield f"It takes the flags of {link}{', and these:' if rows else '.'}\n"
    if rows:
        yield table(("flag", "meaning"), rows)
    if examples := getattr(command, "examples", ""):
        yield f"```text\n{inspect.cleandoc(examples)}\n```\n"


def model_of(path: str, own: dict[str, Flags]) -> str | None:
    """The nearest earlier command of the same group whose flags this one has too."""
    group = path.rpartition(" ")[0]
    if group == cli.PROGRAM:
        return None

    for other in reversed(list(takewhile(path.__ne__, own))):
        if other.startswith(f"{group} ") and len(own[other]) >= MIN_REPEATED_FLAGS and {*own[other]} <= {*own[path]}:
            return other
    return None


def flags(context: click.Context) -> Flags:
    """The table rows for a command's visible flags, except for settings, and the flags that the page explains once."""
    options = (each for each in context.command.params if isinstance(each, click.Option))
    records = (each.get_help_record(context) for each in options if not isinstance(each, SettingOption))
    rows = [(f"`{names}`", help_as_markdown(text)) for names, text in filter(None, records)]
    return [row for row in rows if row != ("`--json`", "Print JSON.") and row[0] != "`--help-all`"]


def help_as_markdown(text: str) -> str:
    """Format the flags in a help text as code, and escape the characters that Markdown would interpret."""

    def convert(match: re.Match[str]) -> str:
        code, flag, special = match.groups()
        return code or (f"`{flag}`" if flag else f"\\{special}")

    text = re.sub(r" +\[(x>=[01]|0<=x<=9223372036854775807)\]", "", inspect.cleandoc(text))
    text = re.sub(r"\[(\d+)<=x<=(\d+)\]", r"Allowed: \1 to \2.", text)
    text = re.sub(r"\[x>=(\d+)\]", r"Allowed: \1 or more.", text)
    text = re.sub(r"\x08\n((?:.+\n?)+)", lambda block: f"```text\n{block[1].rstrip()}\n```\n", text)  # click's verbatim
    return re.sub(r"(```[^`]+```|`[^`]+`)|(--[a-z][\w-]*)|([*<\\])", convert, text)


GENERATORS: dict[str, Callable[[], str]] = {
    function.__name__: function
    for function in (
        apis,
        commands,
        topic_configs,
        topic_configs_without_effect,
        settings_without_effect,
        refused_settings,
        settings,
        metrics,
        kafka_metrics,
        group_bounds,
        clients,
    )
}


def renewed(page: str) -> str:
    """The page with its generated parts brought up to date. Raises KeyError for a part without a generator."""
    return BLOCK.sub(lambda block: f"{block[1]}\n{GENERATORS[block[2]]()}\n{block[3]}", page)


def stale(folder: Path = DOCS) -> dict[Path, str]:
    """The pages that are out of date, with their new text."""
    pages = {path: path.read_text() for path in sorted(folder.rglob("*.md"))}
    return {path: new for path, text in pages.items() if (new := renewed(text)) != text}


def main(arguments: Sequence[str]) -> int:
    pages = stale()
    for path, text in pages.items():
        if "--check" in arguments:
            print(f"{path.name} is out of date: run python scripts/generate.py", file=sys.stderr)
        else:
            path.write_text(text)
    return 1 if pages and "--check" in arguments else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

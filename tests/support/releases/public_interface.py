"""Lists the public interface, and compares two listings.

`record_release` runs this file with the release's code, and keeps the listing in ``tests/data/releases/interfaces``.
"""

import annotationlib
import importlib
import inspect
import json
import sys
import tomllib
from collections.abc import Iterator, Sequence
from pathlib import Path
from types import ModuleType
from typing import Any
from unittest.mock import Mock

if __name__ == "__main__":
    del sys.path[0]  # this folder's modules would hide libraries

import click

from walrusmq import cli, pytest_plugin
from walrusmq.broker import overview
from walrusmq.broker.handlers import HANDLER_MODULES
from walrusmq.broker.settings import SETTINGS
from walrusmq.broker.settings.sources import KAFKAS_NAMES
from walrusmq.broker.settings.topic_configs import TOPIC_CONFIGS
from walrusmq.broker.settings.without_effect import SETTINGS_WITHOUT_EFFECT, TOPIC_CONFIGS_WITHOUT_EFFECT
from walrusmq.metrics.catalogue import CATALOGUE
from walrusmq.metrics.kafka_names import KAFKA_CATALOGUE
from walrusmq.protocol.messages import API_BY_KEY

type Entries = Iterator[tuple[str, Any]]

#: The public modules. None stands for ``__all__``, or else for all public names that the module defines.
MODULES = {
    "walrusmq": (
        "Acl",
        "AclFilter",
        "Admin",
        "Consumer",
        "Producer",
        "Record",
        "ShareConsumer",
        "ShareRecord",
        "TopicPartition",
    ),
    "walrusmq.blocking": None,
    "walrusmq.broker.node": ("Node",),
    "walrusmq.broker.settings": ("Settings", "SettingError"),
    "walrusmq.client": None,
    "walrusmq.faststream": None,
    "walrusmq.opentelemetry": ("Tracing",),
    "walrusmq.testing": ("Broker", "Cluster", "Fault", "Group", "Member", "Record", "WalrusMQContainer"),
}
#: Internal classes that a release has defined in a public module without ``__all__``.
INTERNAL = ("Exit",)
#: Classes of which only some members are public.
ONLY_MEMBERS = {"Node": ("start", "stop"), "Settings": ("load",)}
#: Programs get these from other calls, so their constructors aren't public.
NOT_CONSTRUCTED = ("AsyncClient", "Delivery", "DeliveryFuture", "Settings")
PROTOCOLS = ("__aenter__", "__aiter__", "__await__", "__enter__", "__iter__")
LITERALS = (type(None), bool, int, float, str, bytes, tuple)


def listing(root: Path) -> dict[str, Any]:
    """Each part of the interface, by a name that begins with its kind."""
    commands = (
        each
        for section in cli.SECTIONS.values()
        for name in section
        for each in _command(f"walrusmq {name}", cli.commands.get_command(click.Context(cli.commands), name))
    )
    return dict(sorted([*_python(), *commands, *_node(), *_installation(root)]))


def breaks(released: dict[str, Any], now: dict[str, Any]) -> dict[str, str]:
    """The removals and incompatible changes, by name. Additions don't count."""
    return {
        name: f"was {old}, is {now.get(name, 'gone')}"
        for name, old in released.items()
        if name not in now or not _is_kept(old, now[name])
    }


def _is_kept(old: Any, new: Any) -> bool:
    """A list may grow, a signature may gain optional parameters, and anything else must stay."""
    if isinstance(old, list) and isinstance(new, list):
        return set(old) <= set(new)
    if isinstance(old, dict) and isinstance(new, dict):
        positional, added = (
            old["positional"],
            set(new["positional"] + new["named"]) - {*old["positional"], *old["named"]},
        )
        # A command's required flag may become optional. Its own entry in the listing shows that it is still there.
        named = {name for name in old["named"] if not name.startswith("-")}
        return (
            old["is_async"] == new["is_async"]
            and new["positional"][: len(positional)] == positional
            and named <= set(new["positional"] + new["named"])
            and old["defaults"].items() <= new["defaults"].items()
            and all(name in new["defaults"] or name.startswith("*") for name in added)
        )
    return old == new


def signature(function: Any) -> dict[str, Any]:
    found: dict[str, Any] = {"is_async": inspect.iscoroutinefunction(function), "positional": [], "named": []}
    found["defaults"] = {}
    for each in inspect.signature(function).parameters.values():
        name = {each.VAR_POSITIONAL: "*", each.VAR_KEYWORD: "**"}.get(each.kind, each.name)
        if name != "self":
            found["named" if each.kind in (each.KEYWORD_ONLY, each.VAR_KEYWORD) else "positional"].append(name)
        if each.default is not each.empty:
            found["defaults"][name] = repr(each.default) if type(each.default) in LITERALS else "..."
    return found


def public_names(module: ModuleType) -> Sequence[str]:
    own = [name for name, value in vars(module).items() if getattr(value, "__module__", "") == module.__name__]
    public = [each for each in own if not each.startswith("_") and each not in INTERNAL]
    return MODULES[module.__name__] or getattr(module, "__all__", public)


def _python() -> Entries:
    seen: dict[type, str] = {}
    for module_name in MODULES:
        module = importlib.import_module(module_name)
        for name in public_names(module):
            value, path = getattr(module, name, None), f"python {module_name}.{name}"
            if inspect.isclass(value):
                yield path, [base.__name__ for base in value.__mro__ if issubclass(base, BaseException | tuple)]
                if seen.setdefault(value, path) == path:
                    yield from _members(path, value)
            elif value is not None:
                yield path, signature(value) if inspect.isfunction(value) else True


def _members(path: str, kind: type) -> Entries:
    ours = [base for base in kind.__mro__ if base.__module__.startswith("walrusmq")]
    names = {
        name
        for base in ours
        for name in (*vars(base), *annotationlib.get_annotations(base, format=annotationlib.Format.STRING))
    }
    if kind.__name__ not in NOT_CONSTRUCTED and names & {"__init__", "__new__"}:
        yield f"{path}()", signature(kind)
    for name in ONLY_MEMBERS.get(kind.__name__) or names:
        if (not name.startswith("_") or name in PROTOCOLS) and name in names:
            member = getattr(kind, name, None)
            yield (
                f"{path}.{name}",
                signature(member) if inspect.isfunction(member) or inspect.ismethod(member) else True,
            )


def _command(path: str, command: click.Command) -> Entries:
    context = click.Context(command)
    parameters = command.get_params(context)
    options = [each for each in parameters if isinstance(each, click.Option)]
    arguments = [each for each in parameters if isinstance(each, click.Argument)]
    positional = ["*" if each.nargs < 0 else f"argument {place}" for place, each in enumerate(arguments, 1)]
    optional = {name: "..." for name, each in zip(positional, arguments, strict=True) if not each.required}
    required = [each.opts[0] for each in options if each.required]
    yield f"command {path}", {"is_async": False, "positional": positional, "named": required, "defaults": optional}
    for option in options:
        for flag in (*option.opts, *option.secondary_opts):
            choices = [str(each) for each in getattr(option.type, "choices", ())]
            yield f"command {path} {flag}", ["flag" if option.is_flag else "value", *choices]
    if isinstance(command, click.Group):
        for name in {*command.list_commands(context), *command.commands}:
            yield from _command(f"{path} {name}", command.get_command(context, name))


def _node() -> Entries:
    for name, setting in SETTINGS.items():
        yield f"setting {name}", True
        yield f"default {name}", setting.render(setting.default)
    yield from ((f"setting {name}", True) for name in (*SETTINGS_WITHOUT_EFFECT, *KAFKAS_NAMES))
    yield from ((f"topic-config {name}", True) for name in (*TOPIC_CONFIGS, *TOPIC_CONFIGS_WITHOUT_EFFECT))
    for metric in (*CATALOGUE, *KAFKA_CATALOGUE):
        yield f"metric {metric.name}", f"{metric.kind.value} {{{', '.join(sorted(metric.labels))}}}"
    pages = [path for path in overview.PATHS if "." not in path]  # not the page's own scripts and styles
    yield from ((f"route {path}", True) for path in (*pages, "/healthz", "/metrics", "/readyz"))
    if "schema.registry" in SETTINGS:  # since 0.4.0
        routes = importlib.import_module("walrusmq.broker.registry.routes").ROUTES
        yield from ((f"registry-route /{path}", sorted(methods)) for path, methods in routes.items())
    for api in (API_BY_KEY[key] for key in HANDLER_MODULES):
        yield f"api {api.name}", list(range(api.advertised_min_version, api.max_version + 1))


def _installation(root: Path) -> Entries:
    project = tomllib.loads((root / "pyproject.toml").read_text())["project"]
    yield from ((f"extra {name}", True) for name in project["optional-dependencies"])
    yield from ((f"script {name}", True) for name in project["scripts"])
    parser, config = Mock(), Mock()
    pytest_plugin.pytest_addoption(parser)
    pytest_plugin.pytest_configure(config)
    yield from ((f"pytest option {call.args[0]}", True) for call in parser.getgroup().addoption.call_args_list)
    yield from ((f"pytest mark {call.args[1].split('(')[0]}", True) for call in config.addinivalue_line.call_args_list)
    for name, value in vars(pytest_plugin).items():
        if "Fixture" in type(value).__name__ or hasattr(value, "_pytestfixturefunction"):
            yield f"pytest fixture {name}", True


if __name__ == "__main__":
    lines = [f" {json.dumps(name)}: {json.dumps(value)}" for name, value in listing(Path()).items()]
    print("{\n" + ",\n".join(lines) + "\n}")

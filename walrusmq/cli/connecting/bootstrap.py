"""The option ``--bootstrap``, which names the brokers to connect to, and the options for SASL and TLS."""

import os
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

import click
from click.core import ParameterSource

from walrusmq.cli.parsing.commands import REACH, TARGET, Failed, Option, tell
from walrusmq.client.servers import Servers
from walrusmq.runtime.text.saved_text import UnreadableText, expand_path, unquoted
from walrusmq.runtime.text.shell_commands import Word

BOOTSTRAP_VARIABLE = "WALRUS_BOOTSTRAP"
"""Duplicated from the broker's settings. Importing the settings would take a fifth of a short command's time."""
SECURITY = "walrusmq.security"
"""The key in the context's ``meta`` for the values of `SECURITY_OPTIONS`."""
GIVEN_PROPERTIES = "walrusmq.properties"
"""The key in the context's ``meta`` for connection properties that the command has read itself."""
SECURITY_OPTIONS: dict[str, dict[str, Any]] = {
    "--command-config": {
        "envvar": "WALRUS_COMMAND_CONFIG",
        "metavar": "FILE",
        "help": "A client.properties, for Java or librdkafka. Default: WALRUS_COMMAND_CONFIG.",
    },
    "--user": {"envvar": "WALRUS_USER", "metavar": "NAME", "help": "Log in as this user. Default: WALRUS_USER."},
    "--password-file": {
        "metavar": "FILE",
        "help": "A file with the password. Default: WALRUS_PASSWORD, or ask for it.",
    },
    "--mechanism": {"metavar": "NAME", "help": "SCRAM-SHA-256 (the default), SCRAM-SHA-512 or PLAIN."},
    "--token-file": {"metavar": "FILE", "help": "Log in with the bearer token in this file."},
    "--tls": {"is_flag": True, "help": "Use TLS, and trust the system's CAs."},
    "--tls-ca": {
        "envvar": "WALRUS_TLS_CA",
        "metavar": "FILE",
        "help": "Use TLS, and trust this CA. Default: WALRUS_TLS_CA.",
    },
    "--tls-certificate": {"metavar": "FILE", "help": "Use TLS, and present this certificate."},
    "--tls-key": {"metavar": "FILE", "help": "The certificate's private key, if it is in a separate file."},
}
IS_NAMED = "is_named"
"""Marks the options of ``--from`` or ``--to``.

These ignore credentials in environment variables, which may be meant for the other cluster.
"""
IDENTIFY_TIMEOUT_MS = 5000
"""How long to wait for a cluster's id, when a file and a variable have different addresses."""
LOGIN_OPTIONS = frozenset({"user", "password_file", "mechanism", "token_file"})
#: The property that each of these options overrides.
PROPERTIES = {
    "user": "sasl.username",
    "mechanism": "sasl.mechanism",
    "tls_ca": "ssl.ca.location",
    "tls_certificate": "ssl.certificate.location",
    "tls_key": "ssl.key.location",
}


class Conflict(NamedTuple):
    """WALRUS_BOOTSTRAP and a properties file have no address in common."""

    in_variable: Servers
    """These addresses carry the login and TLS."""
    in_file: str
    path: str

    def __str__(self) -> str:
        return f"{BOOTSTRAP_VARIABLE} names {self.in_variable}, but {self.path} names {self.in_file}"


def bootstrap_option(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add ``--bootstrap``. The command receives the addresses as one string, which also carries the login and TLS."""
    return _add_options(function, on_conflict=_warn_of_conflict)


def destructive_bootstrap_option(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add ``--bootstrap`` to a command that changes something. It refuses to guess between two clusters."""
    return _add_options(function, on_conflict=_refuse_other_cluster)


def _add_options(function: Callable[..., Any], on_conflict: Callable[[Conflict], None]) -> Callable[..., Any]:
    for flag, details in reversed(SECURITY_OPTIONS.items()):
        function = click.option(
            flag,
            cls=Option,
            section="Login and TLS",
            is_rare=True,
            is_eager=True,
            expose_value=False,
            callback=_store_in_context,
            **details,
        )(function)

    return click.option(
        "-b",
        "--bootstrap",
        "--bootstrap-server",
        envvar=BOOTSTRAP_VARIABLE,
        callback=partial(_resolve_bootstrap, on_conflict),
        metavar="HOST:PORT,...",
        help=f"Addresses of one or more brokers. Default: {BOOTSTRAP_VARIABLE}, or the cluster that was started in "
        "this folder, or the one on this machine.",
    )(function)


def named_cluster_options(name: str, role: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Add ``--from``, ``--from-user`` and so on, for a command with two clusters. `named_cluster` reads them."""
    shared: dict[str, Any] = {
        "cls": Option,
        "expose_value": False,
        "callback": _store_in_context,
        "section": f"The {role}",
    }
    meaning = f"Brokers of the {role}. Default: {BOOTSTRAP_VARIABLE}, or the cluster on this machine."

    def add(function: Callable[..., Any]) -> Callable[..., Any]:
        for flag, details in reversed(SECURITY_OPTIONS.items()):
            without_variable = {**details, "envvar": None, "help": details["help"].partition(" Default: ")[0]}
            function = click.option(f"--{name}{flag[1:]}", is_rare=True, **shared, **without_variable)(function)
        return click.option(f"--{name}", f"{name}_servers", metavar="HOST:PORT,...", help=meaning, **shared)(function)

    return add


def named_cluster(name: str, other: str) -> Servers:
    """The addresses of one of two clusters, with its login and TLS. The user must name at least one of the two."""
    given: dict[str, str] = click.get_current_context().meta.get(SECURITY, {})
    options = {key.removeprefix(f"{name}_"): value for key, value in given.items() if key.startswith(f"{name}_")}
    properties = _properties(options["command_config"]) if "command_config" in options else {}
    text = options.get("servers") or properties.get("bootstrap.servers")
    if text is None and not is_named(other):
        raise click.UsageError(f"name the other cluster with --{name} or --{other}")
    text = text or unquoted(os.environ.get(BOOTSTRAP_VARIABLE, "")) or None
    servers = _servers(text, properties, {**options, IS_NAMED: "true"})

    click.get_current_context().meta[f"{REACH}.{name}"] = _options_to_reach(text, servers, options)
    return servers


def is_named(name: str) -> bool:
    """Whether the user has named one of two clusters."""
    given: dict[str, str] = click.get_current_context().meta.get(SECURITY, {})
    return bool(given.keys() & {f"{name}_servers", f"{name}_command_config"})


def options_to_reach_named(name: str) -> list[Word]:
    """The address and the login of one of two clusters, as options for a command that has only one."""
    words: list[Word] = click.get_current_context().meta[f"{REACH}.{name}"]
    return words


def _store_in_context(ctx: click.Context, option: click.Parameter, value: str | bool | None) -> None:
    if value and (text := unquoted(str(value))):  # an env file may leave quotes, or only a carriage return
        ctx.meta.setdefault(SECURITY, {})[option.name] = text


def _resolve_bootstrap(
    on_conflict: Callable[[Conflict], None], ctx: click.Context, _: click.Parameter, text: str | None
) -> Servers:
    if ctx.resilient_parsing:  # during shell completion
        return Servers(text or "")

    options: dict[str, str] = ctx.meta.get(SECURITY, {})
    properties: dict[str, str] | None = ctx.meta.get(GIVEN_PROPERTIES)
    if properties is None:
        properties = _properties(options["command_config"]) if "command_config" in options else {}
    if ctx.get_parameter_source("command_config") is ParameterSource.COMMANDLINE:
        # The file wins over variables. Otherwise a leftover WALRUS_USER would silently change the command's user.
        options = {name: value for name, value in options.items() if not _yields(ctx, name, properties)}

    if text:
        text = unquoted(text) or None
    servers = _servers(text, properties, options)
    ctx.meta[TARGET] = servers
    ctx.meta[REACH] = _options_to_reach(text or properties.get("bootstrap.servers"), servers, options)

    in_file = properties.get("bootstrap.servers")
    is_from_variable = ctx.get_parameter_source("bootstrap") is ParameterSource.ENVIRONMENT
    if in_file and is_from_variable and not _share_an_address(servers, in_file):
        on_conflict(Conflict(in_variable=servers, in_file=in_file, path=options["command_config"]))

    return servers


def _options_to_reach(named: str | None, servers: Servers, options: dict[str, str]) -> list[Word]:
    """The options for the commands that we suggest. They name files and users, but never a password.

    Variables become options too, since they may have been set for one command only.
    """
    from walrusmq.client.addresses import parse_addresses

    words: list[Word] = []
    if named is not None:
        words += "-b", ",".join(map(str, parse_addresses(named)))  # with its scheme, which may ask for TLS
    else:
        from walrusmq.cli.connecting.local_brokers import USUAL

        words += () if servers.addresses == USUAL else ("-b", str(servers))

    for flag, details in SECURITY_OPTIONS.items():
        value = options.get(flag.removeprefix("--").replace("-", "_"))
        if value is None:
            continue

        if details.get("is_flag"):
            words.append(flag)
        elif details["metavar"] != "FILE":
            words += flag, value
        elif (path := _lasting_path(value)) or flag != "--password-file":  # without a file, the password is asked for
            words += flag, path or "FILE"

    return words


def _lasting_path(text: str) -> Word | None:
    """The absolute path of a file. None for a pipe or standard input, which only this command can read."""
    from pathlib import Path

    try:
        path = Path(expand_path(text)).absolute()
    except UnreadableText:
        return None
    return path if os.path.isfile(path) and not str(path).startswith(("/dev/fd/", "/dev/stdin", "/proc/")) else None


def _share_an_address(servers: Servers, others: str) -> bool:
    from walrusmq.client.addresses import parse_addresses

    try:
        addresses = parse_addresses(others)
    except ValueError:
        return False
    return any(str(address._replace(scheme="")) in servers for address in addresses)


def _warn_of_conflict(conflict: Conflict) -> None:
    tell(f"{conflict}. The variable is used, unless you unset it or add --bootstrap.", err=True)


def _refuse_other_cluster(conflict: Conflict) -> None:
    """Raise Failed unless both addresses lead to one cluster, as two of its nodes or two names of a host do."""
    import asyncio

    from walrusmq.client import Admin, ClientError

    async def cluster_id(servers: Servers) -> str | None:
        async with Admin(servers, request_timeout_ms=IDENTIFY_TIMEOUT_MS) as admin:
            return (await admin.describe_cluster()).cluster_id

    in_variable = conflict.in_variable
    in_file = Servers(conflict.in_file, in_variable.ssl_context, in_variable.login)
    advice = "Nothing was changed: unset the variable, or choose with --bootstrap"

    try:
        is_same = asyncio.run(cluster_id(in_file)) == asyncio.run(cluster_id(in_variable))
    except (ClientError, ValueError) as error:
        raise Failed(f"{conflict}, which may be another cluster ({error}). {advice}") from None

    if not is_same:
        raise Failed(f"{conflict}, which is another cluster. {advice}")


def _servers(text: str | None, properties: dict[str, str], options: dict[str, str]) -> Servers:
    from walrusmq.client.addresses import parse_addresses

    if text is None:
        from walrusmq.cli.connecting import local_brokers

        text = properties.get("bootstrap.servers") or local_brokers.find()
    try:
        addresses = parse_addresses(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None
    servers = ",".join(str(address._replace(scheme="")) for address in addresses)
    needs_tls = any(address.needs_tls for address in addresses) or any(name.startswith("tls") for name in options)
    needs_login = any(address.needs_login for address in addresses) or not LOGIN_OPTIONS.isdisjoint(options)
    if not (properties or needs_tls or needs_login):
        return Servers(servers)
    return _attach_security(servers, properties, options, needs_tls=needs_tls, needs_login=needs_login)


def _yields(ctx: click.Context, option: str, properties: dict[str, str]) -> bool:
    """Whether an option came from an environment variable, and is overridden by the properties file."""
    return ctx.get_parameter_source(option) is ParameterSource.ENVIRONMENT and PROPERTIES.get(option) in properties


def _properties(path: str) -> dict[str, str]:
    from walrusmq.cli.connecting.client_properties import read_client_properties

    try:
        return read_client_properties(expand_path(path))
    except (OSError, UnreadableText) as error:
        raise Failed(f"can't read {path}: {error.strerror if isinstance(error, OSError) else error}") from None


def _attach_security(
    servers: str, properties: dict[str, str], options: dict[str, str], *, needs_tls: bool, needs_login: bool
) -> Servers:
    """Attach the TLS context and the credentials to the addresses. Options override the properties file."""
    from walrusmq.cli.connecting.credentials import PASSWORD_VARIABLE, login_of, protocol_in, tls_context_of

    protocol = protocol_in(properties)
    if "user" in options and options["user"] != properties.get("sasl.username"):
        properties.pop("sasl.password", None)  # the file's password belongs to a different user
    if "token_file" in options:
        properties.pop("sasl.mechanism", None)
    for name in options.keys() & PROPERTIES.keys():
        properties.pop(PROPERTIES[name].replace(".location", ".pem"), None)
        properties[PROPERTIES[name]] = options[name]
    context = tls_context_of(properties) if needs_tls or protocol.endswith("SSL") else None
    if needs_login or protocol.startswith("SASL"):
        variable = None if IS_NAMED in options else PASSWORD_VARIABLE
        login = login_of(properties, options.get("password_file"), options.get("token_file"), variable)
        return Servers(servers, context, login)
    return Servers(servers, context, None)

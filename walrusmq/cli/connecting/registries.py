"""Chooses the schema registry for a command: the registry in ``--schema-registry``, or the cluster's own."""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from walrusmq.cli.parsing.commands import Failed, Option
from walrusmq.client.servers import Servers
from walrusmq.runtime.text.saved_text import unquoted

if TYPE_CHECKING:
    from walrusmq.client.registry.registry import SchemaRegistry

URL_VARIABLE = "SCHEMA_REGISTRY_URL"
PASSWORD_VARIABLE = "SCHEMA_REGISTRY_PASSWORD"
URL_CONFIG = "schema.registry.listener"
"""A node has this config while its registry listens."""
FINDING_TIMEOUT_MS = 3_000
_GIVEN = "walrusmq.registry"
_OPTIONS = {
    "--registry-user": ("NAME", "Log in to the registry as this user."),
    "--registry-password-file": ("FILE", f"A file with the password. Default: {PASSWORD_VARIABLE}, or ask for it."),
    "--registry-token-file": ("FILE", "Log in with the bearer token in this file."),
    "--registry-tls-ca": ("FILE", "Trust this CA."),
    "--registry-tls-certificate": ("FILE", "Present this certificate."),
    "--registry-tls-key": ("FILE", "The certificate's private key, if it is in a separate file."),
}


def registry_options(default: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Add ``--schema-registry``, and the options for its login and TLS. `named_registry` reads them."""
    options = {"--schema-registry": ("URL,...", f"The registry's URL. Default: {default}."), **_OPTIONS}

    def add(function: Callable[..., Any]) -> Callable[..., Any]:
        for flag, (metavar, meaning) in reversed(options.items()):
            shared: dict[str, Any] = {"cls": Option, "expose_value": False, "callback": _store_in_context}
            shared |= {"section": "Schema registry", "is_rare": flag in _OPTIONS}
            function = click.option(flag, metavar=metavar, help=meaning, **shared)(function)
        return function

    return add


def side_registry_options(side: str, role: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Add ``--from-registry``, ``--from-registry-user`` and so on, for a command with two clusters."""

    def add(function: Callable[..., Any]) -> Callable[..., Any]:
        shared: dict[str, Any] = {"cls": Option, "section": f"The {role}"}
        stored: dict[str, Any] = {
            "is_rare": True,
            "expose_value": False,
            "callback": partial(_store_in_context, side=side),
        }
        for flag, (metavar, meaning) in reversed(_OPTIONS.items()):
            plain = meaning.partition(" Default: ")[0]
            function = click.option(f"--{side}{flag[1:]}", metavar=metavar, help=plain, **shared, **stored)(function)

        meaning = f"The {role}'s schema registry. Default: its built-in one."
        return click.option(f"--{side}-registry", metavar="URL,...", help=meaning, **shared)(function)

    return add


def _store_in_context(ctx: click.Context, option: click.Parameter, value: str | None, side: str = "") -> None:
    if value is not None:
        name = str(option.name).removeprefix(f"{side}_").removeprefix("registry_")
        ctx.meta.setdefault(_GIVEN + side, {})[name] = unquoted(value)


def _read_given_options(side: str = "") -> dict[str, str]:
    given: dict[str, str] = click.get_current_context().meta.get(_GIVEN + side, {})
    return given


def has_registry_options() -> bool:
    """Whether the command line has any of `registry_options`."""
    return bool(_read_given_options())


def named_url() -> str | None:
    """The URL from ``--schema-registry``, or else from SCHEMA_REGISTRY_URL."""
    return _read_given_options().get("schema_registry", unquoted(os.environ.get(URL_VARIABLE, "")) or None)


def named_registry(urls: str) -> SchemaRegistry:
    """The client for these URLs.

    The brokers' credentials are never sent to these URLs, which may belong to a third party.
    """
    return _client(urls, _security(urls))


def side_registry(side: str, urls: str) -> SchemaRegistry:
    """Like `named_registry`, for one of two clusters."""
    return _client(unquoted(urls), _security(urls, side))


def _client(urls: str, arguments: dict[str, Any]) -> SchemaRegistry:
    from walrusmq.client.registry.registry import SchemaRegistry

    try:
        return SchemaRegistry(urls, **arguments)
    except ValueError as error:
        raise click.UsageError(str(error)) from None


def _security(urls: str, side: str = "") -> dict[str, Any]:
    """Convert the registry's login and TLS options into arguments for `SchemaRegistry`."""
    from walrusmq.cli.connecting.credentials import login_of, secret_in, tls_context_of

    given = _read_given_options(side)
    flag = f"--{side}-registry" if side else "--registry"
    found: dict[str, Any] = {}
    if files := {f"ssl.{name[4:]}.location": path for name, path in given.items() if name.startswith("tls_")}:
        if "http://" in urls.lower():
            raise click.UsageError("the options for the registry's TLS need a URL that begins with https://")
        found["ssl_context"] = tls_context_of(files)
    if "token_file" in given:
        found["token"] = secret_in(given["token_file"], f"{flag}-token-file")
    if "password_file" in given:
        found["password"] = secret_in(given["password_file"], f"{flag}-password-file")
    if "user" in given:
        found["username"] = given["user"]
        if "password" not in found:
            variable = None if side else PASSWORD_VARIABLE  # it may be meant for the other registry
            try:
                found["password"] = login_of({"sasl.username": given["user"]}, None, None, variable).password
            except Failed as error:
                raise Failed(error.message.replace("--password-file", f"{flag}-password-file")) from None
    return found


async def announces_registry(bootstrap: Servers) -> bool:
    """Whether a node names a registry. This doesn't try its port, which takes seconds behind a firewall."""
    _, urls = await _find_announced_urls(bootstrap)
    return bool(urls)


async def own_registry(bootstrap: Servers, side: str = "") -> SchemaRegistry | None:
    """Find the cluster's own registry, and connect with the brokers' credentials and TLS.

    Returns None if there is no registry, or if the user may not read the nodes' configs. Raises RegistryError if the
    announced port doesn't answer, or belongs to another cluster.
    """
    from walrusmq.client.registry.registry import RegistryUnavailable

    cluster_id, urls = await _find_announced_urls(bootstrap)
    given = _security(",".join(urls), side) if urls else {}
    for url in urls:
        try:
            return await _connect_to_own_registry(url, cluster_id, bootstrap, given)
        except RegistryUnavailable:
            if url == urls[-1]:
                raise
    return None


async def _connect_to_own_registry(
    url: str, cluster_id: str | None, bootstrap: Servers, given: dict[str, Any]
) -> SchemaRegistry:
    """Connect to a registry, and check that it belongs to this cluster.

    With a container's mapped ports, the URL may lead to another registry, whose ids mean other schemas.
    """
    from walrusmq.client.registry.http import UNAUTHORIZED
    from walrusmq.client.registry.registry import RegistryError

    login = bootstrap.login
    arguments = {"ssl_context": bootstrap.ssl_context, **given}
    try:
        found = await _client(url, {**arguments, "request_timeout_ms": FINDING_TIMEOUT_MS}).cluster_id()
    except RegistryError as error:
        if error.status != UNAUTHORIZED or login is None or given.keys() & {"username", "token"}:
            raise
        if login.mechanism.startswith("SCRAM") and not url.startswith("https:"):
            raise RegistryError(f"{url} has no TLS, so it gets a password only with --registry-user") from None
        user = {"username": login.username, "password": login.password}
        arguments |= user if login.tokens is None else {"token": login.tokens}
        found = await _client(url, arguments).cluster_id()
    if found != cluster_id:
        raise RegistryError(f"the schema registry at {url} belongs to another cluster")
    return _client(url, arguments)


async def _find_announced_urls(bootstrap: Servers) -> tuple[str | None, list[str]]:
    """The cluster's id, and the URLs of its nodes' registries, at the hosts where we reach these nodes."""
    import asyncio
    from urllib.parse import urlsplit

    from walrusmq.client import Admin, BrokerError, ConnectError, Timeout
    from walrusmq.client.configs import BROKER, configs_in, describe_request
    from walrusmq.client.metadata import Node
    from walrusmq.runtime.network.address import address_text

    async def url_of(node: Node) -> str | None:
        request = describe_request(BROKER, str(node.node_id), [URL_CONFIG])
        try:
            config = configs_in(await admin.ask(request, node=node.node_id), "finding the registry").get(URL_CONFIG)
        except BrokerError, ConnectError, Timeout:  # the node is down, or we may not read its configs
            return None
        url = urlsplit(config.value if config and config.value else "")
        return f"{url.scheme}://{address_text(node.host, url.port)}" if url.port else None

    async with Admin(bootstrap, request_timeout_ms=FINDING_TIMEOUT_MS) as admin:
        cluster = await admin.describe_cluster()
        urls = await asyncio.gather(*map(url_of, cluster.nodes))
    return cluster.cluster_id, [url for url in urls if url]


async def needed_registry(bootstrap: Servers) -> SchemaRegistry:
    """The registry that is named, or else the cluster's own. Raises Failed and RegistryError."""
    registry = await own_registry(bootstrap) if (url := named_url()) is None else named_registry(url)
    if registry is None:
        raise Failed(
            "the brokers name no schema registry: add --schema-registry URL, or serve with --schema-registry. "
            "With ACLs, only a user with describe-configs on the cluster is told of it"
        )
    return registry


@contextmanager
def schema_errors() -> Iterator[None]:
    """Report an invalid schema, or a library that is missing, without a traceback."""
    from walrusmq.schemas.errors import InvalidSchema
    from walrusmq.schemas.formats import MissingExtra

    try:
        yield
    except (InvalidSchema, MissingExtra) as error:
        raise Failed(str(error)) from None

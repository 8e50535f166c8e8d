"""Connects a tool to a cluster: reads the client's properties, and waits for a broker."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any

import click

from walrusmq.cli.connecting.bootstrap import GIVEN_PROPERTIES, SECURITY_OPTIONS, bootstrap_option
from walrusmq.cli.kafka_tools.flags import MAX_INT, Flags, Refused, parse_number, read_entries, warn
from walrusmq.cli.output.explanations import explained
from walrusmq.cli.shown_listings import list_to_show
from walrusmq.client.admin import listings
from walrusmq.client.errors import ConnectError
from walrusmq.client.servers import Servers
from walrusmq.runtime.text.saved_text import UnreadableText

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin


API_TIMEOUT_MS = 60_000
"""Kafka's ``default.api.timeout.ms``. Scripts rely on it: they call a tool to wait until a broker has started."""
CONNECT_AGAIN_S = 0.25
#: A broker that is starting may cause these failures.
PASSING_REASONS = (ConnectError.REFUSED, ConnectError.TIMEOUT, ConnectError.LOST, ConnectError.OTHER)


class Properties:
    """A client's properties. A tool takes those that it knows, and the rest are reported."""

    def __init__(self, flags: Flags) -> None:
        from walrusmq.cli.connecting.client_properties import KNOWN, SYNONYMS

        given = flags.properties("--command-config", "--command-property")
        self._left = {name: text.strip() for name, text in given.items() if SYNONYMS.get(name, name) not in KNOWN}

    def take(self, name: str) -> str | None:
        """The value of a property."""
        text = self._left.pop(name, None)
        try:
            (text or "").encode()
        except UnicodeEncodeError:
            raise Refused(f"{name} must be valid UTF-8") from None
        return text

    def take_number(self, name: str, least: int = 1, most: int = MAX_INT) -> int | None:
        """The value of a property that is a whole number."""
        text = self.take(name)
        return None if text is None else parse_number(name, text, least, most)

    def take_choice(self, name: str, *choices: str) -> str | None:
        """The value of a property that has a few possible values, in lower case."""
        text = self.take(name)
        if text is not None and text.lower() not in choices:
            raise Refused(f"{name} must be {' or '.join(choices)}, not {text!r}")
        return None if text is None else text.lower()

    def refuse(self, *names: str) -> None:
        """Refuse properties that would change the result, and that we lack."""
        for name in names:
            if self.take(name):
                raise Refused(f"the property {name} isn't supported")

    def report_rest(self) -> None:
        """Name the properties that nobody has taken. A file often serves several kinds of clients."""
        if rest := [name for name in self._left if not name.endswith("store.type")]:  # a store that isn't PEM fails
            warn(f"these properties have no effect here: {', '.join(rest)}")


@click.command()
@bootstrap_option
def _connection_flags(bootstrap: Servers) -> None:
    """Only its flags are used, so that the tools find and secure a cluster as all commands do."""


def find_servers(flags: Flags, own_flags: Iterable[str] = ()) -> Servers:
    """The brokers' addresses, with the login and TLS. ``own_flags`` are more flags of `bootstrap_option`."""
    from walrusmq.cli.connecting.client_properties import NO_LINE, connection_properties

    context = click.get_current_context()
    words = [
        flag if SECURITY_OPTIONS[flag].get("is_flag") else f"{flag}={value}"
        for flag, value in flags.in_order(*own_flags)
    ]
    if (servers := flags.text("--bootstrap-server")) is not None:
        words.append(f"--bootstrap={servers}")
    if servers is not None and not servers.strip():  # an unset variable must not select some other cluster
        raise Refused("--bootstrap-server is empty")

    given = []
    if (path := flags.path("--command-config")) is not None:
        words.append(f"--command-config={path}")
        given += read_entries(path)
    for pair in flags.texts("--command-property"):
        name, _, text = pair.partition("=")
        escaped = text if name.endswith(("username", "password")) else text.replace("\\", "\\\\")
        given.append((NO_LINE, name, escaped))

    if path is not None or given:
        try:
            context.meta[GIVEN_PROPERTIES] = connection_properties(given)
        except UnreadableText as error:
            raise Refused(f"can't read {path or 'the properties'}: {error}") from None

    found: Servers = _connection_flags.make_context("", words, parent=context).params["bootstrap"]
    return found


async def wait_for_broker[T](connect: Callable[[], Awaitable[T]], timeout_s: float) -> T:
    """Call ``connect`` until a broker answers. The first failure is reported at once, and the last one is raised."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + timeout_s
    has_warned = False
    while True:
        try:
            return await connect()
        except ConnectError as error:
            if error.reason not in PASSING_REASONS or loop.time() + CONNECT_AGAIN_S >= deadline:
                raise
            if not has_warned:
                warn(f"{explained(error).rstrip('.')}. Trying again.")
            has_warned = True
        await asyncio.sleep(CONNECT_AGAIN_S)


@contextlib.asynccontextmanager
async def connect_admin(
    flags: Flags, own_flags: Iterable[str] = (), timeout_ms: int | None = None
) -> AsyncIterator[Admin]:
    """Run an admin client for the block. Raises ConnectError."""
    from walrusmq.client.admin.admin import Admin

    servers = find_servers(flags, own_flags)
    properties = Properties(flags)
    client_id = properties.take("client.id") or "adminclient-1"
    request_timeout_ms = properties.take_number("request.timeout.ms") or API_TIMEOUT_MS // 2
    limit_ms = timeout_ms or properties.take_number("default.api.timeout.ms") or API_TIMEOUT_MS
    properties.report_rest()

    async def connect() -> Admin:
        admin = Admin(servers, client_id=client_id, request_timeout_ms=min(request_timeout_ms, limit_ms))
        await admin.start()
        return admin

    admin = await wait_for_broker(connect, limit_ms / 1000)
    try:
        yield admin
    finally:
        await admin.close()


async def list_all_groups(admin: Admin) -> Mapping[str, Any]:
    """The listing of each group by name. Unlike `Admin`, it says which groups aren't consumer groups."""
    return await listings.list_whole(admin, listings.GROUPS)


async def list_groups_to_show(admin: Admin) -> Mapping[str, Any]:
    """Like `list_all_groups`, but it only warns if some may be missing."""
    return (await list_to_show(admin, listings.GROUPS)).entries

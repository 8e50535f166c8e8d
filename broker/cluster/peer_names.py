"""Finds peers by DNS name. The metadata log stores IP addresses, which are reassigned when containers are recreated.

Each node learns the names itself, because names may resolve differently on each host. A name is accepted once it
resolves to the address at which the peer is connected. The candidates are the names in ``join`` and, in WalrusMQ's
container image, the result of a reverse lookup. The names are kept in a local file, and never in the metadata log.
"""

import asyncio
import contextlib
import json
import logging
import os
import socket
from collections.abc import Callable, Iterable, Mapping

from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.settings.sources import IMAGE_VARIABLE, is_switched_on
from walrusmq.consensus.raft.types import NOBODY
from walrusmq.consensus.transport.errors import PeerUnreachable
from walrusmq.consensus.transport.transport import Transport
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.runtime.disk.whole_files import write_durably
from walrusmq.runtime.network.address import MAX_HOST_LENGTH, Address, is_ip_address, is_loopback
from walrusmq.runtime.network.resolver import is_dns_outage, look_up, resolve
from walrusmq.runtime.text.saved_text import read_text
from walrusmq.runtime.work.tasks import SharedWork, Tasks

logger = logging.getLogger("walrusmq.cluster")

FILE_NAME = "peer-names.json"
CHECK_EVERY_S = 1.0
RELEARN_EVERY_S = 10.0
"""How often a connected peer without a name is looked up again. Kubernetes publishes a pod's name with a delay."""
LOOKUP_WAIT_S = 2.0
"""How long a lookup is waited for. It then continues in the background."""
SESSIONS_TO_FORGET = 2
"""A name is dropped if its peer is live but unreachable under that name for this many session timeouts."""
FIRST_START_S = 30.0
"""A data folder from an earlier release has no names.

For this long, the node dials a stored address only if a name in ``join`` resolves to it.
"""


class PeerNames:
    """The transport's `Directory`. A peer that has a name is never dialed at the address in the log."""

    def __init__(
        self, parts: NodeParts, transport: Callable[[], Transport], dialing: Callable[[Address], None]
    ) -> None:
        """``dialing`` is told of each address before it is dialed."""
        self.names: dict[int, str] = {}
        self.dialing = dialing
        self._parts = parts
        self._transport = transport
        self._is_in_image = is_switched_on(os.environ, IMAGE_VARIABLE)
        self._seeds = [seed.host for seed in parts.settings.join or () if is_name(seed.host)]
        self._path = os.path.join(parts.settings.data_dir, FILE_NAME)

        self._saved: dict[int, str] | None = None
        self._doubted: set[int] = set()
        """The peers whose stored addresses are distrusted during `FIRST_START_S`."""
        self._started_s = 0.0
        self._relearn_at_s: dict[int, float] = {}
        self._missed_since_s: dict[int, float] = {}
        self._last_hosts: dict[int, str] = {}
        """Where this process last reached each peer, or last found its name. It stands in during a DNS outage."""

        self._lookups = SharedWork()
        self._saving = asyncio.Lock()
        self._tasks = Tasks(logger)

    def start(self) -> None:
        """Read the stored names, before the first peer is dialed."""
        self._started_s = self._parts.clock.monotonic()
        try:
            self._saved = _parse(read_text(self._path))
            self.names = self._saved | self.names
        except FileNotFoundError:
            if self._is_in_image and self._seeds:
                self._doubted = {member.node_id for member in self._parts.proposer.log.configuration.members}
        except (OSError, ValueError) as error:
            logger.warning("ignoring %s, so peers are dialed at their last addresses: %s", self._path, error)

        if self._is_in_image or self._seeds or self.names:
            self._tasks.every(lambda: CHECK_EVERY_S, self._check, "checking the names of peers")

    async def stop(self) -> None:
        """Cancel all lookups."""
        await self._tasks.end()
        await self._lookups.end()

    def is_named(self, node_id: int) -> bool:
        """Whether the peer's address must be resolved with `locate` before it is dialed."""
        is_early = self._parts.clock.monotonic() - self._started_s < FIRST_START_S
        return node_id in self.names or (is_early and node_id in self._doubted)

    async def locate(self, node_id: int, stored: Address) -> Address:
        """Where a named peer is now. Raises PeerUnreachable."""
        name = self.names.get(node_id)
        if name is None:
            if any(stored.host in hosts for hosts in await asyncio.gather(*map(self._hosts_or_none, self._seeds))):
                return stored
            raise PeerUnreachable("no name in join leads to this address any more")

        try:
            async with asyncio.timeout(LOOKUP_WAIT_S):
                host = await self._lookups.outcome(node_id, lambda: self._find_host(node_id, name, stored))
            return Address(host, stored.port)
        except OSError as error:
            if not is_dns_outage(error):
                raise PeerUnreachable(f"its name {name} doesn't resolve") from None

        # A DNS outage mustn't stop the cluster. The hello checks who has the address now.
        if node_id in self._last_hosts:
            return Address(self._last_hosts[node_id], stored.port)
        if self._is_in_image:  # containers swap addresses when they are recreated
            raise PeerUnreachable(f"its name {name} doesn't resolve")
        return stored

    async def _find_host(self, node_id: int, name: str, stored: Address) -> str:
        """Resolve a peer's name, and keep the answer: if it is too late for this attempt, the next one uses it."""
        try:
            hosts = await resolve(name)
        except OSError as error:
            if not is_dns_outage(error):
                self._last_hosts.pop(node_id, None)
            raise

        self._last_hosts[node_id] = min(_like(stored.host, hosts) or hosts)
        return self._last_hosts[node_id]

    def adopt(self, names: Mapping[int, str]) -> None:
        """While joining, use the names that another member knows, until this node has checked them itself."""
        self.names = {node_id: name for node_id, name in names.items() if is_name(name)} | self.names

    def connected(self, node_id: int) -> None:
        """Learn or confirm the name of a peer."""
        if self._is_in_image or self._seeds or self.names:
            self._tasks.run(self._learn(node_id), f"finding the name of node {node_id}")

    async def _learn(self, node_id: int) -> None:
        self._relearn_at_s[node_id] = self._parts.clock.monotonic() + RELEARN_EVERY_S
        address = self._transport().connected_at(node_id)
        if address is None:
            return
        self._last_hosts[node_id] = address.host

        name = await self._confirmed_name(node_id, address.host) or await self._name_of(address.host, self._seeds)
        if name is None and self._is_in_image and not is_loopback(address.host):
            with contextlib.suppress(OSError):  # the address has no reverse name
                name = await self._name_of(address.host, [await look_up(_reverse, address.host)])

        if self._transport().connected_at(node_id) != address:  # the peer is gone, so a failed lookup proves nothing
            return
        member = self._parts.proposer.log.configuration.member(node_id)
        if name is None and member is not None and member.host != address.host:
            return  # a lookup may only have been slow, and the address in the log is still the old one

        # Stop distrusting the peer only now. Otherwise a connection that broke during the lookups would be redialed at
        # the stored address.
        self._doubted.discard(node_id)
        if name is None:
            self.names.pop(node_id, None)
        elif self.names.get(node_id) != name:
            logger.info("node %d is dialed by its name, %s", node_id, name)
            self.names[node_id] = name
        await self._save()

    async def _confirmed_name(self, node_id: int, host: str) -> str | None:
        """The peer's known name, unless the name server says that it no longer stands for this host alone."""
        name = self.names.get(node_id)
        if name is None:
            return None

        try:
            hosts = await self._hosts(name)
        except OSError as error:
            return name if is_dns_outage(error) else None
        return name if _like(host, hosts) == {host} else None

    async def _name_of(self, host: str, candidates: list[str]) -> str | None:
        """The first candidate that resolves to this host and to no other host."""
        for name, hosts in zip(candidates, await asyncio.gather(*map(self._hosts_or_none, candidates)), strict=True):
            if is_name(name) and _like(host, hosts) == {host}:
                return name
        return None

    async def _check(self) -> None:
        now_s = self._parts.clock.monotonic()
        settings = self._parts.settings
        log = self._parts.proposer.log
        self._doubted.discard(self._parts.me.node_id)
        if log.leader != NOBODY and not any(map(self._parts.image.is_live, self._doubted)):
            # The distrusted peers are down and aren't needed, so keep distrusting their addresses. When such a peer
            # returns, it connects to this node.
            self._started_s = now_s

        for node_id in self._transport().peers_up:
            if node_id not in self.names and now_s >= self._relearn_at_s.get(node_id, now_s):
                self.connected(node_id)

        missed = [
            peer_id
            for peer_id in self.names
            if not self._transport().is_up(peer_id) and self._parts.image.is_live(peer_id)
        ]
        since_s = self._missed_since_s
        self._missed_since_s = {peer_id: since_s.get(peer_id, now_s) for peer_id in missed if log.leader != NOBODY}
        for node_id, began_s in self._missed_since_s.items():
            is_overdue = now_s - began_s > SESSIONS_TO_FORGET * (settings.lease_ms + settings.lease_margin_ms) / 1000
            member = log.configuration.member(node_id)
            name = self.names.get(node_id)
            if is_overdue and member and name and member.host not in await self._hosts_or_none(name):
                logger.info("node %d is live, but no longer has the name %s", node_id, name)
                self.names.pop(node_id, None)

        for node_id in self.names.keys() & self._parts.image.removed_nodes:
            if not log.is_member(node_id):
                del self.names[node_id]

        if self.names or self._saved:
            await self._save()

    async def _save(self) -> None:
        async with self._saving:
            if self.names != self._saved:
                self._saved = names = dict(self.names)  # after a failure, the next change tries again
                try:
                    await asyncio.to_thread(write_durably, OsFiles(), self._path, json.dumps(names).encode())
                except OSError as error:
                    logger.warning("can't store the names of peers in %s: %s", self._path, error)

    async def _hosts(self, name: str) -> set[str]:
        async with asyncio.timeout(LOOKUP_WAIT_S):
            return set(await resolve(name))

    async def _hosts_or_none(self, name: str) -> set[str]:
        try:
            return await self._hosts(name)
        except OSError:
            return set()


def is_name(host: str) -> bool:
    """Whether the host is a DNS name, and not an IP address or a name for the loopback address."""
    if is_ip_address(host):
        return False
    return 0 < len(host) <= MAX_HOST_LENGTH and host.isprintable() and not is_loopback(host)


def _parse(text: str) -> dict[int, str]:
    try:
        names = {int(node_id): name for node_id, name in json.loads(text).items()}
    except (AttributeError, RecursionError) as error:
        raise ValueError("it isn't a JSON object") from error
    if not all(isinstance(name, str) and is_name(name) for name in names.values()):
        raise ValueError("it has something that isn't a name")
    return names


def _like(host: str, hosts: Iterable[str]) -> set[str]:
    """The ``hosts`` that have the same IP version as ``host``."""
    return {other for other in hosts if (":" in other) == (":" in host)}


def _reverse(host: str) -> str:
    return socket.getnameinfo((host, 0), socket.NI_NAMEREQD)[0]

"""Stores the addresses of the nodes of a local cluster, so that they find each other after a restart."""

import json
from collections.abc import Iterator
from pathlib import Path

from walrusmq.broker.settings.value_types import AddressText
from walrusmq.cli.parsing.commands import Failed
from walrusmq.cli.serve.ready_file import NODE_FIELDS
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.runtime.disk.whole_files import write_whole
from walrusmq.runtime.network.address import REGISTRY_PORT
from walrusmq.runtime.network.sockets import bound_socket
from walrusmq.runtime.text.saved_text import read_text

ADDRESSES_NAME = "addresses.json"
FIRST_PORT = 9092
STEP = 100
"""The distance between the ports of consecutive nodes."""
MAX_PORT = 65_535
LOOPBACK = "127.0.0.1"


class DevAddresses:
    """The addresses by node id. None marks a removed node, whose id isn't used again."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._by_id: dict[int, dict[str, str] | None] = {}
        path = folder / ADDRESSES_NAME
        try:
            self._by_id = {
                int(node_id): _check_addresses(addresses) for node_id, addresses in json.loads(read_text(path)).items()
            }
        except FileNotFoundError:
            pass
        except ValueError, TypeError, KeyError, AttributeError, RecursionError:
            raise Failed(f"{path} is damaged: restore it, or start another cluster with --data-dir") from None

    @property
    def present(self) -> dict[int, dict[str, str]]:
        """The addresses of the nodes that weren't removed."""
        return {node_id: addresses for node_id, addresses in self._by_id.items() if addresses is not None}

    def new_ids(self, count: int) -> range:
        """Ids that no node has used."""
        first = max(self._by_id, default=0) + 1
        return range(first, first + count)

    def keep(self, node_id: int, addresses: dict[str, str]) -> None:
        """Store the addresses of a node that has started."""
        self._by_id[node_id] = addresses
        self._write()

    def forget(self, node_id: int) -> None:
        """Mark a node as removed."""
        self._by_id[node_id] = None
        self._write()

    def _write(self) -> None:
        write_whole(OsFiles(), str(self._folder / ADDRESSES_NAME), json.dumps(self._by_id, indent=1).encode() + b"\n")


def _check_addresses(addresses: dict[str, str] | None) -> dict[str, str] | None:
    return None if addresses is None else {name: str(AddressText().parse(addresses[name])) for name in NODE_FIELDS}


def choose_ports(first_port: int | None, taken: set[int]) -> Iterator[dict[str, str]]:
    """Addresses for successive new nodes: 9092, 9192, 9292 and so on, each with the two ports after it.

    Ports in use are skipped, unless the user chose ``first_port``.
    """
    for port in range(first_port or FIRST_PORT, MAX_PORT - len(NODE_FIELDS), STEP):
        ports = range(port, port + len(NODE_FIELDS))
        if taken.isdisjoint(ports) and (first_port is not None or all(map(_is_free, ports))):
            yield {name: f"{LOOPBACK}:{number}" for name, number in zip(NODE_FIELDS, ports, strict=True)}


def registry_ports() -> Iterator[int]:
    """Free ports for the schema registry, starting at its usual port."""
    return filter(_is_free, range(REGISTRY_PORT, REGISTRY_PORT + 100))


def _is_free(port: int) -> bool:
    try:
        bound_socket(LOOPBACK, port).close()
    except OSError:
        return False
    return True

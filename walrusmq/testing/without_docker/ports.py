"""Gives each port of a container a port on this machine's loopback address."""

import re
from collections.abc import Mapping

from walrusmq.testing.nodes.reserved_ports import ReservedPorts
from walrusmq.testing.without_docker import needs_docker

#: The host that Docker reports for a local engine. Tests' certificates are made for this name.
HOST = "localhost"
LOOPBACK = "127.0.0.1"
DEFAULT_LISTENER = "PLAINTEXT://:9092"

_LISTENER = re.compile(r"(?<![\w-])([\w-]++)://[^,\s/]*:([0-9]{1,5})\b")
_LISTENERS_VARIABLE = re.compile(r"(?:KAFKA|KAFKA_CFG|WALRUS)_LISTENERS")
_ADVERTISED_VARIABLE = re.compile(r"(?:KAFKA|KAFKA_CFG|WALRUS)_ADVERTISED_LISTENERS?")
_ADDRESS_VARIABLE = re.compile(r"WALRUS_(?:\w+_)?LISTEN")


def with_listeners(variables: Mapping[str, str], image: str) -> Mapping[str, str]:
    """Add the listeners that the image has if no variable names any. Confluent's takes those that it advertises."""
    if any(_LISTENERS_VARIABLE.fullmatch(name) or name == "WALRUS_LISTEN" for name in variables):
        return variables
    advertised = variables.get("KAFKA_ADVERTISED_LISTENERS") if "confluent" in image else None
    return {**variables, "KAFKA_LISTENERS": advertised or DEFAULT_LISTENER}


def port_number(port: int | str) -> int:
    """The number in one of Docker's spellings: ``9093``, ``"9093"`` or ``"9093/tcp"``."""
    return int(str(port).partition("/")[0])


class Ports:
    """Maps the container's ports to local ones. ``published`` has the fixed local port of each, or None for any.

    Without ``published``, the container is in the host's network, where each port keeps its number.
    """

    def __init__(self, published: Mapping[str, int | None] | None) -> None:
        self._is_host_network = published is None
        self._local = {port_number(inner): port_number(outer) for inner, outer in (published or {}).items() if outer}
        self._reserved = ReservedPorts()
        #: The container's ports on which the broker listens. Empty until `move_listeners` has run.
        self.served: set[int] = set()

    def local(self, port: int) -> int:
        """The local port. A free one is held until `release`, so that no other test gets it during a restart."""
        if port not in self._local:
            self._local[port] = port if self._is_host_network else self._reserved.reserve().port
        return self._local[port]

    def release(self) -> None:
        """Give the free ports back."""
        self._reserved.release()

    def move_listeners(self, variables: Mapping[str, str]) -> dict[str, str]:
        """Return the variables with each listener moved to its local port, which it also advertises."""
        moved = {name: text for name, text in variables.items() if not _ADVERTISED_VARIABLE.fullmatch(name)}
        for name, text in variables.items():
            if _LISTENERS_VARIABLE.fullmatch(name):
                moved[name] = _LISTENER.sub(lambda found: f"{found[1]}://{self._serve(int(found[2]))}", text)
                moved[name.replace("LISTENERS", "ADVERTISED_LISTENERS")] = moved[name].replace(LOOPBACK, HOST)
            elif _ADDRESS_VARIABLE.fullmatch(name) and (port := text.rpartition(":")[2]).isdecimal():
                moved[name] = self._serve(int(port))
        return moved

    def move_addresses(self, word: str) -> str:
        """Translate the addresses in a command's argument, which name the container's own ports."""

        def move(found: re.Match[str]) -> str:
            if int(found[1]) not in self.served and int(found[1]) not in self._local.values():
                raise needs_docker(f"reach {found[0]}", "no listener of this container has that port")
            return f"{HOST}:{self._local.get(int(found[1]), found[1])}"

        return re.sub(r"(?<![\w.-])[\w.-]*+:([0-9]{1,5})\b", move, word)

    def _serve(self, port: int) -> str:
        self.served.add(port)
        return f"{LOOPBACK}:{self.local(port)}"

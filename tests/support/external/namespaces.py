"""Linux's network namespaces, which imitate machines and containers. No packet leaves them. They need root."""

import contextlib
import ctypes
import shutil
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from support.wire.raw_client import TIMEOUT_S

OWN_ADDRESS = "192.0.2.1"
"""The address in `in_own_network` that isn't loopback."""


class Namespace:
    """A network of its own, with only a loopback device at first."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        #: Put these words before a command to run it in the namespace.
        self.enter = ["nsenter", "-t", str(pid), "-n"]

    def ip(self, *commands: str) -> None:
        subprocess.run([*self.enter, "ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)

    def call[T](self, function: Callable[[], T]) -> T:
        """Call a function in a thread that has joined the namespace. Its sockets stay there."""

        def join_and_call() -> T:
            with open(f"/proc/{self.pid}/ns/net") as namespace:
                assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0
            return function()

        with ThreadPoolExecutor(1) as pool:
            return pool.submit(join_and_call).result()

    def connect(self, host: str, port: int, *, source: str | None = None) -> socket.socket:
        return self.call(lambda: socket.create_connection((host, port), TIMEOUT_S, source and (source, 0)))


@contextlib.contextmanager
def new_namespace() -> Iterator[Namespace]:
    """Skips the test if this process may not create a namespace."""
    if sys.platform != "linux" or not all(map(shutil.which, ("ip", "nsenter", "unshare"))):
        pytest.skip("needs ip, nsenter and unshare, on Linux")

    holding = ["unshare", "-n", "sh", "-c", "echo; read _"]
    with subprocess.Popen(holding, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        if not holder.stdout.readline():
            pytest.skip("needs root, to create a network namespace")

        namespace = Namespace(holder.pid)
        namespace.ip("link set lo up")
        yield namespace


def in_own_network[T](function: Callable[[], T]) -> T:
    """Call a function where it may listen beyond loopback. Its threads and processes are in that network too."""
    with new_namespace() as namespace:
        namespace.ip(f"address add {OWN_ADDRESS}/32 dev lo")
        return namespace.call(function)

"""Gives each test process a block of ports that no other process uses, not even one of another test run."""

import atexit
import functools
import itertools
import random
import socket
from collections.abc import Iterator

#: Below the ephemeral port range, so that a restarted broker finds its ports still free.
PORTS = range(20_000, 32_768)
#: This leaves room for 31 processes at once.
BLOCK_PORTS = 400


def claim_block() -> tuple[range, socket.socket]:
    """A block of ports, and the UDP socket on its first port that claims it. Raises AssertionError."""
    firsts = PORTS[:-BLOCK_PORTS:BLOCK_PORTS]
    for first in random.SystemRandom().sample(firsts, len(firsts)):
        claim = socket.socket(type=socket.SOCK_DGRAM)
        try:
            claim.bind(("127.0.0.1", first))
        except OSError:
            claim.close()
        else:
            return range(first, first + BLOCK_PORTS), claim

    raise AssertionError(f"other test processes use all {len(firsts)} blocks of ports: pass a lower number with -n")


@functools.cache
def own_ports() -> Iterator[int]:
    """Cycles through this process's block, so that a stopped broker's port doesn't go to the next broker."""
    block, claim = claim_block()
    atexit.register(claim.close)
    return itertools.cycle(block)

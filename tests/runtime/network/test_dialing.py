"""Connections to names with several addresses."""

import asyncio
import errno
import io
import socket

import pytest
from support.processes.broker_process import free_port
from support.waiting import PATIENCE_S, until

from walrusmq.runtime.network.dialing import dial, dial_blocking, first_to_connect, most_telling
from walrusmq.runtime.network.sockets import bound_socket


@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
async def test_localhost_is_reached_on_either_address(host):
    try:
        server = bound_socket(host, port := free_port())
    except OSError as error:
        pytest.skip(f"can't listen on {host}: {error}")
    with server:
        server.listen()
        with dial_blocking("localhost", port, PATIENCE_S) as connected:
            assert connected.getpeername()[0] == host
        transport = await dial(asyncio.Protocol(), "localhost", port)
        assert transport.get_extra_info("peername")[0] == host
        assert transport.get_extra_info("socket").getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
        transport.abort()


async def test_a_closed_port_refuses():
    with pytest.raises(ConnectionRefusedError):
        dial_blocking("localhost", free_port(), PATIENCE_S)
    with pytest.raises(ConnectionRefusedError):
        await dial(asyncio.Protocol(), "localhost", free_port())


@pytest.mark.linux("needs several loopback addresses")
async def test_an_address_that_drops_packets_does_not_hold_up_the_next():
    port = free_port()
    with (
        socket.create_server(("127.0.0.2", port), backlog=0) as full,
        socket.create_connection(full.getsockname()),  # Linux now ignores further attempts
        socket.create_server(("127.0.0.1", port)),
    ):
        async with asyncio.timeout(PATIENCE_S):
            transport = await dial(asyncio.Protocol(), "both.test", port, addresses=["127.0.0.2", "127.0.0.1"])
        assert transport.get_extra_info("peername")[0] == "127.0.0.1"
        transport.abort()


async def test_connections_that_lose_the_race_are_closed():
    connections = {"second": io.BytesIO(), "third": io.BytesIO()}

    async def connect(name):
        return connections[name]

    winner = await first_to_connect(["missing", "second", "third"], connect, most_telling)
    await until(lambda: connections["third"].closed)
    assert not winner.closed


def test_a_port_counts_as_closed_only_if_each_routable_address_refuses():
    refused = OSError(errno.ECONNREFUSED, "refused")
    host_is_down = OSError(errno.EHOSTUNREACH, "no route to host")
    no_ipv6 = OSError(errno.EAFNOSUPPORT, "not supported")

    assert most_telling([no_ipv6, refused]) is refused
    assert most_telling([refused, host_is_down]) is host_is_down


@pytest.mark.parametrize(
    ("plans", "begun_s", "end"),
    [
        ([(0.2, True), (0, True)], [0], (0.2, "0")),
        ([(0.3, True), (9, True), (9, False)], [0, 0.25, 0.25], (0.3, "0")),
        ([(9, True), (1, False), (2, True)], [0, 0.25, 0.25], (2.25, "2")),
        ([(0.1, False), (0, True)], [0, 0.1], (0.1, "1")),
        ([(2, False), (1, False)], [0, 0.25], (2, "0 1")),
        ([(1, False)], [0], (1, "0")),
    ],
)
async def test_the_first_address_gets_a_head_start_and_the_losers_end(virtual_time, plans, begun_s, end):
    async def connect(number):
        times_s.append(virtual_time.elapsed_s)
        delay_s, succeeds = plans[number]
        await asyncio.sleep(delay_s)
        if not succeeds:
            raise OSError(number)
        return number

    times_s = []
    tasks = asyncio.all_tasks()
    work = first_to_connect(range(len(plans)), connect, lambda errors: OSError(" ".join(map(str, errors))))
    (outcome,) = await asyncio.gather(work, return_exceptions=True)
    assert (times_s, (virtual_time.elapsed_s, str(outcome))) == (begun_s, end)

    await asyncio.sleep(0.01)
    assert asyncio.all_tasks() == tasks

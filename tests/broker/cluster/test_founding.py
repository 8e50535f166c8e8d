"""A node with an empty folder follows the first caller that is a member of its cluster, and nobody else."""

import asyncio
import socket
from contextlib import ExitStack
from random import Random
from typing import NamedTuple

import pytest
from support.nodes.embedded import settings
from support.seeds import seeds

from walrusmq.broker.cluster.founding import listening_time_s, wait_for_cluster
from walrusmq.consensus.transport.hello import DialerHello, HelloIdentity
from walrusmq.consensus.transport.secret import NONCE_BYTES
from walrusmq.protocol.messages.internal import Purpose
from walrusmq.runtime.network.address import Address

OURS, OTHER = "A" * 21 + "w", "B" * 21 + "w"
CASES = 30


class Caller(NamedTuple):
    at_s: float
    cluster_id: str | None
    address: Address | None
    says: str

    @property
    def first_bytes(self):
        identity = HelloIdentity(self.cluster_id, 2, bytes(16), reached_at=self.address)
        hello = DialerHello(identity, Purpose.CONTROL, 1, None, bytes(NONCE_BYTES)).start()
        return {"hello": hello, "half a hello": hello[:20], "HTTP": b"GET / HTTP/1.1\r\n\r\n", "nothing": b""}[
            self.says
        ]

    def is_member_of(self, cluster_id):
        is_right_cluster = self.cluster_id is not None and cluster_id in (None, self.cluster_id)
        return self.says == "hello" and is_right_cluster and self.address is not None


def draw_callers(chance, wait_s):
    moments = sorted(chance.sample([0.1, 0.3, 0.5, 0.7, 0.9, 1.1], chance.randint(0, 5)))
    return [
        Caller(
            at_s=moment * wait_s,
            cluster_id=chance.choice([OURS, OTHER, None]),
            address=chance.choice([None, *[Address("node", 1000 + number)] * 3]),
            says=chance.choice(["hello"] * 5 + ["half a hello", "HTTP", "nothing"]),
        )
        for number, moment in enumerate(moments)
    ]


def call(listening, caller):
    with socket.create_connection(listening.getsockname()) as connection:
        connection.sendall(caller.first_bytes)


@pytest.mark.parametrize("seed", seeds(1, 20))
@pytest.mark.parametrize("cluster_id", [OURS, None])
async def test_an_empty_node_follows_the_first_member_of_its_cluster_that_calls_in_time(
    virtual_time, tmp_path, seed, cluster_id
):
    chance = Random(seed)
    loop = asyncio.get_running_loop()
    for _ in range(CASES):
        given = {"cluster_id": cluster_id, "cluster_secret": chance.choice([None, "s" * 32])}
        chosen = settings(tmp_path, internal_listen="127.0.0.1:9", **{name: it for name, it in given.items() if it})
        wait_s = listening_time_s(chosen)
        callers = draw_callers(chance, wait_s)

        began_s = loop.time()
        with socket.create_server(("127.0.0.1", 0)) as listening, ExitStack() as calls:
            for caller in callers:
                calls.callback(loop.call_later(caller.at_s, call, listening, caller).cancel)
            followed = await wait_for_cluster(listening, chosen)

        members = [caller for caller in callers if caller.is_member_of(cluster_id) and caller.at_s < wait_s]
        assert followed == (members[0].address if members else None), callers
        assert loop.time() - began_s == pytest.approx(members[0].at_s if members else wait_s, abs=0.01)


@pytest.mark.parametrize("given", [{}, {"internal_listen": "127.0.0.1:0"}])
def test_a_node_that_no_peer_can_know_founds_at_once(tmp_path, given):
    assert listening_time_s(settings(tmp_path, **given)) == 0

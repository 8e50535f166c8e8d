"""A protected node without ``cluster.secret`` makes one. Its owner's nodes get in, and nobody else does."""

import os
import stat
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from support.nodes.embedded import running_node
from support.nodes.embedded_clusters import again, members, others, three_nodes
from support.waiting import until

from walrusmq.broker.cluster import cluster
from walrusmq.broker.cluster.errors import JoinRefused
from walrusmq.consensus.transport import generated_secret
from walrusmq.consensus.transport.errors import SecretNeeded, WrongSecret
from walrusmq.consensus.transport.generated_secret import GeneratedSecret
from walrusmq.consensus.transport.hello import AcceptorHello, DialerHello, HelloIdentity
from walrusmq.protocol.messages.internal import Purpose
from walrusmq.runtime.network.address import Address

ACLS = {"authorizer": "standard"}


def secret_file(node):
    return Path(node.settings.data_dir, "cluster.secret")


def address(node):
    return "{}:{}".format(*node.internal_address)


def are_closed(nodes):
    return all(node.cluster.cluster_secret.is_required for node in nodes)


def are_connected(nodes):
    return all(len(others(node).peers.transport.peers_up) == len(nodes) - 1 for node in nodes)


async def test_protected_nodes_form_a_cluster_without_a_setting_and_share_a_private_secret(tmp_path):
    async with three_nodes(tmp_path, **ACLS) as nodes:
        await until(lambda: are_closed(nodes))
        assert len({secret_file(node).read_text() for node in nodes}) == 1
        assert {stat.S_IMODE(secret_file(node).stat().st_mode) for node in nodes} == {0o600}


async def test_only_whoever_can_read_the_secret_joins(tmp_path, monkeypatch):
    async with running_node(tmp_path / "ours", **ACLS) as ours:
        monkeypatch.setattr(generated_secret, "_read", lambda path, owner: None)  # as for another user of the machine
        for name, given in {"open": {}, "protected": ACLS, "guess": {"cluster_secret": "x" * 64}}.items():
            with pytest.raises(JoinRefused, match=r"has made a cluster\.secret"):
                async with running_node(tmp_path / name, join=address(ours), **given):
                    pass
        assert members(ours) == {1}
        told = secret_file(ours).read_text().strip()
        async with running_node(tmp_path / "told", join=address(ours), cluster_secret=told, **ACLS) as second:
            await until(lambda: are_connected([ours, second]))


@pytest.mark.parametrize("order", [(0, 1, 2), (2, 1, 0)])
@pytest.mark.medium
async def test_a_running_cluster_gets_a_secret_node_by_node_and_then_requires_it(order, tmp_path):
    async with three_nodes(tmp_path) as first, AsyncExitStack() as stack:
        nodes = list(first)
        for index in order:
            assert not any(node.cluster.cluster_secret.is_required for node in nodes)
            await nodes[index].stop()
            nodes[index] = await stack.enter_async_context(again(nodes[index], **ACLS))
            await until(lambda: are_connected(nodes))
        await until(lambda: are_closed(nodes) and are_connected(nodes))
        await until(lambda: len({secret_file(node).read_text() for node in nodes}) == 1)
        await nodes[1].stop()
        secret_file(nodes[1]).write_text("damaged")
        async with again(nodes[1], **ACLS) as nodes[1]:
            await until(lambda: are_closed(nodes) and are_connected(nodes))
            assert secret_file(nodes[1]).read_text() == secret_file(nodes[0]).read_text()


@pytest.mark.parametrize("theirs", [{}, ACLS], ids=["open", "protected"])
async def test_a_new_protected_node_follows_only_a_call_from_its_owners_protected_nodes(tmp_path, monkeypatch, theirs):
    async def called(*_):
        return Address(*caller.internal_address)

    async with running_node(tmp_path / "caller", **theirs) as caller:
        monkeypatch.setattr(cluster, "wait_for_cluster", called)
        monkeypatch.setattr("walrusmq.broker.assembly.startup.listening_time_s", lambda settings: 1.0)
        with monkeypatch.context() as patch:
            patch.setattr(generated_secret.system, "user_id", lambda: os.geteuid() + 1)
            with pytest.raises(JoinRefused, match=r"cluster\.secret"):
                async with running_node(tmp_path / "of another user", **ACLS):
                    pass
        assert members(caller) == {1}
        if theirs:
            async with running_node(tmp_path / "of the same user", **ACLS) as second:
                await until(lambda: are_connected([caller, second]) and are_closed([caller, second]))


def greet(dialers, acceptors):
    """Whether each end of a connection between two members takes the other as proven."""
    dialer = DialerHello(HelloIdentity("c", 2, bytes(16)), Purpose.CONTROL, 1, dialers, os.urandom(32))
    acceptor = AcceptorHello(HelloIdentity("c", 1, bytes(16)), acceptors, os.urandom(32), lambda peer: None)
    frame = dialer.start()
    while frame is not None:
        frame = dialer.received(acceptor.received(frame[4:])[4:])
    return dialer.peer.is_proven, acceptor.peer.is_proven


def test_members_that_cannot_read_each_others_files_go_on_until_the_secret_is_required(tmp_path):
    for name in "12":
        (tmp_path / name).mkdir()
    one, two = (GeneratedSecret(str(tmp_path / name), is_protected=True) for name in "12")
    os.chmod(one.path, 0o644)  # a file that others can read proves nothing
    assert greet(two, one) == greet(None, one) == greet(two, None) == (False, False)
    two.require()
    with pytest.raises(WrongSecret):
        greet(two, one)
    with pytest.raises(SecretNeeded):
        greet(None, GeneratedSecret(str(tmp_path / "2"), is_protected=True))
    os.chmod(one.path, 0o600)
    assert greet(two, one) == (True, True)

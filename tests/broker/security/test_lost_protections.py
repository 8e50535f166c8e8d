"""A node that has had a protection starts without it only if a setting says so."""

import re
import shutil

import pytest
from support.nodes.embedded import running_node
from support.nodes.embedded_clusters import again, three_nodes
from support.nodes.restores import QUICK, restored_node, url_of
from support.timing.long_leases import LONG_LEASES
from support.waiting import until

from walrusmq import Acl
from walrusmq.broker.node import Node
from walrusmq.broker.security.acl_changes import add_acls
from walrusmq.broker.settings import SettingError, Settings
from walrusmq.certificates import make_certificates

ANY = "127.0.0.1:0"
OUTSIDE = "0.0.0.0:0"
MAP = "listener.security.protocol.map"
TLS = {"listeners": f"SSL://{ANY}"}
LOGINS = {"listeners": f"SASL_PLAINTEXT://{ANY}"}
ACLS = {"authorizer": "standard"}
GATEWAY = {"gateway.listen": ANY}
OPEN_PAGE = {"http.listen": OUTSIDE}
OPEN_REGISTRY = {"schema.registry.listen": OUTSIDE}
OPEN_TO_NODES = {"internal.listen": OUTSIDE, "cluster.secret": "the secret of this test"}
PLAIN = {"listeners": f"PLAINTEXT://{ANY}"}
RULE = Acl.deny("*", "read", topic="salaries")


async def start_once(folder, given):
    usual = {"data.dir": folder / "data", "fsync": "never", "internal.listen": ANY, "http.listen": ANY}
    files = make_certificates(folder / "certs").settings() if "SSL" in str(given) else {}
    async with Node(Settings.load(usual | files | ({} if "listeners" in given else {"listen": ANY}) | given)):
        pass


@pytest.mark.medium
@pytest.mark.parametrize(
    ("kept", "lost", "way_off"),
    [
        ({}, ACLS, "authorizer=none"),
        ({}, LOGINS, f"listeners=PLAINTEXT://{ANY}"),
        ({}, TLS, f"listeners=PLAINTEXT://{ANY}"),
        (TLS, {"ssl.client.auth": "required"}, "listener.name.ssl.ssl.client.auth=none"),
        ({"listeners": f"PLAINTEXT://{ANY}"}, {MAP: "PLAINTEXT:SASL_PLAINTEXT"}, f"{MAP}=PLAINTEXT:PLAINTEXT"),
        (PLAIN | OPEN_PAGE, {"http.security.protocol": "SSL"}, "http.security.protocol=PLAINTEXT"),
        (PLAIN | OPEN_REGISTRY, {"http.security.protocol": "SSL"}, "http.security.protocol=PLAINTEXT"),
        (OPEN_PAGE, GATEWAY | {"gateway.security.protocol": "SASL_PLAINTEXT"}, f"listeners=PLAINTEXT://{ANY}"),
        (PLAIN | OPEN_TO_NODES, {"security.inter.broker.protocol": "SSL"}, "security.inter.broker.protocol=PLAINTEXT"),
        (TLS | GATEWAY, {"gateway.security.protocol": "SASL_SSL"}, "gateway.security.protocol=SSL"),
    ],
)
async def test_a_restart_without_a_protection_is_refused_until_its_advice_is_followed(tmp_path, kept, lost, way_off):
    await start_once(tmp_path, kept | lost)
    for _ in ("at first", "when a supervisor tries again"):
        with pytest.raises(SettingError, match=f"give the node its security settings.*, set {re.escape(way_off)}$"):
            await start_once(tmp_path, kept)

    await start_once(tmp_path, kept | lost)
    await start_once(tmp_path, kept | dict([way_off.split("=")]))
    await start_once(tmp_path, kept)


@pytest.mark.medium
@pytest.mark.parametrize(
    ("kept", "port"),
    [
        (TLS, OPEN_PAGE),
        (TLS, OPEN_REGISTRY),
        (TLS, OPEN_TO_NODES),
        (PLAIN, OPEN_PAGE | {"http.security.protocol": "SSL"}),
        (PLAIN, OPEN_TO_NODES | {"security.inter.broker.protocol": "SSL"}),
        ({}, GATEWAY | {"gateway.security.protocol": "SASL_PLAINTEXT"}),
    ],
)
async def test_a_port_can_be_closed_and_opened_again(tmp_path, kept, port):
    for given in (kept | port, kept, kept | port):
        await start_once(tmp_path, given)


@pytest.mark.medium
async def test_a_node_with_a_closed_page_joins_nodes_whose_pages_have_https(tmp_path):
    usual = make_certificates(tmp_path / "certs").settings() | TLS | {"cluster.secret": "the secret of this test"}
    usual |= {"internal.listen": ANY, "http.listen": ANY, "fsync": "never"}
    async with Node(Settings.load(usual | OPEN_PAGE | {"data.dir": tmp_path / "1"})) as first:
        joining = {"data.dir": tmp_path / "2", "join": "{}:{}".format(*first.internal_address)}
        async with Node(Settings.load(usual | joining)) as second:
            assert second.cluster_id == first.cluster_id


@pytest.mark.medium
async def test_a_member_keeps_tls_between_nodes_even_on_loopback(tmp_path):
    usual = make_certificates(tmp_path / "certs").settings() | TLS | {"cluster.secret": "the secret of this test"}
    usual |= {"internal.listen": ANY, "http.listen": ANY, "fsync": "never"}
    protected = usual | {"security.inter.broker.protocol": "SSL"}
    async with Node(Settings.load(protected | {"data.dir": tmp_path / "1"})) as first:
        joining = {"data.dir": tmp_path / "2", "join": "{}:{}".format(*first.internal_address)}
        async with Node(Settings.load(protected | joining)):
            pass
        with pytest.raises(SettingError, match="TLS between nodes"):
            await Node(Settings.load(usual | joining)).start()


async def test_an_empty_variable_turns_no_protection_off(tmp_path):
    await start_once(tmp_path, ACLS | LOGINS)
    blanks = dict.fromkeys(["WALRUS_AUTHORIZER", "WALRUS_AUTHORIZER_CLASS_NAME", "WALRUS_LISTENERS"], "")
    given = {"data.dir": tmp_path / "data", "listen": ANY}
    with pytest.raises(SettingError, match="set authorizer=none and listeners="):
        await Node(Settings.load(given, blanks)).start()


async def test_an_open_listener_can_be_added_for_lost_passwords(tmp_path):
    await start_once(tmp_path, {"listeners": f"SASL_SSL://{ANY}"})
    await start_once(tmp_path, {"listeners": f"SASL_SSL://{ANY},PLAINTEXT://{ANY}"})


async def test_acls_are_ignored_only_on_purpose(tmp_path):
    async with running_node(tmp_path / "data") as node:
        await add_acls(node.proposer, [RULE])

    await start_once(tmp_path, {"authorizer": "none"})
    with pytest.raises(SettingError, match="authorizer=none"):
        await start_once(tmp_path, {})


async def test_a_restore_without_the_protections_is_refused_before_it_writes_anything(tmp_path):
    async with running_node(tmp_path / "old", remote_storage_url=url_of(tmp_path), **QUICK, **ACLS, **LOGINS):
        await until(lambda: list(tmp_path.glob("bucket/*/snapshots/*")))

    with pytest.raises(SettingError, match=r"the stored cluster had .*\(authorizer; listeners with logins\)"):
        async with restored_node(tmp_path):
            pass
    assert not (tmp_path / "new/node.json").exists()

    async with restored_node(tmp_path, authorizer="none", listeners=f"PLAINTEXT://{ANY}") as node:
        assert node.me.restored_from


@pytest.mark.medium
async def test_a_member_is_refused_even_if_it_reaches_no_other_node(tmp_path):
    async with three_nodes(tmp_path, cluster_secret="a secret that is lost too", **ACLS, **LONG_LEASES) as nodes:
        await nodes[2].stop()
        with pytest.raises(SettingError, match="authorizer=none"):
            async with again(nodes[2], **LONG_LEASES):
                pass


@pytest.mark.medium
async def test_a_member_that_has_lost_its_metadata_too_is_refused_each_time(tmp_path):
    given = {"cluster_secret": "the secret of this test", **LONG_LEASES}
    async with three_nodes(tmp_path, **given, **ACLS) as (one, _, three):
        await three.stop()
        shutil.rmtree(tmp_path / "3/metadata")

        given["join"] = "{}:{}".format(*one.internal_address)
        for _ in range(2):
            with pytest.raises(SettingError, match="authorizer=none"):
                async with again(three, **given):
                    pass
        async with again(three, **given, **ACLS) as node:
            assert node.node_id == 3

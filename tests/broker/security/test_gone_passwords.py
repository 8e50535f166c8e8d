"""A password or user that is gone lets nobody in, and a protected node is protected on every port."""

import asyncio
import os
import stat
from base64 import b64encode

import pytest
from confluent_kafka.admin import (
    AdminClient,
    ScramCredentialInfo,
    UserScramCredentialDeletion,
    UserScramCredentialUpsertion,
)
from confluent_kafka.admin import ScramMechanism as StockMechanism
from support.nodes.embedded import Wire, create_topic, fetch, running_node
from support.nodes.live_events import get
from support.nodes.logins import ADA, PASSWORD, PASSWORD_MECHANISMS, Issuer, log_in, login_settings, node_with_logins
from support.waiting import until

from walrusmq import Admin
from walrusmq.broker.metadata.users import DeleteCredential, setting
from walrusmq.broker.node import Node
from walrusmq.broker.settings.value_types import HiddenText
from walrusmq.cli import main
from walrusmq.client import BrokerError
from walrusmq.protocol.scram import Credential, ScramMechanism
from walrusmq.runtime.timing.time_slicer import run_to_end

SHA_256, SHA_512 = ScramMechanism


async def status(node, user, password, path="/metrics"):
    login = b64encode(f"{user}:{password}".encode()).decode()
    return (await get(node, path, headers=f"Authorization: Basic {login}\r\n"))[0]


async def give(node, name, password, *kinds):
    await node.proposer.propose(setting(name, [Credential.of_password(each, password) for each in kinds]))


@pytest.mark.parametrize("changed", ScramMechanism)
async def test_only_the_newest_password_counts_when_a_tool_changes_one_credential(tmp_path, changed):
    async with node_with_logins(tmp_path) as node:
        await give(node, "bob", "old", SHA_256, SHA_512)
        assert await status(node, "bob", "old") == 200
        await give(node, "bob", "new", changed)
        for _ in ("at once", "after a snapshot"):
            assert [await status(node, "bob", each) for each in ("old", "new")] == [401, 200]
            run_to_end(node.image.load_in_steps(run_to_end(node.image.snapshot_in_steps())))


async def ways_in(node, name, password):
    ways = []
    for mechanism in PASSWORD_MECHANISMS:
        async with await Wire.to(node) as wire:
            ways += [] if (await log_in(wire, mechanism, name, password))[-1].error_code else [mechanism]
    return ways


async def with_stock_client(node, change):
    login = {"sasl.mechanism": "PLAIN", "sasl.username": "ada", "sasl.password": PASSWORD}
    admin = AdminClient({"bootstrap.servers": node.bootstrap_servers, "security.protocol": "SASL_PLAINTEXT", **login})
    (done,) = admin.alter_user_scram_credentials([change]).values()
    await asyncio.to_thread(done.result, 20)


def upsertion(name, kind, password):
    return UserScramCredentialUpsertion(name, ScramCredentialInfo(StockMechanism(kind), 4096), password)


@pytest.mark.parametrize("kind", ScramMechanism)
async def test_a_credential_that_nobody_asked_for_goes_when_a_tool_changes_or_deletes_the_other(tmp_path, kind):
    async with node_with_logins(tmp_path) as node, await Wire.to(node) as wire:
        async with Admin(node.bootstrap_servers, **ADA) as admin:
            await admin.set_user("bob", "old")
        await log_in(wire, (SHA_256 if kind is SHA_512 else SHA_512).sasl_name, "bob", "old")

        await with_stock_client(node, upsertion("bob", kind, b"new"))
        assert await wire.is_closed_by_peer()
        assert await ways_in(node, "bob", "old") == []
        assert await ways_in(node, "bob", "new") == ["PLAIN", kind.sasl_name]

        await with_stock_client(node, UserScramCredentialDeletion("ada", StockMechanism(kind)))
        assert await ways_in(node, "ada", PASSWORD) == []


async def test_credentials_that_a_tool_has_set_one_by_one_stay_independent(tmp_path):
    async with node_with_logins(tmp_path) as node:
        for kind, password in ((SHA_256, b"first"), (SHA_512, b"first"), (SHA_512, b"second")):
            await with_stock_client(node, upsertion("bob", kind, password))
        assert await ways_in(node, "bob", "first") == ["SCRAM-SHA-256"]

        await with_stock_client(node, UserScramCredentialDeletion("bob", StockMechanism(SHA_256)))
        assert await ways_in(node, "bob", "second") == ["PLAIN", "SCRAM-SHA-512"]


async def test_our_kafka_configs_ends_the_old_password_and_makes_independent_credentials(tmp_path):
    async with running_node(tmp_path) as node:
        await give(node, "bob", "old", SHA_256, SHA_512)
        for kind, count in ((SHA_256, 1), (SHA_512, 2), (SHA_256, 2)):
            words = ["--alter", "--user", "bob", "--add-config", f"{kind.sasl_name}=[password=new]"]
            assert not await asyncio.to_thread(
                main, ["kafka-configs", "--bootstrap-server", node.bootstrap_servers, *words]
            )
            assert [each.has_password("new") for each in node.image.users.credentials("bob")] == [True] * count


async def test_a_user_keeps_both_credentials_while_our_client_sets_its_password(tmp_path):
    async with node_with_logins(tmp_path) as node, Admin(node.bootstrap_servers, **ADA) as admin:
        await admin.set_user("bob", "old")
        counts = set()
        node.image.subscribe(lambda _: counts.add(len(node.image.users.credentials("bob"))))
        await admin.set_user("bob", "new")
    assert counts == {2}


@pytest.mark.parametrize("mechanism", PASSWORD_MECHANISMS)
async def test_a_user_can_delete_itself(tmp_path, mechanism):
    async with node_with_logins(tmp_path) as node:
        async with Admin(node.bootstrap_servers, sasl_mechanism=mechanism, **ADA) as admin:
            await admin.delete_user("ada")
        assert not node.image.users.by_name


async def test_a_credential_of_a_mechanism_that_is_off_lets_nobody_in(tmp_path):
    async with node_with_logins(tmp_path, sasl_enabled_mechanisms="SCRAM-SHA-512,PLAIN") as node:
        await give(node, "bob", "old", SHA_256, SHA_512)
        await node.proposer.propose(DeleteCredential(name="bob", mechanism=SHA_512))
        assert await status(node, "bob", "old") == 401


@pytest.mark.parametrize("mechanism", ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"])
async def test_a_new_password_closes_the_users_connections_but_not_the_one_that_sets_it(tmp_path, mechanism):
    async with node_with_logins(tmp_path) as node, await Wire.to(node) as other:
        await log_in(other, mechanism)
        async with Admin(node.bootstrap_servers, sasl_mechanism=mechanism, **ADA) as admin:
            await admin.set_user("ada", "new")
            assert list(await admin.list_users()) == ["ada"]
        assert await other.is_closed_by_peer()
        assert all(each.has_password("new") for each in node.image.users.credentials("ada"))


async def test_a_snapshot_in_which_a_user_was_deleted_and_added_again_closes_its_connections(tmp_path):
    async with node_with_logins(tmp_path) as node, await Wire.to(node) as wire:
        await log_in(wire, "SCRAM-SHA-256")
        node.image.users.put("ada", Credential.of_password(SHA_256, "new"))  # as if this node had missed the entries
        run_to_end(node.image.load_in_steps(run_to_end(node.image.snapshot_in_steps())))
        assert await wire.is_closed_by_peer()


async def test_a_node_that_doesnt_know_the_present_yet_answers_only_probes(tmp_path, monkeypatch):
    async with node_with_logins(tmp_path):
        pass
    node, may_register = Node(login_settings(tmp_path)), asyncio.Event()
    register = node.cluster.register

    async def held(addresses):
        await may_register.wait()
        await register(addresses)

    monkeypatch.setattr(node.cluster, "register", held)
    starting = asyncio.create_task(node.start())
    await until(lambda: node.http_address[1])
    before = [await status(node, "ada", PASSWORD, path) for path in ("/metrics/kafka", "/healthz")]
    may_register.set()
    await starting
    after = await status(node, "ada", PASSWORD)
    await node.stop()
    assert (before, after) == ([503, 200], 200)


async def test_a_listed_user_goes_with_its_line_unless_it_has_got_a_password_in_another_way(tmp_path):
    settings = login_settings(tmp_path)
    settings.listed_users = {name: HiddenText("listed") for name in ("bob", "carl")}
    async with Node(settings) as node:
        await give(node, "carl", "his own", SHA_256, SHA_512)
    async with node_with_logins(tmp_path) as node:
        assert set(node.image.users.by_name) == {"ada", "carl"}


@pytest.mark.parametrize("value", ["SCRAM-SHA512", "OAUTHBEARER", "", "SCRAM-SHA-256,GSSAPI"])
async def test_mechanisms_that_cannot_apply_are_refused_at_run_time(tmp_path, value):
    async with node_with_logins(tmp_path) as node, Admin(node.bootstrap_servers, **ADA) as admin:
        await admin.alter_node_configs({"sasl.enabled.mechanisms": "SCRAM-SHA-256"})
        with pytest.raises(BrokerError, match="must be a list of"):
            await admin.alter_node_configs({"sasl.enabled.mechanisms": value})
        assert node.services.logins.rules.mechanisms == ("SCRAM-SHA-256",)


@pytest.mark.parametrize("connect", [Wire.to, Wire.through])
async def test_a_fetch_waits_no_longer_than_its_token_lasts(tmp_path, connect):
    issuer = Issuer(tmp_path)
    async with node_with_logins(tmp_path / "data", gateway_listen="127.0.0.1:0", **issuer.settings()) as node:
        async with await Wire.to(node) as wire:
            await log_in(wire)
            await create_topic(wire, "t")
        async with await connect(node) as wire:
            await log_in(wire, "OAUTHBEARER", token=issuer.token(3))
            answer = await wire.ask(fetch("t", 0, max_wait_ms=300_000), 12)
        assert not answer.responses[0].partitions[0].records


async def test_only_the_owner_reads_the_metadata_once_it_has_credentials(tmp_path):
    async with running_node(tmp_path) as node:
        os.chmod(tmp_path / "metadata", 0o755)
        await give(node, "bob", "secret", SHA_256)
        assert stat.S_IMODE((tmp_path / "metadata").stat().st_mode) == 0o700


async def test_only_the_owner_reads_the_snapshots_in_a_folder_store(tmp_path):
    store = {"remote_storage_url": f"file://{tmp_path}/store", "remote_snapshot_interval_ms": 100}
    async with node_with_logins(tmp_path / "data", **store):
        await until(lambda: list(tmp_path.glob("store/*/snapshots/*")))
    assert [stat.S_IMODE(each.stat().st_mode) for each in tmp_path.glob("store/*/snapshots")] == [0o700]


async def test_an_address_with_a_limit_of_0_is_blocked(tmp_path):
    async with running_node(tmp_path, max_connections_per_ip_overrides="web:5,127.0.0.1:0") as node:
        async with await Wire.to(node) as wire:
            assert await wire.is_closed_by_peer()
        assert node.metrics.connections_refused == {"max.connections.per.ip": 1}


async def test_a_plain_login_ends_when_the_users_other_credential_gets_a_new_password(tmp_path):
    async with node_with_logins(tmp_path) as node, await Wire.to(node) as wire:
        await give(node, "bob", "old", SHA_256)
        assert (await log_in(wire, "PLAIN", "bob", "old"))[-1].error_code == 0
        await give(node, "bob", "new", SHA_512)
        assert await wire.is_closed_by_peer()

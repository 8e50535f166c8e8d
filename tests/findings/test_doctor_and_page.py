"""Each finding about a cluster appears in ``doctor`` and on the page, and a healthy cluster has none."""

import base64

import pytest
from support.disks.crash_disk import CrashDisk
from support.nodes.doctor import complaints, page_when, shown_by_both
from support.nodes.embedded import Wire, batch_of, create_topic, produce, running_node
from support.nodes.embedded_clusters import three_nodes
from support.nodes.live_events import get
from support.nodes.logins import PASSWORD, node_with_logins
from support.nodes.sealed_replicas import sealed
from support.nodes.tls import issue
from support.timing.clocks import pausable
from support.timing.long_leases import LONG_LEASES
from support.waiting import until
from support.wire.group_members import commit, make_coordinator, stable_member, subscription

from walrusmq import Acl, Admin, Consumer, Producer
from walrusmq.broker.activity import own_activity
from walrusmq.broker.metadata.commands import MarkAutomatic
from walrusmq.broker.monitoring import clients
from walrusmq.broker.overview import live_findings, live_picture
from walrusmq.certificates import make_certificates
from walrusmq.cli.doctor.command import diagnose
from walrusmq.client.servers import Servers
from walrusmq.findings import applications, cluster
from walrusmq.findings.finding import Verdict, warning
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.describe_cluster import DescribeClusterRequest
from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.runtime.timing.clocks import SystemClock
from walrusmq.testing.nodes.local_cluster import LocalCluster

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("no_late_reports")]

DAY_MS = 86_400_000
SECRET = {"cluster_secret": "the same on both nodes"}


@pytest.fixture(autouse=True)
def quick_page(monkeypatch):
    monkeypatch.setattr(live_picture, "TICK_S", 0.05)
    monkeypatch.setattr(live_findings, "DESCRIBE_S", 0.05)
    monkeypatch.setattr(live_findings, "APPLICATIONS_WAIT_S", 60)
    monkeypatch.setattr(live_findings, "FAILOVER_S", 0.1)


def joining(node):
    return {"join": "{}:{}".format(*node.internal_address)}


async def test_a_healthy_cluster_has_no_warning_and_each_loss_has_its_finding(tmp_path):
    async with three_nodes(tmp_path, offsets_topic_num_partitions=1, **LONG_LEASES) as (one, two, three):
        address = one.bootstrap_servers
        async with Admin(address) as admin, Producer(address) as producer:
            await admin.create_topic("orders", partitions=3)
            await producer.send("orders", b"tea")
            async with Consumer(address, "orders", group="billing") as consumer:
                await consumer.getone()
                await consumer.commit()

                await page_when(two, lambda findings: not findings)
                assert await complaints(one) == []

            await admin.create_topic("single", partitions=3, replication_factor=1)
        await shown_by_both(one, "only one copy: single", "`walrusmq topics alter single --replicas 3")

        await three.stop()
        await shown_by_both(one, "node 3 is dead", "`walrusmq node remove 3", verdict=Verdict.BAD)
        await shown_by_both(one, "can't be read, in single", "`walrusmq state single --all", verdict=Verdict.BAD)
        await shown_by_both(one, "copies are missing", "start or replace")


async def test_both_apply_whatever_rule_is_listed(tmp_path, monkeypatch):
    def rule(described):
        return [warning(f"level {described.copies.feature_level} on {len(described.details)} node", "")]

    monkeypatch.setattr(cluster, "RULES", (rule,))
    async with running_node(tmp_path) as node:
        await shown_by_both(node, f"level {node.image.feature_level} on 1 node")


async def test_mistakes_in_the_settings_are_found(tmp_path):
    shared = {**SECRET, **LONG_LEASES, "feature_level_max": 10}
    guarded = {"authorizer": "standard", "super_users": "User:ANONYMOUS"}
    async with (
        running_node(tmp_path / "1", broker_rack="a", **shared) as one,
        running_node(tmp_path / "2", **joining(one), **guarded, **shared),
    ):
        await shown_by_both(one, "node 1 must not fail")
        await shown_by_both(one, "these have none: 2", "broker.rack")
        await shown_by_both(one, "held back at 10", "feature.level.max")
        await shown_by_both(one, "let every user do everything: 1", verdict=Verdict.BAD)


class SettableClock(SystemClock):
    ahead_ms = 0

    def now_ms(self):
        return super().now_ms() + self.ahead_ms


async def test_what_ails_another_node_is_found_even_through_a_gateway(tmp_path, monkeypatch):
    clock = SettableClock()
    disk = CrashDisk(tmp_path / "2")
    async with (
        running_node(tmp_path / "1", gateway_listen="127.0.0.1:0", **LONG_LEASES) as one,
        running_node(tmp_path / "2", clock=clock, files=disk, **joining(one), **LONG_LEASES) as two,
    ):
        damaged = tmp_path / "2" / "topics" / "set-aside" / "0000000001.log"
        damaged.parent.mkdir(parents=True)
        damaged.write_bytes(bytes(512))
        await shown_by_both(one, "node 2 has set aside 1")

        from_outside = await diagnose(Servers("{}:{}".format(*one.gateway_address)))
        assert sum("node 2 has set aside" in finding.what for finding in from_outside) == 1

        two.services.groups()
        clock.ahead_ms = 3 * DAY_MS + 60_000
        await shown_by_both(one, "the clock of node 2 is 259", "NTP")
        await shown_by_both(one, "the clock of node 2 has jumped forward by 3 days", "restart the node")

        disk.room = 40 << 20
        await shown_by_both(one, "the disk of node 2 is full", "make room", verdict=Verdict.BAD)


async def test_a_lost_store_and_an_old_certificate_are_found(tmp_path):
    made = make_certificates(tmp_path / "tls")
    soon = issue(made, "soon")
    settings = made.settings() | {
        "ssl.certificate.location": soon.certificate,
        "ssl.key.location": soon.key,
        "listeners": "SSL://127.0.0.1:0",
        "remote.storage.url": (tmp_path / "bucket").as_uri(),
        "max.segment.entries": 1,
        "monitor.check.ms": 50,
    }
    async with running_node(tmp_path / "node", **settings) as node, Producer(node.bootstrap_servers) as producer:
        await shown_by_both(node, f"node 1 uses {soon.certificate}", "`walrusmq certificates --renew")

        await producer.send("t", b"stored")
        await until(lambda: any(segment.stored_key for segment in sealed(node)))
        (tmp_path / "bucket").rename(tmp_path / "unmounted")
        (tmp_path / "bucket").touch()
        await producer.send("t", b"kept")
        await shown_by_both(node, "node 1: ", "check the store", verdict=Verdict.BAD)


async def test_each_trouble_of_an_application_has_its_own_cause_and_command(tmp_path, monkeypatch):
    pause = pausable(monkeypatch)
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        for topic in ("t", "new"):
            await create_topic(wire, topic)
        for _ in range(3):
            await wire.ask(produce("t", encode_batch([Record(0, node.clock.now_ms(), None, b"", ())])), 9)

        assert await commit(wire, "stopped", 1, is_reset=True) == 0
        for group in ("stuck", "moved on", "slow"):
            assert await commit(wire, group, 1) == 0
        for group, topic in {"stuck": "t", "silent": "t", "moved on": "new", "slow": "t"}.items():
            member = await stable_member(wire, group, session_timeout_ms=600_000, metadata=subscription(topic))

        await node.monitoring.diagnostics.ends.sample()
        pause(70)
        identity = {"member_id": member.member_id, "generation_id_or_member_epoch": member.generation}
        assert await commit(wire, "slow", 2, **identity) == 0

        await shown_by_both(node, "group slow is", "it may need more consumers")
        await shown_by_both(node, "None of its consumers is running", "`walrusmq groups delete stopped")
        await shown_by_both(node, "t-0 at offset 1. Its client is test", "`walrusmq groups skip stuck")
        await shown_by_both(node, "has committed nothing in t", "`walrusmq groups skip silent")
        await shown_by_both(node, "members subscribes", "`walrusmq groups delete-offsets 'moved on' --topic t")
        assert sum(finding.what.startswith("group ") for finding in await complaints(node)) == 5

        for _ in range(clients.CLOSED_ONE_RECORD_CONNECTIONS):
            async with await Wire.to(node) as brief:
                await brief.ask(produce("t", batch_of(b"")), 9)
        await shown_by_both(node, "makes a new producer for each record")


async def test_a_long_transaction_is_found(tmp_path, monkeypatch):
    monkeypatch.setattr(own_activity, "LONG_TRANSACTION_MS", 0)
    monkeypatch.setattr(applications, "LONG_OPEN_MS", 0)
    async with (
        running_node(tmp_path) as node,
        Producer(node.bootstrap_servers, transactional_id="till") as producer,
        producer.transaction(),
    ):
        await producer.send("orders", b"tea")
        await shown_by_both(node, "s, in orders", "`walrusmq transactions abort till")


async def test_findings_and_settings_name_only_what_the_user_may_see(tmp_path):
    ada = {"sasl_plain_username": "ada", "sasl_plain_password": PASSWORD}
    login = f"Authorization: Basic {base64.b64encode(f'bob:{PASSWORD}'.encode()).decode()}\r\n"
    async with (
        node_with_logins(tmp_path, authorizer="standard", super_users="User:ada", feature_level_max=10) as node,
        Admin(node.bootstrap_servers, **ada) as admin,
        Producer(node.bootstrap_servers, **ada) as producer,
    ):
        await admin.set_user("bob", PASSWORD)
        for name in ("open", "secret"):
            await producer.send(name, b"", timestamp_ms=node.clock.now_ms() - DAY_MS)
        for name in ("open", "secret"):
            await admin.reset_group(name, "earliest", "open", "secret")
        await admin.create_acls(
            [Acl.allow("bob", "describe", topic="open"), Acl.allow("bob", "describe", group="open")]
        )

        (shown,) = await page_when(node, bool, login)
        assert shown.what.startswith("Group open is 24 hours behind in open.")
        assert (await get(node, "/settings?topic=secret", headers=login))[0] == 403
        assert "retention" not in (await get(node, "/settings?topic=open", headers=login))[2]

        async with Admin(node.bootstrap_servers, **ada | {"sasl_plain_username": "bob"}) as bob:
            request = DescribeClusterRequest(diagnoses=True)
            assert (await bob.ask(request)).error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED

            await admin.create_acls([Acl.allow("bob", "describe", cluster=True)])
            warnings = (await bob.ask(request)).warnings
            assert [found.what[1:] for found in warnings if "behind" in found.what] == [shown.what[1:-1]]


async def test_a_broken_link_is_named_with_both_ends():
    with LocalCluster(**LONG_LEASES) as nodes:
        first, second, _ = sorted((host.node for host in nodes._hosts), key=lambda node: node.node_id)
        with nodes.cut_link(*nodes.brokers[1:]):
            for node in (first, second):
                await shown_by_both(node, "nodes 2 and 3 can't reach each other", "Stop no node")

            metrics = (await get(second, "/metrics"))[2]
            assert 'walrus_link_broken{node_id="2",peer_id="3"} 1' in metrics
            assert 'walrus_link_broken{node_id="2",peer_id="1"} 0' in metrics

        await page_when(second, lambda findings: not findings)


async def test_racks_that_cant_be_lost_and_topics_in_too_few_racks_are_found(tmp_path):
    shared = {**LONG_LEASES, "auto_leader_rebalance_enable": False}
    topics = {"pinned": {"walrus.rotation": "off"}, "table": {"cleanup.policy": "compact"}, "orders": {}}
    async with (
        running_node(tmp_path / "1", broker_rack="a", **shared) as one,
        running_node(tmp_path / "2", broker_rack="a", **joining(one), **shared),
        Admin(one.bootstrap_servers) as admin,
    ):
        for name, configs in topics.items():
            await admin.create_topic(name, replication_factor=2, configs=configs)
        await one.proposer.propose(MarkAutomatic(topic_id=one.image.topics_by_name["table"].id, is_automatic=False))

        async with running_node(tmp_path / "3", broker_rack="b", **joining(one), **shared):
            await shown_by_both(one, "rack a has 2 of 3 voters", "three racks")
            await shown_by_both(one, "3 segments would lose all copies with one rack: a")
            await shown_by_both(one, "pinned topics", "`walrusmq topics alter pinned --config walrus.rotation=on")
            await shown_by_both(one, "assigned by hand", "`walrusmq balance table")
            await shown_by_both(one, "could be: orders", "`walrusmq rollover orders")

"""Turning the registry on, and who gets in at its port."""

import asyncio
import json
import ssl
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from urllib.request import urlopen

import pytest
from support.clients.schema_registry import Rest, avro
from support.nodes.embedded import running_node
from support.processes.broker_process import free_address

from walrusmq.broker.registry.call import Call
from walrusmq.broker.server.http import HttpConnection
from walrusmq.broker.settings import Settings
from walrusmq.broker.settings.sources import SettingError
from walrusmq.cli import main
from walrusmq.client import Acl
from walrusmq.schemas import formats
from walrusmq.testing import Broker
from walrusmq.testing.nodes.local_broker import LocalBroker


def test_it_has_the_nodes_tls_logins_and_acls():
    users = {"root": "secret-0", "alice": "secret-1", "bob": "secret-2"}
    acls = [Acl.producer("alice", topic="orders"), Acl.allow("bob", "read", topic="orders")]
    with Broker(users=users, tls=True, acls=acls, super_users="User:root") as broker:
        url, tls = broker.schema_registry_url, ssl.create_default_context(cafile=broker.certificates.ca)
        assert url.startswith("https://")
        root, alice, bob = (Rest(url, f"{name}:{password}", tls) for name, password in users.items())
        assert Rest(url, tls=tls).refusal("GET", "/subjects") == 401
        secret = root.register("payroll-value", avro(name="Pay"))
        own = alice.register("orders-value", avro())
        root.register(":.merger:payroll-value", avro())
        assert (root.get("/contexts"), bob.get("/contexts")) == ([".", ".merger"], ["."])
        assert bob.get(f"/schemas/ids/{own}")["schemaType"] == "AVRO"
        assert bob.get("/subjects") == [each["subject"] for each in bob.get("/schemas")] == ["orders-value"]
        assert bob.refusal("POST", "/subjects/orders-value/versions", avro("a")) == 40301
        reference = {"schema": '"Pay"', "references": [{"name": "Pay", "subject": "payroll-value", "version": 1}]}
        for request in [
            ("GET", f"/schemas/ids/{secret}"),
            ("GET", "/subjects/payroll-value/versions"),
            ("GET", "/subjects/unknown-value/versions"),
            ("POST", "/subjects/orders-key/versions", reference),
            ("DELETE", "/subjects/orders-value"),
            ("PUT", "/config/orders-value", {"compatibility": "NONE"}),
            ("PUT", "/mode", {"mode": "READONLY"}),
        ]:
            assert alice.refusal(*request) == 40301, request


def test_whoever_may_read_a_schema_may_read_what_it_refers_to():
    def using(name, subject):
        return {"schema": f'["{name}"]', "references": [{"name": name, "subject": subject, "version": 1}]}

    users, acls = {"root": "secret-0", "alice": "secret-1"}, [Acl.producer("alice", topic="orders")]
    with Broker(users=users, acls=acls, super_users="User:root") as broker:
        root, alice = (Rest(broker.schema_registry_url, f"{name}:{password}") for name, password in users.items())
        used, unused = (root.register("inner", each) for each in (avro(), avro("a")))
        middle = root.register("middle", using("Tide", "inner"))
        assert alice.refusal("GET", "/subjects/inner/versions/1") == 40301
        own = root.register("orders-value", using("Tide", "middle"))
        assert alice.get("/subjects/inner/versions/1")["schema"] == alice.get(f"/schemas/ids/{used}")["schema"]
        assert alice.ok("POST", "/subjects/inner", avro())["id"] == alice.register("inner", avro()) == used
        assert alice.register("middle", using("Tide", "inner")) == middle
        assert alice.register("orders-value", using("Tide", "middle")) == own
        for request in [
            *(("GET", f"/subjects/inner/versions/{each}") for each in ("", "2", "3", "latest")),
            ("GET", f"/schemas/ids/{unused}"),
            ("POST", "/subjects/inner", avro("a")),
            ("POST", "/subjects/inner/versions", avro("a")),
            ("POST", "/subjects/inner/versions", avro("b")),
        ]:
            assert alice.refusal(*request) == 40301, request


def test_a_version_that_becomes_the_latest_during_the_check_of_rights_stays_hidden(monkeypatch):
    async def overtaken(call, version, is_imported=Call._is_imported):
        await asyncio.to_thread(root.register, "inner", avro("secret"))
        return await is_imported(call, version)

    users, acls = {"root": "secret-0", "alice": "secret-1"}, [Acl.producer("alice", topic="orders")]
    with LocalBroker(users=users, acls=acls, super_users="User:root") as broker:
        root, alice = (Rest(broker.schema_registry_url, f"{name}:{password}") for name, password in users.items())
        root.register("inner", avro())
        references = [{"name": "Tide", "subject": "inner", "version": 1}]
        root.register("orders-value", {"schema": '["Tide"]', "references": references})
        monkeypatch.setattr(Call, "_is_imported", overtaken)
        assert alice.refusal("GET", "/subjects/inner/versions/latest") == 40301


def test_other_web_sites_and_long_bodies_are_refused_in_json(walrus):
    rest, path = Rest(walrus.schema_registry_url), "/subjects/s/versions"
    assert rest.refusal("GET", "/subjects", headers={"Host": "site.example", "Sec-Fetch-Site": "same-origin"}) == 403
    assert rest.refusal("POST", path, avro(), {"Origin": "http://site.example", "Content-Type": "text/plain"}) == 415
    assert rest.refusal("POST", path, headers={"Content-Length": "9999999"}) == 413
    assert rest.send("GET", "/subjects", headers={"Host": "registry:8081"}) == (200, [])


def test_it_is_off_unless_asked_for():
    assert not Settings.load().schema_registry
    on = Settings.load({"listen": "0.0.0.0:9092"}, {"WALRUS_SCHEMA_REGISTRY": "true"})
    assert str(on.schema_registry_listen) == "0.0.0.0:8081"
    assert Settings.load({"schema.registry.listen": "9000"}).schema_registry


@pytest.mark.medium
def test_a_node_without_it_imports_none_of_it():
    program = (
        "import sys; from walrusmq.testing.nodes.local_broker import LocalBroker\n"
        "with LocalBroker() as broker: broker.reset()\n"
        "print([name for name in sys.modules if name.startswith('walrusmq.broker.registry')])"
    )
    assert subprocess.run([sys.executable, "-c", program], capture_output=True, check=True).stdout.strip() == b"[]"


def test_the_flag_needs_no_value(capsys):
    assert main(["config", "--schema-registry", "--json"]) == 0
    assert "127.0.0.1:8081" in json.dumps(json.loads(capsys.readouterr().out))


async def test_without_the_extra_the_start_says_what_to_install(tmp_path, monkeypatch):
    monkeypatch.setattr(formats, "_is_installed", lambda _: False)
    with pytest.raises(SettingError, match='the extra "schema-registry": pip install "jsonschema-spec'):
        async with running_node(tmp_path, schema_registry_listen="127.0.0.1:0"):
            pass


def test_tls_leaves_an_http_port_that_the_test_has_chosen_in_plaintext():
    address = free_address()
    with Broker(tls=True, http_listen=address), urlopen(f"http://{address}/metrics", timeout=30) as response:
        assert b"# TYPE walrus" in response.read()


@pytest.fixture
def local_walrus():
    with LocalBroker() as broker:
        yield broker


def test_long_answers_that_nobody_reads_take_bounded_memory(local_walrus, monkeypatch):
    walrus = local_walrus
    rest, send = Rest(walrus.schema_registry_url), HttpConnection._send
    rest.register("s", {"schemaType": "JSON", "schema": json.dumps({"title": "x" * 100_000})})
    is_stalled, may_go_on = threading.Event(), threading.Event()

    async def stalling(connection, data):
        if connection.request.query == "stall":
            is_stalled.set()
            await asyncio.to_thread(may_go_on.wait, 60)
        await send(connection, data)

    monkeypatch.setattr(HttpConnection, "_send", stalling)
    monkeypatch.setattr("walrusmq.broker.registry.port.MAX_BUFFERED_BYTES", 150_000)
    with ThreadPoolExecutor(1) as pool:
        stalled = pool.submit(rest.get, "/schemas?stall")
        try:
            assert is_stalled.wait(60)
            assert rest.send("GET", "/schemas")[0] == 503
            assert rest.get("/subjects") == ["s"]
        finally:
            may_go_on.set()
        assert len(stalled.result()) == 1


async def test_only_long_bodies_wait_for_their_share_of_the_event_loop(tmp_path, monkeypatch):
    async with running_node(tmp_path, schema_registry_listen="127.0.0.1:0") as node:
        rest = Rest(node.registry.port.url)
        with monkeypatch.context() as patch:
            patch.setattr("walrusmq.broker.registry.coordinator.LONG_BODY_BYTES_PER_S", 0)
            long = asyncio.create_task(asyncio.to_thread(rest.register, "s", avro("a", padding=" " * 20_000)))
            short = [await asyncio.to_thread(rest.register, "s", avro(name)) for name in "bcd"]
        assert (short, await long) == ([1, 2, 3], 4)

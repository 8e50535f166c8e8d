"""Each secret setting gets a marked value. No command, page, response or log shows the mark."""

import base64
import io
import json
import subprocess
import urllib.error
import urllib.request

import click
import pytest
from support.processes.broker_process import BrokerProcess, free_address, free_port, installed_command
from support.waiting import eventually

from walrusmq.blocking import Admin
from walrusmq.broker.overview import PATHS
from walrusmq.broker.settings import SETTINGS, SettingError, Settings
from walrusmq.broker.settings.sources import is_secret_name
from walrusmq.broker.settings.value_types import Fixed
from walrusmq.broker.settings.without_effect import SETTINGS_WITHOUT_EFFECT
from walrusmq.cli import commands, main
from walrusmq.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource

MARK = "marked-value-0123456789"
SECRETS = {name: each for name, each in (SETTINGS | SETTINGS_WITHOUT_EFFECT).items() if each.is_secret}
#: The others stop the start.
ACCEPTED = {each.variable: MARK for each in SECRETS.values() if not isinstance(each.type, Fixed)}
#: What commands need besides their name. ``serve`` and ``dev`` run as processes.
ARGUMENTS = {
    "topics create": "t",
    "topics describe": "t",
    "topics alter": "t --partitions 2",
    "topics purge": "t --yes",
    "topics delete": "other --yes",
    "topics erase": "other --yes",
    "groups describe": "g",
    "groups reset": "g --to earliest --topic t",
    "groups delete": "g --yes",
    "groups skip": "g",
    "groups delete-offsets": "g --topic t",
    "transactions describe": "x",
    "transactions abort": "x",
    "users add": "bob",
    "users password": "bob",
    "users delete": "bob",
    "acls add": "--principal bob --producer --topic t",
    "acls remove": "--principal bob --yes",
    "node set": "ssl.keystore.password " + MARK,
    "node drain": "1 --cancel",
    "node remove": "7",
    "node recover": "--lost 7",
    "produce": "t value",
    "put": "t value",
    "dump": "data/metadata",
    "copy": "t --to {bootstrap}",
    "store check": "file:///nowhere",
    "backup": "file:///nowhere/safe --remote-storage-url file:///nowhere",
    "schemas show": "t-value",
    "schemas register": "t-value.avsc --subject t-value",
    "schemas check": "t-value.avsc --subject t-value",
    "schemas delete": "t-value --yes",
    "bench": "--records 10",
    "completion": "bash",
    "run": "-- true",
    **dict.fromkeys(("consume", "register", "get", "state", "rollover", "balance", "redrive"), "t"),
}


def command_names(group=commands):
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        yield from (f"{name} {each}" for each in command_names(command)) if isinstance(command, click.Group) else [name]


def page(address, path):
    query = "group=g" if path == "/members" else "topic=t"
    login = base64.b64encode(f"admin:{MARK}".encode()).decode()
    request = urllib.request.Request(f"http://{address}{path}?{query}", headers={"Authorization": f"Basic {login}"})
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60) as response:
            return response.status, (response.readline() + response.readline() if path == "/live" else response.read())
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read()


@pytest.mark.slow
def test_no_command_page_response_or_log_shows_a_secret(tmp_path, monkeypatch, capfd):
    bootstrap, outputs = free_address(), {}
    given = {"listen": bootstrap, "listeners": f"SASL_PLAINTEXT://{bootstrap}", "log.level": "debug"}
    given |= {"authorizer": "standard", "super.users": "User:admin", "offsets.topic.num.partitions": 1}
    variables = ACCEPTED | {"WALRUS_FIRST_USER": "admin", "WALRUS_USER": "admin", "WALRUS_PASSWORD": MARK}
    variables["WALRUS_LISTENERS"] = given.pop("listeners")
    variables["SCHEMA_REGISTRY_URL"] = f"http://admin:{MARK}@{free_address()}"
    (tmp_path / "t-value.avsc").write_text('"string"')
    for name, value in (variables | {"WALRUS_BOOTSTRAP": bootstrap}).items():
        monkeypatch.setenv(name, value)
    monkeypatch.chdir(tmp_path)
    node = BrokerProcess(tmp_path, given, installed_command()).start()
    try:
        for name in [each for each in command_names() if each not in ("serve", "dev")]:
            for form in ([], ["--json"]):
                monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(f"{MARK}\n".encode())))
                status = main([*name.split(), *ARGUMENTS.get(name, "").format(bootstrap=bootstrap).split(), *form])
                outputs[name, *form] = "".join(capfd.readouterr())
                assert form or status != 2, outputs[name,]
        for path in (*PATHS, "/metrics", "/healthz", "/readyz"):
            status, outputs[path] = page(node.http, path)
            assert status in (200, 404), path
        with Admin(bootstrap, sasl_plain_username="admin", sasl_plain_password=MARK) as admin:
            resources = [DescribeConfigsResource(resource_type=4, resource_name=name) for name in ("1", "")]
            outputs["configs"] = admin.ask(DescribeConfigsRequest(resources=resources, include_synonyms=True))
        outputs["ready file"] = (tmp_path / "ready.json").read_text()
    finally:
        node.stop()
    for name in ("WALRUS_FIRST_USER", "WALRUS_FIRST_PASSWORD", "WALRUS_LISTENERS"):  # dev has no logins
        monkeypatch.delenv(name)
    dev_ready = tmp_path / "dev.json"
    words = ["dev", "--nodes", "1", "--port", str(free_port()), "--ready-file", str(dev_ready)]
    with subprocess.Popen([*installed_command(), *words], stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as dev:
        try:
            eventually(dev_ready.exists, 60)
        finally:
            dev.terminate()
        outputs["dev"] = dev.stdout.read()
    outputs |= {path: path.read_bytes() for path in tmp_path.rglob("*") if path.is_file() and path.stat().st_size < 1e7}

    assert [source for source, output in outputs.items() if MARK in str(output)] == []
    assert outputs["config",].count("(hidden)") == len(ACCEPTED)
    assert "ssl.keystore.password" in str(outputs["configs"])
    ports = [each["what"] for each in json.loads(outputs["doctor", "--json"]) if "lets in" in each["what"]]
    assert [each.partition("lets in ")[2] for each in ports] == ["whoever has a login"] * 2 + [
        "whoever has cluster.secret"
    ]


@pytest.mark.parametrize("name", SECRETS)
def test_no_error_shows_a_secret(name, tmp_path):
    assert is_secret_name(name)
    (tmp_path / "a.toml").write_text(f'"{name}" = ["{MARK}", {{}}]\n')
    (tmp_path / "a.properties").write_text(f"listeners=SSL://:9092 {name}={MARK}\n")
    for given, file in [({name: MARK.encode()}, None), ({}, tmp_path / "a.toml"), ({}, tmp_path / "a.properties")]:
        with pytest.raises(SettingError) as error:
            Settings.load(given, {}, file)
        assert MARK not in str(error.value)
    if isinstance(SECRETS[name].type, Fixed):
        with pytest.raises(SettingError, match=r"is \(hidden\)"):
            Settings.load({name: MARK})

"""Set-ups that were written for Redpanda: its command, its variables and its files."""

import asyncio
from pathlib import Path
from urllib.request import urlopen

import pytest
import yaml
from support.processes.broker_process import free_port

from walrusmq.broker.node import Node
from walrusmq.broker.settings import SettingError, Settings
from walrusmq.kafka_images.bitnami import BITNAMI_VARIABLES
from walrusmq.kafka_images.settings import image, redpanda_start

COMPOSE_FILE = Path(__file__).parents[2] / "data" / "from_kafka" / "redpanda.yaml"


@pytest.fixture(autouse=True)
def mounted(tmp_path, monkeypatch):
    """Moves the image's paths into the test's folder, and returns that of Redpanda's file."""
    monkeypatch.setattr(image, "DATA_FOLDER", f"{tmp_path}/data")
    monkeypatch.setattr(image, "KAFKA_FOLDERS", ())
    monkeypatch.setattr(image, "KAFKA_FILES", ())
    monkeypatch.setattr(redpanda_start, "FILES", (f"{tmp_path}/redpanda.yaml",))
    return tmp_path / "redpanda.yaml"


def started(arguments="", **variables):
    return Settings.load({}, {"WALRUS_IN_IMAGE": "true", redpanda_start.VARIABLE: arguments, **variables})


def ports(settings):
    return [(each.protocol, str(each.address), str(each.advertised)) for each in settings.client_listeners]


def said(settings):
    return "\n".join(line for _, line in settings.notes)


def test_the_usual_command_gives_listeners_a_registry_and_a_cluster():
    services = yaml.safe_load(COMPOSE_FILE.read_text())["services"]
    first = started(" ".join(services["broker"]["command"]))
    second = started(services["broker-1"]["command"])

    assert ports(first) == [
        ("PLAINTEXT", "0.0.0.0:9092", "broker:9092"),
        ("PLAINTEXT", "0.0.0.0:19092", "localhost:19092"),
    ]
    assert {first.schema_registry_listen.port, *(each.port for each in first.more_registry_addresses)} == {8081, 18081}
    assert (first.node_id, first.num_partitions, first.join, str(first.internal_listen)) == (0, 3, None, "broker:33145")
    assert (second.node_id, second.text("join"), second.schema_registry_listen.port) == (1, "broker:33145", 8081)
    assert first.cluster_secret.text == second.cluster_secret.text
    assert "no effect here: --mode, --pandaproxy-addr, --smp" in said(first)
    assert "unknown" not in said(first) + said(second)


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("--overprovisioned", [("0.0.0.0:9092", "localhost:9092")]),
        ("--kafka-addr=0.0.0.0:29092 &", [("0.0.0.0:29092", "localhost:29092")]),
        ("--advertise-kafka-addr panda", [("0.0.0.0:9092", "panda:9092")]),
        ("--advertise-kafka-addr 'OUT://localhost:19092'", [("0.0.0.0:9092", "localhost:19092")]),
        ("--kafka-addr SSL://[::]:1|none --advertise-kafka-addr SSL://a:5", [("[::]:1", "a:5")]),
        (
            "--kafka-addr in://:1 --kafka-addr out://:2 --advertise-kafka-addr out://b:1, in://a:2",
            [("0.0.0.0:1", "a:2"), ("0.0.0.0:2", "b:1")],
        ),
    ],
)
def test_each_form_of_an_address_is_read(arguments, expected):
    assert ports(started(arguments)) == [("PLAINTEXT", *pair) for pair in expected]


def test_variables_count_without_a_command_and_lose_to_flags_and_to_ours():
    variable = {"REDPANDA_ADVERTISE_KAFKA_ADDRESS": "a:1"}
    assert str(Settings.load({}, {"WALRUS_IN_IMAGE": "true", **variable}).advertised_listener) == "a:1"
    assert str(started("--advertise-kafka-addr b:1", **variable).advertised_listener) == "b:1"
    assert str(started("--advertise-kafka-addr b:1", WALRUS_ADVERTISED_LISTENER="c:1").advertised_listener) == "c:1"


def test_redpandas_variables_count_beside_a_set_up_for_kafka():
    variables = {"WALRUS_IN_IMAGE": "true", "REDPANDA_SEEDS": "a:1", "KAFKA_LISTENERS": "SASL_PLAINTEXT://:1"}
    settings = Settings.load({}, variables | {"WALRUS_CLUSTER_SECRET": "s" * 20})
    assert (settings.has_logins, settings.text("join"), settings.schema_registry) == (True, "a:1", False)


def test_a_listener_of_our_own_keeps_its_protocol():
    settings = started("--kafka-addr SASL_PLAINTEXT://:1", WALRUS_LISTENERS="SASL_PLAINTEXT://:1")
    assert [each.protocol for each in settings.client_listeners] == ["SASL_PLAINTEXT"]


def test_of_nodes_that_all_list_all_seeds_only_one_may_found_the_cluster():
    nodes = [started(f"--seeds b,a,c --advertise-rpc-addr {name}:33145") for name in "abc"]
    assert [each.join_or_found for each in nodes] == [True, False, False]
    assert nodes[0].text("join") == "b:33145,c:33145"


@pytest.mark.parametrize("name", [name for name, setting in redpanda_start.PROPERTIES.items() if setting])
def test_each_property_becomes_a_setting(name, tmp_path):
    values = {
        "auto_create_topics_enabled": "false",
        "data_directory": str(tmp_path),
        "default_topic_partitions": "3",
        "default_topic_replications": "3",
        "log_cleanup_policy": "compact",
        "log_message_timestamp_type": "LogAppendTime",
        "group_min_session_timeout_ms": "1000",
    }
    value = values.get(name, "2000000")
    settings = started(f"--set redpanda.{name}={value}")
    assert f"--set redpanda.{name}" in said(settings)
    assert "unknown" not in said(settings)
    assert value in (settings.text(each) for each in settings.sources)


def test_what_is_not_read_is_named():
    settings = started("--kafka-adr a:1 --set redpanda.cloud_storage_secret_key=hunter2", KAFKA_NUM_PARTITIONS="3")
    assert "unknown, and ignored: --kafka-adr, --set redpanda.cloud_storage_secret_key" in said(settings)
    assert "doesn't read KAFKA_* variables" in said(settings)
    assert ("hunter2" in said(settings), settings.num_partitions) == (False, 1)


@pytest.mark.parametrize(
    ("arguments", "content", "reason"),
    [
        ("--set redpanda.enable_sasl=true", "", "asks for authentication"),
        ("--set=redpanda.kafka_enable_authorization=true", "", "asks for authentication"),
        ('--set redpanda.kafka_api_tls=[{"enabled": true}]', "", "asks for authentication"),
        ("--kafka-addr :1 --set redpanda.kafka_api[0].authentication_method=sasl", "", "asks for authentication"),
        ('--kafka-addr :1 --set redpanda.kafka_api=[{"a": 1, "authentication_method": "sasl"}]', "", "asks for auth"),
        ("--kafka-addr in://:1|sasl", "", "asks for authentication"),
        ("", "enable_sasl: true # for all", "enable_sasl .* asks for authentication"),
        ("", '{"redpanda":{"rack":"a","enable_sasl":true}}', "asks for authentication"),
        ("", "redpanda: {rack: a,enable_sasl: true}", "asks for authentication"),
        ("", "redpanda:\n  kafka_api_tls:\n  - enabled: true", "asks for authentication"),
        ("", "redpanda:\n  kafka_api:\n  - port: 1", "with --kafka-addr"),
        ("", "redpanda:\n  seed_servers:\n  - host: {address: a}", "with --seeds"),
        ("--config /missing.yaml", "", "can't read Redpanda's file"),
        ("--kafka-addr", "", "must be HOST:PORT"),
        ("--advertise-kafka-addr a:99999", "", "must be HOST:PORT"),
        ("--node-id many", "", "node.id"),
    ],
)
def test_a_set_up_that_would_lose_its_protection_or_its_addresses_is_refused(arguments, content, reason, mounted):
    if content:
        mounted.write_text(content)
    with pytest.raises(SettingError, match=reason):
        started(arguments)


def test_a_first_user_is_refused_without_showing_its_password():
    with pytest.raises(SettingError, match="RP_BOOTSTRAP_USER") as refusal:
        started(RP_BOOTSTRAP_USER="ann:hunter2")
    assert "hunter2" not in str(refusal.value)


def test_a_files_properties_count_unless_a_flag_sets_them(mounted):
    mounted.write_text(
        "redpanda:\n  seed_servers: []\n  kafka_api:\n  - authentication_method: none\n  # enable_sasl: true\n"
        "  default_topic_partitions: 4\n  log_retention_ms: 5\n  log_cleanup_policy: compact,delete\n"
    )
    settings = started("--kafka-addr :1 --set redpanda.log_retention_ms=6 --set redpanda.enable_sasl=false")
    assert (settings.num_partitions, settings.log_retention_ms) == (4, 6)
    assert settings.text("log.cleanup.policy") == "compact,delete"


async def test_the_registry_answers_at_each_of_its_addresses():
    addresses = [f"127.0.0.1:{free_port()}" for _ in range(2)]
    own = dict.fromkeys(("WALRUS_INTERNAL_LISTEN", "WALRUS_HTTP_LISTEN"), "127.0.0.1:0")
    node = Node(started(f"--kafka-addr 127.0.0.1:0 --schema-registry-addr {','.join(addresses)}", **own))
    await node.start()
    try:
        for address in addresses:
            with await asyncio.to_thread(urlopen, f"http://{address}/subjects", timeout=30) as answer:
                assert answer.read() == b"[]"
    finally:
        await node.stop()


@pytest.mark.parametrize(
    "logins",
    [
        {"WALRUS_LISTENER_SECURITY_PROTOCOL_MAP": "PLAINTEXT:SASL_PLAINTEXT"},
        {"WALRUS_GATEWAY_LISTEN": ":9095", "WALRUS_GATEWAY_SECURITY_PROTOCOL": "SASL_PLAINTEXT"},
    ],
)
def test_a_node_with_logins_gets_no_secret_that_anybody_can_compute(logins):
    arguments = "--kafka-addr 0.0.0.0:9092 --rpc-addr 0.0.0.0:33145"
    with pytest.raises(SettingError, match="set WALRUS_CLUSTER_SECRET"):
        started(arguments, **logins)

    assert started(arguments, WALRUS_CLUSTER_SECRET="s" * 20, **logins).protection.is_on


def test_a_property_that_is_set_to_null_keeps_its_default():
    assert started("--set redpanda.retention_bytes=null").log_retention_bytes == -1


def test_a_protection_is_not_lost_without_a_command(mounted):
    with pytest.raises(SettingError, match="asks for authentication"):
        Settings.load({}, {"WALRUS_IN_IMAGE": "true", "RP_BOOTSTRAP_USER": "admin:secret"})

    mounted.write_text("redpanda:\n  enable_sasl: true\n")
    with pytest.raises(SettingError, match="asks for authentication"):
        Settings.load({}, {"WALRUS_IN_IMAGE": "true"})


def test_only_the_users_own_kafka_variables_get_a_warning():
    assert "KAFKA_*" not in said(started("--smp 1", **BITNAMI_VARIABLES))
    assert "KAFKA_*" in said(started("--smp 1", KAFKA_NUM_PARTITIONS="3", **BITNAMI_VARIABLES))


def test_a_property_without_a_value_is_named_as_ignored():
    assert "unknown, and ignored: --set redpanda.log_retention_ms" in said(
        started("--set redpanda.log_retention_ms -1")
    )


def test_a_node_that_is_its_only_seed_joins_nobody():
    assert not started("--seeds localhost:33145").join
    assert started("--seeds localhost:33146").join

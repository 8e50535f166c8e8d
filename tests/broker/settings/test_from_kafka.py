"""Set-ups that were written for Kafka: properties files, and the variables of its images."""

import logging
import re
import time
from pathlib import Path

import pytest
import yaml

from walrusmq import Admin
from walrusmq.broker.data_folder import DATA_NAMES, RESTORING_NAME, ForeignFolder
from walrusmq.broker.node import Node
from walrusmq.broker.settings import SettingError, Settings
from walrusmq.broker.settings.listeners import WHO_GETS_IN, tls_setting
from walrusmq.client.errors import ClientError
from walrusmq.kafka_images.settings import image, protection, zookeeper

FILES = Path(__file__).parents[2] / "data" / "from_kafka"
PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
SASL = {"KAFKA_LISTENERS": "SASL_PLAINTEXT://127.0.0.1:0", "KAFKA_SASL_ENABLED_MECHANISMS": "PLAIN"}
JAAS = "KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG"
TLS = {"KAFKA_LISTENERS": "SSL://:9092"}
TWO = {
    "KAFKA_LISTENERS": "A://:1,B://:2",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "A:SASL_PLAINTEXT,B:SASL_PLAINTEXT",
}


@pytest.fixture(autouse=True)
def root(tmp_path, monkeypatch):
    """Moves the image's folders into the test's."""
    monkeypatch.setattr(image, "DATA_FOLDER", f"{tmp_path}/data")
    monkeypatch.setattr(image, "KAFKA_FOLDERS", (f"{tmp_path}/kafka/data", f"{tmp_path}/bitnami/kafka/data"))
    monkeypatch.setattr(image, "KAFKA_FILES", (f"{tmp_path}/mounted.properties",))
    monkeypatch.setattr(image, "MOUNTS", f"{tmp_path}/mounts")
    monkeypatch.setattr(protection, "BITNAMI_FOLDERS", (str(tmp_path),))
    monkeypatch.setattr(zookeeper, "_exists", lambda _: False)
    mount(tmp_path, "data")
    return tmp_path


def mount(root, *folders):
    (root / "mounts").write_text("".join(f"1 1 0:1 / {root}/{each} rw - ext4 /dev/sda rw\n" for each in folders))


def write_file(path, text=""):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return str(path)


def in_image(variables=(), **more):
    return Settings.load({}, {"WALRUS_IN_IMAGE": "true", **dict(variables), **more})


def service(file, name="broker"):
    given = yaml.safe_load((FILES / f"{file}.yaml").read_text())["services"][name]["environment"]
    pairs = given.items() if isinstance(given, dict) else (each.split("=", 1) for each in given)
    return {variable: str(value) for variable, value in pairs}


def ports(settings):
    return [(each.name, str(each.address), str(each.advertised)) for each in settings.client_listeners]


def said(settings):
    return "\n".join(line for _, line in settings.notes)


def test_the_image_alone_has_its_usual_folder_and_ports_and_says_nothing(root):
    settings = in_image(KAFKA_PORT="tcp://10.0.0.1:9092", KAFKA_SERVICE_HOST="10.0.0.1")
    assert ports(settings) == [("listen", "0.0.0.0:9092", "localhost:9092")]
    assert (settings.data_dir, str(settings.http_listen), settings.notes) == (f"{root}/data", "0.0.0.0:9094", [])


def test_one_line_says_what_has_become_of_each_variable_and_ours_win():
    settings = in_image(
        KAFKA_NUM_PARTITIONS="3",
        WALRUS_NUM_PARTITIONS="5",
        KAFKA_LOG_RETENTION_HOURS="1",
        KAFKA_LOG_RETENTION_MINUTES="2",
        KAFKA_HEAP_OPTS="-Xmx1g",
        KAFKA_FSYNC="never",
    )
    assert (settings.num_partitions, settings.log_retention_ms, settings.fsync) == (5, 120_000, "batch")
    assert settings.origin("log.retention.ms") == "environment KAFKA_LOG_RETENTION_MINUTES"
    assert said(settings) == (
        "Kafka's settings taken: KAFKA_LOG_RETENTION_MINUTES; overridden: KAFKA_LOG_RETENTION_HOURS, "
        "KAFKA_NUM_PARTITIONS; no effect here: KAFKA_HEAP_OPTS; unknown, and ignored: KAFKA_FSYNC"
    )


def test_outside_the_image_the_variables_are_only_mentioned_unless_they_are_asked_for():
    variables = service("three") | {"KAFKA_COMPRESSION_TYPE": "wrong", "KAFKA_SASL_JAAS_CONFIG": "x"}
    settings = Settings.load({}, variables)
    assert not settings.sources
    assert "KAFKA_LOG_DIRS" in said(settings)
    assert in_image(variables, WALRUS_KAFKA_VARIABLES="no").num_partitions == 1
    assert Settings.load({}, service("apache") | {"WALRUS_KAFKA_VARIABLES": "yes"}).num_partitions == 3


def test_the_usual_services_get_their_listeners():
    assert ports(in_image(service("confluent"))) == [
        ("PLAINTEXT", "0.0.0.0:29092", "broker:29092"),
        ("PLAINTEXT_HOST", "0.0.0.0:9092", "localhost:9092"),
    ]
    bitnami = in_image(service("bitnami"))
    assert ports(bitnami) == [
        ("PLAINTEXT", "0.0.0.0:9092", "localhost:9092"),
        ("EXTERNAL", "0.0.0.0:9094", "localhost:9094"),
    ]
    assert (bitnami.node_id, bitnami.join, bitnami.http_listen.port) == (0, None, 9404)
    assert "unknown" not in said(bitnami) + said(in_image(service("apache"))) + said(in_image(service("confluent")))


def test_three_controllers_form_one_cluster_that_only_the_first_may_found():
    nodes = [in_image(service("three", name)) for name in ("broker", "broker-2", "broker-3")]
    assert [each.join_or_found for each in nodes] == [True, False, False]
    assert (nodes[1].text("join"), str(nodes[1].internal_listen)) == ("broker:9093,broker-3:9093", "0.0.0.0:9093")
    assert len({each.cluster_secret.text for each in nodes}) == 1
    assert "anybody who reaches" in said(nodes[0])


def test_brokers_with_zookeeper_that_are_named_after_their_ids_form_one_cluster():
    nodes = [in_image(service("zookeeper", name)) for name in ("broker", "broker-2", "broker-3")]
    assert [each.join_or_found for each in nodes] == [True, False, False]
    assert [each.text("join") for each in nodes] == ["broker-2:9500", "broker-1:9500", "broker-1:9500"]
    assert len({each.cluster_secret.text for each in nodes}) == 1
    assert "goes by the brokers' names, and joins broker-1" in said(nodes[1])


def numbered(host, broker_id, **more):
    variables = {"KAFKA_BROKER_ID": str(broker_id), "KAFKA_ADVERTISED_LISTENERS": f"PLAINTEXT://{host}:9092"}
    return in_image(variables | more, KAFKA_ZOOKEEPER_CONNECT="zookeeper:2181")


@pytest.mark.parametrize(
    ("host", "broker_id", "more", "join", "internal_host"),
    [
        ("kafka1", 1, {}, None, "0.0.0.0"),
        ("kafka02", 2, {}, "kafka01:9500", "0.0.0.0"),
        ("k8s-kafka_10", 10, {}, "k8s-kafka_1:9500", "0.0.0.0"),
        ("kafka0", 0, {"KAFKA_DEFAULT_REPLICATION_FACTOR": "2"}, "kafka1:9500", "0.0.0.0"),
        ("kafka0", 0, {}, None, "127.0.0.1"),
        ("kafka", 1, {}, None, "127.0.0.1"),
        ("kafka1.example.com", 1, {}, None, "127.0.0.1"),
        ("kafka1", 1, {"KAFKA_AUTHORIZER_CLASS_NAME": "kafka.security.authorizer.AclAuthorizer"}, None, "127.0.0.1"),
        ("kafka1", 1, {"KAFKA_LISTENERS": "PLAINTEXT://127.0.0.1:9092"}, None, "127.0.0.1"),
        ("kafka1", 1, {"WALRUS_LISTEN": "127.0.0.1:9092"}, None, "127.0.0.1"),
        ("kafka1", 1, {"KAFKA_LISTENERS": "PLAINTEXT://10.0.0.5:9092"}, None, "10.0.0.5"),
        ("kafka1", 1, {"KAFKA_LISTENERS": "PLAINTEXT://:9500"}, None, "127.0.0.1"),
        ("kafka1", 1, {"WALRUS_HTTP_LISTEN": "0.0.0.0:9500"}, None, "127.0.0.1"),
        ("kafka1", 1, {"WALRUS_GATEWAY_LISTEN": ":9095", "WALRUS_GATEWAY_SECURITY_PROTOCOL": "SSL"}, None, "127.0.0.1"),
        ("kafka2", 2, {"WALRUS_JOIN_OR_FOUND": "true"}, None, "127.0.0.1"),
    ],
)
def test_only_an_open_broker_with_its_id_in_its_name_looks_for_others(
    host,
    broker_id,
    more,
    join,
    internal_host,
):
    settings = numbered(host, broker_id, **more)
    assert (settings.text("join"), settings.internal_listen.host) == (join, internal_host)


def test_only_brokers_with_the_same_zookeeper_share_a_secret(monkeypatch):
    def secret(broker_id, servers):
        listener = f"PLAINTEXT://kafka{broker_id}:9092"
        named = {"KAFKA_BROKER_ID": str(broker_id), "KAFKA_ADVERTISED_LISTENERS": listener}
        return in_image(named, KAFKA_ZOOKEEPER_CONNECT=servers).cluster_secret.text

    monkeypatch.setattr(zookeeper, "_exists", lambda _: False)
    first = secret(1, "zk1:2181,zk2:2181")

    assert secret(2, "zk2, zk1:2181/") == first
    assert secret(2, "zk3:2181") != first
    assert secret(2, "zk1:2181,zk2:2181/mirror") != first


@pytest.mark.parametrize("more", [{}, {"KAFKA_AUTHORIZER_CLASS_NAME": "kafka.security.authorizer.AclAuthorizer"}])
@pytest.mark.parametrize(
    ("host", "broker_id", "running"),
    [
        ("kafka2", 2, "kafka0"),
        ("kafka1", 1, "kafka0"),
        ("kafka0", 0, "kafka1"),
        ("kafka2", 1, "kafka1"),
        ("kafka2", -1, "kafka1"),
        ("kafka-1.brokers", 1, "kafka-0.brokers"),
    ],
)
def test_no_cluster_forms_beside_a_broker_that_runs_alone(host, broker_id, running, more, monkeypatch):
    monkeypatch.setattr(zookeeper, "_exists", lambda name: name == running)
    with pytest.raises(SettingError, match="WALRUS_JOIN=OTHER:9500"):
        numbered(host, broker_id, **more)


def test_a_machine_with_the_next_number_isnt_taken_for_a_broker(monkeypatch):
    monkeypatch.setattr(zookeeper, "_exists", lambda name: name == "vm8.example.com")
    assert "a cluster of its own" in said(numbered("vm7.example.com", 1))


def test_brokers_whose_zookeepers_are_numbered_like_them_are_separate_clusters(monkeypatch):
    def start(*running):
        monkeypatch.setattr(zookeeper, "_exists", lambda name: name in running)
        listener = "PLAINTEXT://kafka1:9092"
        return in_image(KAFKA_BROKER_ID="1", KAFKA_ADVERTISED_LISTENERS=listener, KAFKA_ZOOKEEPER_CONNECT="zk1:2181")

    assert "a cluster of its own" in said(start("kafka0"))
    assert "a cluster of its own" in said(start("kafka0", "zk0", "zk1"))
    with pytest.raises(SettingError, match="may be shared with kafka0"):
        start("kafka0", "zk1")


def test_a_zookeeper_is_a_brokers_own_only_if_it_alone_has_the_brokers_number(monkeypatch):
    def start(broker_id, address):
        listener = "PLAINTEXT://kafka2:9092"
        return in_image(KAFKA_BROKER_ID=broker_id, KAFKA_ADVERTISED_LISTENERS=listener, KAFKA_ZOOKEEPER_CONNECT=address)

    monkeypatch.setattr(zookeeper, "_exists", lambda name: name in ("kafka1", "zk2"))
    assert "a cluster of its own" in said(start("1", "zk2:2181"))
    for address in ("zk1:2181", "zk2:2181,zk3:2181"):
        with pytest.raises(SettingError, match="may be shared with kafka1"):
            start("1", address)


def test_the_advice_on_separate_controllers_works_when_followed():
    broker = service("three") | {"KAFKA_PROCESS_ROLES": "broker", "KAFKA_NODE_ID": "4"}
    with pytest.raises(SettingError) as refusal:
        in_image(broker)

    advised = dict(re.findall(r"(WALRUS_\w+)=([\w.:]*\w)", str(refusal.value)))
    settings = in_image(broker | advised, WALRUS_CLUSTER_SECRET="s" * 20)
    assert (str(settings.internal_listen), settings.text("join").lower()) == ("0.0.0.0:9500", "other:9500")


def test_segments_that_only_kafka_3_allowed_are_raised_to_the_minimum():
    settings = in_image(KAFKA_LOG_SEGMENT_BYTES="100000")
    assert settings.log_segment_bytes == 1 << 20
    assert "KAFKA_LOG_SEGMENT_BYTES is raised from 100000" in said(settings)
    with pytest.raises(SettingError, match="KAFKA_LOG_SEGMENT_BYTES"):
        in_image(KAFKA_LOG_SEGMENT_BYTES="13")


def test_only_a_node_that_stands_in_for_kafka_has_lines_for_those_who_wait():
    assert not in_image().awaited_lines
    assert "Kafka Server started" in in_image(KAFKA_NODE_ID="1").awaited_lines[-1]


@pytest.mark.parametrize(
    ("file", "changes", "reason"),
    [
        ("three", {"KAFKA_PROCESS_ROLES": "controller"}, "only a controller"),
        ("three", {"KAFKA_PROCESS_ROLES": "broker", "KAFKA_NODE_ID": "4"}, "can't tell its cluster"),
        ("apache", {"KAFKA_NODE_ID": "2"}, "can't tell its cluster"),
        ("apache", {"KAFKA_CONTROLLER_QUORUM_VOTERS": "1@a:1;2@b:1"}, "must be id@host:port"),
        ("confluent", {"KAFKA_BROKER_ID": "2"}, "KAFKA_BROKER_ID is 2, so this looks like one of several"),
        ("confluent", {"KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "3"}, "one of several"),
    ],
)
def test_a_node_that_cannot_find_the_others_does_not_start_alone(file, changes, reason):
    with pytest.raises(SettingError, match=reason):
        in_image(service(file) | changes)
    if reason != "only a controller":
        assert in_image(service(file) | changes, WALRUS_JOIN_OR_FOUND="true").join is None


@pytest.mark.parametrize(
    ("variables", "reason"),
    [
        (service("three") | {"KAFKA_AUTHORIZER_CLASS_NAME": "kafka.security.authorizer.AclAuthorizer"}, "SECRET"),
        ({"KAFKA_AUTHORIZER_CLASS_NAME": "com.example.Rules"}, "written in Java"),
        ({"KAFKA_CREATE_TOPIC_POLICY_CLASS_NAME": "com.example.Policy"}, "written in Java"),
        (TLS | {"KAFKA_LISTENER_NAME_SSL_SSL_ENABLED_PROTOCOLS": "TLSv1.3"}, "decides who gets in"),
        (TLS | {"KAFKA_PRINCIPAL_BUILDER_CLASS": "com.example.Names"}, "Java class"),
        (SASL | {JAAS: "com.example.LdapLoginModule required;"}, "login module"),
        (SASL | {JAAS: f'{PLAIN} user_a="${{env:SECRET}}";'}, "placeholder"),
        (SASL | {JAAS: f"{PLAIN} user_a=\u201chunter2\u201d;"}, "straight quotes"),
        (SASL | {"KAFKA_SASL_SERVER_CALLBACK_HANDLER_CLASS": "com.example.Check"}, "must be left out"),
        (SASL | {"KAFKA_OPTS": "-Djava.security.auth.login.config=/none.conf"}, "can't read the JAAS file"),
        (SASL | {"KAFKA_CLIENT_USERS": "a,b", "KAFKA_CLIENT_PASSWORDS": "hunter2"}, "one password"),
        (TWO | {"KAFKA_LISTENER_NAME_A_PLAIN_SASL_JAAS_CONFIG": f'{PLAIN} user_a="hunter2";'}, "different users"),
        ({"KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "PLAINTEXT:SASL_PLAINTEXT"}, "no listener has that"),
        ({"KAFKA_CFG_ADVERTISED_LISTENERS": "SASL_SSL://:9092"}, "no listener has that"),
        ({"KAFKA_SECURITY_INTER_BROKER_PROTOCOL": "SASL_PLAINTEXT"}, "no listener has that"),
        ({"KAFKA_CLIENT_USERS": "a", "KAFKA_CLIENT_PASSWORDS": "hunter2"}, "no listener has that"),
        ({"KAFKA_LISTENERS": "SASL_SSL://a:hunter2@localhost:9092"}, "must be NAME://host:port"),
        ({"KAFKA_SSL_KEY_PASSWORD: hunter2": ""}, "'KAFKA_SSL_KEY_PASSWORD' has no = right after"),
        (TLS | {"KAFKA_SSL_KEY_CREDENTIALS": "hunter2"}, "can't read the file that KAFKA_SSL_KEY_CREDENTIALS names"),
        (SASL | {JAAS: f"{PLAIN} user_a=hunter2/more;"}, "straight quotes"),
        (SASL | {JAAS: f'{PLAIN} user_a="hunter2"more";'}, "straight quotes"),
        (SASL | {JAAS: f'{PLAIN} user_a="hunter2\udcff";'}, "UTF-8"),
        (TWO | {"KAFKA_LISTENER_NAME_A_SASL_ENABLED_MECHANISMS": "SCRAM-SHA-512"}, "applies to one listener"),
    ],
)
def test_a_protection_that_cannot_be_kept_stops_the_start(variables, reason):
    with pytest.raises(SettingError, match=reason) as error:
        in_image(variables)
    assert "hunter2" not in str(error.value)


@pytest.mark.parametrize(
    "listeners",
    [
        {"KAFKA_LISTENERS": "0.0.0.0:1"},
        {"KAFKA_LISTENERS": "PLAINTEXT://1"},
        {"KAFKA_LISTENERS": "tcp://:1"},
        {"WALRUS_LISTENERS": "PLAINTEXT://:1"},
        {"WALRUS_LISTENERS": "PLAINTEXT://:1", "KAFKA_LISTENERS": "OLD://:2"},
        {"KAFKA_LISTENERS": "PLAINTEXT://:1,PLAINTEXT_SSL://:2", "KAFKA_CONTROLLER_LISTENER_NAMES": "PLAINTEXT_SSL"},
    ],
)
@pytest.mark.parametrize("asking", ["KAFKA_LISTENER_NAME_PLAINTEXT_SSL_CLIENT_AUTH", "KAFKA_TLS_CLIENT_AUTH"])
def test_a_listener_keeps_its_protection_however_it_is_given(listeners, asking):
    settings = in_image(
        listeners | {asking: "required"},
        KAFKA_LISTENER_SECURITY_PROTOCOL_MAP="PLAINTEXT:SSL",
        KAFKA_SSL_TRUSTSTORE_TYPE="PEM",
        KAFKA_SSL_TRUSTSTORE_LOCATION="/all.pem",
        KAFKA_LISTENER_NAME_PLAINTEXT_SSL_TRUSTSTORE_LOCATION="/few.pem",
    )
    (only,) = settings.client_listeners
    assert (only.protocol, str(only.advertised), settings.http_listen.host) == ("SSL", "localhost:1", "127.0.0.1")
    assert [tls_setting(settings, only.name, "SSL", name) for name in WHO_GETS_IN] == ["required", "/few.pem", None]


def test_our_own_node_id_decides_which_controller_a_node_is():
    settings = in_image(service("three"), WALRUS_NODE_ID="2")
    assert (settings.join_or_found, settings.text("join")) == (False, "broker:9093,broker-3:9093")


def test_a_slip_in_a_file_shows_no_password_and_swallows_no_setting(root):
    settings = Settings.load(
        file=write_file(root / "a.properties", "ssl.key.password=\nhunter2 b\nhunter2.c\nnode.id=1")
    )
    assert said(settings).endswith("no effect here: line 3, ssl.key.password; unknown, and ignored: line 2")
    for first in ("num.partitions=1 # see C:", "log.dirs=logs", "listeners=SSL://:1,"):
        with pytest.raises(SettingError, match=r"line 1 ends in a backslash, which would swallow the next setting$"):
            Settings.load(file=write_file(root / "a.properties", f"{first}\\\nssl.key.password=hunter2\n"))


def test_pem_files_are_taken_and_the_pages_of_a_protected_node_stay_inside():
    settings = in_image(TLS, KAFKA_SSL_KEYSTORE_TYPE="PEM", KAFKA_SSL_KEYSTORE_FILENAME="node.pem")
    assert settings.ssl_certificate_location == "/etc/kafka/secrets/node.pem"
    assert str(settings.http_listen) == "127.0.0.1:9094"
    converted = in_image(TLS, KAFKA_SSL_KEYSTORE_FILENAME="a.jks", WALRUS_SSL_CERTIFICATE_LOCATION="/a.pem")
    assert converted.ssl_certificate_location == "/a.pem"


def test_bitnami_tls_demands_certificates_unless_told_otherwise(root):
    files = [
        write_file(root / "certs" / f"kafka.{name}") for name in ("keystore.pem", "keystore.key", "truststore.pem")
    ]
    variables = {"KAFKA_CFG_LISTENERS": "SSL://:9092", "KAFKA_TLS_TYPE": "PEM"}
    settings = in_image(variables)
    assert [settings.ssl_certificate_location, settings.ssl_key_location, settings.ssl_ca_location] == files
    assert settings.ssl_client_auth == "required"
    assert in_image(variables, KAFKA_TLS_CLIENT_AUTH="none").ssl_client_auth == "none"


def test_users_come_from_a_jaas_file_or_from_bitnami_variables(root):
    def users(**variables):
        return {name: each.text for name, each in in_image(SASL | variables).listed_users.items()}

    jaas = f"""KafkaServer {{ {PLAIN} username="admin" password="x"
        user_ann="a//b; c" // user_left="gone"
        /* user_fired="gone" */ user_bob=b;
    }};
    Client {{ org.apache.zookeeper.server.auth.DigestLoginModule required user_zoo="z"; }};"""
    options = f"-Xmx1g -Djava.security.auth.login.config={write_file(root / 'jaas.conf', jaas)}"
    assert users(KAFKA_OPTS=options) == {"ann": "a//b; c", "bob": "b"}
    assert users(KAFKA_OPTS=options, KAFKA_SASL_ENABLED_MECHANISMS="SCRAM-SHA-256") == {}
    passwords = write_file(root / "passwords", "1,2\n")
    assert users(KAFKA_CLIENT_USERS="a,b", KAFKA_CLIENT_PASSWORDS_FILE=passwords) == {"a": "1", "b": "2"}


def test_one_listeners_name_may_begin_with_anothers():
    variables = {
        "KAFKA_LISTENERS": "SASL://:1,SASL_HOST://:2",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "SASL:SASL_PLAINTEXT,SASL_HOST:SASL_PLAINTEXT",
        "KAFKA_LISTENER_NAME_SASL_PLAIN_SASL_JAAS_CONFIG": f'{PLAIN} user_ann="a";',
        "KAFKA_LISTENER_NAME_SASL__HOST_PLAIN_SASL_JAAS_CONFIG": f'{PLAIN} user_ann="a";',
    }
    assert list(in_image(variables).listed_users) == ["ann"]


async def test_a_listed_user_logs_in_with_the_password_that_is_listed_now(caplog):
    def login(password):
        return {"sasl_plain_username": "ann", "sasl_plain_password": password, "sasl_mechanism": "PLAIN"}

    caplog.set_level(logging.INFO)
    for listed, wrong in (('user_ann="first" user_bob="b"', "second"), ('user_ann="second"', "first")):
        variables = SASL | {JAAS: f"{PLAIN} {listed};", "WALRUS_HTTP_LISTEN": "0", "KAFKA_NODE_ID": "0"}
        async with Node(in_image(variables)) as node:
            right = listed.split('"')[1]
            async with Admin(node.bootstrap_servers, **login(right)) as admin:
                assert await admin.list_topics() == []
            with pytest.raises(ClientError, match=r"(?i)password|authentication"):
                await Admin(node.bootstrap_servers, **login(wrong)).start()
    assert "removed the password of 'bob', whom Kafka's settings no longer list" in caplog.text
    assert "Kafka's settings taken: KAFKA_LISTENERS" in caplog.text


@pytest.mark.parametrize(
    ("mounts", "asked", "used", "expected"),
    [
        (["bitnami"], None, None, "bitnami/kafka/data"),
        (["bitnami/kafka/config"], None, None, "data"),
        (["logs"], "logs/one", None, "logs/one"),
        ([], "logs", None, "data"),
        (["kafka/data"], "logs", None, "kafka/data"),
        (["kafka"], "kafka", None, "kafka/data"),
        (["logs"], "elsewhere", "data", "data"),
        (["logs", "kafka"], "logs", "kafka/data", "kafka/data"),
    ],
)
@pytest.mark.parametrize("variable", ["KAFKA_LOG_DIRS", "WALRUS_LOG_DIRS"])
def test_the_data_lands_on_the_users_volume_or_stays_where_it_is(root, mounts, asked, used, expected, variable):
    mount(root, "data", *mounts)
    if used:
        write_file(root / used / "node.json", "{}")
    variables = {variable: f"{root}/{asked}"} if asked else {}
    assert in_image(variables).data_dir == f"{root}/{expected}"
    assert in_image(variables, WALRUS_DATA_DIR=f"{root}/data/mine").data_dir == f"{root}/data/mine"


def test_a_read_only_mount_of_scripts_is_no_volume_for_the_data(root):
    (root / "mounts").write_text(f"1 1 0:1 /scripts {root}/kafka ro - ext4 /dev/sda rw\n")
    assert in_image().data_dir == f"{root}/data"


@pytest.mark.parametrize(
    ("file", "expected"),
    [
        ("orders.json", "logs"),
        (".keep", "data"),
        ("meta.properties", "data"),
        ("old/node.json", "data"),
        ("old/meta.properties", "data"),
    ],
)
def test_a_mount_with_samples_is_no_volume_for_the_data(root, file, expected):
    write_file(root / "data" / file)
    settings = in_image(KAFKA_LOG_DIRS=f"{root}/logs")
    assert settings.data_dir == f"{root}/{expected}"
    assert (f"mount a volume at {root}/kafka/data" in said(settings)) == (expected == "logs")

    mount(root, "data", "kafka/data")
    assert in_image(KAFKA_LOG_DIRS=f"{root}/logs").data_dir == f"{root}/kafka/data"


@pytest.mark.parametrize("own", [RESTORING_NAME, *sorted(DATA_NAMES)])
def test_other_files_beside_a_nodes_own_dont_send_it_elsewhere(root, own):
    write_file(root / "data" / "notes.txt")
    write_file(root / "data" / own)
    assert in_image(KAFKA_LOG_DIRS=f"{root}/logs").data_dir == f"{root}/data"


def test_a_read_only_volume_with_the_nodes_records_isnt_passed_over(root):
    (root / "mounts").write_text(f"1 1 0:1 /volumes/records/_data {root}/data ro - ext4 /dev/sda rw\n")
    write_file(root / "data" / "node.json", "{}")
    assert in_image(KAFKA_LOG_DIRS=f"{root}/logs").data_dir == f"{root}/data"


def test_a_volume_at_kafkas_own_folder_is_for_the_records_whatever_else_it_has(root):
    mount(root, "kafka/data")
    write_file(root / "kafka/data" / "notes.txt")
    assert in_image().data_dir == f"{root}/kafka/data"


def test_a_mount_with_scripts_takes_no_records_from_a_chosen_folder(root, monkeypatch):
    monkeypatch.setattr(image, "WURSTMEISTERS_FOLDER", f"{root}/kafka/data")
    (root / "mounts").write_text(f"1 1 0:1 /volumes/scripts/_data {root}/kafka rw - ext4 /dev/sda rw\n")
    write_file(root / "kafka" / "topics.sh")
    assert in_image(WALRUS_DATA_DIR=f"{root}/mine").data_dir == f"{root}/mine"

    write_file(root / "logs" / "node.json", "{}")
    assert in_image(KAFKA_LOG_DIRS=f"{root}/logs").data_dir == f"{root}/logs"


def test_a_read_only_volume_is_neither_chosen_nor_demanded(root):
    (root / "mounts").write_text(f"1 1 0:1 /volumes/samples/_data {root}/data ro - ext4 /dev/sda rw\n")
    assert in_image(KAFKA_LOG_DIRS=f"{root}/logs").data_dir == f"{root}/logs"
    assert in_image(WALRUS_DATA_DIR=f"{root}/mine").data_dir == f"{root}/mine"


@pytest.mark.parametrize(
    ("files", "is_writable", "expected"),
    [
        (["kafka/topics.sh"], False, "data"),
        (["kafka/topics.sh"], True, "kafka/data"),
        (["kafka/topics.sh", "data/node.json"], True, "data"),
        (["kafka/data/topics.sh", "kafka/data/node.json"], False, "kafka/data"),
        (["kafka/.keep"], False, "kafka/data"),
    ],
)
def test_a_mount_with_scripts_never_stops_the_start(root, monkeypatch, files, is_writable, expected):
    monkeypatch.setattr(image, "WURSTMEISTERS_FOLDER", f"{root}/kafka/data")
    monkeypatch.setattr("os.access", lambda *_: is_writable)  # root may write anywhere
    mount(root, "data", "kafka")
    for file in files:
        write_file(root / file, "{}")
    assert in_image().data_dir == f"{root}/{expected}"


def test_a_volume_is_used_whichever_source_names_it(root):
    mount(root, "data", "logs")
    assert in_image(KAFKA_LOG_DIRS=f"/nowhere,{root}/logs").data_dir == f"{root}/logs"
    assert in_image(KAFKA_LOG_DIRS=f"{root}/logs", KAFKA_CFG_LOG_DIRS="/nowhere").data_dir == f"{root}/logs"


@pytest.mark.parametrize("used", ["data", "logs"])
def test_data_beside_the_volume_stops_the_start_until_it_is_moved(root, used):
    mount(root, "data", "kafka")
    write_file(root / used / "node.json", "{}")
    with pytest.raises(SettingError, match=f"docker cp .*/{used}/.*/kafka/data"):
        in_image(KAFKA_LOG_DIRS=f"{root}/logs")

    write_file(root / "kafka" / "data" / "node.json", "{}")
    assert in_image(KAFKA_LOG_DIRS=f"{root}/logs").data_dir == f"{root}/kafka/data"


def test_a_named_volume_wins_over_an_unnamed_one_and_is_never_passed_by_in_silence(root):
    def mount_volumes(**names):
        lines = [f"1 1 0:1 /volumes/{name}/_data {root}/{at} rw - ext4 /dev/sda rw\n" for at, name in names.items()]
        (root / "mounts").write_text("".join(lines))

    mount_volumes(data="f" * 64, other="records")
    assert "are lost with this container" in said(in_image())

    mount_volumes(data="records", kafka="f" * 64)
    assert in_image().data_dir == f"{root}/data"
    with pytest.raises(SettingError, match="which is lost with this container"):
        in_image(WALRUS_DATA_DIR="/mine")

    mount_volumes(data="records", kafka="more")
    write_file(root / "data" / "node.json", "{}")
    assert in_image().data_dir == f"{root}/data"


def test_a_folder_from_an_image_that_ignored_the_variables_keeps_its_ids(root):
    write_file(root / "data" / "node.json", '{"node_id": 1, "cluster_id": "MkU3OEVBNTcwNTJENDM2Qg"}')
    settings = in_image(service("bitnami"), KAFKA_KRAFT_CLUSTER_ID="q1Sh-9_ISia_zwGINzRvyQ")
    assert (settings.node_id, settings.cluster_id) == (None, None)


def test_two_of_our_names_for_different_folders_are_pointed_out():
    settings = Settings.load({}, {"WALRUS_DATA_DIR": "a", "WALRUS_LOG_DIRS": "b"})
    assert said(settings).startswith("log.dirs (environment WALRUS_LOG_DIRS) has no effect")


async def test_kafkas_own_data_is_left_alone(root):
    write_file(root / "logs" / "meta.properties")
    with pytest.raises(ForeignFolder, match="holds Apache Kafka's data"):
        await Node(in_image(KAFKA_LOG_DIRS=f"{root}/logs")).start()
    assert [each.name for each in (root / "logs").iterdir()] == ["meta.properties"]


def test_kafkas_own_file_is_read():
    settings = Settings.load(file=str(FILES / "server.properties"))
    assert ports(settings) == [("PLAINTEXT", "0.0.0.0:9092", "localhost:9092")]
    assert (settings.data_dir, settings.log_retention_ms) == ("/tmp/kraft-combined-logs", 86_400_000)
    assert (settings.join, "unknown" in said(settings)) == (None, False)


def test_a_file_is_read_as_java_reads_it_and_may_have_our_settings(root):
    text = "! old\nbroker.id 3\nbroker.id : 4\nlisteners=A\\://a\\:1,\\\n  B://b:2\nbroker.rack=s\\u00fcd # why\n"
    text += "listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT\nlog.dirs=/a, /b\nfsync=never\nnum.partition=2\n"
    settings = Settings.load(file=write_file(root / "server.properties", text))
    assert (settings.node_id, settings.broker_rack, settings.data_dir, settings.fsync) == (4, "süd", "/a", "never")
    assert [address for _, address, _ in ports(settings)] == ["a:1", "b:2"]
    assert "unknown, and ignored: num.partition" in said(settings)
    with pytest.raises(SettingError, match="no setting of a broker"):
        Settings.load(file=write_file(root / "client.properties", "bootstrap.servers=a:1\n"))


def test_a_mounted_file_counts_below_the_variables(root):
    write_file(
        root / "mounted.properties", "num.partitions=2\nauthorizer.class.name=kafka.security.authorizer.AclAuthorizer"
    )
    settings = in_image(KAFKA_NUM_PARTITIONS="3", KAFKA_AUTHORIZER_CLASS_NAME="")
    assert (settings.num_partitions, settings.authorizer) == (3, "standard")


def test_any_value_is_taken_or_refused_quickly(chance):
    pieces = [
        *"01,:@/ \"';={}[]\\\n\0-\udc80",
        "://",
        "SSL",
        "CONTROLLER",
        "user_a",
        PLAIN,
        "/*",
        "9" * 5000,
        "a" * 9000,
    ]
    usual = [service(name) for name in ("apache", "confluent", "bitnami", "three")] + [SASL | {JAAS: PLAIN}]
    for _ in range(500):
        variables = dict(chance.choice(usual))
        variable = chance.choice(sorted(variables))
        kept = variables[variable][: chance.randrange(40)]
        variables[variable] = kept + "".join(chance.choices(pieces, k=chance.randrange(5)))
        started_s = time.process_time()
        try:
            in_image(variables)
        except SettingError as error:
            assert len(str(error)) < 1000, variable  # noqa: PT017
        assert time.process_time() - started_s < 1, variable

"""Node settings: flags, variables and files follow the same rules, and invalid values get a clear message."""

import subprocess
import sys
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.nodes.logins import unprotected_beside

from walrusmq.broker.settings import SETTINGS, Settings
from walrusmq.broker.settings.sources import SettingError, Source, UnknownSetting
from walrusmq.broker.settings.value_types import HIDDEN, AddressText, Integer
from walrusmq.runtime.network.address import Address

#: A second value for each kind of setting, unlike any default.
OTHER_TEXTS = {
    "data.dir": "/elsewhere",
    "cluster.id": "MkU3OEVBNTcwNTJENDM2Qg",
    "broker.rack": "rack-7",
    "group.consumer.migration.policy": "upgrade",
    "listen": "0.0.0.0:19092",
    "advertised.listener": "broker.example.com:29092",
    "listeners": "PLAINTEXT://a:1,SSL://[::1]:2",
    "advertised.listeners": "PLAINTEXT://a:1",
    "ssl.client.auth": "required",
    "authorizer": "standard",
    "super.users": "User:a;User:CN=b,O=c",
    "allow.everyone.if.no.acl.found": "true",
    "security.inter.broker.protocol": "SSL",
    "gateway.security.protocol": "SSL",
    "http.security.protocol": "SSL",
    "internal.listen": "[::1]:19093",
    "cluster.secret": "nobody may see this",
    "max.connections.per.ip.overrides": "10.0.0.7:0",
    "join": "10.0.0.1:9093,node2.example.com:9093",
    "health.listen": "0.0.0.0:19099",
    "join.or.found": "true",
    "advertised.loopback.adapt": "false",
    "previous.cluster.secret": "the secret of last year",
    "allow.plaintext.nodes": "true",
    "sasl.oauthbearer.allow.unverified.audience": "true",
    "sasl.oauthbearer.allow.unverified.issuer": "true",
    "lease.ms": "5000",
    "remote.storage.url": "s3://records/cluster",
    "remote.storage.endpoint": "http://127.0.0.1:8333",
    "remote.snapshot.count": "3",
    "schema.registry.url": "http://127.0.0.1:8081",
    "schema.registry": "true",
    "schema.registry.listen": "0.0.0.0:8082",
    "restore": "s3://records/cluster",
    "log.remote.storage.enable": "false",
    "lease.margin.ms": "1000",
    "http.listen": "127.0.0.1:0",
    "gateway.listen": "0.0.0.0:9095",
    "gateway.advertised.listener": "kafka.example.com:9095",
    "auto.create.topics.enable": "false",
    "delete.topic.enable": "false",
    "topic.deletion.protection": "true",
    "segment.rotation": "off",
    "compression.type": "lz4",
    "log.cleanup.policy": "compact,delete",
    "log.cleaner.min.cleanable.ratio": "0.25",
    "log.message.timestamp.type": "LogAppendTime",
    "fsync": "never",
    "log.level": "debug",
    "log.format": "json",
    "auto.leader.rebalance.enable": "false",
    "node.draining": "true",
    "allow.fewer.replicas": "true",
    "allow.incomplete.backup": "true",
    "unclean.leader.election.enable": "true",
    "ready.file": "/run/ready.json",
    "group.share.min.record.lock.duration.ms": "1000",
    "group.share.delivery.count.limit": "3",
    "group.share.min.delivery.count.limit": "3",
    "group.share.max.delivery.count.limit": "20",
    "group.share.partition.max.record.locks": "300",
    "group.share.min.partition.max.record.locks": "300",
    "group.share.max.partition.max.record.locks": "3000",
    "group.share.max.size": "3",
    "errors.deadletterqueue.auto.create.topics.enable": "true",
}
NUMBER = "1048577"


def other_text(name: str) -> str:
    return OTHER_TEXTS.get(name, "3" if name.endswith(".replication.factor") else NUMBER)


@pytest.mark.parametrize("name", SETTINGS)
def test_each_setting_is_taken_from_its_flag_its_variable_and_its_file_key(name: str, tmp_path: Path) -> None:
    text = other_text(name)
    file = tmp_path / "walrus.toml"
    file.write_text(f'{name} = "{text}"\n')
    beside = unprotected_beside(name)
    ways = {
        Source.FLAG: Settings.load(beside | {name: text}),
        Source.ENVIRONMENT: Settings.load(beside, {SETTINGS[name].variable: text}),
        Source.FILE: Settings.load(beside, {}, str(file)),
    }
    for source, settings in ways.items():
        assert settings.text(name) == (HIDDEN if SETTINGS[name].is_secret else text)
        assert settings.source(name) is source
        assert settings.is_given(name)


@pytest.mark.parametrize("name", SETTINGS)
def test_each_default_is_valid(name: str) -> None:
    setting = SETTINGS[name]
    text = setting.render(setting.default)
    assert text is None or setting.type.parse(text) == setting.default
    assert Settings().source(name) is Source.DEFAULT


@pytest.mark.parametrize("name", SETTINGS)
def test_each_setting_says_what_it_means_and_what_is_allowed(name: str) -> None:
    setting = SETTINGS[name]
    assert setting.meaning.endswith(".")
    assert setting.type.allowed
    assert setting.flag == "--" + name.replace(".", "-")
    assert setting.variable == "WALRUS_" + name.upper().replace(".", "_")


def test_flags_override_the_environment_which_overrides_the_file(tmp_path: Path) -> None:
    file = tmp_path / "walrus.toml"
    file.write_text("num.partitions = 2\nmonitor.check.ms = 20\nlog.retention.bytes = 2000\n")
    settings = Settings.load(
        {"num.partitions": "4"},
        {"WALRUS_NUM_PARTITIONS": "3", "WALRUS_MONITOR_CHECK_MS": "30", "WALRUS_CONFIG": str(file), "PATH": "/bin"},
    )
    assert settings.num_partitions == 4
    assert settings.origin("num.partitions") == "flag --num-partitions"
    assert settings.monitor_check_ms == 30
    assert settings.origin("monitor.check.ms") == "environment WALRUS_MONITOR_CHECK_MS"
    assert settings.log_retention_bytes == 2000
    assert settings.origin("log.retention.bytes") == f"file {file}"
    assert settings.origin("listen") == "default"


def test_values_can_be_python_objects(tmp_path: Path) -> None:
    values = {"data.dir": tmp_path, "num.partitions": 3, "auto.create.topics.enable": False, "join": ["a:1", "b:2"]}
    settings = Settings.load(values)
    assert settings.data_dir == str(tmp_path)
    assert (settings.num_partitions, settings.auto_create_topics_enable) == (3, False)
    assert settings.join == (Address("a", 1), Address("b", 2))
    with pytest.raises(SettingError, match=r"num\.partitions is None .* must be text, a number"):
        Settings.load({"num.partitions": None})


def test_port_zero_for_listen_also_applies_to_unset_ports() -> None:
    settings = Settings.load({"listen": 0, "http.listen": 9094})
    assert settings.internal_listen == Address("127.0.0.1", 0)
    assert settings.http_listen == Address("127.0.0.1", 9094)


def test_unset_ports_follow_the_listen_port() -> None:
    def ports(**given: int) -> tuple[int, int]:
        settings = Settings.load({name.replace("_", "."): port for name, port in given.items()})
        return settings.internal_listen.port, settings.http_listen.port

    assert ports() == (9093, 9094)
    assert ports(listen=19092) == (19093, 19094)
    assert ports(listen=19092, http_listen=19093) == (19095, 19093)
    assert ports(listen=19092, internal_listen=19094) == (19094, 19095)
    assert ports(listen=65534) == (65535, 0)


def test_a_file_that_is_named_by_a_flag_wins_over_the_variable(tmp_path: Path) -> None:
    (tmp_path / "a.toml").write_text("num.partitions = 2\n")
    (tmp_path / "b.toml").write_text("num.partitions = 3\n")
    settings = Settings.load({}, {"WALRUS_CONFIG": str(tmp_path / "a.toml")}, str(tmp_path / "b.toml"))
    assert settings.num_partitions == 3


@pytest.mark.parametrize(
    "content",
    [
        "num.partitions = 3\nauto.create.topics.enable = false",
        '"num.partitions" = 3\n"auto.create.topics.enable" = false',
        "auto.create.topics.enable = false\n[num]\npartitions = 3",
        'num.partitions = "3"\nauto.create.topics.enable = "false"',
    ],
)
def test_a_file_may_use_any_spelling_that_toml_has_for_a_dotted_key(content: str, tmp_path: Path) -> None:
    file = tmp_path / "walrus.toml"
    file.write_text(content)
    settings = Settings.load({}, {}, str(file))
    assert settings.num_partitions == 3
    assert settings.auto_create_topics_enable is False


@pytest.mark.parametrize(
    ("content", "told"),
    [
        ("num.partitions = ", "not valid TOML"),
        ("num.partitions = 1.5", "must be a whole number from 1"),
        ("num.partitions = 2030-01-01", "must be text, a number, true or false"),
        ("num.partition = 1", "did you mean num.partitions?"),
        ("num.partitions = 0", "num.partitions is '0' (file"),
        ("\xff", "not"),
    ],
)
def test_an_invalid_file_is_reported_with_its_path_and_the_reason(content: str, told: str, tmp_path: Path) -> None:
    file = tmp_path / "walrus.toml"
    file.write_bytes(content.encode("latin-1"))
    with pytest.raises(SettingError) as caught:
        Settings.load({}, {}, str(file))
    assert told in str(caught.value)
    assert str(file) in str(caught.value)


def test_a_missing_file_is_reported(tmp_path: Path) -> None:
    with pytest.raises(SettingError, match="No such file"):
        Settings.load({}, {"WALRUS_CONFIG": str(tmp_path / "none.toml")})


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("num.partitions", "0"),
        ("num.partitions", "٣"),
        ("message.max.bytes", "2147483648"),
        ("log.retention.ms", "-2"),
        ("log.retention.ms", "0"),
        ("fsync", "always"),
        ("cluster.id", "short"),
        ("listen", "localhost"),
        ("listen", "::1:9092"),
        ("listen", "127.0.0.1:65536"),
        ("advertised.listener", "host:0"),
    ],
)
def test_the_error_for_a_bad_value_has_its_name_origin_and_allowed_values(name: str, text: str) -> None:
    with pytest.raises(SettingError) as caught:
        Settings.load({}, {SETTINGS[name].variable: text})
    message = str(caught.value)
    assert name in message
    assert repr(text) in message
    assert SETTINGS[name].variable in message
    assert SETTINGS[name].type.allowed in message


@pytest.mark.parametrize(
    ("variable", "nearest"),
    [
        ("WALRUS_NUM_PARTITION", "WALRUS_NUM_PARTITIONS"),
        ("WALRUS_DATADIR", "WALRUS_DATA_DIR"),
        ("WALRUS_LISTENER", "WALRUS_LISTEN"),
        ("WALRUS_PORT", "WALRUS_LISTEN"),
        ("WALRUSMQ_DATA_DIR", "WALRUS_DATA_DIR"),
        ("WALRUSMQ_NUM_PARTITION", "WALRUS_NUM_PARTITIONS"),
        ("WALRUSMQ_PORT", "WALRUS_LISTEN"),
        ("WALRUSMQ_CONFIG", "WALRUS_CONFIG"),
    ],
)
def test_an_unknown_walrus_variable_is_an_error_that_suggests_the_closest(variable: str, nearest: str) -> None:
    with pytest.raises(UnknownSetting, match=f"{variable}.*did you mean {nearest}\\?"):
        Settings.load({}, {variable: "1"})


@pytest.mark.parametrize("variable", ["WALRUSMQ_VERSION", "WALRUSMQ_HOME", "WALRUSES_DATA_DIR"])
def test_unrelated_variables_with_a_similar_prefix_are_ignored(variable: str) -> None:
    assert not Settings.load({}, {variable: "1"}).sources


def test_an_underscore_name_gets_the_dotted_name_as_a_suggestion() -> None:
    with pytest.raises(UnknownSetting, match=r"^there is no setting 'data_dir': did you mean data\.dir\?$"):
        Settings.load({"data_dir": "walrus-data"})


def test_a_name_without_a_close_match_points_to_the_config_command() -> None:
    with pytest.raises(UnknownSetting, match="walrusmq config"):
        Settings.load({"zzz": "1"})


def test_a_file_can_have_a_float_for_a_fractional_setting(tmp_path: Path) -> None:
    file = tmp_path / "walrus.toml"
    file.write_text("log.cleaner.min.cleanable.ratio = 0.25")
    assert Settings.load({}, {}, str(file)).log_cleaner_min_cleanable_ratio == 0.25


def test_kubernetes_variables_for_a_service_named_walrusmq_are_ignored() -> None:
    links = {
        "WALRUSMQ_SERVICE_HOST": "10.0.0.1",
        "WALRUSMQ_SERVICE_PORT": "9092",
        "WALRUSMQ_SERVICE_PORT_LISTEN": "9092",
        "WALRUSMQ_PORT": "tcp://10.0.0.1:9092",
        "WALRUSMQ_PORT_9092_TCP_ADDR": "10.0.0.1",
    }
    assert not Settings.load({}, links).sources


def test_kubernetes_variables_for_a_service_named_walrus_are_ignored() -> None:
    links = {
        "WALRUS_SERVICE_HOST": "10.0.0.1",
        "WALRUS_SERVICE_PORT": "9092",
        "WALRUS_SERVICE_PORT_KAFKA": "9092",
        "WALRUS_PORT": "tcp://10.0.0.1:9092",
        "WALRUS_PORT_9092_TCP": "tcp://10.0.0.1:9092",
        "WALRUS_PORT_9092_TCP_ADDR": "10.0.0.1",
        "WALRUS_0_SERVICE_HOST": "10.0.0.2",
    }
    assert not Settings.load({}, links).sources
    with pytest.raises(UnknownSetting):
        Settings.load({}, {"WALRUS_PORT": "9092"})


def test_two_listeners_cant_share_an_address() -> None:
    with pytest.raises(SettingError, match=r"http\.listen .* and listen .* are both 127\.0\.0\.1:9092"):
        Settings.load({"http.listen": "9092"})
    Settings.load({"http.listen": "0", "listen": "0"})


@pytest.mark.parametrize(
    ("text", "address", "shown"),
    [
        ("127.0.0.1:9502", ("127.0.0.1", 9502), "127.0.0.1:9502"),
        ("9502", ("127.0.0.1", 9502), "127.0.0.1:9502"),
        ("0", ("127.0.0.1", 0), "127.0.0.1:0"),
        ("my-host_1.example:1", ("my-host_1.example", 1), "my-host_1.example:1"),
        ("[::1]:9092", ("::1", 9092), "[::1]:9092"),
        ("[::]:0", ("::", 0), "[::]:0"),
    ],
)
def test_an_address_is_host_and_port_with_brackets_around_ipv6(text: str, address: tuple[str, int], shown: str) -> None:
    settings = Settings.load({"listen": text})
    assert settings.listen == address
    assert settings.text("listen") == shown


@given(st.text())
def test_any_text_is_rejected_or_round_trips_as_an_address(text: str) -> None:
    kind = AddressText(bare_port_host="127.0.0.1")
    try:
        address = kind.parse(text)
    except ValueError:
        return
    assert kind.parse(str(address)) == address
    assert isinstance(address, Address)


@given(st.text(), st.integers(), st.integers())
def test_any_text_is_a_number_within_bounds_or_is_refused(text: str, least: int, most: int) -> None:
    try:
        value = Integer(least, most).parse(text)
    except ValueError:
        return
    assert least <= value <= most


def test_max_open_files_defaults_to_half_the_process_limit() -> None:
    import resource

    soft_limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    assert Settings().max_open_files == min(soft_limit // 2, 16_384)


@pytest.mark.usefixtures("children_without_coverage")
def test_loading_settings_does_not_import_rarely_needed_modules() -> None:
    code = (
        "import sys; import walrusmq.broker.settings as s; s.Settings.load({'listen': '0'}, {'WALRUS_FSYNC': 'never'});"
    )
    code += "print([name for name in ('difflib', 'tomllib', 'argparse', 'json', 'uuid', 'ssl') if name in sys.modules])"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True, timeout=30)
    assert done.stdout.strip() == "[]"


def test_run_time_values_override_startup_values_until_they_are_removed() -> None:
    settings = Settings.load({"log.roll.ms": "1000"})
    settings.change({"log.roll.ms": "2000", "message.max.bytes": "5"}, {"log.roll.ms": "3000"})
    assert (settings.log_roll_ms, settings.message_max_bytes) == (3000, 5)
    assert settings.is_given("message.max.bytes")
    assert (settings.source("log.roll.ms"), settings.source("message.max.bytes")) == (
        Source.THIS_NODE,
        Source.ALL_NODES,
    )
    assert settings.origin("log.roll.ms") == "set for this node at run time"
    assert settings.value_at_start("log.roll.ms") == 1000
    settings.change({}, {})
    assert (settings.log_roll_ms, settings.message_max_bytes) == (1000, 1048588)
    assert (settings.source("log.roll.ms"), settings.source("message.max.bytes")) == (Source.FLAG, Source.DEFAULT)
    assert not settings.is_given("message.max.bytes")


def test_invalid_run_time_values_are_skipped_with_a_warning(caplog: pytest.LogCaptureFixture) -> None:
    settings = Settings()
    settings.change({"no.such": "1", "node.id": "7", "log.roll.ms": "x", "log.segment.bytes": "2000000"}, {})
    assert (settings.node_id, settings.log_roll_ms, settings.log_segment_bytes) == (None, 604_800_000, 2_000_000)
    assert [record.args[0] for record in caplog.records if isinstance(record.args, tuple)] == [
        "no.such",
        "node.id",
        "log.roll.ms",
    ]


SECRET = "nobody may see this"


def test_a_secret_is_never_shown() -> None:
    settings = Settings.load({"cluster.secret": SECRET})
    assert settings.cluster_secret is not None
    assert settings.cluster_secret.text == SECRET
    assert settings.text("cluster.secret") == "(hidden)"
    assert SECRET not in f"{settings.cluster_secret} {settings.cluster_secret!r} {settings.value('cluster.secret')}"


def test_an_invalid_secret_is_not_shown_in_the_error() -> None:
    with pytest.raises(SettingError) as caught:
        Settings.load({"cluster.secret": "sesame"})
    assert str(caught.value) == "cluster.secret is (hidden) (flag --cluster-secret), but must be at least 16 characters"

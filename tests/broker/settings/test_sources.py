"""Each typed form works for every setting of its type, in flags, variables and files. The wire stays strict."""

import datetime
import os
import time

import pytest
from support.nodes.logins import unprotected_beside

from walrusmq.broker.settings import SETTINGS, SettingError, Settings
from walrusmq.broker.settings.sources import KAFKAS_NAMES
from walrusmq.broker.settings.topic_configs import validate
from walrusmq.broker.settings.value_types import AddressText, Boolean, Choice, Integer, PathText
from walrusmq.cli import main
from walrusmq.client import BrokerError
from walrusmq.protocol.errors import InvalidConfig
from walrusmq.testing.nodes.local_broker import LocalBroker


def variable(name):
    return "WALRUS_" + name.upper().replace(".", "_")


def forms(setting):
    """Typed forms of a setting, with their plain meanings."""
    match setting.type:
        case Integer() if setting.name.endswith(".ms"):
            return {"10 s": "10000", "0.5MIN": "30000", "10_000": "10000"}
        case Integer() if setting.name.endswith(".minutes"):
            return {"7d": "10080"}
        case Integer() if "bytes" in setting.name:
            return {"1GB": "1000000000", "2 MiB": "2097152"}
        case Integer():
            return {"1_000": "1000"}
        case Boolean():
            return {"yes": "true", "0": "false", "True": "true", "OFF": "false"}
        case Choice():
            return {word.upper(): word for word in setting.type.words if word not in ("zstd", "snappy")}
        case AddressText():
            return {"PLAINTEXT://host:7": "host:7", "kafka://[::1]:7/,": "[::1]:7"}
        case PathText():
            return {"~/x": "/home/anna/x", "$HOME/x": "/home/anna/x", "~": "/home/anna"}
    return {}


def each_way(name, text, folder):
    beside = unprotected_beside(name)
    yield Settings.load(beside | {name: text})
    for saved in (text, f"{text}\r", f'"{text}"\r', f" '{text}' "):
        yield Settings.load(beside, {variable(name): saved})
    for line in (f'{name} = "{text}"', f"{name}={text}  # it's a comment"):
        (folder / "walrus.toml").write_text(line)
        yield Settings.load(beside, file=str(folder / "walrus.toml"))


@pytest.mark.slow
def test_each_setting_takes_the_forms_of_its_type_from_each_source(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", "/home/anna")
    for name, setting in SETTINGS.items():
        for text, meant in forms(setting).items():
            if isinstance(setting.type, Integer) and not setting.type.minimum <= int(meant) <= setting.type.maximum:
                continue
            assert {each.text(name) for each in each_way(name, text, tmp_path)} == {meant}, (name, text)


@pytest.mark.parametrize(
    ("name", "text", "meant"),
    [
        ("listen", ":9192", "0.0.0.0:9192"),
        ("listeners", "plaintext://:9192", "PLAINTEXT://0.0.0.0:9192"),
        ("http.listen", "http://localhost:80/", "localhost:80"),
        ("join", "9093", "127.0.0.1:9093"),
        ("join", "PLAINTEXT://a:1, :2,", "a:1,127.0.0.1:2"),
        ("log.level", "warn", "warning"),
        ("segment.rotation", "false", "off"),
        ("compression.type", "none", "uncompressed"),
        ("log.cleanup.policy", "Compact,", "compact"),
        ("log.retention.hours", "90m", "5400000"),
        ("log.retention.hours", "1_000", "3600000000"),
        ("log.retention.hours", "forever", "-1"),
        ("log.dirs", "/a,", "/a"),
        ("data.dir", "/a,b", "/a,b"),
        ("broker.rack", "rack 7", "rack 7"),
        ("socket.send.buffer.bytes", "100k", "102400"),
    ],
)
def test_a_form_of_one_setting_means_what_it_seems_to(name, text, meant, tmp_path):
    assert {each.text(KAFKAS_NAMES.get(name, name)) for each in each_way(name, text, tmp_path)} == {meant}


@pytest.mark.parametrize(
    ("name", "text", "cause"),
    [
        ("log.dirs", "a,b", "one folder"),
        ("data.dir", "/a,/b", "only one path"),
        ("data.dir", "$DATA/x", "no shell has replaced"),
        ("data.dir", "~no-such-user/x", "no home folder"),
        ("ready.file", "a\0b", "control character"),
        ("listen", "SASL_SSL://a:1", "belongs in listeners"),
        ("listen", "a:1,a:2", "only one address"),
        ("advertised.listener", ":9092", "need a host"),
        ("log.segment.bytes", "1MB", "which is 1000000, but must be a whole number from 1048576"),
        ("log.retention.ms", "1M", "minutes or months"),
        ("num.partitions", "1,000", "thousands or decimals"),
    ],
)
def test_an_unclear_value_is_refused_with_its_origin_and_the_cause(name, text, cause):
    with pytest.raises(SettingError, match=f"{variable(name)}.*{cause}"):
        Settings.load({}, {variable(name): text})


@pytest.mark.parametrize("empty", ["", "\r", '""'])
def test_an_empty_variable_is_unset_unless_the_setting_can_be_empty(empty):
    names = (*SETTINGS, *KAFKAS_NAMES, "config")
    settings = Settings.load({}, {variable(name): empty for name in names})
    assert "log.cleanup.policy" in settings.sources
    for name in settings.sources:
        SETTINGS[name].type.parse("")
    assert settings.log_cleanup_policy == ()


def test_the_first_variable_of_an_env_file_with_a_byte_order_mark_is_read():
    assert Settings.load({}, {"\ufeffWALRUS_NUM_PARTITIONS": "3"}).num_partitions == 3


@pytest.mark.parametrize("name", ["~/walrus", "data\r", '"data"', "a,/b"])
def test_data_in_a_folder_that_an_earlier_version_named_literally_is_still_found(name, tmp_path, monkeypatch, caplog):
    monkeypatch.chdir(tmp_path)
    (tmp_path / name).mkdir(parents=True)
    (tmp_path / name / "node.json").write_text("{}")
    assert Settings.load({}, {"WALRUS_DATA_DIR": name}).data_dir == name
    assert "literally named" in caplog.text


@pytest.mark.parametrize("name", ["cluster_secret", "previous_cluster_secret"])
def test_a_secret_stays_exact_with_a_warning_that_does_not_show_it(caplog, name):
    variables = {"WALRUS_CLUSTER_SECRET": "barley" * 3, f"WALRUS_{name.upper()}": "sesame" * 3 + "\r"}
    assert getattr(Settings.load({}, variables), name).text.endswith("\r")
    assert "line ending" in caplog.text
    assert "sesame" not in caplog.text


@pytest.mark.parametrize(
    ("name", "text"), [("retention.ms", "7d"), ("retention.bytes", "1GB"), ("preallocate", "yes"), ("flush.ms", "1_0")]
)
def test_admin_requests_take_only_plain_forms(name, text):
    with pytest.raises(InvalidConfig):
        validate(name, text)


def test_the_test_kit_takes_typed_forms():
    with LocalBroker(num_partitions="2", log_roll_ms=datetime.timedelta(days=1), message_max_bytes="2MB") as broker:
        assert (broker._host.node.settings.log_roll_ms, broker._host.node.settings.message_max_bytes) == (
            86_400_000,
            2_000_000,
        )
        broker.create_topic("t", retention_ms="7d", retention_bytes="1GB", walrus_rotation=False)
        (stored,) = (topic.configs for topic in broker._host.node.services.image.topics.values())
        assert stored == {"retention.ms": "604800000", "retention.bytes": "1000000000", "walrus.rotation": "off"}
        with pytest.raises(BrokerError, match="minutes or months"):
            broker.create_topic("u", retention_ms="1M")


def test_a_settings_file_can_be_named_in_each_usual_way(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "server.properties").write_text("broker.rack=north\n")
    assert Settings.load({}, {"WALRUS_CONFIG": '"~/server.properties"\r'}).broker_rack == "north"
    for words in (["--config=~/server.properties"], ["~/server.properties", "--num-io-threads", "2"]):
        assert main(["config", *words]) == 0
        assert "north" in capsys.readouterr().out


def test_the_paths_of_other_commands_may_begin_with_a_tilde(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path)
    for words in (["dump", "~/none"], ["produce", "t", "--file=~/none"], ["dev", "--ready-file=~/none/ready"]):
        assert main(words) != 0
        assert f"{tmp_path}/home/none" in capsys.readouterr().err
    assert os.listdir() == []


@pytest.mark.slow
def test_any_value_is_taken_or_refused_quickly_in_one_short_line(chance):
    pieces = [
        *"019_.,:/~$-+eE \"'[]\r\n\0٣",
        "://",
        "inf",
        "nan",
        "d",
        "GB",
        "PLAINTEXT",
        "${",
        "\udcff",
        "_SERVICE_PORT",
    ]
    names = [*SETTINGS, *KAFKAS_NAMES, "config", "log.cleaner.io.max.bytes.per.second"]
    for name in names * 4:
        run = "".join(chance.choices(pieces, k=chance.randint(1, 3))) * chance.choice((1, 1, 30, 30_000))
        text = chance.choice(pieces) + run + chance.choice(pieces)
        for environ in ({variable(name): text}, {variable(name) + text: "1"}):
            before_s = time.process_time()
            told = ""
            try:
                Settings.load({}, environ)
            except SettingError as error:
                told = str(error)
            assert time.process_time() - before_s < 1, (name, text[:50])
            assert told.isprintable(), told[:200]
            assert len(told) < 3000, told[:200]

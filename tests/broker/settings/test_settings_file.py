"""A settings file is read as people save it, and its mistakes are named quickly."""

import time

import pytest

from walrusmq.broker.settings import SettingError, Settings


@pytest.fixture
def load(tmp_path):
    def load(content, name="walrus.toml"):
        (tmp_path / name).write_bytes(content if isinstance(content, bytes) else content.encode())
        return Settings.load(file=str(tmp_path / name))

    return load


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32"])
def test_the_encoding_and_the_line_endings_do_not_matter(load, encoding):
    settings = load('# Zürich\r\nnum.partitions = 3\rbroker.rack = "süd"'.encode(encoding))
    assert (settings.num_partitions, settings.broker_rack) == (3, "süd")


@pytest.mark.parametrize(
    ("content", "advice"),
    [
        ('fsync = "never"\nfsync.interval.ms = 5', 'needs quotes, as in "fsync.interval.ms"'),
        ("fsync.interval.ms = 5\nfsync = never", 'needs quotes, as in "fsync.interval.ms"'),
        ("node.id = 1\nnode.id = 2", "'node.id' is set twice"),
        ('node.id = 1\n"node.id" = 2', "sets 'node.id' twice"),
        ("data.dir = \u201cdata\u201d", "curly quotes"),
        ('data.dir = "C:\\data"', "backslashes"),
        ("node.id =\xa01", "special space"),
        ("```toml", "remove the lines with"),
        ("node.id: 1", "not name: value"),
        ("node.id 1", "write name = value"),
        ('{"node.id": 1}', "JSON"),
        ("; a comment", "begins with #"),
        ("node.id =", "give the setting a value"),
        ('data.dir = "data', "not valid TOML"),
        ('data.dir = data"', "not valid TOML"),
        ("max.segment.entries = 10.000", "thousands or decimals"),
        ("WALRUS_NODE_ID=1", "did you mean node.id"),
        (b"broker.rack = 's\xfcd'", "line 1 is not UTF-8"),
    ],
)
def test_a_mistake_gets_its_own_advice_and_no_other(load, content, advice):
    with pytest.raises(SettingError, match=advice) as caught:
        load(content)
    assert ("needs quotes" in str(caught.value)) == ("needs quotes" in advice)


HOSTILE = {
    "digits": "node.id = " + "9" * 60_000,
    "hexadecimal digits": "node.id = 0x" + "f" * 60_000,
    "exponent": "node.id = 1e999999999",
    "inf": "log.retention.ms = inf",
    "nan": "log.cleaner.min.cleanable.ratio = nan",
    "lists": "join = " + "[" * 30_000 + "]" * 30_000,
    "tables": "a = " + "{a=" * 15_000 + "1" + "}" * 15_000,
    "a dotted key": "a." * 30_000 + "a = 1",
    "dotted keys": "".join(f"k{number}{'.a' * 200} = 1\n" for number in range(40)) + "x = y",
    "keys in a deep table": f"[{'a.' * 200}a]\n" + "".join(f"k{number}=x\n" for number in range(1500)),
    "blanks": "a" + " " * 60_000 + "b",
    "many lines": "a = b\n" * 100_000,
    "a huge file": "#" * (2 << 20),
}


@pytest.mark.parametrize("name", HOSTILE)
def test_a_hostile_file_is_refused_quickly(load, name):
    before_s = time.process_time()
    with pytest.raises(SettingError) as caught:
        load(HOSTILE[name])
    assert time.process_time() - before_s < 3
    assert len(str(caught.value)) < 1000


def test_any_file_is_read_or_refused_quickly(load, chance):
    pieces = [
        *"=.[]{},\"'#\\ \n\r\t\0\x1b:1_-",
        "node.id",
        "join",
        "fsync",
        "data.dir",
        " = ",
        "\n",
        '"""',
        "inf",
        "7d",
    ]
    for _ in range(250):
        content = "".join(each * chance.choice((1,) * 12 + (150, 5000)) for each in chance.choices(pieces, k=8))
        before_s = time.process_time()
        told = ""
        try:
            load(content)
        except SettingError as error:
            told = str(error)
        assert time.process_time() - before_s < 3, content[:100]
        assert told.isprintable(), told[:200]


@pytest.mark.parametrize(
    ("name", "content"),
    [
        (".env", "WALRUS_NUM_PARTITIONS=3"),
        (".env.local", "# the database\n\nPASSWORD=hunter2"),
        ("walrusmq.conf", 'export WALRUS_FIRST_PASSWORD="hunter2"'),
        ("variables", "PASSWORD=hunter2\nKAFKA_NUM_PARTITIONS=3"),
    ],
)
def test_a_file_of_environment_variables_is_refused_as_such(load, name, content):
    with pytest.raises(SettingError, match=r"it has environment variables.* set -a") as refusal:
        load(content, name)
    assert "hunter2" not in str(refusal.value)
    assert load("num.partitions = 3", name).num_partitions == 3

"""``walrusmq schemas``, the files that it reads, and records with schemas in ``produce`` and ``consume``."""

import asyncio
import json
import re
import shlex
import ssl
import sys
from base64 import b64encode
from pathlib import Path

import pytest
from support.clients.schema_samples import ORDER, TEXTS, Confluent
from support.external.planned_registry import planned_registry
from support.processes.broker_process import free_address

from walrusmq.certificates import make_certificates
from walrusmq.cli import main
from walrusmq.cli.connecting import registries
from walrusmq.client import SchemaRegistry, SchemaSerializer
from walrusmq.schemas import formats
from walrusmq.testing import Broker

MONEY = '{"type": "record", "name": "Money", "namespace": "s",\n"fields": [{"name": "cents", "type": "int"}]}'
#: The main file, the imported one, its subject, and a change of it that breaks readers.
FILES = {
    "PROTOBUF": (
        ("a/o.proto", 'syntax = "proto3"; // import "x";\nimport /* y */ "b/m.proto";\nmessage O { M price = 1; }'),
        ("b/m.proto", 'syntax = "proto3";\nmessage M { int32 cents = 1; }'),
        "b/m.proto",
        ("int32", "string"),
    ),
    "JSON": (
        ("o.json", '{"type": "object",\n"properties": {"price": {"$ref": "m.json"}}}'),
        ("m.json", '{"type": "object",\n"properties": {"cents": {"type": "integer"}}}'),
        "m.json",
        ("integer", "string"),
    ),
    "AVRO": (
        ("a/o.avsc", '{"type": "record", "name": "s.O",\n"fields": [{"name": "price", "type": "Money"}]}'),
        ("b/m.avsc", MONEY),
        "s.Money",
        ('"int"', '"string"'),
    ),
}


@pytest.fixture
def run(walrus, tmp_path, monkeypatch, capsys):
    """Runs a command, and returns its exit code, output and errors."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("WALRUS_BOOTSTRAP", walrus.bootstrap_servers)
    monkeypatch.delenv("SCHEMA_REGISTRY_URL", raising=False)

    def run(line, typed=""):
        Path("typed").write_text(typed, encoding="utf-8")
        if line.startswith("schemas") and "--schema-registry" not in line:
            line += f" --schema-registry {walrus.schema_registry_url}"
        with open("typed", encoding="utf-8") as lines:
            monkeypatch.setattr("sys.stdin", lines)
            return main(shlex.split(line)), *capsys.readouterr()

    return run


def save(name, text):
    """As Notepad does."""
    Path(name).parent.mkdir(exist_ok=True)
    Path(name).write_bytes(text.replace("\n", "\r\n").encode("utf-8-sig"))


@pytest.mark.parametrize("kind", FILES)
def test_files_saved_on_windows_are_checked_and_registered_with_their_imports(run, kind):
    (file, text), (imported, imported_text), subject, breaking = FILES[kind]
    save(file, text)
    save(imported, imported_text)
    assert "there is no subject o-value" in run(f"schemas check {file}")[2]
    assert run(f"schemas check {file} -s o-value")[:2] == (
        0,
        f"{Path(file)} is compatible with o-value, which is new\n",
    )
    assert run("schemas list")[1] == ""
    assert run(f"schemas register {file}")[0] == 0
    shown = json.loads(run("schemas show o-value --json")[1])
    assert (shown["type"], shown["references"]) == (kind, [{"name": subject, "subject": subject, "version": 1}])
    assert run(f"schemas check {file}")[0] == 0
    assert run("""produce o --schema o-value '{"price": {"cents": 5}}'""")[0] == 0
    assert run("consume o")[1] == '{"price": {"cents": 5}}\n'
    save(imported, imported_text.replace(*breaking))
    code, out, _ = run(f"schemas check {file}")
    assert (code, f"  {subject}: " in out, "cents" in out) == (1, True, True)
    assert run(f"schemas register {file}")[0] == 1


@pytest.mark.parametrize(("level", "code"), [("BACKWARD", 0), ("FORWARD", 1), ("FULL_TRANSITIVE", 1), ("NONE", 0)])
def test_a_check_with_a_changed_import_follows_the_subjects_level(run, walrus, level, code):
    (file, text), (imported, _), *_ = FILES["AVRO"]
    save(file, text)
    save(imported, MONEY)
    run(f"schemas register {file}")
    asyncio.run(SchemaRegistry(walrus.schema_registry_url).request("PUT", "/config/o-value", {"compatibility": level}))
    save(imported, MONEY.replace('"int"', '"long"'))
    assert run(f"schemas check {file}")[0] == code
    assert run(f"schemas register {file}")[0] == code


def test_an_invalid_file_passes_no_check_even_for_a_new_subject(run):
    save("o.avsc", '{"type": "record", "name": "O"}')
    code, _, err = run("schemas check o.avsc -s new")
    assert (code, "fields" in err) == (1, True)


def test_listing_showing_and_deleting(run):
    save("o.avsc", '"int"')
    for subject in "ts":
        run(f"schemas register o.avsc -s {subject}")
    outputs = [run(f"schemas {each}")[1] for each in ("list", "show s", "delete s -y", "list")]
    assert outputs == ["s\nt\n", '"int"\n', "deleted 1 version of s\n", "t\n"]


@pytest.mark.parametrize("kind", TEXTS)
def test_records_go_from_confluents_serializers_to_consume_and_back_from_produce(run, walrus, kind):
    with Confluent(walrus.schema_registry_url, kind, "orders") as confluent:
        walrus.send("orders", theirs := confluent.write(ORDER))
        code, line, err = run("consume orders")
        assert (code, json.loads(line), err) == (0, ORDER, "")
        code, _, err = run("produce back --schema orders-value", f"{line}\n{line.replace('300', '[]')}")
        assert (code, "line 3" in err, "count" in err, "Nothing was sent" in err) == (1, True, True, True)
        assert run("produce back --schema orders-value", line)[0] == 0
        (ours,) = walrus.records("back")
        assert (ours.value, confluent.read(ours.value)) == (theirs, ORDER)
    plain = json.loads(run("consume orders --json")[1])
    assert "value_decoded" not in plain
    assert json.loads(run("consume orders --json --decode")[1]) == {**plain, "value_decoded": ORDER}
    assert json.loads(run("consume orders --share-group g --from-beginning")[1]) == ORDER


@pytest.mark.parametrize("kind", TEXTS)
@pytest.mark.parametrize("has_id_in_header", [False, True])
def test_an_edited_dump_is_encoded_with_each_records_own_schema(run, walrus, kind, has_id_in_header):
    with Confluent(walrus.schema_registry_url, kind, "orders") as confluent:
        stored = confluent.write(ORDER)
        id_bytes = (6 if kind == "PROTOBUF" else 5) if has_id_in_header else 0
        headers = [("trace", b"7"), *[("__value_schema_id", stored[:id_bytes])] * has_id_in_header]
        walrus.send("orders", stored[id_bytes:], key=stored, headers=headers)
        walrus.send("orders", "no schema")
        dump = run("consume orders --json --decode")[1]
        assert run("produce same --json", dump)[0] == 0
        assert [record[4:] for record in walrus.records("same")] == [record[4:] for record in walrus.records("orders")]

        letter = json.loads(dump.splitlines()[0])
        letter["value_decoded"]["count"] = []
        code, _, err = run("produce corrected --json", json.dumps(letter))
        assert (code, "line 1" in err, "count" in err, "Nothing was sent" in err) == (1, True, True, True)

        letter["value_decoded"]["count"] = 7
        assert (
            run(f"produce corrected --json --schema-registry {walrus.schema_registry_url}", json.dumps(letter))[0] == 0
        )
        (record,) = walrus.records("corrected")
        assert (record.key, list(record.headers)) == (stored, headers)
        assert confluent.read(stored[:id_bytes] + record.value) == {**ORDER, "count": 7}


def test_an_edited_protobuf_record_stays_the_same_kind_of_message(run, walrus):
    save("o.proto", 'syntax = "proto3"; message Paid { int32 id = 1; } message Shipped { int32 id = 1; }')
    run("schemas register o.proto --subject orders-value")
    run("produce orders --schema orders-value --message Shipped", '{"id": 1}')

    dump = run("consume orders --json --decode")[1]
    assert run("produce orders --json", dump.replace('{"id": 1}', '{"id": 2}'))[0] == 0
    original, edited = walrus.records("orders")
    assert edited.value == original.value[:-1] + b"\2"


def test_a_record_that_merely_begins_with_byte_0_is_printed_as_it_is(run, walrus):
    save("o.avsc", '"int"')
    run("schemas register o.avsc")
    for value in (b"\0\0\0\0\1\2", b"\0\0\0\0\1long", b"\0\0\0\0\2raw", b"\0"):
        walrus.send("o", value, partition=0)
    code, out, err = run("consume o")
    assert (code, out, "offset 1" in err, "offset 2" in err) == (
        0,
        "1\n\0\0\0\0\1long\n\0\0\0\0\2raw\n\0\n",
        True,
        True,
    )
    assert run("consume o --raw -n 1")[1:] == ("\0\0\0\0\1\2\n", "")


def test_a_missing_registry_at_the_usual_url_names_the_option(monkeypatch, capsys):
    monkeypatch.delenv("SCHEMA_REGISTRY_URL", raising=False)
    monkeypatch.setattr("walrusmq.cli.schemas.command.USUAL_URL", f"http://{free_address()}")

    assert main(["schemas", "list"]) == 1
    assert re.search("is unavailable: .* add --schema-registry URL", capsys.readouterr().err)


def test_without_a_registry_nothing_changes_and_no_variable_is_read(run, walrus, monkeypatch):
    with Broker() as plain, planned_registry() as other:
        plain.send("o", b"\0\0\0\0\1\2")
        assert "name no schema registry" in run(f"consume o --decode -b {plain.bootstrap_servers}")[2]
        monkeypatch.setenv("SCHEMA_REGISTRY_URL", other.url)
        assert run(f"consume o -b {plain.bootstrap_servers}") == (0, "\0\0\0\0\1\2\n", "")
        assert other.asked == []


@pytest.mark.parametrize("answer", [(500, b""), (200, {"scope": {"clusters": {"kafka-cluster": "another"}}})])
def test_a_registry_that_nobody_asked_for_breaks_nothing(run, walrus, monkeypatch, answer):
    walrus.send("o", b"\0\0\0\0\1\2")
    with planned_registry() as other:

        async def announced(_):
            return "ours", [other.url]

        monkeypatch.setattr(registries, "_find_announced_urls", announced)
        other.answers = [answer]
        code, out, err = run("consume o")
    assert (code, out, "Not decoded" in err, len(other.asked)) == (0, "\0\0\0\0\1\2\n", True, 1)


def test_a_named_registry_that_fails_leaves_a_groups_records_unread(run, walrus):
    walrus.send("o", b"\0\0\0\0\1\2")
    with planned_registry() as other:
        other.answers = [(500, b""), (200, {"schema": '"int"'})]
        assert [run(f"consume o -g g --schema-registry {other.url}")[:2] for _ in range(2)] == [(1, ""), (0, "1\n")]


def test_without_the_extra_commands_say_what_to_install(run, walrus, monkeypatch):
    save("o.proto", TEXTS["PROTOBUF"])
    walrus.send("o", b"\0\0\0\0\1\0")
    with planned_registry() as other:
        other.answers = [(200, {"schema": "{}", "schemaType": "JSON", "subject": "s", "version": 1, "id": 1})] * 2
        monkeypatch.setattr(formats, "_is_installed", lambda _: False)
        for line in ("schemas check o.proto", "consume o", "produce o 1 --schema s"):
            code, _, err = run(f"{line} --schema-registry {other.url}")
            assert (code, 'the extra "schema-registry": pip install' in err) == (1, True)

        other.answers = [(200, {"schema": '"int"'})]
        assert run(f"consume o --schema-registry {other.url}")[:2] == (0, "0\n"), "Avro needs no library"


def test_a_named_registry_gets_its_own_tls_and_login(run, tmp_path):
    made = make_certificates(tmp_path / "tls", hosts=["127.0.0.1"], clients=["ada"])
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=made.ca)
    context.load_cert_chain(made.node.certificate, made.node.key)
    context.verify_mode = ssl.CERT_REQUIRED
    save("secret", "open-sesame\n")
    ada = made.clients["ada"]
    files = {"ca": made.ca, "certificate": ada.certificate, "key": ada.key}
    tls = shlex.join(f"--registry-tls-{name}={path}" for name, path in files.items())
    with planned_registry(context) as other:
        other.answers, command = [(200, ["s"])] * 2, f"schemas list --schema-registry {other.url}"
        assert re.search("isn't trusted .* --registry-tls-ca FILE", run(command)[2])
        assert run(f"{command} {tls} --registry-user ada --registry-password-file secret")[:2] == (0, "s\n")
        assert run(f"{command} {tls} --registry-token-file secret")[:2] == (0, "s\n")
    logins = [f"Basic {b64encode(b'ada:open-sesame').decode()}", "Bearer open-sesame"]
    assert [each[-1] for each in other.asked] == logins


@pytest.mark.parametrize("has_tls", [True, False])
def test_the_brokers_own_registry_gets_their_login_but_no_scram_password_in_the_clear(run, monkeypatch, has_tls):
    monkeypatch.setenv("WALRUS_PASSWORD", "open-sesame")
    monkeypatch.setenv("SCHEMA_REGISTRY_PASSWORD", "open-sesame")
    save("o.avsc", '"int"')
    settings = {"http.security.protocol": "SSL"} if has_tls else {}
    with Broker(users={"ada": "open-sesame"}, tls=has_tls, **settings) as secured:
        ca = shlex.quote(str(secured.certificates.ca)) if has_tls else None
        registry = f"--schema-registry {secured.schema_registry_url} --registry-user ada"
        assert run(f"schemas register o.avsc {registry} {f'--registry-tls-ca {ca}' if ca else ''}")[0] == 0
        brokers = f"-b {secured.bootstrap_servers} --user ada {f'--tls-ca {ca}' if ca else ''}"
        if not has_tls:
            assert "only with --registry-user" in run(f"produce o 7 --schema o-value {brokers}")[2]
            brokers += " --registry-user ada"
        assert run(f"produce o 7 --schema o-value {brokers}")[0] == 0
        assert run(f"consume o {brokers}") == (0, "7\n", "")


def test_the_subject_of_a_json_schema_leaves_out_the_usual_double_suffix(run):
    save("users.schema.json", '{"type": "object"}')
    assert run("schemas register users.schema.json")[1] == "users.schema.json is in users-value with id 1\n"
    assert run("schemas check users.schema.json")[:2] == (0, "users.schema.json is compatible with users-value\n")


def test_a_problem_that_the_check_finds_itself_reads_as_sentences(run):
    (file, text), (imported, imported_text), _, breaking = FILES["PROTOBUF"]
    save(file, text)
    save(imported, imported_text)
    run(f"schemas register {file}")
    save(imported, imported_text.replace(*breaking))
    assert "has int32 (FIELD_SCALAR_KIND_CHANGED). Keep" in run(f"schemas check {file}")[1].splitlines()[-1]


def test_a_logical_type_that_old_records_dont_survive_fails_the_check_and_can_be_registered(run):
    def write(kind, name):
        placed = {"name": "placed", "type": {"type": kind, "logicalType": name}}
        Path("orders.avsc").write_text(json.dumps({"type": "record", "name": "Order", "fields": [placed]}))

    write("int", "date")
    assert run("schemas register orders.avsc")[0] == 0
    assert run("schemas check orders.avsc")[::2] == (0, "")

    write("long", "timestamp-millis")
    code, output, _ = run("schemas check orders.avsc --json")
    (problem,) = json.loads(output)["problems"]
    assert problem.startswith("version 1, Order.placed: It changes from date to timestamp-millis.")
    assert (code, json.loads(output)["compatible"]) == (1, False)
    assert run("schemas register orders.avsc")[0] == 0

    write("long", "none")
    code, _, errors = run("schemas check orders.avsc")
    assert (code, errors[:9]) == (0, "Warning: ")


EVENTS = """
from dataclasses import dataclass
from decimal import Decimal

def paid(fields):
    exec(f"@dataclass\\nclass Paid:\\n id: int\\n {fields}", globals(), made := {})
    return made["Paid"]

Paid, Longer, Stricter = paid("note: str"), paid("note: str; tries: int = 0"), paid("note: str; tries: int")
Looser, Priced = paid("note: str | None"), paid("amount: Decimal")

@dataclass
class Shipped:
    id: int

type Event = Paid | Shipped
"""


@pytest.fixture
def events(run):
    Path("shop_events.py").write_text(EVENTS)
    yield
    sys.modules.pop("shop_events", None)


@pytest.mark.parametrize("kind", ["AVRO", "JSON"])
def test_a_class_is_registered_and_checked_as_its_serializer_would(walrus, run, events, kind):
    options = f"--subject orders-value --type {kind}"
    assert run(f"schemas register shop_events:Paid {options}")[:2] == (
        0,
        "shop_events:Paid is in orders-value with id 1\n",
    )
    paid = sys.modules["shop_events"].Paid
    assert SchemaSerializer(walrus.schema_registry_url, paid, schema_type=kind, auto_register=False)(
        paid(1, ""), "orders"
    )

    assert run(f"schemas check shop_events:Longer {options}")[::2] == (0, "")
    code, output, errors = run(f"schemas check shop_events:Stricter {options}")
    assert (code, "Paid.tries" in output, errors) == (1, True, "")


@pytest.mark.parametrize("kind", ["AVRO", "JSON"])
def test_the_check_says_if_running_consumers_would_break(run, events, kind):
    options = f"--subject orders-value --type {kind}"
    run(f"schemas register shop_events:Paid {options}")

    code, _, errors = run(f"schemas check shop_events:Looser {options}")
    assert code == 0
    assert re.match(r"Warning: running consumers may break\. Deploy .*\n  version 1 as the reader, Paid\.note", errors)
    assert len(json.loads(run(f"schemas check shop_events:Looser {options} --json")[1])["running_consumers"]) == 1

    code, _, errors = run(f"schemas check shop_events:Shipped {options}")
    assert (code, errors.splitlines()[0]) == (1, "Warning: running consumers may break too:")


@pytest.mark.parametrize(
    ("fields", "warns"),
    [
        ([{"name": "quantity"}], True),
        ([{"name": "quantity", "aliases": ["count"]}], False),
        ([{"name": "count"}, {"name": "quantity"}], False),
        ([], False),
    ],
)
def test_the_check_warns_of_a_rename_that_would_drop_old_values(run, fields, warns):
    def write(*fields):
        line = {"type": "record", "name": "Line", "fields": [{"type": "int", "default": 1, **each} for each in fields]}
        lines = {"name": "lines", "type": {"type": "array", "items": line}}
        Path("carts.avsc").write_text(json.dumps({"type": "record", "name": "Cart", "fields": [lines]}))

    write({"name": "count"})
    run("schemas register carts.avsc")
    write(*fields)
    code, _, errors = run("schemas check carts.avsc")
    assert (code, "Line loses count and gains quantity" in errors, "loses" in errors) == (0, warns, warns)


def test_the_check_says_that_running_consumers_lack_a_new_kind(run, events):
    code, _, errors = run("schemas check shop_events:Shipped --subject orders-Shipped")
    assert (code, "Shipped is a new kind of event" in errors) == (0, True)
    assert run("schemas check shop_events:Shipped --subject shipments-value")[::2] == (0, "")


def test_a_union_is_registered_for_a_whole_topic(run, events):
    assert run("schemas register shop_events:Event --subject orders-value")[0] == 0
    assert [each["name"] for each in json.loads(run("schemas show orders-value")[1])] == ["Paid", "Shipped"]


@pytest.mark.parametrize(
    ("words", "complaint"),
    [
        ("shop_events:Paid", "add --subject TOPIC-value, or --subject TOPIC-Paid"),
        ("shop_event:Paid -s a", "can't import shop_event: ModuleNotFoundError"),
        ("shop_events:Payed -s a", "has no Payed"),
        ("shop_events:paid -s a", "is no dataclass"),
        ("shop_events:Event -s orders-Paid", "name one class"),
        ("shop_events:Priced -s a", "Paid.amount: Avro must know a decimal's digits"),
        ("shop_events:Paid -s a --type protobuf", "AVRO or JSON"),
    ],
)
def test_a_class_that_gives_no_schema_is_explained(run, events, words, complaint):
    code, _, errors = run(f"schemas register {words}")
    assert (code, complaint in " ".join(errors.split())) == (1, True), errors

"""How a request's parameters and body are read, and which permissions each change needs."""

import pytest
from support.clients.registry_asker import Asker
from support.clients.schema_registry import avro
from support.nodes.embedded import running_node

from walrusmq import Acl, Admin
from walrusmq.schemas.protobuf import ProtobufSchema

FORBIDDEN = 40301
HOST = "127.0.0.2"
VERSIONS = "/subjects/t-value/versions"
FULL = {"compatibility": "FULL"}


@pytest.fixture
async def node(tmp_path):
    async with running_node(tmp_path, authorizer="standard", super_users="User:ANONYMOUS", fsync="never") as node:
        yield node


async def client_with(node, allowed, denied=(), name="ada"):
    """A client with these rights. Each is an operation and a topic, where None stands for the cluster."""
    rules = [
        rule(name, operation, host=HOST, **({"topic": topic} if topic else {"cluster": True}))
        for rule, rights in ((Acl.allow, allowed), (Acl.deny, denied))
        for operation, topic in rights
    ]
    async with Admin(node.bootstrap_servers) as admin:
        await admin.create_acls(rules)
    return Asker(node, f"User:{name}", HOST)


async def test_each_request_needs_exactly_its_permissions(node):
    on_topic, on_cluster = ("alter_configs", "t"), ("alter_configs", None)
    requests = [
        (("POST", VERSIONS, avro()), [("write", "t")]),
        (("POST", VERSIONS, avro()), [("write", "t")]),
        (("POST", "/subjects/t-value", avro()), [("describe", "t")]),
        (("POST", f"/compatibility{VERSIONS}", avro()), [("describe", "t")]),
        (("PUT", "/config/t-value", FULL), [on_topic]),
        (("GET", "/config/t-value"), [("describe", "t")]),
        (("DELETE", "/config/t-value"), [on_topic]),
        (("PUT", "/config/:.c:", FULL), [on_cluster]),
        (("DELETE", "/config"), [on_cluster]),
        (("PUT", "/config/t-key", {"alias": "other-key"}), [on_topic, ("alter_configs", "other")]),
        (("POST", "/subjects/t-key/versions", avro()), [("write", "other")]),
        (("DELETE", "/subjects/t-key"), [("delete", "other")]),
        (("DELETE", f"{VERSIONS}/1"), [("delete", "t")]),
        (("DELETE", "/subjects/t-value?permanent=true"), [("delete", "t")]),
        (("PUT", "/mode/t-value", {"mode": "READONLY"}), [on_topic]),
        (("GET", "/mode/t-value"), [("describe", "t")]),
        (("DELETE", "/mode/t-value"), [on_topic]),
        (("PUT", "/mode/t-value", {"mode": "IMPORT"}), [on_topic, on_cluster]),
        (("PUT", "/mode/t-value?force=true", {"mode": "IMPORT"}), [on_topic, on_cluster]),
    ]
    everything = [("all", "*"), ("all", None)]
    for number, (request, needs) in enumerate(requests):
        for index, needed in enumerate(needs):
            lacking = await client_with(node, everything, [needed], name=f"lacking-{number}-{index}")
            assert await lacking.send(*request) == FORBIDDEN, (request, needed)

        entitled = await client_with(node, needs, name=f"entitled-{number}")
        answer = await entitled.send(*request)
        assert answer == 1 or not isinstance(answer, int), request


async def test_anybody_may_read_the_settings_of_the_registry_and_of_a_context(node):
    nobody = Asker(node, "User:nobody")
    assert await nobody.send("GET", "/contexts/.c/config") == {"compatibilityLevel": "BACKWARD"}
    assert await nobody.send("GET", "/mode") == {"mode": "READWRITE"}


async def test_an_imported_schema_is_found_by_its_text_or_descriptor_and_by_nothing_less(node):
    text = 'syntax = "proto3"; message E { map<int32, int32> m = 1; message A { int32 a = 1; } }'
    inner = {"schemaType": "PROTOBUF", "schema": text}
    outer = {
        "schemaType": "PROTOBUF",
        "schema": 'syntax = "proto3"; import "e.proto"; message T { E e = 1; }',
        "references": [{"name": "e.proto", "subject": "e.proto", "version": 1}],
    }
    inner_id = await Asker(node).register("e.proto", inner)
    await Asker(node).register("t-value", outer)
    ada = await client_with(node, [("write", "t")])

    assert await ada.register("e.proto", inner | {"schema": ProtobufSchema.parse(text, {}).serialized()}) == inner_id
    assert await ada.send("POST", "/subjects/e.proto", {"metadata": {"tags": {"a": ["b"]}}}) == FORBIDDEN
    assert await ada.send("POST", "/subjects/other", {"schema": "no schema"}) == FORBIDDEN

    await Asker(node).send("DELETE", "/subjects/t-value")
    await Asker(node).send("DELETE", "/subjects/e.proto")
    assert (await ada.send("GET", "/subjects/e.proto/versions/latest?deleted=true"))["id"] == inner_id
    assert await ada.send("POST", "/subjects/e.proto/versions", inner) == FORBIDDEN


async def test_whoever_may_only_read_a_subject_cannot_register_what_it_refers_to_itself(node):
    itself = {"schema": '["Tide"]', "references": [{"name": "Tide", "subject": "t-value", "version": 1}]}
    root = Asker(node)
    await root.register("t-value", avro())
    ada = await client_with(node, [("describe", "t")])
    assert await ada.send("POST", VERSIONS, avro()) == FORBIDDEN

    await root.register("t-value", itself)
    assert await ada.send("POST", VERSIONS, itself) == FORBIDDEN


def test_a_body_must_be_a_json_object_that_can_be_stored(rest):
    for body, code in [
        (b"", 422),
        (b"{", 400),
        (b"[1]", 400),
        (b"[" * 4000, 400),
        (b'{"alias": "\\ud800"}', 400),
        (b'{"alias": "\\uD800"}', 400),
    ]:
        assert rest.refusal("PUT", "/config/s", body) == code, body

    assert rest.ok("PUT", "/config/s", b'{"alias": "\\ud83e\\uddad"}') == {"alias": "\N{SEAL}"}


def test_a_page_is_cut_by_whole_numbers(rest):
    for name in "abc":
        rest.register(name, avro())

    assert rest.get("/subjects?offset=1&limit=1") == ["b"]
    assert rest.get("/subjects?offset=-1") == ["a", "b", "c"]
    assert [rest.refusal("GET", f"/subjects?{name}=1x") for name in ("offset", "limit")] == [400, 400]


def test_a_version_in_a_path_is_a_positive_number_or_the_latest(rest):
    rest.register("t-value", avro())
    rest.register("t-value", avro("a"))
    rest.ok("DELETE", f"{VERSIONS}/2")

    assert {rest.get(f"{VERSIONS}/{each}")["version"] for each in ("1", "%201", "-1", "LATEST", "latest%20")} == {1}
    assert {rest.refusal("DELETE", f"{VERSIONS}/{each}") for each in ("0", "-2", "first", 2**31)} == {42202}
    assert rest.refusal("GET", f"{VERSIONS}/2") == 40402


async def test_a_reference_opens_only_the_version_that_it_names_and_only_to_the_referrers_readers(node):
    def using(version):
        return {"schema": '["Tide"]', "references": [{"name": "Tide", "subject": "inner", "version": version}]}

    root = Asker(node)
    for owner in ("public", "secret"):
        await root.register("inner", avro(metadata={"properties": {"owner": owner}}))
    await root.register("t-value", using(1))
    await root.register("hidden-value", using(2))
    ada = await client_with(node, [("write", "t")])

    assert (await ada.send("POST", "/subjects/inner", avro()))["version"] == 1
    assert await ada.register("t-key", using(1))
    assert [await ada.send("POST", VERSIONS, using(version)) for version in (2, 3, -1)] == [FORBIDDEN] * 3

    read = node.registry.coordinator().read
    assert await read("/subjects", "User:ada", HOST) == (200, ["t-key", "t-value"])
    assert await read("/subjects", "User:ada", "127.0.0.1") == (200, [])

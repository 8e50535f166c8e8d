"""What each listing and lookup answers, for one registry with contexts, deleted versions and references."""

import pytest
from support.clients.schema_registry import Rest, avro

import walrusmq
from walrusmq.schemas.formats import SCHEMA_TYPES

USER = {"schema": '["null", "Tide"]', "references": [{"name": "Tide", "subject": "s", "version": 1}]}


def owned(*fields, **properties):
    return avro(*fields, metadata={"properties": properties})


@pytest.fixture(scope="module")
def filled(broker):
    """Version 3 of ``s`` is deleted, and so is all of ``gone``. The default context has the ids 1 to 6."""
    rest = Rest(broker.schema_registry_url)
    for subject, body in [
        ("s", avro()),
        ("s", owned("a", team="x", tier="1")),
        ("s", owned("b", team="x")),
        ("twin", avro()),
        ("user", USER),
        ("gone", USER | {"schema": '["int", "Tide"]'}),
        ("gone", {"schema": '["int", "Tide", "null"]', "references": USER["references"]}),
        (":.c:s", avro("c")),
        (":.c:only", avro()),
        (":.d:only", avro("d")),
    ]:
        rest.register(subject, body)

    rest.ok("PUT", "/mode/:.e:", {"mode": "IMPORT"})
    rest.register(":.e:far", avro("e", id=50))
    rest.ok("DELETE", "/subjects/s/versions/3")
    rest.ok("DELETE", "/subjects/gone")
    return rest


def test_listings_follow_their_parameters(filled):
    in_contexts = [":.c:only", ":.c:s", ":.d:only", ":.e:far"]
    for path, expected in {
        "/subjects": [*in_contexts, "s", "twin", "user"],
        "/subjects?subjectPrefix=": ["s", "twin", "user"],
        "/subjects?subjectPrefix=&deleted=true": ["gone", "s", "twin", "user"],
        "/subjects?deleted_only=true": ["gone"],
        "/subjects?subjectPrefix=:*:s": [":.c:s", "s"],
        "/subjects?subjectPrefix=:.c:o": [":.c:only"],
        "/contexts/c/subjects?subjectPrefix=:*:o": [":.c:only"],
        "/subjects/s/versions": [1, 2],
        "/subjects/s/versions?deleted=true": [1, 2, 3],
        "/subjects/s/versions?deletedOnly=true": [3],
        "/subjects/s/versions/1/referencedby": [4],
        "/subjects/s/versions/3/referencedby": [],
        "/contexts": [".", ".c", ".d", ".e"],
        "/contexts?contextPrefix=.d": [".d"],
        "/contexts?offset=1&limit=1": [".c"],
        "/schemas/ids/1/subjects?offset=1": ["twin"],
        "/schemas/ids/1/versions?limit=1": [{"subject": "s", "version": 1}],
        "/schemas/ids/3/versions": [],
        "/schemas/ids/3/versions?deleted=true": [{"subject": "s", "version": 3}],
        "/schemas/types": list(SCHEMA_TYPES),
        "/associations/resources/-/t": [],
    }.items():
        assert filled.get(path) == expected, path


def test_schemas_are_listed_for_the_default_context_unless_others_are_asked_for(filled):
    for query, expected in {
        "": "s1 s2 twin1 user1",
        "latestOnly=true": "s2 twin1 user1",
        "latestOnly=true&deleted=true&limit=2": "gone2 s3",
        "subjectPrefix=:*:s": ":.c:s1 s1 s2",
    }.items():
        assert [f"{each['subject']}{each['version']}" for each in filled.get(f"/schemas?{query}")] == expected.split()


def test_an_id_is_searched_in_other_contexts_only_if_the_default_one_cannot_be_meant(filled):
    for path, subjects in {
        "1/subjects": ["s", "twin"],
        "1/subjects?subject=s": ["s", "twin"],
        "1/subjects?subject=:.c:": [":.c:s"],
        "1/subjects?subject=:.c:only": [":.c:s"],
        "1/subjects?subject=only": [":.d:only"],
        "2/subjects?subject=only": [":.c:only"],
        "1/subjects?subject=unknown": ["s", "twin"],
        "50/subjects": [":.e:far"],
        "50/subjects?subject=far": [":.e:far"],
    }.items():
        assert filled.get(f"/schemas/ids/{path}") == subjects, path


def test_a_schema_is_found_by_its_metadata_its_guid_or_its_deleted_version(filled):
    for query, number in {
        "": 2,
        "key=team&value=x&deleted=true": 3,
        "key=tier&value=1&deleted=true&key=odd": 2,
    }.items():
        assert filled.get(f"/subjects/s/metadata?{query}")["version"] == number

    guid = filled.get("/schemas/ids/1")["guid"].upper()
    assert filled.get(f"/schemas/guids/{guid}/ids") == [{"context": ".", "id": 1}, {"context": ".c", "id": 2}]
    assert filled.get("/subjects/s/versions/latest?deleted=true")["deleted"] is True
    assert filled.get("/subjects/user/versions/1/schema") == ["null", "Tide"]
    assert [filled.get(f"/schemas/ids/{number}?fetchMaxId=true")["maxId"] for number in (1, 50)] == [6, 50]
    assert "maxId" not in filled.get("/schemas/ids/1")


def test_what_is_missing_is_named_by_the_code(filled):
    for path, code in {
        "/subjects/gone/versions": 40401,
        "/subjects/gone/metadata": 40401,
        "/subjects/s/versions/3": 40402,
        "/subjects/s/metadata?key=team&value=y": 40403,
        "/schemas/ids/x": 40403,
        "/schemas/ids/50?subject=s": 40403,
        "/schemas/ids/50?subject=:.c:": 40403,
        "/schemas/guids/x/ids": 40403,
    }.items():
        assert filled.refusal("GET", path) == code, path


def test_it_describes_itself_as_confluents_registry_does(filled):
    described = filled.get("/v1/metadata/id")
    clusters = {
        "kafka-cluster": described["scope"]["clusters"]["kafka-cluster"],
        "schema-registry-cluster": "schema-registry",
    }

    assert described == {"scope": {"path": [], "clusters": clusters}, "id": ""}
    assert filled.get("/v1/metadata/version") == {"version": walrusmq.__version__, "commitId": ""}
    assert filled.get("/") == {}

"""The benchmark of drawn schemas compares like with like."""

import pytest

from benchmarks import drawn_schemas

pytestmark = pytest.mark.medium


@pytest.fixture(autouse=True)
def one_short_round(monkeypatch):
    monkeypatch.setattr(drawn_schemas, "ROUNDS", 1)
    monkeypatch.setattr(drawn_schemas, "VALUES", 2)


def test_both_libraries_read_each_others_records_in_all_formats(walrus):
    results = list(drawn_schemas.measure(walrus.schema_registry_url, 1, 2))
    jobs = [f"{form} {way}" for form in drawn_schemas.FORMATS for way in ("write", "read")]
    assert [result.job for result in results] == jobs * 2


def test_a_side_that_changes_a_value_gets_no_ratio(walrus, monkeypatch):
    monkeypatch.setattr(drawn_schemas.SchemaDeserializer, "__call__", lambda *_: {})
    with pytest.raises(RuntimeError, match="has changed"):
        list(drawn_schemas.measure(walrus.schema_registry_url, 1, 1))

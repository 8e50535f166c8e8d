"""A node whose schema registry is on needs its libraries."""

from types import SimpleNamespace

import pytest

from walrusmq.broker.assembly.add_ons import SchemaRegistry
from walrusmq.broker.settings import SettingError
from walrusmq.schemas import formats


@pytest.mark.parametrize("is_on", [True, False])
async def test_a_registry_without_its_libraries_stops_the_start(bench, monkeypatch, is_on):
    def require():
        raise formats.MissingExtra("it is missing")

    monkeypatch.setattr(formats, "require", require)
    services = SimpleNamespace(cluster=SimpleNamespace(register_handlers=lambda _: None))
    registry = SchemaRegistry(bench.build(schema_registry=is_on).parts, services, None)
    if not is_on:
        registry.check_extra()
        return

    with pytest.raises(SettingError, match=r"^schema\.registry is on \(.+\), but it is missing$"):
        registry.check_extra()

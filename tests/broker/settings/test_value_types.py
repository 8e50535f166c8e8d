"""Codec settings whose library may not be installed."""

import sys

import pytest
from support.metadata.handler_fakes import FakeNode

from walrusmq.broker.metadata.commands import ResourceType
from walrusmq.broker.metadata.config_changes import Alteration, Change, ConfigPlanner, Operation
from walrusmq.broker.settings import Settings
from walrusmq.broker.settings.sources import SettingError
from walrusmq.broker.settings.topic_configs import log_config, validate
from walrusmq.broker.settings.value_types import CODECS, missing_codec
from walrusmq.protocol.errors import InvalidConfig, InvalidRequest
from walrusmq.protocol.records.compression import Codec

OF_EXTRA = ("snappy",)


@pytest.fixture
def _without_library(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "cramjam", None)


@pytest.mark.parametrize("value", CODECS)
def test_all_codecs_are_available_with_the_extra(value: str) -> None:
    assert missing_codec(value) is None
    validate("compression.type", value)


@pytest.mark.usefixtures("_without_library")
@pytest.mark.parametrize("value", CODECS)
def test_only_snappy_is_rejected_without_the_extra(value: str) -> None:
    node = FakeNode()
    change = Alteration(ResourceType.BROKER, "1", [Change("compression.type", Operation.SET, value)])
    planner = ConfigPlanner(node.image, node.settings, node.me.node_id)  # type: ignore[arg-type]
    if value not in OF_EXTRA:
        validate("compression.type", value)
        Settings.load({"compression.type": value})
        planner.plan(change)
        return
    told = rf'{value}.* needs the extra "codecs": pip install "cramjam'
    with pytest.raises(InvalidConfig, match=told):
        validate("compression.type", value)
    with pytest.raises(SettingError, match=told):
        Settings.load({"compression.type": value})
    with pytest.raises(InvalidRequest, match=told):
        planner.plan(change)


@pytest.mark.usefixtures("_without_library")
def test_a_stored_codec_still_loads_if_its_library_is_missing() -> None:
    """The node starts. Appends then fail with an error that names the missing library."""
    assert log_config({"compression.type": "zstd"}, Settings.load()).codec is Codec.ZSTD

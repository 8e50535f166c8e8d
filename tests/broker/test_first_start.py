"""The work of a node's first start, which each user of the pytest fixture waits for."""

from collections import Counter

from support.nodes.embedded import running_node

from walrusmq.broker.metadata import command_encoding
from walrusmq.protocol import codec


async def test_a_founder_records_its_settings_in_two_entries(tmp_path):
    async with running_node(tmp_path, log_retention_ms=-1) as node:
        assert node.image.cluster_values["log.retention.ms"].text == "-1"
        assert node.image.applied_index == 2


async def test_a_start_compiles_no_codec(tmp_path, monkeypatch):
    monkeypatch.setattr(codec, "_CODECS", {})
    monkeypatch.setattr(command_encoding, "_uses", Counter())

    async with running_node(tmp_path):
        assert not [used.label for used in codec._CODECS.values() if {"decode", "encode_parts"} & vars(used).keys()]

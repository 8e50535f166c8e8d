"""SyncGroup over the wire."""

from pathlib import Path

import pytest
from support.nodes.embedded import Wire, running_node
from support.wire.group_members import make_coordinator, stable_member, sync_request

from walrusmq.protocol.errors import ErrorCode


@pytest.mark.parametrize("missing", ["protocol_type", "protocol_name"])
async def test_a_member_has_to_name_its_protocol(tmp_path: Path, missing: str) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        member = await stable_member(wire, "g")
        for group in ("g", "none", ""):
            request = sync_request(group, member.member_id, member.generation, group_instance_id="i", **{missing: None})
            assert (await wire.ask(request, 5)).error_code == ErrorCode.INCONSISTENT_GROUP_PROTOCOL
        request = sync_request("g", member.member_id, member.generation, group_instance_id="i")
        assert (await wire.ask(request, 4)).error_code == 0

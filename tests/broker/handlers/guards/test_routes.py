"""The checks that a route gets besides those of ACLs and quotas."""

from support.nodes.embedded import Wire
from support.nodes.logins import log_in, node_with_logins
from support.wire.wire_sharer import FOREVER_MS, GROUP, acquired

from walrusmq.protocol.messages.share_fetch import ShareFetchRequest


async def test_a_share_fetch_waits_no_longer_than_its_login_lasts(tmp_path):
    async with node_with_logins(tmp_path, connections_max_reauth_ms=3_600_000) as node, await Wire.to(node) as wire:
        await log_in(wire)
        (connection,) = node.listener.connections
        connection.login._set_timer(1)
        connection.login._timer.cancel()  # the session stays in its last millisecond, however slow the request is

        request = ShareFetchRequest(group_id=GROUP, member_id="a", max_wait_ms=FOREVER_MS, min_bytes=1, max_records=1)
        response = await wire.ask(request, 2)
        assert acquired(response) == []

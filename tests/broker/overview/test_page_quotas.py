"""The records that the page shows count once against the viewer's quota for fetching."""

from base64 import b64encode

import pytest
from support.nodes.embedded import running_node
from support.nodes.live_events import get
from support.nodes.logins import ADA, PASSWORD, node_with_logins

from walrusmq import Admin, Producer
from walrusmq.broker.overview import pages

AS_ADA = f"Authorization: Basic {b64encode(f'ada:{PASSWORD}'.encode()).decode()}\r\n"


async def prepare(node, rate, **login):
    async with Producer(node.bootstrap_servers, **login) as producer:
        await producer.send_and_wait("t", b"x" * 1000)
    async with Admin(node.bootstrap_servers, **login) as admin:
        await admin.alter_quotas({"consumer_byte_rate": rate}, client_id="walrusmq-page")


async def test_a_page_over_the_quota_is_delayed_and_counted(virtual_time, tmp_path, monkeypatch):
    charges_s = []
    monkeypatch.setattr(pages, "MAX_PAUSE_S", 0.05)
    async with node_with_logins(tmp_path) as node:
        await prepare(node, 1, **ADA)
        node.metrics.throttled_seconds["consumer_byte_rate",] = 1
        charge = node.services.meters.charge
        node.services.meters.charge = lambda *given: charges_s.append(virtual_time.elapsed_s) or charge(*given)

        status, _, body = await get(node, "/records?topic=t", headers=AS_ADA)
        (charged_at_s,) = charges_s
        assert virtual_time.elapsed_s - charged_at_s > 0.04
        assert status == 200
        assert node.metrics.throttled_seconds == {("consumer_byte_rate",): pytest.approx(len(body.encode()))}


async def test_without_logins_only_the_pages_fetch_is_charged(tmp_path):
    async with running_node(tmp_path, fsync="never") as node:
        await prepare(node, 1 << 30)
        charged = []
        node.services.meters.charge = lambda _, size_bytes, __: charged.append(size_bytes) or 0.0

        status, _, body = await get(node, "/records?topic=t")
        assert status == 200
        assert 0 < sum(charged) < len(body)


@pytest.mark.parametrize("rate", [None, 1 << 30])
async def test_a_page_within_the_quota_or_without_one_comes_at_once(tmp_path, monkeypatch, rate):
    monkeypatch.setattr(pages, "MAX_PAUSE_S", 600)
    async with node_with_logins(tmp_path) as node:
        await prepare(node, rate, **ADA)
        assert (await get(node, "/records?topic=t", headers=AS_ADA))[0] == 200

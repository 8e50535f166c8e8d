"""A proxy on a node's own machine doesn't pass for a local browser."""

from pathlib import Path

import httpx
import pytest
from support.external.nginx import NGINX, running_nginx
from support.processes.broker_process import BrokerProcess, free_address

from walrusmq.blocking import Producer

pytestmark = [pytest.mark.slow, pytest.mark.skipif(NGINX is None, reason="needs nginx")]


def test_a_proxy_without_any_options_gets_no_records_from_a_node_without_logins(tmp_path: Path) -> None:
    node, proxy = BrokerProcess(tmp_path).start(), free_address()
    server = f"server {{ listen {proxy}; location / {{ proxy_pass http://{node.http}; }} }}"
    try:
        with running_nginx(tmp_path / "nginx", server, proxy), Producer(node.bootstrap) as producer:
            producer.send("orders", "teapot")
            pages = [httpx.get(f"http://{host}/records?topic=orders", trust_env=False) for host in (node.http, proxy)]
        assert [(page.status_code, "teapot" in page.text) for page in pages] == [(200, True), (403, False)]
    finally:
        node.kill()

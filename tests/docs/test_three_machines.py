"""``docs/guides/production.md#three-machines-step-by-step`` works with a real nginx and Prometheus.

Only addresses, folders and the scrape interval differ from the page, and systemd isn't used.
``tests/containers/test_systemd_service.py`` runs the page's steps for systemd.
"""

import json
import re
import shutil
import time
from contextlib import ExitStack
from pathlib import Path

import pytest
from support.external.nginx import NGINX, running_nginx
from support.external.prometheus import DEPLOY, prometheus_with
from support.processes.broker_process import BrokerProcess, free_address
from support.processes.pages import Terminal, snippets
from support.waiting import eventually

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(600),
    pytest.mark.skipif(NGINX is None or shutil.which("prometheus") is None, reason="needs nginx and Prometheus"),
]

PAGE = "docs/guides/production.md#three-machines-step-by-step"
_, MAKE_SECRETS, _, ADD_USERS, CHECK_SCHEMA = snippets(PAGE)
NUMBERS = (1, 2, 3)


class Machines:
    """Moves the page's machines to ports of this one, and their files into a folder."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.at = {(number, port): free_address() for number in NUMBERS for port in (9092, 9093, 9094, 8081)}
        self.proxy = free_address()

    def moved(self, text: str) -> str:
        text = re.sub(r"node-(\d)\.example\.com:(\d+)", lambda found: self.at[int(found[1]), int(found[2])], text)
        text = text.replace("kafka.example.com:443", self.proxy).replace("listen 443", f"listen {self.proxy}")
        return re.sub(r"/etc/(nginx/)?walrusmq", f"{self.folder}/certs", text)

    def node(self, number: int, secret: str) -> BrokerProcess:
        (text,) = snippets(PAGE, "toml")
        if number != 1:
            text = re.sub(f"node-([1{number}])", lambda found: f"node-{number + 1 - int(found[1])}", text)
            text = re.sub('"join.or.found".*', "", text)
        text = text.replace("0.0.0.0", f"node-{number}.example.com")
        file = self.folder / f"{number}.toml"
        file.write_text(self.moved(text).replace("the same long secret on all nodes", secret))

        own = {"listen": None, "internal.listen": self.at[number, 9093], "http.listen": self.at[number, 9094]}
        return BrokerProcess(self.folder / str(number), {"config": file, **own})


def test_a_secure_cluster_keeps_its_lag_alerts_when_a_node_dies(tmp_path: Path) -> None:
    machines = Machines(tmp_path)
    terminal = Terminal(tmp_path)
    secret = terminal.run(MAKE_SECRETS.replace("node-1.example.com", "127.0.0.1")).split()[-1]
    shutil.copy(tmp_path / "admin.password", tmp_path / "certs")
    nodes = [machines.node(number, secret) for number in NUMBERS]
    log_in = machines.moved(ADD_USERS).partition("\n\n")[0]

    with ExitStack() as stack:
        for node in nodes:
            node.launch()
            stack.callback(lambda node=node: node.is_up and node.kill())
        for node in nodes:
            node.wait_ready()

        examined = terminal.run(f"{machines.moved(ADD_USERS).rstrip()} || true")  # the machine's disk may be full
        assert "3 nodes" in examined
        assert not re.search("without TLS|anybody", examined), examined

        (tmp_path / "orders.avsc").write_text(snippets("docs/guides/schemas.md", "json")[0])
        terminal.run("python -", typed=machines.moved(*snippets(PAGE, "python")))
        (tmp_path / "orders.avsc").write_text(snippets("docs/guides/schemas.md", "json")[-1])
        terminal.run(machines.moved(CHECK_SCHEMA))

        stack.enter_context(running_nginx(tmp_path / "nginx", machines.moved(*snippets(PAGE, "nginx")), machines.proxy))
        for file in (tmp_path / "certs/ca.pem", DEPLOY / "prometheus/alerts.yml"):
            shutil.copy(file, tmp_path)
        scraping = machines.moved(*snippets(PAGE, "yaml"))
        (tmp_path / "prometheus.yml").write_text(scraping.replace("15s", "3s").replace("5s", "1s"))
        prometheus = stack.enter_context(prometheus_with(tmp_path / "prometheus.yml"))
        prometheus.wait_for("count(up == 1) == 4 and count(walrus_ready == 1) == 3")

        nodes[0].kill()
        for name in ("WalrusNodeDown", "WalrusNodeDead"):
            prometheus.wait_for(f'ALERTS{{alertname="{name}"}}')

        old = {"offset": 0, "partition": 0, "timestamp": int(time.time() - 7200) * 1000, "key": None, "value": "tea"}
        terminal.run(f"{log_in}\nwalrusmq produce late --json", typed=json.dumps({"topic": "late", **old}))
        terminal.run(f"{log_in}\nwalrusmq groups reset shop --topic late --to earliest")
        behind = 'ALERTS{alertname="WalrusConsumerGroupFallingBehind", alertstate="firing", consumergroup="shop"}'
        prometheus.wait_for(behind)
        eventually(lambda: not prometheus.query('ALERTS{alertname="WalrusClusterMetricsMissing"}'))

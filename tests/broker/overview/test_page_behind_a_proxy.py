"""The page in a real browser, through a real nginx."""

from pathlib import Path

import pytest
from support.external.browser import CHROMIUM, browser_page, see
from support.external.nginx import NGINX, running_nginx
from support.processes.broker_process import BrokerProcess, free_address
from support.processes.pages import snippets

from walrusmq.blocking import Producer

pytestmark = [pytest.mark.slow, pytest.mark.skipif(None in (CHROMIUM, NGINX), reason="needs Chromium and nginx")]

PASSWORD = "made up for this test"
#: Unlike the guide's proxy, this one takes the path off.
STRIPPING = "location /tools/mq/ { proxy_pass http://127.0.0.1:9094/; proxy_set_header Host $host; }"


def test_the_page_works_under_a_proxys_name_and_path(tmp_path: Path) -> None:
    (setting,) = snippets("docs/guides/monitoring.md#the-overview-page", "toml")
    (location,) = snippets("docs/guides/monitoring.md#the-overview-page", "nginx")
    (tmp_path / "walrus.toml").write_text(setting)
    bootstrap, proxy = free_address(), free_address()
    logins = {"listeners": f"SASL_PLAINTEXT://{bootstrap}", "first.user": "admin", "first.password": PASSWORD}
    node = BrokerProcess(tmp_path, {"config": tmp_path / "walrus.toml", "listen": None, **logins}).start()
    server = f"server {{ listen {proxy}; {location} {STRIPPING} }}".replace("127.0.0.1:9094", node.http)
    port = proxy.rpartition(":")[2]

    try:
        with (
            running_nginx(tmp_path / "nginx", server, proxy),
            Producer(bootstrap, sasl_plain_username="admin", sasl_plain_password=PASSWORD) as producer,
            browser_page(http_credentials={"username": "admin", "password": PASSWORD}) as page,
        ):
            for topic, path in (("orders", "/kafka"), ("refunds", "/tools/mq/")):
                page.goto(f"http://ops.example.com:{port}{path}")
                page.locator("#health", has_text="1 node").wait_for()

                producer.send(topic, "teapot")
                page.locator(".topic h3 a", has_text=topic).press("Enter")
                page.locator(".record", has_text="teapot").wait_for()
                page.locator("#settings tr", has_text="retention.ms").first.wait_for()
                assert page.url == f"http://ops.example.com:{port}{path.rstrip('/')}/#/topics/{topic}"

            refused = page.request.get(f"http://{proxy}/kafka/", headers={"Host": "other.example.com"})
            assert refused.status == 403
            assert "http.public.names" in refused.text()
    finally:
        node.kill()


def test_following_outlasts_a_restart_behind_a_proxy_and_the_page_says_who_has_answered(tmp_path: Path) -> None:
    bootstrap, proxy = free_address(), free_address()
    logins = {"listeners": f"SASL_PLAINTEXT://{bootstrap}", "first.user": "admin", "first.password": PASSWORD}
    node = BrokerProcess(tmp_path, {"listen": None, **logins}).start()
    server = f"server {{ listen {proxy}; {STRIPPING} }}".replace("127.0.0.1:9094", node.http)

    def send(value: str) -> None:
        with Producer(bootstrap, sasl_plain_username="admin", sasl_plain_password=PASSWORD) as producer:
            producer.send("orders", value)

    try:
        with (
            running_nginx(tmp_path / "nginx", server, proxy),
            browser_page(may_be_refused=True, http_credentials={"username": "admin", "password": PASSWORD}) as page,
        ):
            send("before")
            page.goto(f"http://{proxy}/tools/mq/#/topics/orders?follow=1")
            see(page, ".record", "before")

            node.kill()
            see(page, "#health .bad", "A proxy answered with status 502.")

            node.start()
            send("after")
            see(page, ".record", "after")
            assert page.locator("td.value").all_inner_texts() == ["after", "before"]
    finally:
        if node.is_up:
            node.kill()

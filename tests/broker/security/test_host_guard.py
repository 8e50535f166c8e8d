"""No other web site can read the HTTP port through a browser. The names here are only ever sent in a header."""

import pytest
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.live_events import get

from walrusmq.broker.metadata.image import ClusterImage, NodeImage
from walrusmq.broker.security.host_guard import FOR_PROGRAMS, admit, public_names, refuse_foreign_name
from walrusmq.broker.server.http import parse_head
from walrusmq.broker.settings import SettingError, Settings

BROWSERS = ("User-Agent: Mozilla/5.0", "Sec-Fetch-Site: same-origin", "Accept-Language: *", "Referer: x", "Origin: x")
PROGRAMS = ("User-Agent: Prometheus/3.0.0", "User-Agent: node\r\nAccept-Language: *\r\nSec-Fetch-Mode: cors")


def is_served(host, target="/"):
    image = ClusterImage()
    image.nodes[1] = NodeImage(1, 1, None, {"CLIENT": ("Kafka.example", 9092)}, "0.1.0", 1)
    return refuse_foreign_name(image, parse_head(f"GET {target} HTTP/1.1\r\nHost: {host}".encode())) is None


async def test_no_path_answers_a_browser_under_a_foreign_name(tmp_path):
    async with running_node(tmp_path) as node:
        paths = set((await get(node, "/nothing"))[2].splitlines()[1:])
        assert paths > set(FOR_PROGRAMS)
        for path in paths:
            for header in BROWSERS:
                status, _, body = await get(node, path, "other.example:9094", f"{header}\r\n")
                assert status == 403, (path, header)
                assert body.startswith("other.example isn't known as a name of this cluster")
            for header in PROGRAMS:
                status, _, _ = await get(node, path, "other.example:9094", f"{header}\r\n")
                assert status == (200 if path in FOR_PROGRAMS else 403), (path, header)
        assert (await get(node, "/metrics", "localhost", f"{BROWSERS[0]}\r\n"))[0] == 200


@pytest.mark.parametrize(
    "host", ["127.0.0.1:9094", "10.1.2.3", "[::1]:9094", "[::1]", "LOCALHOST:80", "a.localhost:1", "kafka.example.:1"]
)
def test_addresses_and_the_nodes_own_names_are_known(host):
    assert is_served(host)


@pytest.mark.parametrize("host", ["example", "localhost.other.example", "127.0.0.1.other.example", "xlocalhost", ""])
def test_names_that_only_look_known_are_foreign(host):
    assert not is_served(host)


def test_the_host_of_a_url_counts_and_not_the_header():
    assert not is_served("localhost", "http://other.example/")
    assert is_served("other.example", "http://localhost/")


async def test_a_proxys_names_are_known_from_the_settings_and_others_stay_refused(tmp_path):
    names = {"http_public_names": "Kafka.example, ops.example/a/, ops.example/a/b", "gateway_listen": 0}
    async with running_node(tmp_path, **names, gateway_advertised_listener="gateway.example:9095") as node:
        for host, path in [
            ("kafka.example.:443", "/"),
            ("gateway.example", "/"),
            ("ops.example", "/a/overview.js"),
            ("ops.example", "/a/b/overview.js"),
            ("ops.example", "/overview.js"),  # the proxy has taken the path off
        ]:
            assert (await get(node, path, host, f"{BROWSERS[0]}\r\n"))[0] == 200, (host, path)

        assert "Location: /a/b/" in (await get(node, "/a/b", "ops.example"))[1]
        assert (await get(node, "/a/", "kafka.example"))[0] == 404
        for host in ("example", "a.kafka.example", "kafka.example.other"):
            status, _, body = await get(node, "/", host)
            assert status == 403
            assert "http.public.names" in body


async def test_without_logins_a_proxy_on_the_nodes_machine_gets_no_records(tmp_path):
    async with running_node(tmp_path, http_public_names="kafka.example") as node:
        async with await Wire.to(node) as wire:
            await create_topic(wire, "orders")
        for path in ("/records", "/browse", "/schemas"):
            assert (await get(node, f"{path}?topic=orders", "kafka.example"))[0] == 403
            assert (await get(node, f"{path}?topic=orders", "localhost"))[0] == 200


@pytest.mark.parametrize("name", ["https://a.example", "a.example:443", "*.example", "a.example/../b", "/b", "a,,b"])
def test_a_public_name_that_could_never_match_stops_the_start(name):
    with pytest.raises(SettingError, match="HOST or HOST/PATH"):
        Settings.load({"http.public.names": name}, environ={})


def test_a_public_name_loses_one_whole_path_and_the_gateways_name_may_be_spelled_in_any_way():
    given = {"http.public.names": "ops.example/a, ops.example/a/a", "gateway.listen": "0"}
    names = public_names(Settings.load(given | {"gateway.advertised.listener": "Gateway.Example.:9095"}, environ={}))

    for host, path, served in [
        ("ops.example", "/about", "/about"),
        ("ops.example", "/a/a/a/x", "/a/x"),
        ("gateway.example", "/a/x", "/a/x"),
    ]:
        request = parse_head(f"GET {path} HTTP/1.1\r\nHost: {host}".encode())
        assert (admit(ClusterImage(), names, request), request.path) == (None, served)

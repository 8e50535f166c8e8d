"""A pod asks an HTTPS server for its zone, as it would ask Kubernetes."""

import json
import shutil
import ssl
import threading
from http.server import BaseHTTPRequestHandler
from socketserver import TCPServer

import pytest

from walrusmq.certificates import make_certificates
from walrusmq.cli.pod import zones


@pytest.mark.parametrize(("statuses", "zone"), [([503, 403, 200], "north"), ([503, 503, 503], None)])
def test_a_failed_look_up_is_retried_before_the_pod_starts_without_a_zone(
    tmp_path, monkeypatch, capsys, statuses, zone
):
    answers = iter(statuses)

    class Api(BaseHTTPRequestHandler):
        def do_GET(self):
            status = next(answers)
            body = json.dumps({"metadata": {"labels": {zones.ZONE_LABEL: "north"}}}) if status == 200 else ""
            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body.encode())

    made = make_certificates(tmp_path / "made", ["127.0.0.1"])
    shutil.copy(made.ca, tmp_path / "ca.crt")
    (tmp_path / "token").write_text("a token")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(made.node.certificate, made.node.key)

    with TCPServer(("127.0.0.1", 0), Api) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        monkeypatch.setattr(zones, "ACCOUNT_FOLDER", tmp_path)
        monkeypatch.setattr(zones, "RETRY_PAUSES_S", (0, 0))
        monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
        monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(server.server_address[1]))
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            assert zones.zone_of("machine") == zone
        finally:
            server.shutdown()

    assert ("broker.rack stays unset" in capsys.readouterr().err) == (zone is None)

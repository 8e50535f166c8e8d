"""An HTTP server that stands in for a schema registry: it sends prepared responses, and records the requests."""

import json
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Planned(BaseHTTPRequestHandler):
    def answer(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.asked.append((self.command, self.path, json.loads(body or "null"), self.headers["Authorization"]))
        if not (self.server.answers or self.server.by_path):
            self.rfile.read(1)  # until the client gives up
            return
        missing = 404, {"error_code": 40401, "message": "not found"}
        status, answer = (
            self.server.answers.pop(0) if self.server.answers else self.server.by_path.get(self.path, missing)
        )
        self.send_response(status)
        self.send_header("Location", "/elsewhere")
        self.end_headers()
        self.wfile.write(answer if isinstance(answer, bytes) else json.dumps(answer).encode())

    do_GET = do_POST = do_DELETE = answer

    def log_message(self, *_):
        """Keep the output clean."""


@contextmanager
def planned_registry(ssl_context=None):
    with ThreadingHTTPServer(("127.0.0.1", 0), Planned) as server:
        server.asked, server.answers, server.url = [], [], f"http://127.0.0.1:{server.server_port}"
        server.by_path = {}  # for when no answer is planned
        if ssl_context is not None:
            server.socket = ssl_context.wrap_socket(server.socket, server_side=True)
            server.url = server.url.replace("http", "https")
        threading.Thread(target=server.serve_forever, args=(0.005,), daemon=True).start()
        yield server
        server.shutdown()

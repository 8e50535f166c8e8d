"""A plain HTTP client for the schema registry."""

import base64
import http.client
import json
from urllib.parse import urlsplit


def avro(*optional, name="Tide", **more):
    """The body that registers a record with these optional fields."""
    fields = [{"name": each, "type": "int", "default": 0} for each in optional]
    return {"schema": json.dumps({"type": "record", "name": name, "fields": fields}), **more}


class Rest:
    def __init__(self, url, login=None, tls=None):
        self._address, self._tls = urlsplit(url).netloc, tls
        self._headers = {"Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"} if login else {}

    def send(self, method, path, body=None, headers=None):
        if self._tls is None:
            connection = http.client.HTTPConnection(self._address, timeout=60)
        else:
            connection = http.client.HTTPSConnection(self._address, timeout=60, context=self._tls)
        try:
            data = body if body is None or isinstance(body, bytes) else json.dumps(body)
            connection.request(method, path, data, self._headers | (headers or {}))
            response = connection.getresponse()
            return response.status, json.loads(response.read())
        finally:
            connection.close()

    def ok(self, method, path, body=None):
        status, answer = self.send(method, path, body)
        assert status == 200, answer
        return answer

    def get(self, path):
        return self.ok("GET", path)

    def refusal(self, method, path, body=None, headers=None):
        status, answer = self.send(method, path, body, headers)
        assert str(answer["error_code"]).startswith(str(status))
        assert answer["message"]
        return answer["error_code"]

    def register(self, subject, body):
        return self.ok("POST", f"/subjects/{subject}/versions", body)["id"]

    def purge(self, subject):
        self.ok("DELETE", f"/subjects/{subject}")
        self.ok("DELETE", f"/subjects/{subject}?permanent=true")

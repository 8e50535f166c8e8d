"""Passes requests to the schema registry of a node in the test's own loop, as its HTTP port does."""

import json

from walrusmq.protocol.messages.internal.ask_registry import AskRegistryRequest


class Asker:
    def __init__(self, node, principal="User:ANONYMOUS", host="127.0.0.1"):
        self._registry = node.registry.coordinator()
        self._client = {"principal": principal, "host": host}

    async def send(self, method, target, body=None):
        """Return the answer, or the code of a refusal."""
        data = b"" if body is None else json.dumps(body).encode()
        response = await self._registry.ask(AskRegistryRequest(method=method, target=target, body=data, **self._client))
        answer = json.loads(bytes(response.body))
        return answer if response.status == 200 else answer["error_code"]

    async def register(self, subject, body):
        answer = await self.send("POST", f"/subjects/{subject}/versions", body)
        assert isinstance(answer, dict), answer
        return answer["id"]

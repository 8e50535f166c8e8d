"""What a broker that isn't WalrusMQ answers, and what it was asked. A subclass adds the transport."""

import itertools
from collections.abc import Callable
from typing import Any, NamedTuple

from walrusmq.protocol.codec import codec
from walrusmq.protocol.frames import decode_request_header, encode_response_header, response_header_version
from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.protocol.messages.api_versions import ApiVersion, ApiVersionsResponse
from walrusmq.protocol.messages.find_coordinator import Coordinator, FindCoordinatorResponse

HOST = "127.0.0.1"
TOPIC_ID = b"t" * 16


class Asked(NamedTuple):
    api: str
    header: Any
    request: Any
    node_id: int
    at_s: float

    @property
    def version(self) -> int:
        return self.header.api_version

    def frame_of(self, response: Any) -> bytes:
        is_flexible = response_header_version(self.header.api_key, self.version) == 1
        body = encode_response_header(self.header.correlation_id, is_flexible)
        body += codec(type(response), self.version).encode(response)
        return len(body).to_bytes(4) + body


class BrokerScript:
    """``answers`` has a function for each API that the broker offers. If it returns None, the broker hangs up.

    Node 1 listens on ``port``, and is the coordinator of everything.
    """

    def __init__(self, port: int) -> None:
        self.port = port
        self.asked: list[Asked] = []
        self.answers: dict[str, Callable[[Any], Any]] = {
            "ApiVersions": self._list_versions,
            "FindCoordinator": self._find_coordinator,
        }
        #: The latest version of an API, if that isn't the codec's.
        self.max_versions: dict[str, int] = {}

    def script(self, api: str, *answers: Callable[[Any], Any]) -> None:
        """Answer with these functions in turn, and then repeat the last one."""
        turns = itertools.chain(answers, itertools.repeat(answers[-1]))
        self.answers[api] = lambda request: next(turns)(request)

    def answer(self, api: str, *responses: Any) -> None:
        """Like `script`, for responses that don't depend on the request."""
        self.script(api, *(lambda _, response=response: response for response in responses))

    def requests(self, api: str) -> list[Asked]:
        return [each for each in self.asked if each.api == api]

    def receive(self, frame: bytes, node_id: int, at_s: float) -> Asked:
        """Decode a request, and add it to `asked`."""
        header, at = decode_request_header(frame)
        api = API_BY_KEY[header.api_key]
        request, _ = codec(api.request, header.api_version).decode(frame, at)

        asked = Asked(api.name, header, request, node_id, at_s)
        self.asked.append(asked)
        return asked

    def _list_versions(self, _: Any) -> ApiVersionsResponse:
        offered = []
        for api in API_BY_KEY.values():
            if api.name in self.answers:
                max_version = self.max_versions.get(api.name, api.max_version)
                offered.append(ApiVersion(api_key=api.key, min_version=api.min_version, max_version=max_version))
        return ApiVersionsResponse(api_keys=offered)

    def _find_coordinator(self, request: Any) -> FindCoordinatorResponse:
        found = [Coordinator(key=key, node_id=1, host=HOST, port=self.port) for key in request.coordinator_keys]
        return FindCoordinatorResponse(coordinators=found)


def hang_up(_: Any) -> None:
    """An answer that closes the connection."""

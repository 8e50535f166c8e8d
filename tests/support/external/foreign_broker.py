"""A broker that isn't WalrusMQ, and answers whatever a test wants. It runs in threads, so commands can use it too."""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from socketserver import StreamRequestHandler, ThreadingTCPServer
from typing import Any, NamedTuple

from walrusmq.protocol.codec import codec
from walrusmq.protocol.frames import (
    decode_request_header,
    encode_response_header,
    response_header_version,
)
from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.protocol.messages.api_versions import ApiVersion, ApiVersionsResponse
from walrusmq.protocol.messages.describe_cluster import DescribeClusterBroker, DescribeClusterResponse
from walrusmq.protocol.messages.find_coordinator import Coordinator, FindCoordinatorResponse
from walrusmq.protocol.messages.metadata import (
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponsePartition,
    MetadataResponseTopic,
)

HOST = "127.0.0.1"


class Asked(NamedTuple):
    api: str
    request: Any
    at_s: float


class ForeignBroker(ThreadingTCPServer):
    """Node 1, with the topic ``t``. ``answers`` has a function for each API that it offers; None hangs up."""

    daemon_threads = True

    def __init__(self) -> None:
        super().__init__((HOST, 0), _Conversation)
        self.port = self.server_address[1]
        self.address = f"{HOST}:{self.port}"
        self.asked: list[Asked] = []
        self.answers: dict[str, Callable[[Any], Any]] = {
            "ApiVersions": self._api_versions,
            "Metadata": self.metadata,
            "DescribeCluster": self._cluster,
            "FindCoordinator": self._coordinator,
        }

    def answer(self, api: str, *responses: Any) -> None:
        """Give these responses in turn, and then repeat the last one."""
        left = list(responses)
        self.answers[api] = lambda _: left.pop(0) if len(left) > 1 else left[0]

    def requests(self, api: str) -> list[Asked]:
        return [each for each in self.asked if each.api == api]

    def metadata(self, _: Any = None) -> MetadataResponse:
        partition = MetadataResponsePartition(leader_id=1, replica_nodes=[1], isr_nodes=[1])
        return MetadataResponse(
            brokers=[MetadataResponseBroker(node_id=1, host=HOST, port=self.port)],
            controller_id=1,
            topics=[MetadataResponseTopic(name="t", topic_id=b"t" * 16, partitions=[partition])],
        )

    def _api_versions(self, _: Any) -> ApiVersionsResponse:
        offered = [api for api in API_BY_KEY.values() if api.name in self.answers]
        return ApiVersionsResponse(
            api_keys=[
                ApiVersion(api_key=api.key, min_version=api.min_version, max_version=api.max_version) for api in offered
            ]
        )

    def _cluster(self, _: Any) -> DescribeClusterResponse:
        brokers = [DescribeClusterBroker(broker_id=number, host=HOST, port=self.port) for number in (1, 2)]
        return DescribeClusterResponse(cluster_id="c", controller_id=1, brokers=brokers)

    def _coordinator(self, request: Any) -> FindCoordinatorResponse:
        found = [Coordinator(key=key, node_id=1, host=HOST, port=self.port) for key in request.coordinator_keys]
        return FindCoordinatorResponse(coordinators=found)


class _Conversation(StreamRequestHandler):
    server: ForeignBroker

    def handle(self) -> None:
        self.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with suppress(ConnectionError):  # the client may hang up at any time
            while size := self.rfile.read(4):
                frame = self.rfile.read(int.from_bytes(size))
                header, at = decode_request_header(frame)
                api, version = API_BY_KEY[header.api_key], header.api_version
                request, _ = codec(api.request, version).decode(frame, at)
                self.server.asked.append(Asked(api.name, request, time.monotonic()))
                response = self.server.answers.get(api.name, lambda _: None)(request)
                if response is None:
                    return
                body = encode_response_header(header.correlation_id, response_header_version(api.key, version) == 1)
                body += codec(api.response, version).encode(response)
                self.wfile.write(len(body).to_bytes(4) + body)


@contextmanager
def foreign_broker() -> Iterator[ForeignBroker]:
    with ForeignBroker() as broker:
        threading.Thread(target=broker.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield broker
        finally:
            broker.shutdown()

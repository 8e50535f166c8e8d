"""Like `foreign_broker`, but without a network and threads, so that our clients can talk to it in virtual time."""

from __future__ import annotations

import asyncio
import itertools
import socket
from collections import deque
from typing import Any, NamedTuple

from support.clients.offline import elapsed_s

from walrusmq.protocol.codec import codec
from walrusmq.protocol.frames import decode_request_header, encode_response_header, response_header_version
from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.protocol.messages.api_versions import ApiVersion, ApiVersionsResponse
from walrusmq.protocol.messages.find_coordinator import Coordinator, FindCoordinatorResponse
from walrusmq.protocol.messages.init_producer_id import InitProducerIdResponse
from walrusmq.protocol.messages.metadata import (
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponsePartition,
    MetadataResponseTopic,
)

HOST = "127.0.0.1"
ADDRESS = f"{HOST}:1"
TOPIC_ID = b"t" * 16


class Asked(NamedTuple):
    api: str
    version: int
    request: Any
    node_id: int
    at_s: float


class ScriptedCluster:
    """The nodes 1 and 2, with the topic ``t``, for tests with `in_client_time`. A node's port is its id.

    ``answers`` has a function for each API that the nodes offer. If it returns None, the node hangs up.
    """

    def __init__(self, monkeypatch):
        self.leaders = [1]
        self.topic_id = TOPIC_ID
        self.topic_error = 0

        #: By API: how long a response takes, and the latest version, if that isn't the codec's.
        self.delays_s = {}
        self.max_versions = {}

        producer_ids = itertools.count()
        self.asked = []
        self.answers = {
            "ApiVersions": self._list_versions,
            "Metadata": self._describe,
            "FindCoordinator": self._find_coordinator,
            "InitProducerId": lambda _: InitProducerIdResponse(producer_id=next(producer_ids)),
        }
        monkeypatch.setattr("walrusmq.client.network.connection.dial", self._dial)

    def script(self, api, *answers):
        """Answer with these functions in turn, and then repeat the last one."""
        turns = itertools.chain(answers, itertools.repeat(answers[-1]))
        self.answers[api] = lambda request: next(turns)(request)

    def requests(self, api):
        return [each for each in self.asked if each.api == api]

    def times_s(self, api):
        return [each.at_s for each in self.requests(api)]

    async def _dial(self, protocol, host, port, ssl_context, addresses):
        protocol.connection_made(_Link(self, port, protocol))

    def _list_versions(self, _):
        offered = [
            ApiVersion(api_key=api.key, max_version=self.max_versions.get(api.name, api.max_version))
            for api in API_BY_KEY.values()
            if api.name in self.answers
        ]
        return ApiVersionsResponse(api_keys=offered)

    def _describe(self, request):
        nodes = [MetadataResponseBroker(node_id=number, host=HOST, port=number) for number in (1, 2)]
        partitions = [
            MetadataResponsePartition(partition_index=at, leader_id=leader) for at, leader in enumerate(self.leaders)
        ]
        topic = MetadataResponseTopic(
            name="t", topic_id=self.topic_id, error_code=self.topic_error, partitions=partitions
        )
        return MetadataResponse(brokers=nodes, controller_id=1, topics=[topic] if request.topics else [])

    def _find_coordinator(self, request):
        found = [Coordinator(key=key, node_id=1, host=HOST, port=1) for key in request.coordinator_keys]
        return FindCoordinatorResponse(coordinators=found)


def hang_up(_):
    """An answer that closes the connection."""


class _Link(asyncio.Transport):
    """A client's connection to a node. Responses keep the order of their requests."""

    def __init__(self, cluster, node_id, protocol):
        with socket.socket() as closed:  # the client sets socket options, and ignores the errors
            super().__init__({"socket": closed})

        self._cluster = cluster
        self._node_id = node_id
        self._protocol = protocol

        self._responses = deque()
        self._busy_until = 0
        self._is_closed = False

    def write(self, data):
        frame = bytes(data[4:])
        header, at = decode_request_header(frame)
        api = API_BY_KEY[header.api_key]
        request, _ = codec(api.request, header.api_version).decode(frame, at)

        self._cluster.asked.append(Asked(api.name, header.api_version, request, self._node_id, elapsed_s()))
        if api.name == "Produce" and request.acks == 0:
            return

        loop = asyncio.get_running_loop()
        self._responses.append((header, self._cluster.answers[api.name](request)))
        self._busy_until = max(self._busy_until, loop.time() + self._cluster.delays_s.get(api.name, 0))
        loop.call_at(self._busy_until, self._respond)

    def _respond(self):
        header, response = self._responses.popleft()
        if self._is_closed:
            return
        if response is None:
            self._protocol.connection_lost(None)
            return

        is_flexible = response_header_version(header.api_key, header.api_version) == 1
        body = encode_response_header(header.correlation_id, is_flexible)
        body += codec(type(response), header.api_version).encode(response)
        frame = len(body).to_bytes(4) + body

        self._protocol.get_buffer(-1)[: len(frame)] = frame
        self._protocol.buffer_updated(len(frame))

    def close(self):
        self._is_closed = True

    abort = close

    def is_closing(self):
        return self._is_closed

    def set_write_buffer_limits(self, high=None, low=None):
        """Do nothing: every write arrives at once."""

    def get_write_buffer_size(self):
        return 0

"""Like `foreign_broker`, but without a network and threads, so that our clients can talk to it in virtual time."""

from __future__ import annotations

import asyncio
import itertools
import socket
from collections import deque

from support.clients.offline import elapsed_s
from support.external.broker_script import HOST, TOPIC_ID, BrokerScript

from walrusmq.protocol.messages.init_producer_id import InitProducerIdResponse
from walrusmq.protocol.messages.metadata import (
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponsePartition,
    MetadataResponseTopic,
)

ADDRESS = f"{HOST}:1"


class ScriptedCluster(BrokerScript):
    """The nodes 1 and 2, with the topic ``t``, for tests with `in_client_time`. A node's port is its id."""

    def __init__(self, monkeypatch):
        super().__init__(port=1)
        self.leaders = [1]
        self.topic_id = TOPIC_ID
        self.topic_error = 0

        #: How long a response takes, by API.
        self.delays_s = {}

        producer_ids = itertools.count()
        self.answers["Metadata"] = self._describe
        self.answers["InitProducerId"] = lambda _: InitProducerIdResponse(producer_id=next(producer_ids))
        monkeypatch.setattr("walrusmq.client.network.connection.dial", self._dial)

    def times_s(self, api):
        return [each.at_s for each in self.requests(api)]

    async def _dial(self, protocol, host, port, ssl_context, addresses):
        protocol.connection_made(_Link(self, port, protocol))

    def _describe(self, request):
        nodes = [MetadataResponseBroker(node_id=number, host=HOST, port=number) for number in (1, 2)]
        partitions = [
            MetadataResponsePartition(partition_index=at, leader_id=leader) for at, leader in enumerate(self.leaders)
        ]
        topic = MetadataResponseTopic(
            name="t", topic_id=self.topic_id, error_code=self.topic_error, partitions=partitions
        )
        return MetadataResponse(brokers=nodes, controller_id=1, topics=[topic] if request.topics else [])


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
        asked = self._cluster.receive(bytes(data[4:]), self._node_id, elapsed_s())
        if asked.api == "Produce" and asked.request.acks == 0:
            return

        loop = asyncio.get_running_loop()
        self._responses.append((asked, self._cluster.answers[asked.api](asked.request)))
        self._busy_until = max(self._busy_until, loop.time() + self._cluster.delays_s.get(asked.api, 0))
        loop.call_at(self._busy_until, self._respond)

    def _respond(self):
        asked, response = self._responses.popleft()
        if self._is_closed:
            return
        if response is None:
            self._protocol.connection_lost(None)
            return

        frame = asked.frame_of(response)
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

"""Like `foreign_broker`, but without a network and threads, so that our clients can talk to it in virtual time."""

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
        self.nodes = [1, 2]
        self.controller_id = 1
        self.leaders = [1]
        self.topic_id = TOPIC_ID
        self.topic_error = 0

        #: How long a response takes, by API.
        self.delays_s = {}
        #: The ports where nothing listens, and those that take requests but answer none.
        self.refusing = set()
        self.silent = set()
        #: The time and the port of each attempt to connect.
        self.dials = []
        self.links = []

        producer_ids = itertools.count()
        self.answers["Metadata"] = self._describe
        self.answers["InitProducerId"] = lambda _: InitProducerIdResponse(producer_id=next(producer_ids))
        monkeypatch.setattr("walrusmq.client.network.connection.dial", self._dial)

    def times_s(self, api):
        return [each.at_s for each in self.requests(api)]

    def nodes_asked(self, api):
        return [each.node_id for each in self.requests(api)]

    def open_ports(self):
        return sorted(link.node_id for link in self.links if not link.is_closing())

    def kill(self, node_id):
        """End a node's connections, and refuse new ones."""
        self.refusing.add(node_id)
        for link in self.links:
            if link.node_id == node_id and not link.is_closing():
                link.protocol.connection_lost(None)

    async def _dial(self, protocol, host, port, ssl_context, addresses):
        self.dials.append((elapsed_s(), port))
        if port in self.refusing:
            raise ConnectionRefusedError

        self.links.append(_Link(self, port, protocol))
        protocol.connection_made(self.links[-1])

    def _describe(self, request):
        nodes = [MetadataResponseBroker(node_id=number, host=HOST, port=number) for number in self.nodes]
        partitions = [
            MetadataResponsePartition(partition_index=at, leader_id=leader) for at, leader in enumerate(self.leaders)
        ]
        topic = MetadataResponseTopic(
            name="t", topic_id=self.topic_id, error_code=self.topic_error, partitions=partitions
        )
        topics = [topic] if request.topics else []
        return MetadataResponse(brokers=nodes, controller_id=self.controller_id, topics=topics)


class _Link(asyncio.Transport):
    """A client's connection to a node. Responses keep the order of their requests."""

    def __init__(self, cluster, node_id, protocol):
        with socket.socket() as closed:  # the client sets socket options, and ignores the errors
            super().__init__({"socket": closed})

        self._cluster = cluster
        self.node_id = node_id
        self.protocol = protocol

        self._responses = deque()
        self._busy_until = 0
        self._is_closed = False

    def write(self, data):
        asked = self._cluster.receive(bytes(data[4:]), self.node_id, elapsed_s())
        if self.node_id in self._cluster.silent or (asked.api == "Produce" and asked.request.acks == 0):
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
            self.protocol.connection_lost(None)
            return

        frame = asked.frame_of(response)
        self.protocol.get_buffer(-1)[: len(frame)] = frame
        self.protocol.buffer_updated(len(frame))

    def close(self):
        self._is_closed = True

    abort = close

    def is_closing(self):
        return self._is_closed

    def set_write_buffer_limits(self, high=None, low=None):
        """Do nothing: every write arrives at once."""

    def get_write_buffer_size(self):
        return 0

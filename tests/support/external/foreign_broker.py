"""A broker that isn't WalrusMQ, and answers whatever a test wants. It runs in threads, so commands can use it too."""

import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from socketserver import StreamRequestHandler, ThreadingTCPServer
from typing import Any

from support.external.broker_script import HOST, TOPIC_ID, BrokerScript, hang_up

from walrusmq.protocol.messages.describe_cluster import DescribeClusterBroker, DescribeClusterResponse
from walrusmq.protocol.messages.metadata import (
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponsePartition,
    MetadataResponseTopic,
)


class ForeignBroker(ThreadingTCPServer, BrokerScript):
    """Node 1, with the topic ``t``."""

    daemon_threads = True

    def __init__(self) -> None:
        ThreadingTCPServer.__init__(self, (HOST, 0), _Conversation)
        BrokerScript.__init__(self, port=self.server_address[1])

        self.address = f"{HOST}:{self.port}"
        self.answers |= {"Metadata": self.metadata, "DescribeCluster": self._cluster}

    def metadata(self, _: Any = None) -> MetadataResponse:
        partition = MetadataResponsePartition(leader_id=1, replica_nodes=[1], isr_nodes=[1])
        return MetadataResponse(
            brokers=[MetadataResponseBroker(node_id=1, host=HOST, port=self.port)],
            controller_id=1,
            topics=[MetadataResponseTopic(name="t", topic_id=TOPIC_ID, partitions=[partition])],
        )

    def _cluster(self, _: Any) -> DescribeClusterResponse:
        brokers = [DescribeClusterBroker(broker_id=number, host=HOST, port=self.port) for number in (1, 2)]
        return DescribeClusterResponse(cluster_id="c", controller_id=1, brokers=brokers)


class _Conversation(StreamRequestHandler):
    server: ForeignBroker

    def handle(self) -> None:
        self.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with suppress(ConnectionError):  # the client may hang up at any time
            while size := self.rfile.read(4):
                frame = self.rfile.read(int.from_bytes(size))
                asked = self.server.receive(frame, node_id=1, at_s=time.monotonic())

                response = self.server.answers.get(asked.api, hang_up)(asked.request)
                if response is None:
                    return
                self.wfile.write(asked.frame_of(response))


@contextmanager
def foreign_broker() -> Iterator[ForeignBroker]:
    with ForeignBroker() as broker:
        threading.Thread(target=broker.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield broker
        finally:
            broker.shutdown()

"""A minimal node for handler tests: a real cluster image that applies proposals immediately."""

import asyncio
import inspect
import time
from collections import defaultdict
from dataclasses import dataclass, field
from functools import partial
from types import SimpleNamespace
from typing import Any, cast

from walrusmq.broker.data_folder import NodeIdentity
from walrusmq.broker.handlers.cluster_view.failover_waits import FailoverWaits
from walrusmq.broker.handlers.cluster_view.view_state import ViewState
from walrusmq.broker.handlers.context import new_audit_log
from walrusmq.broker.metadata.command_encoding import decode_command, encode_command
from walrusmq.broker.metadata.commands import FEATURE_LEVEL, CommandListener, RegisterNode
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.producer_ids import ProducerIds, allocate_ids
from walrusmq.broker.partitions.led_partitions import LedPartitions
from walrusmq.broker.partitions.point_keeper import PointKeeper
from walrusmq.broker.security.authorizer import UNRESTRICTED, Access
from walrusmq.broker.server.client_activity import ClientActivity
from walrusmq.broker.server.handling import EncodedResponse
from walrusmq.broker.server.vicinity import Vicinity, locate_client
from walrusmq.broker.settings import Settings
from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import FencedLeaderEpoch, KafkaError, UnknownLeaderEpoch
from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.protocol.schema import schema_of
from walrusmq.runtime.timing.time_slicer import TimeSlicer
from walrusmq.runtime.work.tasks import SharedWork
from walrusmq.segments.log_config import LogConfig


@dataclass(slots=True)
class FakeConnection:
    listener_name: str = "CLIENT"
    local_host: str = "10.0.0.1"
    local_port: int = 9092
    peer_host: str = "10.0.0.9"
    sender: int = 1
    login: None = None
    is_librdkafka: bool = False
    stalls_at_new_leader: bool = False
    software: str = ""
    software_version: str = ""
    principal: str = "User:ANONYMOUS"
    client_host: str = "10.0.0.9"
    activity: ClientActivity = field(default_factory=ClientActivity)
    reports: list[str] = field(default_factory=list)

    def report(self, what: str) -> None:
        self.reports.append(what)

    @property
    def vicinity(self) -> Vicinity:
        return locate_client((self.peer_host, 50000), (self.local_host, self.local_port))

    @property
    def peer(self) -> str:
        return f"{self.peer_host}:50000"


@dataclass(slots=True)
class FakeContext:
    node: FakeNode
    api_version: int
    connection: FakeConnection = field(default_factory=FakeConnection)
    client_id: str | None = "test"
    access: Access = UNRESTRICTED
    is_gateway: bool = False

    @property
    def slicer(self) -> TimeSlicer:
        return self.node.slicer

    def only_broker(self) -> None:
        return None


@dataclass(slots=True)
class FakePartition:
    """The part of a partition's interface that ListOffsets, OffsetForLeaderEpoch and DeleteRecords use."""

    log_start_offset: int = 0
    high_watermark: int = 0
    log_end_offset: int = 0
    leader_epoch: int = 0
    may_be_deposed: bool = False
    may_have_moved: bool = False
    is_hidden: bool = False
    records: list[tuple[int, int]] = field(default_factory=list)
    """Timestamp and offset of each record."""
    epoch_ends: dict[int, tuple[int, int]] = field(default_factory=dict)
    config: LogConfig = field(default_factory=LogConfig)

    @property
    def last_stable_offset(self) -> int:
        return self.high_watermark

    def check_leader_epoch(self, current: int) -> None:
        if 0 <= current < self.leader_epoch:
            raise FencedLeaderEpoch("old")
        if current > self.leader_epoch:
            raise UnknownLeaderEpoch("new")

    async def offset_for_timestamp(self, timestamp: int) -> tuple[int, int] | None:
        return next((record for record in self.records if record[0] >= timestamp), None)

    async def offset_of_max_timestamp(self) -> tuple[int, int] | None:
        return max(self.records, key=lambda record: (record[0], -record[1]), default=None)

    def end_offset_for_epoch(self, epoch: int) -> tuple[int, int] | None:
        return self.epoch_ends.get(epoch)


class FakeNode:
    """Node 1 of a cluster; ``join`` adds others."""

    def __init__(self, **settings: Any) -> None:
        self.me = NodeIdentity(1, "WalrusMQ-test-cluster1")
        self.controller_id = 1
        self.authorizer = None
        self.audit_log = new_audit_log()
        self.proposer = self.cluster = self
        self.settings = Settings(**settings)
        self.image = ClusterImage()
        self.image.feature_level = FEATURE_LEVEL
        self.producer_ids = ProducerIds(partial(allocate_ids, self.me, self))
        self.slicer = TimeSlicer()
        self.shared_work = SharedWork()
        self.store: Any = SimpleNamespace(
            resources=SimpleNamespace(lease=SimpleNamespace(is_valid=True, valid_until_s=0))
        )
        self.store.offers = SimpleNamespace(has=lambda *_: False)
        self.disconnected: set[int] = set()
        self.failovers = FailoverWaits(
            self.image, lambda node_id: node_id not in self.disconnected, self.slicer, time.monotonic
        )
        self.view = ViewState(self.image)
        self._locks: dict[tuple[int, str], asyncio.Lock] = defaultdict(asyncio.Lock)
        self.led: Any = LedPartitions(self.me, self.image, self.settings, *[cast(Any, None)] * 5)
        self.points = PointKeeper(cast(Any, self), self.led, self.store)
        self.refusals: list[KafkaError] = []
        """Errors that the next proposals raise instead of being applied."""
        self.proposed: list[Any] = []
        self.hold: asyncio.Event | None = None
        """If present, proposals wait for it."""
        self.me.incarnation = self.join(1)

    def apply(self, command: Any) -> Any:
        payload = encode_command(command, self.image.feature_level)
        return self.image.apply(self.image.applied_index + 1, decode_command(payload))

    def join(self, node_id: int, rack: str | None = None, **listeners: tuple[str, int]) -> int:
        registered = [CommandListener(name=name, host=host, port=port) for name, (host, port) in listeners.items()]
        incarnation: int = self.apply(RegisterNode(node_id=node_id, rack=rack, listeners=registered))
        return incarnation

    async def propose(self, command: Any) -> Any:
        self.proposed.append(command)
        refusal = self.refusals.pop(0) if self.refusals else None
        if self.hold is not None:
            await self.hold.wait()
        else:
            await asyncio.sleep(0)
        if refusal is not None:
            raise refusal
        return self.apply(command)

    propose_batched = propose

    async def others_have_applied(self) -> None:
        """Do nothing: there are no other nodes to wait for."""

    async def catch_up(self, request_timeout_ms: int = 0) -> None:
        """Do nothing: a single node never lags."""

    def config_lock(self, resource_type: int, resource_name: str) -> asyncio.Lock:
        return self._locks[resource_type, resource_name]


def answer(handler: Any, request: Any, node: FakeNode, version: int, **connection: Any) -> Any:
    """A handler's response. The request and the response both pass through this version's codec."""
    context = FakeContext(node, version, FakeConnection(**connection))
    request_codec = codec(type(request), version)
    received, _ = request_codec.decode(request_codec.encode(request))
    outcome = handler(received, context)
    response = asyncio.run(outcome) if inspect.iscoroutine(outcome) else outcome
    body = response.body if isinstance(response, EncodedResponse) else codec(type(response), version).encode(response)
    sent, end = codec(API_BY_KEY[schema_of(type(request)).api_key].response, version).decode(body)
    assert end == len(body)
    return sent

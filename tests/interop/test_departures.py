"""Every client meets what Kafka doesn't do: a live reset, ``redeliver``, quick heartbeats, and a gateway's forwarding.

``test_rotation.py`` does the same for the forwarding of a former leader.
"""

import subprocess
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing

import pytest
from interop.compat.piped_consumers import PATIENCE_S, PipedConsumers
from interop.compat.programs import ENVIRONMENT
from interop.compat.rotation import PIPES
from support.processes.broker_process import installed_command
from support.timing.long_leases import LONG_LEASES

from walrusmq.blocking import Admin
from walrusmq.broker.groups.reset_fences import ResetFences
from walrusmq.broker.handlers import offset_fetch
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.offset_fetch import OffsetFetchResponseGroup
from walrusmq.testing.nodes.local_cluster import LocalCluster

#: The first run of a toolchain's clients fetches and compiles them.
pytestmark = [pytest.mark.slow, pytest.mark.posix("process groups"), pytest.mark.timeout(800)]

PLATFORMATIC = "@platformatic/kafka"
WITH_CONSUMER_PROTOCOL = ("confluent-kafka", "Java", "franz-go", PLATFORMATIC)
#: `redeliver` is a live reset too, so only the soak run starts the command for all clients.
WITH_COMMAND = ("sarama", PLATFORMATIC)
KINDS = [(client, "classic") for client in PIPES] + [(client, "consumer") for client in WITH_CONSUMER_PROTOCOL]
#: The test kit's own interval would hide that heartbeats are quicker after a change.
SETTINGS = {**LONG_LEASES, "group.consumer.heartbeat.interval.ms": 5000, "gateway.listen": 0}


def follow_redeliver(cluster: LocalCluster, admin: Admin, consumers: PipedConsumers, protocol: str) -> None:
    def has_committed(offset: int) -> bool:
        return list(admin.group_offsets(name).values()) == [offset]

    name = consumers.name
    admin.create_topic(name, partitions=1)
    for value in "abc":
        cluster.send(name, value)
    consumers.start()
    consumers.until(lambda: len(consumers.handled()) == 3 and has_committed(3))
    assert admin.describe_group(name).protocol == protocol

    cluster.redeliver(name, 2, timeout=PATIENCE_S)
    consumers.until(lambda: len(consumers.handled()) >= 5 and has_committed(3))
    assert consumers.handled() == list("abcbc")


def follow_command(cluster: LocalCluster, consumers: PipedConsumers, client: str) -> None:
    name = consumers.name
    words = ["groups", "reset", name, "--to", "0", "--live", "--wait", str(PATIENCE_S), "-b", cluster.bootstrap_servers]
    if client == PLATFORMATIC:  # it can undo a reset, so the command asks
        words.append("--yes")
    said = subprocess.run([*installed_command(), *words], env=ENVIRONMENT, capture_output=True, text=True, check=True)
    assert "has 1 member again" in said.stderr
    assert (PLATFORMATIC in said.stderr) == (client == PLATFORMATIC)
    consumers.until(lambda: len(consumers.handled()) >= 8)
    assert consumers.handled() == list("abcbcabc")


def refuse_offset_fetches(patch: pytest.MonkeyPatch) -> None:
    """Refuse each group twice at its start and after each reset, as when its coordinator changes. Our admin is spared.

    The refusals must end: KafkaJS asks once for each node, and joins again if the first answer is NOT_COORDINATOR.
    """
    respond, begin = offset_fetch._group_response, ResetFences.begin
    codes = defaultdict(lambda: iter([ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.NOT_COORDINATOR]))

    def begin_reset(fences, group_id):
        begin(fences, group_id)
        codes.pop(group_id, None)

    async def refuse(requested, context, *more):
        if "walrus" not in (context.client_id or "") and (code := next(codes[requested.group_id], None)):
            return OffsetFetchResponseGroup(group_id=requested.group_id, error_code=code)
        return await respond(requested, context, *more)

    patch.setattr(offset_fetch, "_group_response", refuse)
    patch.setattr(ResetFences, "begin", begin_reset)


@pytest.fixture(scope="module", params=["through a gateway", pytest.param("directly", marks=pytest.mark.soak)])
def trials(request, workshop, tmp_path_factory) -> Iterator[dict[tuple[str, str], Future]]:
    """All clients run at once, because they mostly wait for their next heartbeat or commit."""

    async def gateway_of(node) -> str:
        return "{}:{}".format(*node.gateway_address)

    def trial(client: str, protocol: str) -> None:
        with closing(PipedConsumers(workshop, client, bootstrap, folder, protocol)) as consumers:
            follow_redeliver(cluster, admin, consumers, protocol)
            if client in WITH_COMMAND or request.param == "directly":
                follow_command(cluster, consumers, client)

    folder = tmp_path_factory.mktemp("consumers")
    settings = {name.replace(".", "_"): value for name, value in SETTINGS.items()}
    with (
        pytest.MonkeyPatch.context() as patch,
        LocalCluster(nodes=3, **settings) as cluster,
        Admin(cluster.bootstrap_servers, request_timeout_ms=60_000) as admin,
    ):
        if request.param == "directly":
            refuse_offset_fetches(patch)

        first = cluster.brokers[0]  # the programs in Go and JavaScript take a single address
        bootstrap = first.bootstrap_servers if request.param == "directly" else first._ask(gateway_of)
        with ThreadPoolExecutor(len(KINDS)) as pool:
            yield {kind: pool.submit(trial, *kind) for kind in KINDS}


@pytest.mark.parametrize(("client", "protocol"), KINDS)
def test_each_client_reads_records_again_after_redeliver_and_a_live_reset(trials, client, protocol) -> None:
    trials[client, protocol].result()

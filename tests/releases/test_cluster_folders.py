"""A released cluster opens whole: its replicas, transactions, groups, queues, users, object store and schemas."""

import asyncio
import sys
from contextlib import asynccontextmanager

import pytest
from support.nodes.embedded import settings
from support.releases.released_cluster import LOGIN, ask_registry, records_of, served
from support.releases.released_folders import RELEASES, cluster_settings, expectation, unpack
from support.timing.clocks import MovedClock
from support.waiting import eventually

from walrusmq.blocking import Producer, ShareConsumer
from walrusmq.broker.node import Node

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(sys.platform != "linux", reason="the nodes need a loopback address other than 127.0.0.1"),
]


@asynccontextmanager
async def running_cluster(record, name, folder):
    """The cluster on the day that it was recorded. Yields its address, and that of its registry if it has one."""
    expected, nodes = expectation(record), []
    unpack(record, f"{name}/store", folder / "store")
    for number, address in enumerate(expected["addresses"], 1):
        given = cluster_settings(folder, number, address, has_registry=expected["has_registry"])
        data = unpack(record, f"{name}/{number}", given["data.dir"])
        nodes.append(Node(settings(data, **given), clock=MovedClock(expected["now_ms"])))
    try:
        await asyncio.gather(*(node.start() for node in nodes))
        yield given["listen"], f"http://{given['schema.registry.listen']}" if expected["has_registry"] else None
    finally:
        await asyncio.gather(*(node.stop() for node in nodes))


def check(expected, servers, registry_url):
    found = served(servers, registry_url)
    for section, recorded in expected["served"].items():
        assert found[section] == recorded, section

    with ShareConsumer(servers, "jobs", group="workers", **LOGIN) as worker:
        jobs = [worker.getone() for _ in range(2)]
    assert sorted((job.offset, job.delivery_count) for job in jobs) == [(1, 2), (4, 1)]

    with Producer(servers, transactional_id="payer", **LOGIN) as successor, successor.transaction():
        successor.send("payments", "new", timestamp_ms=expected["now_ms"])
    eventually(lambda: records_of(servers, "payments")[-1].endswith("new"))
    assert records_of(servers, "payments")[:-1] == found["topic payments"], "the open transaction is aborted"

    if registry_url is not None:
        new_id = ask_registry(registry_url, "POST", "subjects/new/versions", {"schema": '"string"'})["id"]
        assert new_id > max(each["id"] for each in found["registry schemas?deleted=true"])


@pytest.mark.parametrize("release", sorted(path.stem for path in RELEASES.glob("clusters/*.json")))
async def test_a_released_cluster_serves_the_same_and_goes_on_where_it_was(tmp_path, release):
    """The killed cluster and the stopped one have the same addresses, so they run one after the other."""
    record = f"clusters/{release}"
    for name in expectation(record)["folders"]:
        async with running_cluster(record, name, tmp_path / name) as addresses:
            await asyncio.to_thread(check, expectation(record), *addresses)

"""Stock clients produce, consume and commit through the crash of a node, directly and through a gateway."""

from contextlib import ExitStack
from pathlib import Path

import pytest
from support.clients.stock_traffic import CLIENTS, PARTITIONS, stock_traffic
from support.processes.clusters import ClusterOfProcesses, cluster
from support.waiting import eventually

from walrusmq.blocking import Admin
from walrusmq.cli import main

pytestmark = [pytest.mark.soak, pytest.mark.timeout(300)]

SETTINGS = {"gateway.listen": "127.0.0.1:0", "replica.rejoin.ms": 200, "offsets.topic.num.partitions": 3}


def is_in_sync(nodes: ClusterOfProcesses) -> bool:
    return all(len(each.isrs) == 3 for topic in nodes.metadata(3).topics.values() for each in topic.partitions.values())


@pytest.mark.parametrize("client", CLIENTS)
def test_nothing_is_lost_repeated_or_refused_when_nodes_crash_in_turn(tmp_path: Path, client: str) -> None:
    with cluster(tmp_path, 3, settings=SETTINGS) as nodes, ExitStack() as stack:
        eventually(lambda: len(nodes.voters(1)) == 3)
        routes = {"direct": nodes.bootstrap, "gateway": nodes.nodes[3].gateway}
        with Admin(nodes.bootstrap) as admin:
            for topic in routes:
                admin.create_topic(topic, partitions=PARTITIONS)
                admin.reset_group(topic, "earliest", topic)
        flows = [stack.enter_context(stock_traffic(client, address, topic)) for topic, address in routes.items()]
        for node_id in (1, 2):
            assert main(["rollover", "__consumer_offsets", "--to", str(node_id), "-b", nodes.bootstrap]) == 0
            for flow in flows:
                flow.goes_on()
            nodes.nodes[node_id].kill()
            for flow in flows:
                flow.goes_on()
            nodes.nodes[node_id].start()
            eventually(lambda: is_in_sync(nodes))

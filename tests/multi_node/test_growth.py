"""A cluster of real processes grows, loses a rack and shrinks under stock clients, and nobody moves a partition."""

import json
from collections import Counter
from contextlib import ExitStack

import pytest
from support.clients.stock_traffic import PARTITIONS, stock_traffic
from support.processes.clusters import cluster
from support.waiting import eventually

from walrusmq.blocking import Admin, Consumer, Producer
from walrusmq.cli import main

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

RACKS = dict(enumerate("abccab", 1))
SETTINGS = {
    "monitor.check.ms": 500,
    "replica.rejoin.ms": 1_000,
    "repair.delay.ms": 2_000,
    "offsets.topic.num.partitions": 3,
}
CLIENTS = ("confluent-kafka", "aiokafka")
TABLE = {b"%d" % number: bytes(1_000) for number in range(60)}
SETTLE_S = 120


@pytest.mark.soak
def test_a_cluster_grows_to_six_nodes_loses_a_rack_gets_it_back_and_shrinks_to_three(tmp_path, capsys):
    with cluster(tmp_path, 0, settings=SETTINGS) as nodes, ExitStack() as stack:
        first = nodes.add({"broker.rack": RACKS[1]})
        admin = stack.enter_context(Admin(first.bootstrap))
        admin.create_topic("table", partitions=6, configs={"cleanup.policy": "compact"})
        with Producer(first.bootstrap) as producer:
            for key, value in TABLE.items():
                producer.send("table", value, key=key)

        clients = []
        for name in CLIENTS:
            admin.create_topic(name, partitions=PARTITIONS)
            clients.append(stack.enter_context(stock_traffic(name, first.bootstrap, name, retries_commits=True)))

        def run(*words):
            capsys.readouterr()
            status = main([*words, "--bootstrap", first.bootstrap])
            return status, capsys.readouterr().out

        def places():
            """The nodes of the open segments, and of the sealed ones that have records."""
            segments = [segment for topic in ("table", *CLIENTS) for segment in admin.describe_segments(topic)]
            opened = [segment.nodes for segment in segments if segment.end_offset is None]
            return opened, [segment.nodes for segment in segments if segment.end_offset and segment.size_bytes]

        def is_spread_over(node_ids):
            opened, sealed = places()
            written = Counter(node_id for members in opened for node_id in members)
            is_even = all(abs(written[node_id] - written.total() / len(node_ids)) <= 2 for node_id in node_ids)
            are_apart = all(len({RACKS[node_id] for node_id in held}) == 3 for held in opened + sealed)
            return written.keys() == node_ids and is_even and are_apart

        def settles(condition):
            eventually(condition, SETTLE_S)
            for traffic in clients:
                traffic.goes_on()

        for size in (3, 6):
            while len(nodes.nodes) < size:
                nodes.add({"broker.rack": RACKS[len(nodes.nodes) + 1]})
            settles(lambda: is_spread_over(nodes.nodes.keys()))
        settles(lambda: "survives the loss of any one of them (a, b, c)" in run("doctor")[1])
        listed = json.loads(run("nodes", "--json")[1])["nodes"]
        assert {node["node_id"]: node["rack"] for node in listed if node["share"] > 0} == RACKS

        rack_c = [nodes.nodes[3], nodes.nodes[4]]
        for node in rack_c:
            node.kill()
        settles(lambda: all(len(set(held) - {3, 4}) == 3 for kind in places() for held in kind))
        assert "rack c is down" in run("doctor")[1]

        for node in rack_c:
            node.start()
        settles(lambda: is_spread_over(nodes.nodes.keys()))

        for node_id in (2, 3, 5):
            assert run("node", "remove", str(node_id))[0] == 0
            nodes.nodes[node_id].wait_ended()
        settles(lambda: is_spread_over({1, 4, 6}))

        with Consumer(first.bootstrap, "table") as consumer:
            assert sorted((record.key, record.value) for record in consumer.read(until="end")) == sorted(TABLE.items())


def test_a_compacted_topic_that_was_placed_by_hand_stays_until_doctors_advice_is_taken(tmp_path, capsys):
    with cluster(tmp_path, 1, settings=SETTINGS) as nodes, Admin(nodes.bootstrap) as admin:
        where = ["--bootstrap", nodes.bootstrap]
        admin.create_topic("pinned", configs={"walrus.rotation": "off"})
        admin.create_topic("table", partitions=6, replication_factor=1, configs={"cleanup.policy": "compact"})
        assert main(["rollover", "table", "--to", "1", *where]) == 0
        nodes.add()

        main(["doctor", *where])
        assert "`walrusmq balance table -b " in capsys.readouterr().out
        assert main(["balance", "", *where]) == 1
        assert "name is empty" in capsys.readouterr().err
        assert main(["balance", "pinned", *where]) == 1
        assert "walrus.rotation" in capsys.readouterr().err

        assert main(["balance", "--all", *where]) == 0
        eventually(lambda: [segment.nodes[0] for segment in admin.describe_segments("table")].count(2) == 3)
        main(["doctor", *where])
        assert "walrusmq balance" not in capsys.readouterr().out

import time

import pytest
from support.waiting import eventually

from walrusmq.blocking import Admin, Producer
from walrusmq.cli import main
from walrusmq.testing import Cluster

pytestmark = pytest.mark.slow


def test_a_dead_node_beyond_until_fails_the_command_unless_the_times_are_in_order(capsys):
    with Cluster(3) as cluster, Admin(cluster.bootstrap_servers) as admin:
        bootstrap = ["-b", cluster.bootstrap_servers]
        admin.create_topic("t", partitions=1, replication_factor=1)
        first = cluster.leader("t")
        second = next(broker for broker in cluster.brokers if broker is not first)

        with Producer(cluster.bootstrap_servers) as producer:
            producer.send("t", "old", timestamp_ms=int(time.time() - 3600) * 1000)
            for broker in second, first:
                producer.send("t", "new")
                assert main(["rollover", "t", "--to", str(broker.node_id), *bootstrap]) == 0

        second.kill()
        eventually(lambda: len(admin.describe_cluster().nodes) == 2)
        capsys.readouterr()

        assert main(["consume", "t", "--until", "30m", *bootstrap]) == 1
        said = capsys.readouterr()
        assert said.out == "old\n"
        assert "can't read offset" in said.err

        assert main(["consume", "t", "--until", "30m", "--in-order", *bootstrap]) == 0
        assert capsys.readouterr() == ("old\n", "")

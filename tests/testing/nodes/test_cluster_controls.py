"""What a cluster says about its nodes and links. No step waits for a lease to end."""

import pytest
from support.timing.long_leases import LONG_LEASES

from walrusmq.testing import Broker, Cluster

pytestmark = pytest.mark.medium


def faults_of(cluster):
    return cluster._handle.call("_faults")


def test_a_cluster_knows_its_roles_and_names_each_fault_that_a_test_has_caused():
    cluster = Cluster(**LONG_LEASES)
    with cluster:
        first, second, third = cluster.brokers
        assert repr(cluster) == f"<Cluster {','.join(each.bootstrap_servers for each in cluster.brokers)}>"
        with pytest.raises(RuntimeError, match="already running"):
            cluster.start()

        cluster.create_topic("t", partitions=3)
        cluster.send("t", b"v", partition=2)
        assert {cluster.leader("t", at) for at in range(3)} == {first, second, third}
        assert {cluster.controller(), cluster.coordinator("g")} <= {first, second, third}
        assert (len(cluster.records("t")), cluster.transactions, cluster.groups) == (1, {}, {})

        for call, kind, text in [
            (lambda: cluster.leader("t", 3), LookupError, "no partition 3 of 't'; topics and records: t"),
            (lambda: cluster.cut_link(first, first), ValueError, "a link connects two nodes"),
            (lambda: cluster.isolate(Broker()), ValueError, "isn't a node of this cluster"),
            (lambda: cluster.heal(first, second, third), TypeError, "at most two nodes, not 3"),
        ]:
            with pytest.raises(kind, match=text):
                call()

        links = [f"the link between brokers[{one}] and brokers[{other}] is cut" for one, other in ("01", "02", "12")]
        cluster.cut_link(third, second)
        with cluster.isolate(third):
            assert faults_of(cluster) == links[1:]
        assert cluster.summary().endswith(f"groups: none; {links[2]}")

        cluster.isolate(first)
        with pytest.raises(RuntimeError, match="this cluster has no majority: the link between"):
            cluster.controller()
        for healed, left in [((first, second), links[1:]), ((first,), links[2:]), ((), [])]:
            cluster.heal(*healed)
            assert faults_of(cluster) == left

        second.pause()
        third.kill()
        with pytest.raises(RuntimeError, match=r"no majority: brokers\[1\] is paused, brokers\[2\] is down"):
            cluster.records("t")

    assert (repr(cluster), cluster.brokers) == ("<Cluster that is not running>", ())
    with pytest.raises(RuntimeError, match="isn't running"):
        cluster.heal()


@pytest.mark.parametrize("nodes", [0, 10])
def test_a_cluster_has_one_to_nine_nodes(nodes):
    with pytest.raises(ValueError, match=f"1 to 9 nodes here, not {nodes}"):
        Cluster(nodes)

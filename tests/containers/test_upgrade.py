"""New containers take over the volumes of old ones."""

from concurrent.futures import ThreadPoolExecutor

from docker.models.containers import Container

from benchmarks.containers import PATIENCE_S, CheckedTraffic, ContainerCluster
from walrusmq.testing import WalrusMQContainer

SETTINGS = {"WALRUS_MONITOR_CHECK_MS": "100", "WALRUS_MAX_SEGMENT_ENTRIES": "25"}


def replace(node: WalrusMQContainer, image: str) -> None:
    old = node.get_wrapped_container()
    old.stop()
    old.remove()
    node.image = image
    assert node.start(PATIENCE_S).get_wrapped_container().image.id == image


def test_a_cluster_is_upgraded_node_by_node_under_load_and_then_survives_a_full_stop(
    earlier_image: str, image: str
) -> None:
    with ContainerCluster(earlier_image, SETTINGS) as cluster, ThreadPoolExecutor() as threads:
        with CheckedTraffic(cluster.bootstrap, "upgrade") as traffic:
            traffic.wait_for_progress()
            for node in cluster.nodes:
                replace(node, image)
                cluster.wait_for_all()
                traffic.wait_for_progress(100)  # segments rotate across old and new nodes
        containers = [node.get_wrapped_container() for node in cluster.nodes]
        list(threads.map(Container.stop, containers))
        for container in reversed(containers):  # so they also change their addresses
            container.start()
        cluster.wait_for_all()
        traffic.read_again()

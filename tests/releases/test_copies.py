"""``walrusmq copy`` between this version and 0.12.0, which doesn't know placed batches."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.processes.clusters import cluster
from support.processes.copying import SMALL, assert_same, assert_same_offsets, delete_records, fill_with_gaps, place
from support.releases.record_release import install
from support.wire.placing import placed

from walrusmq.blocking import Producer
from walrusmq.cli import main
from walrusmq.testing import Broker

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]

RELEASE = "5e0072b6"
START = 2**31 - 1


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    if subprocess.run(["git", "cat-file", "-e", RELEASE], check=False, capture_output=True).returncode:
        pytest.skip("this clone doesn't have the release's commit")
    return [str(install(RELEASE, tmp_path_factory.mktemp("release")).with_name("walrusmq"))]


@pytest.fixture
def source() -> Iterator[Broker]:
    """Its topic ``t`` begins at a high offset, and has had transactions."""
    with Broker(**SMALL) as broker:
        broker.create_topic("t")
        place(broker.bootstrap_servers, "t", placed(0, START))
        delete_records(broker.bootstrap_servers, "t", START)
        fill_with_gaps(broker.bootstrap_servers, "t", 5)
        yield broker


def test_the_release_serves_kept_offsets_after_a_rollback(source: Broker, old: list[str], tmp_path: Path) -> None:
    with cluster(tmp_path, 1, None, {"feature.level.max": 10}) as nodes:
        words = ["copy", "t", "--keep-offsets", "--from", source.bootstrap_servers, "--to", nodes.bootstrap]
        assert main(words) == 0

        node = nodes.nodes[1]
        node.kill()  # so the release has to scan the open segment
        node.downgrade(old)
        node.start()

        assert_same_offsets(source.bootstrap_servers, nodes.bootstrap, "t")
        with Producer(nodes.bootstrap) as producer:
            assert producer.send("t", "next").offset == source.send("t", "next").offset


def test_a_copy_that_the_release_has_begun_goes_on(source: Broker, old: list[str]) -> None:
    with Broker(**SMALL) as target:
        words = ["copy", "t", "--from", source.bootstrap_servers, "--to", target.bootstrap_servers]
        subprocess.run([*old, *words], check=True)
        fill_with_gaps(source.bootstrap_servers, "t", 5)

        assert main(words) == 0
        assert_same(source.bootstrap_servers, target.bootstrap_servers, "t")

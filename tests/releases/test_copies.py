"""``walrusmq copy`` between this version and earlier ones. 0.12.0 doesn't know placed batches."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.processes.clusters import cluster
from support.processes.copying import (
    SMALL,
    assert_same,
    assert_same_offsets,
    commit,
    committed,
    delete_records,
    fill_with_gaps,
    place,
)
from support.releases.record_release import install
from support.wire.placing import placed

from walrusmq.blocking import Producer
from walrusmq.cli import main
from walrusmq.testing import Broker

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]

RELEASE = "5e0072b6"
FIRST_WITH_MIRRORS = "309c8b76"
START = 2**31 - 1


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    return command_of(RELEASE, tmp_path_factory.mktemp("release"))


def command_of(release: str, folder: Path) -> list[str]:
    if subprocess.run(["git", "cat-file", "-e", release], check=False, capture_output=True).returncode:
        pytest.skip("this clone doesn't have the release's commit")
    return [str(install(release, folder).with_name("walrusmq"))]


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


def test_the_mirrors_and_promotions_of_0_14_go_on(source: Broker, tmp_path: Path) -> None:
    old = command_of(FIRST_WITH_MIRRORS, tmp_path)
    source.send("promoted", "a")
    commit(source.bootstrap_servers, "g", "t", source.records("t")[3].offset)

    with Broker(**SMALL) as target:
        there, here = source.bootstrap_servers, target.bootstrap_servers
        forth = ["copy", "--renumber", "--from", there, "--to", here]
        subprocess.run([*old, *forth, "promoted", "--promote"], check=True)
        with subprocess.Popen([*old, *forth, "t", "--follow"], stderr=subprocess.PIPE, text=True) as follower:
            try:
                assert any("caught up" in line for line in follower.stderr or ())
            finally:
                follower.kill()

        fill_with_gaps(there, "t", 5)
        commit(there, "g", "t", source.records("t")[5].offset)
        assert main([*forth, "--all", "--promote"]) == 0
        assert_same(there, here, "t")
        assert committed(here, "g") == 5

        target.send("promoted", "b")
        assert main(["copy", "--from", here, "--to", there, "promoted", "--promote"]) == 0
        assert_same(here, there, "promoted")

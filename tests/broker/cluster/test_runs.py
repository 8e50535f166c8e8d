"""What a node reports as lost when it registers. That decides whether it is still a witness."""

import asyncio
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from support.nodes.embedded import Wire, create_topic, running_node, settings
from support.nodes.embedded_clusters import again, put, roll, three_nodes
from support.timing.long_leases import LONG_LEASES
from support.waiting import until

from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import EndSession, Loss
from walrusmq.broker.node import Node
from walrusmq.runtime.disk.files import OsFiles

pytestmark = pytest.mark.slow


class Rebooted(OsFiles):
    def boot_id(self) -> str:
        return "another-boot"


def loss_since(node: Node, incarnation: int) -> Loss:
    own = node.image.nodes[node.node_id]
    return max((loss for loss in Loss if loss and own.has_lost(loss, incarnation)), default=Loss.NONE)


def stopped(folder: Path) -> None:
    """Leave the folder as the clean stop did."""


def crashed(folder: Path) -> None:
    (folder / "segments.clean").unlink()


def without_run_id(folder: Path) -> None:
    (folder / "topics/run").unlink()


def wiped(folder: Path) -> None:
    shutil.rmtree(folder / "topics")


def copied(folder: Path) -> None:
    (folder / "topics").rename(folder / ".original")
    shutil.copytree(folder / ".original", folder / "topics")


@pytest.mark.parametrize("number", [1, 3], ids=["founder", "joiner"])
async def test_each_start_reports_what_it_finds(tmp_path: Path, number: int) -> None:
    steps: list[tuple[Callable[[Path], None], OsFiles, Loss]] = [
        (crashed, OsFiles(), Loss.NONE),
        (stopped, Rebooted(), Loss.NONE),
        (crashed, OsFiles(), Loss.UNSYNCED),
        (without_run_id, OsFiles(), Loss.ANY),
        (wiped, OsFiles(), Loss.ANY),
        (stopped, OsFiles(), Loss.NONE),
        (copied, OsFiles(), Loss.ANY),
    ]
    async with three_nodes(tmp_path) as nodes:
        node = nodes[number - 1]
        await node.stop()
        for change, files, loss in steps:
            change(tmp_path / str(number))
            before = node.me.incarnation
            async with again(node, files=files) as node:
                assert (node.node_id, loss_since(node, before)) == (number, loss), change.__name__


async def test_records_of_an_earlier_run_count_as_a_loss(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as (_, _, three):
        await three.stop()
        earlier = (tmp_path / "3/topics/run").read_bytes()
        async with again(three) as later:
            pass
        (tmp_path / "3/topics/run").write_bytes(earlier)
        async with again(three) as rolled_back:
            assert loss_since(rolled_back, later.me.incarnation) == Loss.ANY


async def test_a_crash_between_registering_and_storing_the_id_is_no_loss(tmp_path: Path) -> None:
    class NeverStoresTheId(OsFiles):
        def replace(self, source: str, target: str, /) -> None:
            if not target.endswith("topics/run") or b" next " in Path(source).read_bytes():
                super().replace(source, target)

    async with three_nodes(tmp_path) as (_, _, three):
        await three.stop()
        for files in (NeverStoresTheId(), NeverStoresTheId(), OsFiles()):
            async with again(three, files=files) as later:
                assert loss_since(later, three.me.incarnation) == Loss.NONE


async def test_a_start_that_never_registers_keeps_the_evidence_of_a_power_loss(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as (one, two, three):
        for node in (one, two, three):
            await node.kill()
        crashed(tmp_path / "3")
        use = (tmp_path / "3/segments.use").read_bytes()
        waiting = Node(settings(tmp_path / "3"), files=Rebooted())
        starting = asyncio.create_task(waiting.start())
        await until(lambda: waiting.http_address[1])
        starting.cancel()
        await asyncio.wait([starting])
        assert (tmp_path / "3/segments.clean").exists()
        assert (tmp_path / "3/segments.use").read_bytes() == use

        back = [
            Node(
                settings(tmp_path / str(node.node_id), internal_listen=node.settings.internal_listen), files=Rebooted()
            )
            for node in (two, three)
        ]
        try:
            await asyncio.gather(*(node.start() for node in back))
            assert loss_since(back[1], three.me.incarnation) == Loss.UNSYNCED
        finally:
            await asyncio.gather(*(node.kill() for node in back))


async def test_a_single_node_stores_no_run_id(tmp_path: Path) -> None:
    async with running_node(tmp_path):
        assert not (tmp_path / "topics/run").exists()


async def test_a_loss_during_a_registration_gets_a_registration_of_its_own(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as (one, two, _):
        incarnations: list[int] = []

        def note(change: MetadataChange) -> None:
            if change.index == one.image.nodes[2].incarnation:
                incarnations.append(change.index)

        one.image.subscribe(note)
        first = asyncio.create_task(two.cluster.report_loss())
        while not (two.log._forwarding.tasks or first.done()):  # noqa: ASYNC110
            await asyncio.sleep(0)
        await two.cluster.report_loss()
        await first
        await until(lambda: one.image.applied_index >= two.me.incarnation)
        assert len(incarnations) == 2
        assert loss_since(two, incarnations[0]) == Loss.ANY


async def test_a_loss_that_could_not_be_reported_is_left_for_the_next_start(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as (one, two, three):
        await one.kill()
        await two.kill()
        report = asyncio.create_task(three.cluster.report_loss())
        await until(lambda: not (tmp_path / "3/topics/run").exists())
        await three.stop()
        await asyncio.wait([report])
        assert report.cancelled()


async def test_a_node_gives_up_its_lease_before_it_reports_a_loss(tmp_path: Path, caplog) -> None:
    """The report ends its incarnation at once, and a node whose disk is failing may not hear of that."""
    async with three_nodes(tmp_path, **LONG_LEASES) as (one, two, three):
        await one.kill()
        await two.kill()
        report = asyncio.create_task(three.cluster.report_loss())
        await until(lambda: not three.store.resources.lease.is_valid)
        assert "no controller has answered" not in caplog.text
        await three.stop()
        await asyncio.wait([report])


async def test_a_node_that_is_declared_dead_registers_again_once_and_without_a_loss(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as (_, two, _):
        before = two.me.incarnation
        await two.proposer.propose(EndSession(node_id=2, incarnation=before))
        assert not two.cluster.registration.session.is_valid(two.clock.monotonic())
        await until(lambda: two.me.incarnation > before)
        assert loss_since(two, before) == Loss.NONE


async def test_a_node_whose_topics_were_wiped_after_a_clean_stop_takes_records_again(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as (one, two, three):
        async with await Wire.to(one) as wire:
            await create_topic(wire, "t", **{"walrus.rotation": "off"})
        await roll([one, two, three], "t", 3)
        lost = await put([one, two, three], "t", b"lost")
        await three.stop()
        wiped(tmp_path / "3")
        async with again(three) as back:
            assert await put([back], "t", b"new") > lost

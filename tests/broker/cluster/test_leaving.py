"""The removal of a node that holds records, live or dead."""

from pathlib import Path

import pytest
from support.nodes.embedded import Wire, create_topic
from support.nodes.embedded_clusters import leading, others, put, roll, three_nodes
from support.nodes.replicated_topic import replicated_topic
from support.waiting import until
from support.wire.reading import read_compacted

from walrusmq.broker.cluster import leaving
from walrusmq.broker.metadata.commands import RemoveNode
from walrusmq.consensus.errors import ProposalUncertain
from walrusmq.protocol.errors import ErrorCode

pytestmark = pytest.mark.slow


async def test_a_dead_nodes_records_are_given_up_only_on_request_and_after_its_lease(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, lease_ms=1500) as nodes:
        one, two, three = nodes
        async with await Wire.to(one) as wire:
            await create_topic(wire, "t")
        for leader in (3, 2, 3):
            await roll(nodes, "t", leader)
            last_offset = await put(nodes, "t", b"on %d" % leader)
        valid_until_s = three.cluster.registration.session.valid_until_s
        await three.kill()
        await until(lambda: not one.image.is_live(3))

        code, message = await two.cluster.remove_node(3)
        assert code == ErrorCode.POLICY_VIOLATION
        assert "t-0 (offsets 0 to 0, 2 and later)" in message
        assert "--lose-records" in message
        code, _ = await two.cluster.remove_node(3, loses_records=True)
        assert code == ErrorCode.REASSIGNMENT_IN_PROGRESS or one.clock.monotonic() > valid_until_s
        if code:
            await until(lambda: others(one).controller.has_no_lease(3))
            assert await two.cluster.remove_node(3, loses_records=True) == (ErrorCode.NONE, "")

        assert await put([one, two], "t", b"new") > last_offset
        async with await Wire.to(leading([one, two], "t")) as wire:
            assert [record.value for record in await read_compacted(wire, "t", max_wait_ms=500)] == [b"on 2", b"new"]


async def test_a_partition_that_waits_for_its_only_witness_goes_on_once_that_is_given_up(tmp_path: Path) -> None:
    async with replicated_topic(tmp_path, lease_ms=2000) as nodes:
        await nodes.create(3, 2, retention_ms="-1")
        await nodes.put(b"old")
        await nodes.kill(2, 3)
        (tmp_path / "2/topics/run").unlink()
        await nodes.start(2)
        await until(lambda: nodes[2].log.leader in nodes and not nodes[2].image.is_live(3))
        code, message = await nodes[1].cluster.remove_node(3)
        assert (code, "t-0 (offsets 0 and later)" in message) == (ErrorCode.POLICY_VIOLATION, True)
        await until(lambda: any(others(node).controller.has_no_lease(3) for node in nodes.values()))
        assert await nodes[1].cluster.remove_node(3, loses_records=True) == (ErrorCode.NONE, "")
        await nodes.has_members(1, 2)
        assert await nodes.put(b"new") > 1
        assert list((await nodes.read()).values()) == [b"old", b"new"]


async def test_lost_records_are_logged_even_if_the_removal_seemed_to_fail(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async with replicated_topic(tmp_path, lease_ms=1500) as nodes:
        await nodes.create(3)
        await nodes.put(b"only copy")
        await nodes.kill(3)
        await until(lambda: any(others(node).controller.has_no_lease(3) for node in nodes.values()))
        controller = nodes[nodes[1].log.leader]
        propose = controller.proposer.propose

        async def propose_in_doubt(command: object) -> object:
            result = await propose(command)
            if isinstance(command, RemoveNode):
                raise ProposalUncertain("the answer came too late")
            return result

        monkeypatch.setattr(controller.proposer, "propose", propose_in_doubt)
        await controller.cluster.remove_node(3, loses_records=True)
        assert 3 in controller.image.removed_nodes
        assert caplog.text.count("node 3 was removed from the cluster, with the only replica of") == 1


async def test_a_live_node_stays_once_nobody_asks_for_its_removal(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with three_nodes(tmp_path) as nodes:
        async with await Wire.to(nodes[0]) as wire:
            await create_topic(wire, "t", 3)
        code, message = await nodes[1].cluster.remove_node(3)
        assert code == ErrorCode.REASSIGNMENT_IN_PROGRESS
        assert "is handing over its data" in message
        assert nodes[0].image.nodes[3].is_leaving
        monkeypatch.setattr(leaving, "ASKED_FOR_S", 0.0)
        await until(lambda: not nodes[0].image.nodes[3].is_leaving)

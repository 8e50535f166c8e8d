"""What the shell does when a write has no certain outcome."""

import asyncio
from pathlib import Path

from support.disks.crash_disk import CrashDisk
from support.nodes.embedded import Wire, create_topic, running_node
from support.waiting import until
from support.wire.group_members import commit, commit_request, committed, loaded, make_coordinator

from walrusmq.protocol.errors import ErrorCode


async def test_a_write_with_an_unknown_outcome_counts_after_the_load_that_waits_for_it(tmp_path: Path) -> None:
    disk = CrashDisk(tmp_path)
    async with running_node(tmp_path, files=disk, offsets_topic_num_partitions=1) as node, await Wire.to(node) as wire:
        await make_coordinator(wire)
        await create_topic(wire, "t")
        assert await commit(wire, "g", 1) == 0
        partition, request = node.coordinator.shards.log.get_led_partition(0), commit_request("g", 2)
        with disk.held("fdatasync"):
            wire.send(request, 9)
            await until(lambda: partition.log_end_offset == 2)
            # as when a follower is lost: the batch stays, and is acknowledged later
            partition.acknowledgements.fail(partition.unacknowledged_error())
            assert (await wire.receive(request, 9)).topics[0].partitions[0].error_code == ErrorCode.NOT_COORDINATOR
            for _ in range(100):
                await asyncio.sleep(0)
            assert node.coordinator.is_loading
        await loaded(node)
        assert await committed(wire, "g") == (2, "")
        used = node.coordinator._limits.memory.used
    async with running_node(tmp_path) as node:
        await loaded(node)
        assert node.coordinator._limits.memory.used == used

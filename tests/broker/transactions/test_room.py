"""What a coordinator remembers of its transactional ids, and which it forgets when they are idle or too many."""

import asyncio
from contextlib import asynccontextmanager

import pytest
from support.nodes.embedded import running_node

from walrusmq.broker.transactions import coordinator as coordinators
from walrusmq.broker.transactions.coordinator import MAX_ID_LENGTH, Client
from walrusmq.broker.transactions.transaction import NOBODY
from walrusmq.protocol.errors import InvalidRequest, InvalidTransactionTimeout, TransactionalIdNotFound
from walrusmq.protocol.records.markers import NO_NUMBER
from walrusmq.runtime.timing.clocks import SystemClock
from walrusmq.runtime.timing.time_slicer import run_to_end

pytestmark = pytest.mark.medium

CLIENT = Client("/a", 0)


@asynccontextmanager
async def coordinator_with_ids(folder, count, **given):
    """The ids 00, 01 and so on were used in this order, half a second apart. They are in three partitions."""
    async with running_node(folder, fsync="never", transaction_state_log_num_partitions=3, **given) as node:
        coordinator = node.services.transactions()
        await coordinator.leader_for("any")
        for number in range(count):
            await coordinator.initialize(f"{number:02}", NOBODY, 1000, CLIENT)
            await asyncio.sleep(0.5)
        yield coordinator


def ids_in(coordinator):
    return sorted(name for name, _ in run_to_end(coordinator.transactions()))


@pytest.mark.parametrize(("count", "most", "evicted"), [(16, 9, 1), (17, 9, 2), (33, 2, 2)])
async def test_the_oldest_sixteenth_of_the_idle_ids_makes_room(
    virtual_time, tmp_path, monkeypatch, caplog, count, most, evicted
):
    monkeypatch.setattr(coordinators, "MAX_EVICTED", most)
    async with coordinator_with_ids(tmp_path, count) as coordinator:
        before = ids_in(coordinator)
        coordinator.memory.capacity = 2 * coordinator.memory.used
        await asyncio.sleep(0.25)

        await coordinator.initialize("99", NOBODY, 1000, CLIENT)
        assert ids_in(coordinator) == [*before[evicted:], "99"]
        assert f"idle longest: {(count - evicted + 1) // 2} s or more, since " in caplog.text


async def test_ids_expire_by_themselves_in_batches(virtual_time, tmp_path, monkeypatch):
    monkeypatch.setattr(coordinators, "REMOVALS_PER_BATCH", 2)
    given = {
        "transactional_id_expiration_ms": 53_250,
        "transaction_remove_expired_transaction_cleanup_interval_ms": 60_000,
    }
    async with coordinator_with_ids(tmp_path, 16, **given) as coordinator:
        await asyncio.sleep(51)
        assert len(ids_in(coordinator)) == 16

        await asyncio.sleep(2)
        assert ids_in(coordinator) == ["14", "15"]


async def test_an_operator_can_fence_and_delete_an_id_of_any_allowed_length_and_timeout(virtual_time, tmp_path):
    async with coordinator_with_ids(tmp_path, 0, transaction_max_timeout_ms=70_000) as coordinator:
        for name, timeout_ms in (("x", 1), ("x" * MAX_ID_LENGTH, 70_000)):
            first = await coordinator.initialize(name, NOBODY, timeout_ms, CLIENT)
            await coordinator.fence(name)
            fenced = coordinator.describe(name)
            assert (fenced.identity, fenced.timeout_ms) == ((first.producer_id, first.epoch + 1), timeout_ms)

            await coordinator.delete(name)
            for request in (coordinator.fence, coordinator.delete, coordinator.time_out):
                with pytest.raises(TransactionalIdNotFound):
                    await request(name)

        with pytest.raises(InvalidRequest):
            await coordinator.initialize("", NOBODY, 0, CLIENT)
        with pytest.raises(InvalidTransactionTimeout, match="1 to 70000 ms, not 0"):
            await coordinator.initialize("x", NOBODY, 0, CLIENT)


@pytest.mark.parametrize(("jump_ms", "left"), [(0, ["01"]), (86_400_000, ["01"]), (-86_400_000, ["00", "01"])])
async def test_ids_expire_by_the_earlier_of_two_clocks(virtual_time, tmp_path, jump_ms, left):
    class JumpingClock(SystemClock):
        ahead_ms = 0

        def now_ms(self):
            return super().now_ms() + self.ahead_ms

    async with coordinator_with_ids(
        tmp_path, 2, clock=JumpingClock(), transactional_id_expiration_ms=750
    ) as coordinator:
        JumpingClock.ahead_ms = jump_ms
        await coordinator.expire_ids()
        assert ids_in(coordinator) == left


async def test_only_an_ongoing_transaction_is_timed_out_and_only_a_commit_is_remembered(virtual_time, tmp_path):
    async with coordinator_with_ids(tmp_path, 2) as coordinator:
        committing, aborted = (coordinator.describe(name).identity for name in ("00", "01"))
        for name, producer in (("00", committing), ("01", aborted)):
            await coordinator.add(name, producer, {"deleted": [0]}, CLIENT)
        opened = dict(run_to_end(coordinator.open_transactions()))
        assert opened == {name: coordinator.describe(name) for name in ("00", "01")}

        await coordinator.end_with_new_epoch("00", committing, CLIENT, is_commit=True)
        await asyncio.sleep(0.1)
        committed = coordinator.describe("00")
        for name in opened:
            await coordinator.time_out(name)
        await asyncio.sleep(0.1)

        assert (coordinator.describe("00"), run_to_end(coordinator.open_transactions())) == (committed, [])
        writers = committing, committed.identity, aborted
        assert list(map(coordinator.number_of_commit, writers)) == [opened["00"].number, NO_NUMBER, NO_NUMBER]

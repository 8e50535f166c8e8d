"""A listing of groups or transactions is whole, fails, or says what it lacks."""

import asyncio
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.metadata.made_up_images import image_with
from support.nodes.embedded import Wire, running_node
from support.nodes.embedded_clusters import leading
from support.nodes.live_events import get
from support.nodes.moving_groups import GROUPS, move, moving_groups
from support.waiting import PATIENCE_S, until

from walrusmq.broker.activity import cluster_activity
from walrusmq.broker.activity.cluster_activity import ClusterActivity, Unreported, find_unreported
from walrusmq.broker.coordination import shards
from walrusmq.broker.coordination.listing import ShardListing
from walrusmq.broker.gateway.by_name import MAX_LISTING_ROUNDS
from walrusmq.broker.gateway.context import ForwardingContext
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from walrusmq.cli import main
from walrusmq.client import Acl, Admin, BrokerError, Producer
from walrusmq.client.admin import listings
from walrusmq.client.network.cluster import Cluster
from walrusmq.protocol.coverage import MAX_SHARDS, Coverage, ListedShards
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.internal.describe_activity import DescribeActivityResponse, LedPartitions
from walrusmq.protocol.messages.list_groups import ListGroupsRequest
from walrusmq.runtime.timing.time_slicer import run_to_end
from walrusmq.segments.leader.partition import Partition


def dodge(
    monkeypatch: pytest.MonkeyPatch, nodes, owner: type, method: str, topic: str = OFFSETS_TOPIC, rounds: int = 1
) -> None:
    """In the next rounds of questions to all nodes, let a partition move to a node that has already answered."""
    ask, answered, turn = getattr(owner, method), [], asyncio.Condition()

    def is_leader(node_id: int) -> bool:
        return leading(list(nodes.values()), topic).node_id == node_id

    async def ask_too_late(self, node_id, *request, **options):
        nonlocal rounds
        if not rounds:
            return await ask(self, node_id, *request, **options)

        async with turn:
            if is_leader(node_id):
                await turn.wait_for(lambda: len(answered) == 2)
                await move(nodes, answered[0], topic)
                answered.clear()
                rounds -= 1
            else:
                answered.append(node_id)
                turn.notify_all()
            return await ask(self, node_id, *request, **options)

    monkeypatch.setattr(owner, method, ask_too_late)


def name_no_shards(monkeypatch: pytest.MonkeyPatch) -> None:
    """The nodes then answer as Kafka does."""
    monkeypatch.setattr(listings, "GROUPS", listings.GROUPS._replace(request=lambda **_: ListGroupsRequest()))


@pytest.fixture(autouse=True)
def patient_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shards, "LOAD_WAIT_S", PATIENCE_S)
    monkeypatch.setattr(cluster_activity, "TIMEOUT_MS", int(PATIENCE_S * 1000))


def test_coverage_adds_up_until_an_answer_names_no_shards() -> None:
    coverage = Coverage()
    for count, indexes in ((3, [2]), (3, [0]), (0, [])):
        coverage.add(ListedShards(count=count, indexes=indexes))
    assert (coverage.missing, coverage.total) == ([1], ListedShards(count=3, indexes=[0, 2]))

    coverage.add(ListedShards())
    coverage.add(ListedShards(count=2**31 - 1))
    assert (coverage.total, coverage.count) == (ListedShards(), MAX_SHARDS)


async def test_a_shard_that_no_node_has_listed_is_asked_for_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with moving_groups(tmp_path, gateway_listen="127.0.0.1:0") as (nodes, admin):
        dodge(monkeypatch, nodes, Cluster, "ask_node")
        assert (await admin.list_groups()).keys() == {*GROUPS}

        dodge(monkeypatch, nodes, ForwardingContext, "ask")
        async with await Wire.through(nodes[1]) as wire:
            assert sorted(group.group_id for group in (await wire.ask(ListGroupsRequest(), 0)).groups) == ["a", "b"]
            assert (await wire.ask(ListGroupsRequest(include_shards=True), 5)).shards.indexes == [0, 1]
            assert (await wire.ask(ListGroupsRequest(), 5)).shards == ListedShards()

            dodge(monkeypatch, nodes, ForwardingContext, "ask", rounds=MAX_LISTING_ROUNDS)
            assert (await wire.ask(ListGroupsRequest(), 5)).error_code == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS

        name_no_shards(monkeypatch)
        dodge(monkeypatch, nodes, Cluster, "ask_node", rounds=2)
        assert (await admin.list_groups()).keys() == {*GROUPS}


@pytest.mark.medium
async def test_the_metrics_have_what_moves_during_a_scrape(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster_activity, "RETRY_PAUSES_S", [0.01] * 3000)
    monkeypatch.setattr("walrusmq.broker.activity.own_activity.LONG_TRANSACTION_MS", -60_000)
    async with (
        moving_groups(tmp_path, http_listen="127.0.0.1:0") as (nodes, admin),
        Producer(nodes[1].bootstrap_servers, transactional_id="x") as producer,
        producer.transaction(),
    ):
        await producer.send("t", b"held back", partition=0)
        for topic in (OFFSETS_TOPIC, TRANSACTIONS_TOPIC, "t"):
            dodge(monkeypatch, nodes, ClusterActivity, "_describe", topic)
            page = (await get(nodes[1], "/metrics/kafka", "any.name"))[2]
            for part in ('consumergroup="a"', 'consumergroup="b"', 'transactional_id="x"', '"group_shards"} 0'):
                assert part in page
            assert any("held_back" in line and line.endswith('"t"} 1') for line in page.splitlines())

        dodge(monkeypatch, nodes, Cluster, "ask_node", TRANSACTIONS_TOPIC)
        assert await admin.list_transactions() == {"x": "Ongoing"}


async def test_both_ends_of_a_move_wait_so_that_one_lists_the_shard(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("walrusmq.broker.partitions.led_partitions.MOVE_WAIT_S", PATIENCE_S)
    async with (
        moving_groups(tmp_path) as (nodes, admin),
        await Wire.to(nodes[1]) as old,
        await Wire.to(nodes[2]) as new,
    ):
        proposed, may_propose, propose = asyncio.Event(), asyncio.Event(), nodes[1].proposer.propose_batched

        async def held(*arguments):
            proposed.set()
            await may_propose.wait()
            return await propose(*arguments)

        monkeypatch.setattr(nodes[1].proposer, "propose_batched", held)
        moving = asyncio.create_task(move(nodes, 2))
        await until(proposed.is_set)

        answers = [asyncio.create_task(wire.ask(ListGroupsRequest(include_shards=True), 5)) for wire in (old, new)]
        offset = asyncio.create_task(admin.group_offsets("b"))
        assert not (await asyncio.wait([*answers, offset], timeout=0.1))[0]

        with monkeypatch.context() as impatient:
            impatient.setattr(shards, "LOAD_WAIT_S", 0)
            listing = ShardListing(nodes[1].coordinator.shards)
            assert [shard.index async for shard in listing] == [1, 0]
            assert listing.covered.indexes == [1], "the next leader may have changed shard 0 by now"
        may_propose.set()
        await moving

        found = [
            ([group.group_id for group in each.groups], each.shards.indexes) for each in await asyncio.gather(*answers)
        ]
        assert found == [(["a"], [1]), (["b"], [0])]
        assert await offset == {("t", 0): 1}


@pytest.mark.slow
async def test_nothing_is_called_done_while_groups_have_no_coordinator(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    async def run(line: str) -> tuple[int, bool]:
        code = await asyncio.to_thread(main, [*line.split(), nodes[1].bootstrap_servers])
        return code, gap in " ".join("".join(capsys.readouterr()).split())

    gap = "some groups may be missing, because no coordinator answers for 1 of the 2 partitions"
    monkeypatch.setattr(listings, "PATIENCE_S", 0)
    async with (
        moving_groups(tmp_path, offsets_topic_replication_factor=1, http_listen="127.0.0.1:0") as (nodes, admin),
        running_node(tmp_path / "target") as target,
    ):
        await nodes.put(b"record")
        await move(nodes, 3)
        await nodes.kill(3)
        await until(lambda: not any(node.image.is_live(3) for node in nodes.values()))

        assert await run("groups list --bootstrap") == (0, True)
        assert await run("kafka-consumer-groups --list --bootstrap-server") == (0, True)
        assert await run(f"copy --all --to {target.bootstrap_servers} --from") == (1, True)
        assert [group.group_id for group in target.coordinator.groups() if group.group_id in GROUPS] == ["a"]
        assert '"group_shards"} 1' in (await get(nodes[1], "/metrics/kafka", "any.name"))[2]

        # Run out of time after the first attempt.
        monkeypatch.setattr(Cluster, "retry", lambda _, what, attempt, codes=(): attempt())
        assert await run("kafka-consumer-groups --delete --all-groups --bootstrap-server") == (1, True)
        assert await admin.group_offsets("a")
        with pytest.raises(BrokerError, match=gap):
            await admin.list_groups()

        name_no_shards(monkeypatch)
        available = await listings.list_available(admin, listings.GROUPS)
        assert (list(available.entries), gap in available.gap) == (["a"], True)


async def test_a_user_who_cant_check_a_listing_still_gets_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    given = {"authorizer": "standard", "allow_everyone_if_no_acl_found": True}
    async with running_node(tmp_path, **given) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("t")
        await admin.reset_group("g", "earliest", "t")
        await admin.create_acls([Acl.allow("User:bob", "read", topic=OFFSETS_TOPIC)])
        assert (await listings.list_available(admin, listings.GROUPS)).is_checked

        name_no_shards(monkeypatch)
        listing = await listings.list_available(admin, listings.GROUPS)
        assert (list(listing.entries), listing.gap, listing.is_checked) == (["g"], "", False)


async def test_a_shard_counts_as_listed_only_if_it_is_loaded_and_surely_still_here(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with moving_groups(tmp_path) as (nodes, _), await Wire.to(nodes[1]) as wire:
        own = nodes[1].coordinator.shards
        assert (await wire.ask(ListGroupsRequest(), 5)).shards == ListedShards()

        for doubt in ("may_be_deposed", "may_have_moved"):
            with monkeypatch.context() as patch:
                patch.setattr(Partition, doubt, property(lambda partition: partition.index == 0))
                assert (await wire.ask(ListGroupsRequest(include_shards=True), 5)).shards.indexes == [1]

        with monkeypatch.context() as patch:
            patch.setattr(shards, "LOAD_WAIT_S", 0)
            patch.setattr(own._ownerships[0], "shard", None)
            assert own.is_busy
            assert (await wire.ask(ListGroupsRequest(), 5)).error_code == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS

        listing = ShardListing(own)
        async for shard in listing:
            if shard.index == 0:
                await move(nodes, 2)
        assert listing.covered.indexes == [1]


async def test_a_patient_listing_asks_again_and_gives_up_in_time(tmp_path: Path, monkeypatch) -> None:
    async with running_node(tmp_path) as node, Admin(node.bootstrap_servers) as admin:
        await admin.create_topic("t")
        await admin.reset_group("g", "earliest", "t")

        monkeypatch.setattr(node.coordinator.shards, "is_up_to_date", lambda shard: shard.index > 0)
        monkeypatch.setattr(listings, "PATIENCE_S", 0.05)
        assert "no coordinator answers for 1 of" in (await listings.list_available(admin, listings.GROUPS)).gap


def test_reports_lack_the_shards_and_the_used_partitions_that_none_of_them_names() -> None:
    def lacking(image, *listed: ListedShards, used=()) -> tuple[list[int], list[int]]:
        topic = image.topics_by_name[OFFSETS_TOPIC] = image.topics_by_name["t"]
        reports = [DescribeActivityResponse(group_shards=each) for each in listed]
        for report in reports:
            report.partitions = LedPartitions(topic_ids=[topic.id], indexes=[0])

        found = run_to_end(find_unreported(image, reports, [(topic.id, index) for index in used]))
        return [index for _, index in found.group_shards], sorted(index for _, index in found.partitions)

    first = ListedShards(count=3, indexes=[0])
    assert lacking(image_with(partitions=3), first, used=[0, 2]) == ([1, 2], [2])
    assert lacking(image_with(partitions=3, sealed=[(1,)]), first) == ([1, 2], [1, 2])
    assert lacking(image_with(partitions=2), ListedShards(count=0)) == ([0, 1], [])


async def test_a_gateway_lists_all_groups_after_a_move(tmp_path: Path) -> None:
    given = {"gateway_listen": "127.0.0.1:0"}
    async with moving_groups(tmp_path, **given) as (nodes, _), await Wire.through(nodes[1]) as wire:
        await move(nodes, 2)
        assert sorted(group.group_id for group in (await wire.ask(ListGroupsRequest(), 0)).groups) == ["a", "b"]


async def test_during_a_failover_the_live_members_owe_a_report(tmp_path: Path) -> None:
    image = image_with(members=(1, 2, 3), dead=[1])
    topic_id = image.topics_by_name["t"].id
    unreported = Unreported(partitions=[(bytes(16), 0), (topic_id, 1), (topic_id, 0)])

    async with running_node(tmp_path) as node:
        activity = ClusterActivity(node.services, node.monitoring.diagnostics._own_activity(), include_health=False)
        activity._image = image
        assert await activity._find_owing_nodes(Unreported(), {}) == set()

        activity._failovers = SimpleNamespace(is_under_way=lambda _: True)
        assert await activity._find_owing_nodes(unreported, {}) == {2, 3}
        assert await activity._find_owing_nodes(unreported, {3: "it doesn't answer"}) == {2}


async def test_a_stopping_node_starts_no_coordinator_for_a_report(tmp_path: Path, monkeypatch) -> None:
    async with running_node(tmp_path) as node:
        own = node.monitoring.diagnostics._own_activity()
        with monkeypatch.context() as patch:
            patch.setitem(node.image.topics_by_name, OFFSETS_TOPIC, image_with().topics_by_name["t"])
            patch.setattr(node.services.fetches, "is_ending_waits", True)
            await own._add_groups(DescribeActivityResponse())

        assert node.services.groups.started is None


@pytest.mark.parametrize("kind", ["groups", "transactions"])
def test_an_incomplete_listing_is_never_called_empty(walrus, monkeypatch, capsys, kind) -> None:
    command = [kind, "list", "-b", walrus.bootstrap_servers]
    assert main(command) == 0
    assert "There are no" in capsys.readouterr().err

    monkeypatch.setattr(listings, "PATIENCE_S", 0)
    monkeypatch.setattr(listings.Listing, "gap", "some may be missing")
    assert main(command) == 0
    assert capsys.readouterr().err == "Warning: some may be missing.\n"


async def test_a_copy_says_if_it_cant_check_the_listing(tmp_path: Path, monkeypatch, capsys) -> None:
    given = {"authorizer": "standard", "allow_everyone_if_no_acl_found": True}
    name_no_shards(monkeypatch)
    async with (
        running_node(tmp_path / "source", **given) as source,
        running_node(tmp_path / "target") as target,
        Admin(source.bootstrap_servers) as admin,
    ):
        await admin.create_topic("t")
        await admin.create_acls([Acl.allow("User:bob", "read", topic=OFFSETS_TOPIC)])
        command = ["copy", "--all", "--from", source.bootstrap_servers, "--to", target.bootstrap_servers]
        assert await asyncio.to_thread(main, command) == 0

    assert "would go unnoticed" in "".join(capsys.readouterr())

"""What the restored node inherits of the old cluster's metadata, and when a check says to keep an older folder."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id

from walrusmq.broker.metadata.commands import ALL_NODES, DeleteTopic
from walrusmq.broker.metadata.floors import floors_beyond
from walrusmq.broker.metadata.image_parts import NOT_CLEANED, Cleaned
from walrusmq.broker.metadata.store_claim import StoreClaim, StoreLineage
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from walrusmq.broker.object_store.bucket import StoreError
from walrusmq.broker.object_store.lineage import Origin, decode_origins
from walrusmq.broker.restore import check
from walrusmq.broker.restore.new_image import drop_transactions, give_to
from walrusmq.broker.restore.source import NotRestorable
from walrusmq.segments.segment import OpenSegment, OpenTransaction

NOW_MS = 1_800_000_000_000
ORIGIN = Origin("", "", "old/snapshots/1-1", "", is_whole=True, last_upload=0)


@pytest.mark.parametrize(("url", "key"), [("", "old/key"), ("s3://other", "s3://other/old/key")])
def test_the_new_node_gets_everything_in_epochs_that_the_old_cluster_has_never_used(bench, url, key):
    image = bench.build(4).image
    for name in ("t", "ahead", "deleted", TRANSACTIONS_TOPIC, OFFSETS_TOPIC):
        bench.create(name, 2, 3, partitions=2)
    for _ in range(2):
        bench.roll("t", index=1)
    bench.apply(DeleteTopic(topic_id=topic_id(3)))
    bench.kill(4)
    bench.remove(4)

    partition, floors, transactions = bench.partition("t", 1), floors_beyond(image, NOW_MS), (OpenTransaction(7, 0, 5),)
    sealed = [
        replace(each, stored_key=at) for each, at in zip(partition.sealed, ["old/key", "s3://first/key"], strict=True)
    ]
    partition.sealed, partition.former_assigned, partition.cleaned = list(sealed), (3,), Cleaned(100)
    partition.open = replace(partition.open, transactions=transactions)
    bench.partition("ahead", 1).open = replace(bench.partition("ahead", 1).open, leader_epoch=floors.leader_epoch + 5)
    image.node_configs = {ALL_NODES: {"a": "b"}, "2": {"c": "d"}}
    image.store, image.store_lineage = StoreClaim("owner", "old", 5, 6), StoreLineage(3, "writer")
    origins = [ORIGIN._replace(other_url="s3://first"), ORIGIN._replace(other_url=url)]

    assert drop_transactions(image) == [topic_id(4)]
    give_to(image, 9, NOW_MS, origins)

    assert (list(image.nodes), image.is_live(9), image.nodes[9].incarnation) == ([9], False, image.applied_index)
    assert (image.removed_nodes, image.deleted_topics, image.node_configs) == (set(), {}, {ALL_NODES: {"a": "b"}})
    assert (image.next_producer_id, image.first_epochs.floor) == (floors.producer_id, floors.leader_epoch)
    assert (image.store, image.store_lineage._replace(origins="")) == (StoreClaim("owner"), StoreLineage())
    assert decode_origins(image.store_lineage.origins) == origins

    later = {topic.name: topic.epoch_floor - floors.leader_epoch for topic in image.topics.values()}
    assert (later, list(image.topics_by_name)) == ({"t": 0, "ahead": 6, OFFSETS_TOPIC: 0}, list(later))
    assert partition.open == OpenSegment(3, 9, floors.leader_epoch, 200, (9,), transactions=transactions)
    assert (partition.assigned, partition.former_assigned, partition.cleaned) == ((9,), (), NOT_CLEANED)
    assert partition.member_incarnations == (image.applied_index,)
    assert partition.sealed == [
        replace(each, leader=9, holders=(), stored_key=at)
        for each, at in zip(sealed, [key, "s3://first/key"], strict=True)
    ]


@pytest.mark.parametrize(
    ("case", "result"),
    [
        ("", ("old", "as found")),
        ("no description", ("", None)),
        ("never restored", ("", None)),
        ("cloned", ("", None)),
        ("deleted", ("", None)),
        ("deleted, elsewhere", ("old", "as found")),
        ("not copied", ("old", "its segments aren't all copied yet")),
        ("missing", ("old", "it may have what is missing here")),
        ("gone", ("", None)),
        ("failing", ("old", "it can't be compared: no")),
    ],
)
async def test_what_a_check_says_of_the_folder_that_the_cluster_came_from(bench, monkeypatch, case, result):
    sealed = bench.build().create("t", 1).partitions[0].sealed
    for key in ("own/a", "old/b" if case == "not copied" else "own/b"):
        bench.roll("t")
        sealed[-1] = replace(sealed[-1], stored_key=key)

    origins = [None, ORIGIN._replace(other_url="s3://other" * ("elsewhere" in case))] * (case != "never restored")
    description = SimpleNamespace(origins=origins, former_folder="x" * (case == "cloned"))
    name = SimpleNamespace(folder="own", key="newest")
    source = SimpleNamespace(image=bench.image, name=name, passed=name)
    source.description = None if case == "no description" else description

    async def nothing(*_):
        return source

    async def why_needed(*_):
        if case in ("gone", "failing"):
            raise NotRestorable("no") if case == "gone" else StoreError("no")
        return "as found"

    by_folder = {source.name.folder: [source.name]} | ({} if "deleted" in case else {"old": []})
    sources = SimpleNamespace(read=nothing, load_at=nothing, choose=lambda *_: None, by_folder=by_folder)
    survey = SimpleNamespace(source=source, run=nothing, missing=case == "missing")
    monkeypatch.setattr(check, "open_bucket", lambda *_: SimpleNamespace(close=bench.noting("close", 0)))
    monkeypatch.setattr(check, "Sources", lambda *_: sources)
    monkeypatch.setattr(check, "Survey", lambda *_, reads_all, is_exact: reads_all and survey)
    monkeypatch.setattr(check, "why_needed", why_needed)

    found = await check.check_store(SimpleNamespace(root="s3://bucket", name=""), bench.parts.settings)

    assert (found, found.corrupt_snapshot, bench.diary()) == (
        (survey, *result, by_folder[source.name.folder]),
        None,
        ["0 close"],
    )
    source.name = None
    assert found.corrupt_snapshot == "newest"


async def test_a_check_creates_no_folder(bench):
    url = (bench.folder / "missing").as_uri()
    with pytest.raises(NotRestorable, match="there is no such folder"):
        await check.check_store(SimpleNamespace(root=url), bench.build().parts.settings)
    assert not (bench.folder / "missing").exists()

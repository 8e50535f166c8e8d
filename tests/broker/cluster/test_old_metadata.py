"""What a start does with metadata that is unusable or outvoted, and with the logs that the cluster has forgotten."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id
from support.nodes.bench import untimed
from support.nodes.embedded import settings

from walrusmq.broker.cluster import lost_metadata
from walrusmq.broker.cluster.outvoted import OutvotedFlag, outvoted_problem, outvoted_problems, set_aside_if_outvoted
from walrusmq.broker.data_folder import NodeIdentity
from walrusmq.broker.metadata import stored_image
from walrusmq.broker.metadata.commands import DeleteTopic
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.consensus.errors import MetadataDamaged
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.runtime.network.address import Address
from walrusmq.segments.segment import EpochSpan

CALLER = Address("127.0.0.1", 1)
JOIN = {"join": "127.0.0.1:2"}
WAITS = "WARNING {}. Waiting 10 s for another node of this cluster to call", "wait 10"
REJOINS = "ERROR {}. This node gets the metadata from the other nodes, and doesn't vote until it has caught up"


@pytest.mark.parametrize(
    ("log", "past", "given", "caller", "rejoins"),
    [
        ("empty", "", {}, CALLER, None),
        ("damaged", "", {}, CALLER, None),
        ("empty", "", JOIN | {"join_or_found": True}, None, None),
        ("empty", "", JOIN, None, True),
        ("intact", "", JOIN, None, None),
        ("empty", "run", JOIN | {"join_or_found": True}, None, True),
        ("empty", "run", {}, None, False),
        ("empty", "run", {}, CALLER, True),
        ("intact", "run", {}, CALLER, None),
        ("empty", "joined", JOIN, None, None),
        ("empty", "joined", {}, CALLER, True),
        ("damaged", "joined", JOIN, None, True),
        ("damaged", "joined", {}, None, False),
        ("outvoted", "", {}, CALLER, True),
        ("outvoted", "", {}, None, False),
        ("outvoted", "joined", JOIN, None, True),
        ("set aside", "joined", JOIN, None, None),
    ],
)
async def test_a_log_is_given_up_only_if_a_cluster_can_replace_it(
    bench, monkeypatch, log, past, given, caller, rejoins
):
    class Storage:
        def __init__(self, folder, files, **options):
            assert options == {
                "first_term": 0,
                "mark_path": f"{bench.folder}/{lost_metadata.MARK_FILE}",
                "is_copy": True,
            }
            self.set_aside = bench.noting("set aside", None, f"{folder}/old")

        def has_entries(self):
            if log == "damaged":
                raise MetadataDamaged("/file", "it is damaged")
            return log != "empty"

    monkeypatch.setattr(lost_metadata, "GroupStorage", Storage)
    files, metadata = OsFiles(), bench.folder / "metadata"
    flag, flagged = OutvotedFlag(str(bench.folder), files), {"outvoted": "", "set aside": "old"}.get(log)
    if flagged is not None:
        flag.write(flagged)
    if past == "run":
        (bench.folder / "topics").mkdir()
        (bench.folder / "topics" / "run").touch()

    me, chosen = NodeIdentity(1, "c", has_joined=past == "joined"), settings(bench.folder, **given)
    stamps = SimpleNamespace(mark_as_restored=bench.noting("mark"))
    folder = SimpleNamespace(path=bench.folder, stamps=stamps, keep=lambda me: bench.note(f"keep {me.has_joined}"))
    await lost_metadata.rejoin_if_lost(me, folder, files, chosen, bench.noting("wait", 0, caller))

    lines = list(WAITS) if rejoins is not None and not given else []
    if rejoins:
        kept = ["set aside", f"{REJOINS}. Its own files are kept in {metadata}/old"]
        lines += ["keep True", "mark", *([REJOINS] if log == "empty" else kept)]
    found = {"empty": f"{metadata} is empty", "damaged": "/file: it is damaged"}
    what = found.get(log, f"{metadata}: it has entries that the cluster has forgotten")
    assert untimed(bench.diary()) == [line.format(what) for line in lines]
    assert flag.read() == ("old" if log == "set aside" or (log == "outvoted" and rejoins) else None)
    assert (metadata.exists(), chosen.join == (CALLER,)) == (bool(rejoins), bool(rejoins and caller))


class Outvoted:
    """Node 1 with its store. `on_disk` has the ids of its logs. Its old metadata is the image at the time of `fork`."""

    def __init__(self, bench, monkeypatch):
        self.bench = bench.build()
        self.folder, self.files = str(bench.folder), OsFiles()
        self.background = self.folders = self
        self.on_disk, self.old = {}, None
        self.remove = lambda topic, index: bench.note(f"remove {topic[-1]}-{index}")
        self.flag = OutvotedFlag(self.folder, self.files)
        self.target = f"{self.folder}/topics/set-aside/outvoted"
        for name in ("topics", "metadata", "metadata/old"):
            (bench.folder / name).mkdir()

        bench.log.term_at = lambda index: 1
        monkeypatch.setattr(stored_image, "stored_image", self.read_old)

    def read_old(self, stored, has_zero_epochs):
        if self.old is None:
            raise MetadataDamaged("/file", "it is damaged")
        return self.old

    def fork(self):
        self.old = ClusterImage.restore(self.bench.image.snapshot())

    async def run(self, work):
        return work()

    def partitions_on_disk(self):
        return [(topic_id(number), index) for number, index in reversed(self.on_disk)]

    def folder_of(self, _, topic, index):
        def move_logs(logs, target):
            self.bench.note(f"move {topic[-1]}-{index} {[segment_id for segment_id, _ in logs]}")
            self.files.mkdir(target)
            assert target == self.target

        return SimpleNamespace(logs=lambda: [(each, 0) for each in self.on_disk[topic[-1], index]], move_logs=move_logs)

    async def start(self, flagged="/any/old"):
        self.flag.write(flagged)
        await set_aside_if_outvoted(self.bench.parts, self, self.flag)
        assert self.flag.read() == (None if flagged else "")
        return untimed(self.bench.diary())


def merge(partition):
    """Segments 1 and 2 become one."""
    partition.sealed[:2] = [replace(partition.sealed[1], epochs=(EpochSpan(0, 0, 200),))]


@pytest.mark.parametrize(
    ("history", "forgotten"),
    [
        ("1 1 |", []),
        ("1 12 |", [3, 4]),
        ("2 2 |", [2, 3, 4]),
        ("| 2 2", [1, 2, 3, 4]),
        ("| 21 2 21", [2, 4]),
        ("2 2 2 | other", [1, 3, 4]),
        ("| 2 2 2 2 merge", [1, 2, 3, 4]),
        ("| 2 2 21 2 merge", [4]),
        ("| 2 2 2 21 merge", [3]),
        ("| 2 21 2 2 merge", [3, 4]),
        ("1 1 1 1 | gone", [1]),
        ("2 2 2 2 | dropped", []),
    ],
)
async def test_logs_that_are_not_in_the_clusters_history_are_set_aside(bench, monkeypatch, history, forgotten):
    """A history has the members of each segment. The old metadata ends at the bar."""
    node = Outvoted(bench, monkeypatch)
    node.on_disk[1, 0] = [1, 2, 3, 4]
    for word in history.split():
        if word.isdigit():
            (bench.roll if bench.image.topics else bench.create)("t", *map(int, word))
        elif word == "|":
            node.fork()
        else:
            partition = bench.partition("t")
            if word == "merge":
                merge(partition)
            elif word == "other":
                partition.sealed[0] = replace(partition.sealed[0], size_bytes=1)
            elif word == "gone":
                del partition.sealed[0]
            else:
                partition.open = replace(partition.open, dropped_members=(1,))

    moved = [f"move 1-0 {forgotten}", f"ERROR {outvoted_problem(node.target)}"]
    fine = ["WARNING this node has the cluster's metadata now, and has found no records that the cluster lacks"]
    assert await node.start() == (moved if forgotten else fine)


async def test_unknown_partitions_go_to_one_folder_once_a_controller_has_answered(bench, monkeypatch):
    node = Outvoted(bench, monkeypatch)
    bench.create("deleted", 1)
    bench.create("t", 1)
    bench.apply(DeleteTopic(topic_id=topic_id(1)))
    node.on_disk = {(1, 0): [1], (2, 0): [1], (2, 1): [1, 2], (3, 0): [], (4, 0): [5]}
    assert await node.start("") == []

    bench.log.term = 2
    bench.at(3, setattr, bench.log, "term", 1)
    assert await node.start() == [
        "WARNING this node's old metadata can't be read: /file: it is damaged",
        *("move 2-1 [1, 2]", "remove 2-1", "remove 3-0", "move 4-0 [5]", "remove 4-0"),
        f"ERROR {outvoted_problem(node.target)}",
    ]
    assert bench.time.elapsed_s == pytest.approx(3, abs=0.1)

    node.names_set_aside = lambda: ["topics/set-aside/other", "topics/set-aside/outvoted", "outvoted"]
    (problem,) = outvoted_problems(node)
    assert f"has kept in {node.target}. `walrusmq dump {node.target}` lists them" in problem

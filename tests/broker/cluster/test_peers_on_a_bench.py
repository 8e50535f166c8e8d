"""The names of peers, relays and the file of a run. The test plays the name server, the transport and the disk."""

import asyncio
import errno
import json
import socket
from types import SimpleNamespace

import pytest
from support.consensus.raft_samples import answer, piece
from support.nodes.bench import untimed

from walrusmq.broker.cluster import peer_names
from walrusmq.broker.cluster.peer_names import FILE_NAME, PeerNames, is_name
from walrusmq.broker.cluster.relays import MAX_MESSAGES_IN_FLIGHT, Relays
from walrusmq.broker.cluster.runs import NodeRun
from walrusmq.broker.metadata.commands import Loss
from walrusmq.broker.settings.sources import IMAGE_VARIABLE
from walrusmq.consensus.raft.configuration import Configuration, QuorumMember
from walrusmq.consensus.raft.types import NOBODY
from walrusmq.consensus.transport.errors import PeerUnreachable
from walrusmq.consensus.transport.hello import Peer
from walrusmq.protocol.errors import InvalidRequest
from walrusmq.protocol.messages.internal import LAST_VERSION, RELAY_KEY, Purpose
from walrusmq.protocol.messages.internal.forward_propose import ForwardProposeRequest
from walrusmq.protocol.messages.internal.read_segment import ReadSegmentRequest
from walrusmq.protocol.messages.internal.relay import RelayRequest
from walrusmq.protocol.primitives import ZERO_UUID
from walrusmq.protocol.schema import schema_of
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.runtime.network.address import MAX_HOST_LENGTH, Address
from walrusmq.segments.restarts.verdict import Evidence, Finding, FolderVerdict

OLD, NEW, OTHER, SIX = "192.0.2.2", "192.0.2.22", "192.0.2.3", "2001:db8::2"
OUTAGE, SILENT = "outage", "silent"


class Names:
    """Node 1. Its log has node 2 at `OLD`, and node 3 at `OTHER`. No lookup and no connection is real."""

    def __init__(self, bench, monkeypatch):
        self.bench, self.monkeypatch = bench, monkeypatch
        self.file = bench.folder / FILE_NAME
        self.dns = {}
        """The hosts of each name, or the name of a host."""
        self.lookup_s = 0.0
        self.hosts = {}
        """Where peers are connected."""
        self.names = None
        monkeypatch.setattr(peer_names, "resolve", self.resolve)
        monkeypatch.setattr(peer_names, "look_up", lambda _, host: self.resolve(host))

    def start(self, saved=None, *, is_in_image=False, **settings):
        self.monkeypatch.setenv(IMAGE_VARIABLE, "1" if is_in_image else "")
        self.bench.build(**settings)
        members = (QuorumMember(each, host, 9093, True) for each, host in enumerate(["192.0.2.1", OLD, OTHER], 1))
        self.bench.log.configuration = Configuration(tuple(members))
        if saved is not None:
            self.file.write_text(saved if isinstance(saved, str) else json.dumps(saved))

        self.names = PeerNames(self.bench.parts, lambda: self, None)
        self.names.start()
        return self.names

    async def resolve(self, name):
        await asyncio.sleep(3600 if self.dns.get(name) == SILENT else self.lookup_s)
        if self.dns.get(name) in (None, OUTAGE):
            raise socket.gaierror(socket.EAI_AGAIN if name in self.dns else socket.EAI_NONAME, "no answer")
        return self.dns[name]

    @property
    def peers_up(self):
        return list(self.hosts)

    def is_up(self, node_id):
        return node_id in self.hosts

    def connected_at(self, node_id):
        return Address(self.hosts[node_id], 9093) if node_id in self.hosts else None

    async def locate(self, node_id=2):
        try:
            host, port = await self.names.locate(node_id, Address(OLD, 9093))
        except PeerUnreachable as error:
            return str(error)

        assert port == 9093
        return host

    def saved(self):
        return json.loads(self.file.read_text()) if self.file.exists() else None


@pytest.fixture
async def peers(bench, monkeypatch):
    peers = Names(bench, monkeypatch)
    yield peers
    await peers.names.stop()


UNRESOLVED = "its name two doesn't resolve"


@pytest.mark.parametrize(
    ("is_in_image", "answers", "found"),
    [
        (False, [[SIX, OTHER, NEW], [SIX], None], [NEW, SIX, UNRESOLVED]),
        (False, [OUTAGE, [NEW], OUTAGE, OUTAGE, None, OUTAGE], [OLD, NEW, NEW, NEW, UNRESOLVED, OLD]),
        (True, [OUTAGE, [NEW], OUTAGE, None, OUTAGE], [UNRESOLVED, NEW, NEW, UNRESOLVED, UNRESOLVED]),
        (True, [[NEW], SILENT], [NEW, NEW]),
    ],
)
async def test_a_named_peer_is_dialed_where_its_name_leads_or_last_led(bench, peers, is_in_image, answers, found):
    peers.start({2: "two"}, is_in_image=is_in_image)

    for peers.dns["two"], expected in zip(answers, found, strict=True):
        if peers.dns["two"] is None:
            del peers.dns["two"]
        assert await peers.locate() == expected

    assert bench.time.elapsed_s == pytest.approx(2 * answers.count(SILENT))


async def test_an_answer_that_comes_too_late_serves_the_next_attempt(peers):
    peers.start({2: "two"}, is_in_image=True)
    peers.dns["two"], peers.lookup_s = [NEW], 2.5
    assert await peers.locate() == UNRESOLVED

    await asyncio.sleep(1)
    assert await peers.locate() == NEW


@pytest.mark.parametrize(
    ("saved", "is_in_image", "dns", "host", "name"),
    [
        ({}, False, {"a": [OTHER], "b": [OLD, SIX]}, OLD, "b"),
        ({}, False, {"a": [OLD], "b": [OLD]}, OLD, "a"),
        ({}, False, {"a": [OLD, OTHER], "b": SILENT}, OLD, None),
        ({}, False, {OLD: "pod", "pod": [OLD]}, OLD, None),
        ({}, True, {OLD: "pod", "pod": [OLD]}, OLD, "pod"),
        ({}, True, {OLD: "pod", "pod": [OLD], "b": [OLD]}, OLD, "b"),
        ({}, True, {OLD: "pod", "pod": [OTHER]}, OLD, None),
        ({}, True, {OLD: OLD}, OLD, None),
        ({}, True, {}, OLD, None),
        ({}, True, {"127.0.0.2": "pod", "pod": ["127.0.0.2"]}, "127.0.0.2", None),
        ({2: "two"}, False, {"two": [OLD], "a": [OLD]}, OLD, "two"),
        ({2: "two"}, False, {"two": OUTAGE, "a": [OLD]}, OLD, "two"),
        ({2: "two"}, False, {"two": SILENT, "a": [OLD]}, OLD, "two"),
        ({2: "two"}, False, {"two": [OLD, OTHER], "a": [OLD]}, OLD, "a"),
        ({2: "two"}, False, {}, OLD, None),
        ({2: "two"}, False, {}, NEW, "two"),
        ({2: "two"}, False, {"a": [NEW]}, NEW, "a"),
    ],
)
async def test_a_name_is_kept_if_it_leads_to_the_connected_peer_alone(
    bench, peers, saved, is_in_image, dns, host, name
):
    names = peers.start(saved, is_in_image=is_in_image, join="a:9093,192.0.2.9:9093,b:9093")
    peers.dns, peers.hosts = dns, {2: host}

    names.connected(2)
    names.connected(3)

    is_new = name not in (None, saved.get(2))
    assert untimed(await bench.after(5)) == [f"INFO node 2 is dialed by its name, {name}"] * is_new
    assert (names.is_named(2), names.is_named(3)) == (bool(name), False)
    assert peers.saved() == ({"2": name} if name else {})


async def test_lookups_prove_nothing_about_a_peer_that_has_left_meanwhile(bench, peers):
    names = peers.start({2: "two"})
    peers.hosts, peers.lookup_s = {2: OLD}, 0.5
    names.connected(2)
    bench.at(0.25, peers.hosts.clear)

    await asyncio.sleep(2)
    assert peers.saved() == {"2": "two"}


async def test_the_address_of_the_last_connection_stands_in_during_an_outage(peers):
    names = peers.start({2: "two"}, is_in_image=True)
    peers.hosts, peers.dns = {2: NEW}, {"two": OUTAGE}
    names.connected(2)

    await asyncio.sleep(0.5)
    assert await peers.locate() == NEW


@pytest.mark.parametrize("how", [{"join": "a:9093"}, {"is_in_image": True}, {"saved": {3: "three"}}, {}])
async def test_a_peer_without_a_name_is_looked_up_every_ten_seconds_if_names_are_in_use(bench, peers, how):
    peers.start(**how)
    peers.hosts = {2: OLD, 3: OTHER}
    peers.dns = {"three": [OTHER]}
    bench.at(2, peers.dns.update, {"a": [OLD], OLD: "a"})

    is_found = "join" in how or "is_in_image" in how
    assert await bench.after(30) == ["11 INFO node 2 is dialed by its name, a"] * is_found
    assert peers.file.exists() == bool(how)


@pytest.mark.parametrize("obstacle", [None, "is connected", "is dead", "has no leader", "is at its name", "has left"])
async def test_a_live_peer_that_its_name_does_not_lead_to_loses_the_name(bench, peers, obstacle):
    peers.start({2: "two", 3: "three"}, lease_ms=3000, lease_margin_ms=1000)
    peers.hosts = {3: OTHER, 2: OLD} if obstacle == "is connected" else {3: OTHER}
    peers.dns["two"] = [OLD if obstacle == "is at its name" else NEW]
    bench.log.leader = NOBODY if obstacle == "has no leader" else 3
    if obstacle == "is dead":
        bench.kill(2)
    if obstacle == "has left":
        bench.log.set_members([1, 3])

    assert await bench.after(20) == ["10 INFO node 2 is live, but no longer has the name two"] * (not obstacle)
    assert peers.saved() == {"3": "three"} | ({"2": "two"} if obstacle else {})


async def test_the_name_of_a_removed_node_goes_once_raft_has_let_it_go(bench, peers):
    peers.start({2: "two"})
    bench.kill(2)
    bench.remove(2)
    await asyncio.sleep(2.5)
    assert peers.saved() == {"2": "two"}

    bench.log.set_members([1, 3])
    await asyncio.sleep(1)
    assert peers.saved() == {}


@pytest.mark.parametrize(
    ("how", "case", "doubted"),
    [
        ({}, "", [True, False]),
        ({"saved": {}}, "", [False, False]),
        ({"is_in_image": False}, "", [False, False]),
        ({"join": "192.0.2.9:9093"}, "", [False, False]),
        ({}, "dead", [True, True]),
        ({}, "dead, no leader", [True, False]),
        ({}, "connected", [False, False]),
    ],
)
async def test_a_container_without_a_file_of_names_doubts_stored_addresses_at_first(bench, peers, how, case, doubted):
    await asyncio.sleep(100)
    names = peers.start(**{"is_in_image": True, "join": "a:9093,b:9093"} | how)
    peers.hosts = {2: OLD} if case == "connected" else {}
    bench.log.leader = NOBODY if "no leader" in case else 1
    if "dead" in case:
        bench.kill(2)
        bench.kill(3)

    assert [await asyncio.sleep(seconds) or names.is_named(2) for seconds in (29.5, 1)] == doubted
    assert await peers.locate() == "no name in join leads to this address any more"

    peers.dns["b"] = [OTHER, OLD]
    assert (await peers.locate() == OLD) == ("join" not in how)


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("[]", "it isn't a JSON object"),
        ('{"2": "two", "3": 3}', "it has something that isn't a name"),
        ('{"2": "localhost"}', "it has something that isn't a name"),
        ("", "Expecting value: line 1 column 1 (char 0)"),
    ],
)
async def test_a_damaged_file_of_names_is_ignored(bench, peers, text, why):
    assert peers.start(text).names == {}
    assert bench.diary() == [f"0 WARNING ignoring {peers.file}, so peers are dialed at their last addresses: {why}"]


async def test_names_from_another_member_fill_only_gaps_and_a_failed_save_is_reported_once(bench, peers):
    names = peers.start({2: "two"})
    peers.hosts = {2: OLD, 3: OTHER}
    peers.file.unlink()
    peers.file.mkdir()

    names.adopt({2: "zwei", 3: "drei", 4: "", 5: OLD})

    assert names.names == {2: "two", 3: "drei"}
    (line,) = await bench.after(5)
    assert line.startswith(f"1 WARNING can't store the names of peers in {peers.file}: [")


def test_what_counts_as_a_name():
    names = ["a", "a" * MAX_HOST_LENGTH]
    others = ["", "a" * (MAX_HOST_LENGTH + 1), "a\n", "localhost", OLD, SIX]
    assert list(filter(is_name, names + others)) == names


class Relaying:
    """A node with its relays, and the transport under them. `links` has the pairs of nodes that are connected."""

    def __init__(self, bench, nodes, links, node_id):
        self.bench, self.nodes, self.links = bench, nodes, links
        self.identity = SimpleNamespace(node_id=node_id)
        self.relays = Relays(self, None, lambda sender, message: bench.note(f"{message.index} from {sender}"))

    @property
    def peers_up(self):
        return list(filter(self.is_up, self.nodes))

    def is_up(self, node_id):
        return {self.identity.node_id, node_id} in self.links

    def send(self, node_id, message):
        self.bench.note(f"send {type(message).__name__} to {node_id}")

    async def request(self, node_id, request, timeout_ms):
        me = self.identity.node_id
        self.bench.note(f"{me}>{node_id} {type(request).__name__.removesuffix('Request')} {timeout_ms}")
        if not self.is_up(node_id):
            raise PeerUnreachable("no link")

        await asyncio.sleep(0.25)
        return await self.nodes[node_id].relays.answer(request, peer(me))


def peer(node_id):
    return Peer(node_id, 0, bytes(16), Purpose.CONTROL, 0, is_proven=False)


def linked(bench, text):
    nodes, links = {}, [set(map(int, pair)) for pair in text.split()]
    nodes.update({node_id: Relaying(bench, nodes, links, node_id) for node_id in range(1, 6)})
    return nodes


async def test_only_small_raft_messages_are_relayed_and_only_so_many_at_once(bench):
    for links, message in [("12 13", answer(1, 2, 7)), ("", answer(1, 2, 7)), ("13 23", piece(1, 2, 10))]:
        linked(bench, links)[1].relays.send(2, message)
        assert await bench.after(1) == [f"0 send {type(message).__name__} to 2"]

    relays = linked(bench, "13 23")[1].relays
    for _ in range(2):
        for number in range(MAX_MESSAGES_IN_FLIGHT + 1):
            relays.send(2, answer(1, 2, number))
        arrived = [line for line in await bench.after(1) if "from" in line]
        assert sorted(arrived) == sorted(f"0.5 {number} from 1" for number in range(MAX_MESSAGES_IN_FLIGHT))

    relays.send(2, answer(1, 2, 0))
    await asyncio.sleep(0.1)
    await relays.stop()
    assert await bench.after(1) == ["0 1>3 Relay 2000"]


PROPOSE_KEY, READ_KEY = (schema_of(each).api_key for each in (ForwardProposeRequest, ReadSegmentRequest))


@pytest.mark.parametrize(
    ("wrong", "why"),
    [
        ({"to": 4}, "node 3 can't relay a request on behalf of node 1"),
        ({"api_key": 5}, f"API 5 v{LAST_VERSION} can't be relayed to this node"),
        ({"api_key": RELAY_KEY}, f"API {RELAY_KEY} v{LAST_VERSION} can't be relayed"),
        ({"api_key": READ_KEY}, f"API {READ_KEY} v{LAST_VERSION} can't be relayed"),
        ({"version": LAST_VERSION + 1}, f"API {PROPOSE_KEY} v{LAST_VERSION + 1} can't be relayed"),
        ({}, "node 1 sent a malformed ForwardPropose request: "),
    ],
)
async def test_a_relayed_request_is_checked(bench, wrong, why):
    usual = {"sender": 1, "to": 2, "api_key": PROPOSE_KEY, "version": LAST_VERSION, "body": b""}
    with pytest.raises(InvalidRequest, match=why):
        await linked(bench, "24")[2].relays.answer(RelayRequest(**usual | wrong), peer(3))


class Disk(OsFiles):
    """The store of a run. Its background work is done at once."""

    def __init__(self, folder):
        super().__init__()
        self.folder, self.files, self.background = str(folder), self, self
        self.is_failing = False
        for name in ("topics", "metadata"):
            (folder / name).mkdir()

    def of(self, _):
        return self

    def start(self, _, work):
        work()

    async def run(self, work):
        work()

    def replace(self, *paths):
        if self.is_failing:
            raise OSError(errno.EIO, "it is failing")
        super().replace(*paths)

    def begin(self, *findings):
        run = NodeRun(self)
        evidence = run.add_evidence(Evidence(was_clean=True))
        run.begin(FolderVerdict(findings))
        return run, evidence

    def next_start(self):
        """The id that a start would find, and whether it would report a power loss."""
        run = NodeRun(self)
        evidence = run.add_evidence(Evidence(was_clean=True))
        assert (evidence.has_run, evidence.was_clean) == (run.previous_id != ZERO_UUID, True)
        return run.previous_id, evidence.has_unreported_power_loss


async def registered(run):
    run.loss, run.lost_segments = Loss.NONE, []
    await run.store()
    return run.id


async def test_the_id_of_a_run_is_pending_until_it_is_registered_and_a_power_loss_until_it_is_reported(tmp_path):
    disk = Disk(tmp_path)
    first, _ = disk.begin(Finding.NO_RUN, Finding.POWER_LOSS)
    await first.store()
    assert (first.loss, first.has_news, first.has_copied_metadata) == (Loss.ANY, True, False)
    assert list((tmp_path / "topics").iterdir()) == []

    await registered(first)
    crashed, _ = disk.begin(Finding.FORGOTTEN_METADATA)
    assert (crashed.loss, crashed.has_news, crashed.has_copied_metadata) == (Loss.NONE, False, True)
    assert disk.next_start() == (first.id, False)

    again, _ = disk.begin(Finding.POWER_LOSS)
    await again.store()
    assert (again.loss, again.has_news) == (Loss.UNSYNCED, True)
    assert again.id == crashed.id != first.id
    assert disk.next_start() == (first.id, True)

    assert (await registered(again), False) == disk.next_start()
    assert disk.begin()[0].id != again.id


@pytest.mark.parametrize(("only", "loss", "lost"), [(None, Loss.ANY, []), ("segment", Loss.NONE, ["segment"])])
async def test_records_that_are_lost_during_a_run_are_reported_even_after_a_crash(tmp_path, only, loss, lost):
    disk = Disk(tmp_path)
    run, _ = disk.begin()
    await run.store()

    run.lose_records(only)
    await run.store()

    assert (run.loss, run.lost_segments, run.has_news) == (loss, lost, True)
    assert disk.next_start() == (ZERO_UUID, False)


@pytest.mark.parametrize(("was_noted", "is_new"), [(False, False), (False, True), (True, True)])
async def test_a_disk_that_takes_no_writes_cannot_hide_a_power_loss(bench, was_noted, is_new):
    disk = Disk(bench.folder)
    old_id = await registered(disk.begin()[0])
    disk.begin(*[Finding.POWER_LOSS] * was_noted)
    disk.is_failing = True

    run, _ = disk.begin(*[Finding.POWER_LOSS] * is_new)
    await registered(run)

    assert disk.next_start() == (ZERO_UUID if is_new and not was_noted else old_id, was_noted)
    (line,) = untimed(bench.diary())
    assert line.startswith(f"WARNING {bench.folder}/topics/run can't be written, so the next start will report lost")

"""The rules of a test cluster's network, disks and replication check, with stand-ins for its nodes."""

import errno
import os
from itertools import combinations, product
from types import SimpleNamespace as Part

import pytest

from walrusmq.testing.nodes.clock import Clock
from walrusmq.testing.nodes.disk import TemporaryDisk, TemporaryFolder
from walrusmq.testing.nodes.host import Host
from walrusmq.testing.nodes.network import Network, in_parallel
from walrusmq.testing.state import replicas


class StandIn:
    """A host whose node knows of these voters."""

    def __init__(self, node_id, voters=(1, 2, 3), applied_index=1):
        members = [Part(node_id=each, host="h", port=each) for each in voters]
        log = Part(configuration=Part(voters=set(voters), members=members))
        self.node = self.last_node = Part(
            image=Part(applied_index=applied_index), log=log, lifecycle=Part(is_serving=True)
        )
        self.node_id, self.used_ids = node_id, {node_id}
        self.addresses = {"internal.listen": f"h:{node_id}"}
        self.settings = {"join": "stale"}
        self.is_awake = True
        self.events = []
        self.thread = Part(ident=node_id, cut_off=self.events.append)
        self.hasty_writes = Part(note_death=lambda: self.events.append("noted"))

    def own_thread(self):
        return self.thread

    def launch(self):
        self.events.append(self.settings.get("join"))

    def wait_until_started(self):
        self.node_id = self.thread.ident


def test_a_node_serves_if_it_is_awake_and_reaches_another_awake_one():
    hosts = [StandIn(at) for at in (1, 2, 3)]
    network = Network(hosts)
    links = [frozenset(pair) for pair in combinations(hosts, 2)]

    for awake, cuts in product(product([False, True], repeat=3), repeat=2):
        for host, is_awake in zip(hosts, awake, strict=True):
            host.is_awake = is_awake
        cut = {link for link, is_cut in zip(links, cuts, strict=True) if is_cut}
        network.set_cut_links(cut)

        working = [link for link in links if link not in cut and all(host.is_awake for host in link)]
        assert network.serving() == [host for host in hosts if any(host in link for link in working)]
        for host in hosts:
            assert host.events.pop() == {
                f"h:{other.node_id}" for link in cut if host in link for other in link - {host}
            }


def test_the_newest_membership_counts_and_a_node_from_outside_is_taken_to_work():
    hosts = [StandIn(1, (1, 2)), StandIn(2, (1, 2, 7, 8), applied_index=2), StandIn(3)]
    network = Network(hosts)
    hosts[2].used_ids.add(8)  # it was replaced
    assert (network.external_nodes(), network.has_majority(hosts[0])) == ({7}, True)

    hosts[1].is_awake = False
    assert not network.has_majority(hosts[0])
    assert Network(hosts[1:2]).has_majority(hosts[1])

    for host in hosts:
        host.last_node = None
    hosts[2].node.lifecycle.is_serving = False
    assert (network.external_nodes(), network.serving()) == (set(), hosts[:1])


@pytest.mark.parametrize(
    ("known", "joins"),
    [((), [None, "h:1", "h:1"]), ((2, 3), ["h:2,h:3", "stale", "stale"]), ((1, 2, 3), ["stale"] * 3)],
)
def test_a_node_with_an_empty_disk_joins_those_that_have_theirs(known, joins):
    hosts = [StandIn(at) for at in (1, 2, 3)]
    for host in hosts:
        host.node_id = host.node_id if host.node_id in known else None

    Network(hosts).start(hosts)
    assert [host.events for host in hosts] == [[join] for join in joins]


@pytest.mark.parametrize("count", [1, 3])
def test_a_node_is_cut_off_while_it_dies_and_earlier_cuts_stay(monkeypatch, count):
    monkeypatch.setattr(Host, "kill", lambda host: host.events.append("killed"))
    first, second, _ = hosts = [StandIn(at) for at in (1, 2, 3)]
    network = Network(hosts)
    network.cut_links = {frozenset((first, second))}

    network.kill(hosts[:count])
    assert first.events == ["noted"] * (count == 1) + [{"h:2", "h:3"}, "killed", {"h:2"}]
    assert ("killed" in second.events) == (count == 3)


def test_work_on_several_hosts_ends_everywhere_before_an_error_is_raised():
    done = []
    with pytest.raises(ZeroDivisionError):
        in_parallel(lambda host: done.append(1 / host), [1, 0])
    in_parallel(done.append, [])
    assert done == [1]


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({}, []),
        ({"stale": {3}}, ["segment 4 of t/0 has 2 of 3", "segment 5 of t/0 has 2 of 3", "node 3 hasn't registered"]),
        ({"holders": [1, 9]}, ["segment 4 of t/0 has 1 of 3 copies"]),
        ({"holders": [], "size_bytes": 0}, []),
        ({"holders": [], "stored_key": "key"}, []),
        ({"listed": [1, 2, 3, 8], "nodes": [1, 2, 3, 9]}, ["node 8 is still being replaced", "node 9 is still"]),
        ({"voters": [1, 2]}, ["the voters are still being chosen"]),
        ({"commit": 6}, ["the voters are still being chosen"]),
        ({"voters": [1], "serving": [1, 2], "copies": 2}, []),
    ],
)
def test_each_missing_copy_and_each_unfinished_change_of_the_members_is_a_shortage(monkeypatch, change, expected):
    lists = dict.fromkeys(["holders", "listed", "nodes", "voters", "serving"], (1, 2, 3))
    state = Part(**lists | {"stale": (), "size_bytes": 1, "stored_key": "", "commit": 7, "copies": 3} | change)
    partition = Part(copies=state.copies, open=Part(id=5), sealed=[Part(id=4, **vars(state))])
    image = Part(
        is_current=lambda node_id, incarnation: incarnation == -node_id and node_id not in state.stale,
        partitions=lambda: [(Part(name="t"), 0, partition)],
        current_members=lambda _: [1, 2, 3],
        nodes=dict.fromkeys(state.nodes),
    )
    configuration = Part(voters=state.voters, members=[Part(node_id=each) for each in state.listed])
    core = Part(configuration=configuration, configuration_index=7, commit=state.commit)
    monkeypatch.setattr(replicas, "possible_replicas", lambda _, copies: copies)

    controller = Part(image=image, proposer=Part(log=Part(core=core)))
    found = replicas.shortages(controller, {each: -each for each in state.serving}, {1, 2, 3})
    assert [line[: len(start)] for line, start in zip(found, expected, strict=True)] == expected


def test_a_disk_that_is_cut_off_changes_no_file(tmp_path):
    disk, file, folder = TemporaryDisk(), str(tmp_path / "file"), str(tmp_path / "folder")
    fd = disk.open(file, create=True)
    changes = [
        (lambda: disk.pwrite(fd, b"abc", 1), {"file": 4}),
        (lambda: disk.ftruncate(fd, 2), {"file": 2}),
        (lambda: os.close(disk.open(folder, create=True)), {"file": 2, "folder": 0}),
        (lambda: disk.unlink(folder), {"file": 2}),
        (lambda: disk.mkdir(folder), {"file": 2, "folder": None}),
        (lambda: disk.remove_tree(folder), {"file": 2}),
        (lambda: disk.replace(file, folder), {"folder": 2}),
    ]

    def sizes():
        return {path.name: path.stat().st_size if path.is_file() else None for path in tmp_path.iterdir()}

    try:
        for change, expected in changes:
            before, disk.is_cut_off = sizes(), True
            with pytest.raises(OSError, match="this broker was killed") as raised:
                change()
            assert (raised.value.errno, sizes()) == (errno.EBADF, before)

            disk.is_cut_off = False
            change()
            assert sizes() == expected
    finally:
        os.close(fd)


def test_only_the_process_that_made_a_folder_removes_it(monkeypatch):
    folder = TemporaryFolder()
    TemporaryFolder._remove(folder.name, os.getpid() + 1)
    assert os.path.isdir(folder.name)

    folder.remove()
    TemporaryFolder._remove(folder.name, os.getpid())
    assert not os.path.exists(folder.name)


def test_the_clock_adds_up_its_advances_for_the_broker_and_for_a_tests_mocked_time(monkeypatch):
    monkeypatch.setattr("walrusmq.testing.nodes.clock.clocks", Part(real_wall_ms=lambda: 7))
    mocked_ms, seen = [None, 9], []
    clock = Clock(mocked_ms.pop)
    clock.before_advance = lambda: seen.append(clock.now_ms())

    clock.advance()
    clock.advance(days=1, hours=1)
    clock.advance(minutes=1, seconds=0.5)
    with pytest.raises(ValueError, match="only moves forward"):
        clock.advance(seconds=-0.001)

    assert seen == [7, 7, 90_000_007]
    assert [clock.now_ms(), clock._clients_now_ms(), clock._clients_now_ms()] == [90_060_507, 90_060_509, 90_060_507]

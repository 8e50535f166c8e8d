"""The journal of ``walrusmq copy`` stays short, and still translates each offset."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.processes.copying import SMALL, assert_same, commit, committed, fill_with_gaps, killed_at, read
from support.waiting import eventually

from walrusmq.blocking import Admin
from walrusmq.cli import main
from walrusmq.cli.copy import chains, journal
from walrusmq.cli.copy.chains import Chain
from walrusmq.cli.copy.waypoints import Waypoint
from walrusmq.client import Acl
from walrusmq.testing import Broker


@pytest.fixture
def short(monkeypatch):
    monkeypatch.setattr(journal, "MAX_SPARE_RECORDS", 4)
    monkeypatch.setattr(journal, "BATCH_BYTES", 500)
    monkeypatch.setattr(chains, "SPANS_PER_BLOCK", 2)


def chain_of(offsets, per_waypoint):
    first = Waypoint(("t", "", 0), 0, "", "", 0, 0, 0, 0)
    chain, written = Chain(first, first), 0
    for at in range(0, len(offsets), per_waypoint):
        chain.add(chain.last.after(written, some := offsets[at : at + per_waypoint]))
        written = len(some)
    chain.add(chain.last.after(written, []))
    return Chain.from_json(json.loads(json.dumps(chain.as_json())))


@given(st.lists(st.integers(0, 60), unique=True, min_size=1).map(sorted), st.integers(1, 5), st.integers(0, 30))
def test_a_chain_translates_both_ways_also_after_it_has_forgotten_deleted_records(offsets, per_waypoint, start):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(chains, "SPANS_PER_BLOCK", 2)
        chain = chain_of(offsets, per_waypoint)
    chain.forget_before(start)

    for wanted in range(offsets[-1] + 2):
        exact = sum(offset < wanted for offset in offsets)
        assert chain.forth(wanted) == exact or max(chain.forth(wanted), exact) < start
    assert [chain.origin_of(at) for at in range(start, len(offsets))] == offsets[start:]


def test_a_transaction_takes_less_than_a_byte_and_none_once_its_records_are_deleted():
    chain = chain_of([offset for offset in range(300_000) if offset % 3], 1_000)
    assert len(json.dumps(chain.as_json())) < 100_000

    chain.forget_before(200_000)
    assert len(chain.blocks) == 1


@pytest.mark.slow
@pytest.mark.usefixtures("short")
def test_it_stays_short_wherever_runs_are_killed_and_each_offset_is_still_translated(source, target, copier):
    there, here = source.bootstrap_servers, target.bootstrap_servers
    source.create_topic("t")
    for write in range(2, 14):
        fill_with_gaps(there, "t", 2)
        commit(there, "g", "t", write)
        with killed_at(write // 2, arrives=write % 2 == 0):
            copier("t", "--renumber")
        assert copier("t", "--renumber")[0] == 0
        assert len(read(here, journal.TOPIC)) < 20

    offsets = [each.offset for each in read(there, "t")]
    for offset in range(offsets[-1]):
        commit(there, f"g{offset}", "t", offset)
    assert copier("t")[0] == copier("t", "--verify")[0] == 0
    assert_same(there, here, "t")
    assert all(committed(here, f"g{at}") == sum(each < at for each in offsets) for at in range(offsets[-1]))


@pytest.mark.slow
@pytest.mark.usefixtures("short")
def test_a_follower_goes_on_after_another_run_has_shortened_it(source, target, copier):
    for topic in ("t", "other"):
        source.send(topic, "a")
    follower = copier.follow("t", "--renumber")

    for _ in range(5):
        fill_with_gaps(source.bootstrap_servers, "other", 1)
        assert copier("other", "--renumber")[0] == 0
    assert read(target.bootstrap_servers, journal.TOPIC)[0].offset > 0

    source.send("t", "b")
    eventually(lambda: len(target.records("t")) == 2)
    assert copier("t", "--promote")[0] == 0
    follower.says("t is promoted")
    assert "another `walrusmq copy`" not in follower.log.read_text()


@pytest.mark.medium
@pytest.mark.usefixtures("short")
def test_without_the_right_to_shorten_it_the_copy_says_so_and_adds_no_checkpoint(source, tmp_path, capsys):
    acls = [Acl.allow("bob", "All", topic="t")]
    acls += [Acl.allow("bob", right, topic=journal.TOPIC) for right in ("Create", "Read", "Write")]
    (tmp_path / "password").write_text("a long secret\n")
    source.create_topic("t")

    with Broker(users={"bob": "a long secret"}, acls=acls, **SMALL) as target:
        words = ["copy", "t", "--renumber", "--from", source.bootstrap_servers, "--to", target.bootstrap_servers]
        for _ in range(4):
            fill_with_gaps(source.bootstrap_servers, "t", 1)
            assert main([*words, "--to-user", "bob", "--to-password-file", str(tmp_path / "password")]) == 0
        assert not any(b'"parts"' in each.value for each in target.records(journal.TOPIC))

    said = capsys.readouterr().err
    assert (f"{journal.TOPIC} keeps growing" in said, "the right Delete" in said) == (True, True)


@pytest.mark.slow
@pytest.mark.usefixtures("short")
def test_a_checkpoint_forgets_the_groups_that_are_gone(source, target, copier):
    source.send("t", "a")
    for group in ("gone", "stays"):
        commit(source.bootstrap_servers, group, "t", 1)
    assert copier("t")[0] == 0
    for broker in (source, target):
        with Admin(broker.bootstrap_servers) as admin:
            admin.delete_group("gone")

    for _ in range(6):
        source.send("t", "a")
        assert copier("t")[0] == 0
    text = b"".join(each.value.partition(b"\n")[2] or each.value for each in target.records(journal.TOPIC))
    assert (b"gone" in text, b"stays" in text) == (False, True)

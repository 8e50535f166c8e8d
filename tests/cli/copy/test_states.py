"""What ``walrusmq copy`` stores about topics and groups, and when a group has moved."""

import json
from unittest.mock import AsyncMock

import pytest
from support.processes.copying import commit, committed, fill_with_gaps

from walrusmq.blocking import Admin
from walrusmq.cli.copy.journal import Journal
from walrusmq.cli.copy.states import GroupStage, GroupState, Sighting, Stage, TopicState
from walrusmq.client.offsets.committed import Commit

OF_0_14 = {"format": 2, "key": ["t", "id"], "number": 1, "run": "r", "holder": "", "is_mirror": False}
OF_0_14 |= {"is_promoted": False, "settings": None, "late_producers": [], "late_ends": {}}


@pytest.mark.parametrize(
    ("flag", "stage"), [(None, Stage.COPIED), ("is_mirror", Stage.MIRROR), ("is_promoted", Stage.PROMOTED)]
)
def test_the_states_of_0_14_are_read(flag, stage):
    state = TopicState.decode(json.dumps(OF_0_14 | ({flag: True} if flag else {})).encode())
    assert (state.stage, TopicState.decode(state.encode())) == (stage, state)


@pytest.mark.parametrize("wrong", [{"stage": "other"}, {"key": [1]}, {"seen": {"0": [1]}}, {"turn": "0"}])
def test_a_state_with_a_wrong_field_is_refused(wrong):
    for state in (TopicState(("t", "id")), GroupState(("t", "id", "g"), 0)):
        with pytest.raises(ValueError, match=r"state|Stage|unpack"):
            type(state).decode(json.dumps(json.loads(state.encode()) | wrong).encode())


def test_no_transition_forgets_a_divergence():
    state = TopicState(("t", "id")).closed().diverged("lost")
    assert [state.begun(), state.closed(), state.found_open(), state.used("x"), state.diverged("y")] == [state] * 5
    assert (state.promoted().stage, state.promoted().begun().divergence) == (Stage.PROMOTED, "lost")


def test_on_the_way_back_an_offset_that_no_run_has_seen_is_not_taken_for_a_move():
    sightings = {"0": Sighting(10, Commit(10, "text"), Commit(90, ""))}
    stages = [
        GroupState(("t", "id", "g"), turn).sighted(sightings, is_marking=False, has_members=False).stage
        for turn in (0, 1)
    ]
    assert stages == [GroupStage.MOVED, GroupStage.CONTESTED]


@pytest.mark.slow
@pytest.mark.parametrize(("offset", "code", "result"), [(2, 0, 2), (1, 1, 6)])
def test_an_old_offset_is_further_only_if_it_would_skip_a_record(source, target, copier, offset, code, result):
    there, here = source.bootstrap_servers, target.bootstrap_servers
    fill_with_gaps(there, "t", 2)  # offsets 2 to 5 are markers and aborted records
    commit(there, "g", "t", 6)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Journal, "add_group", AsyncMock())  # 0.14.0 stored nothing about groups
        assert copier("t", "--promote")[0] == 0

    commit(here, "g", "t", offset)
    assert (copier.back("t", "--promote")[0], committed(there, "g")) == (code, result)


@pytest.mark.slow
class TestGroups:
    @pytest.fixture(autouse=True)
    def _copied_at_2(self, source, target, copier):
        self.there, self.here = source.bootstrap_servers, target.bootstrap_servers
        for value in "abcdefghij":
            source.send("t", value)
        commit(self.there, "g", "t", 2)
        assert copier("t")[0] == 0

    def test_a_trial_commit_is_replaced_once_the_group_has_passed_it_on_the_source(self, copier):
        commit(self.here, "g", "t", 6)
        assert (copier("t")[0], copier.check("-g", "g")["groups"][0]["has_moved"]) == (0, True)

        commit(self.there, "g", "t", 4)
        for words in (["--check", "-g", "g"], ["t"], ["t", "--promote"]):
            code, said = copier(*words)
            assert (code, "has committed on both sides" in said, committed(self.here, "g")) == (1, True, 6)

        commit(self.there, "g", "t", 7)
        assert (copier("t")[0], committed(self.here, "g")) == (0, 7)
        assert not copier.check("-g", "g")["groups"][0]["has_moved"]

    @pytest.mark.parametrize(("deed", "offset"), [("commit", 9), ("delete here", 4), ("delete there", 8)])
    def test_a_straggler_on_the_source_never_rewinds_a_group_that_has_moved(self, copier, deed, offset):
        commit(self.here, "g", "t", 8)
        commit(self.there, "g", "t", 4)
        assert (copier("t")[0], committed(self.here, "g")) == (1, 8)

        if deed == "commit":
            commit(self.here, "g", "t", 9)
        else:
            with Admin(self.here if deed == "delete here" else self.there) as admin:
                admin.delete_group("g")
        assert (copier("t")[0], committed(self.here, "g")) == (0, offset)

    def test_a_group_that_was_rewound_after_its_move_goes_back_there(self, target, copier):
        assert copier("t", "--promote")[0] == 0
        target.send("t", "k")
        commit(self.here, "g", "t", 1)
        assert (copier.back("t", "--promote")[0], committed(self.there, "g")) == (0, 1)

        commit(self.there, "g", "t", 5)
        assert (copier.back("t")[0], committed(self.there, "g")) == (0, 5)

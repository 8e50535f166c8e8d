"""Every state of one data setting in a small cluster, with the real commands, settings and advice."""

import copy
import re
from functools import cache
from itertools import product

import pytest

from walrusmq.broker.assembly.cluster_settings import adopt_settings
from walrusmq.broker.metadata import differences
from walrusmq.broker.metadata.commands import ALL_NODES, RegisterNode, ResourceType, SetFeatureLevel, UnregisterNode
from walrusmq.broker.metadata.config_changes import Alteration, Change, ConfigPlanner, Operation
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.own_profile import profile_of
from walrusmq.broker.metadata.values_in_effect import pins_before_removal
from walrusmq.broker.restore import new_image
from walrusmq.broker.restore.cluster_values import keep_cluster_values
from walrusmq.broker.settings import SETTINGS, Settings
from walrusmq.broker.settings.config_rows import _setting_row
from walrusmq.broker.settings.scopes import CLUSTER_SYNONYM

RETENTION = "log.retention.ms"
POLICY = "log.cleanup.policy"
WEEK = "604800000"
#: The kinds of records that each value deletes.
DELETES = {
    "1000": {"a day old", "a fortnight old", "a year old"},
    WEEK: {"a fortnight old", "a year old"},
    "2592000000": {"a year old"},
    "-1": set(),
    "compact,delete": {"replaced", "old"},
    "delete": {"old"},
    "compact": {"replaced"},
    "": set(),
}
ORIGIN = new_image.Origin(command_url="", other_url="", snapshot="", passed="", is_whole=True, last_upload=0)
#: The setting, its values at a start and at run time, and the most members.
SEARCHES = [
    (RETENTION, ("1000", WEEK, "2592000000", "-1"), (), 3),
    (POLICY, ("compact,delete", "delete", "compact", ""), (), 3),
    (RETENTION, ("1000", "-1"), ("1000", "-1"), 2),
    pytest.param(POLICY, ("delete", "compact"), ("delete", "compact"), 2, marks=pytest.mark.slow),
    pytest.param(RETENTION, ("1000", WEEK, "2592000000", "-1"), (), 4, marks=pytest.mark.soak),
    pytest.param(RETENTION, ("1000", "-1"), ("1000", "-1"), 3, marks=pytest.mark.soak),
]


@cache
def started_with(name, text):
    settings = Settings.load({} if text is None else {name: text})
    return settings, profile_of(settings)


class State:
    """A cluster. Each step returns a new one."""

    def __init__(self, name, text, level):
        self.name = name
        self.stated = {1: text}
        self.image = ClusterImage()
        self.image.apply(1, RegisterNode(node_id=1))
        self.image.apply(2, SetFeatureLevel(level=level, profile=started_with(name, text)[1]))

    def after(self, *commands):
        new = copy.copy(self)
        new.image = image = copy.copy(self.image)
        image.nodes = dict(image.nodes)
        image.node_configs = dict(image.node_configs)
        image.removed_nodes = set()  # so that ids can be used again

        for command in commands:
            image.apply(image.applied_index + 1, command)
        new.stated = {node_id: self.stated.get(node_id) for node_id in image.nodes}
        return new

    def start(self, node_id, text):
        new = self.after(RegisterNode(node_id=node_id, profile=started_with(self.name, text)[1]))
        new.stated[node_id] = text
        return new

    def remove(self, node_id):
        pins = list(pins_before_removal(self.image, node_id))
        assert not pins or self.image.feature_level == 9
        return self.after(*pins, UnregisterNode(node_id=node_id, incarnation=self.image.nodes[node_id].incarnation))

    def set(self, resource, text):
        change = Change(self.name, Operation.DELETE if text is None else Operation.SET, text)
        planner = ConfigPlanner(self.image, started_with(self.name, None)[0], int(resource or 1))
        return self.after(planner.plan(Alteration(ResourceType.BROKER, str(resource), [change])))

    def restore(self, text):
        new = self.after()
        profile = keep_cluster_values(new.image, started_with(self.name, text)[0])
        new_image.give_to(new.image, 1, 0, [ORIGIN])
        new.image.nodes[1].profile = profile
        return new.start(1, text)

    def set_for(self, resource):
        return self.image.node_configs.get(str(resource), {}).get(self.name)

    def settings(self, node_id):
        settings, _ = started_with(self.name, self.stated[node_id])
        adopt_settings(settings, self.image, node_id)
        return settings

    def in_effect(self):
        return [self.settings(node_id).text(self.name) for node_id in self.stated]

    def __repr__(self):
        """States that differ only in their ids are the same."""
        members = sorted(str((text, self.set_for(node_id))) for node_id, text in self.stated.items())
        values = [value.text for value in self.image.cluster_values.values()]
        return str(
            (members, values, self.set_for(ALL_NODES), sorted(map(str, self.image.contenders.get(self.name, ()))))
        )


def steps(state, at_start, at_run_time, max_members):
    """What can happen, with an edit's old and new text, and the state afterwards."""
    for (node_id, old), new in product(state.stated.items(), (None, *at_start)):
        kind = "omission" if new is None else "edit"
        yield "restart" if new == old else kind, old, new, state.start(node_id, new)

    for node_id in state.stated if len(state.stated) > 1 else ():
        yield "removal", None, None, state.remove(node_id)

    for new in (None, *at_start):
        yield "restore", None, new, state.restore(new)
        if len(state.stated) < max_members:
            yield "join", None, new, state.start(max(state.stated) + 1, new)

    for resource, new in product((ALL_NODES, *state.stated), (None, *at_run_time)) if at_run_time else ():
        yield "set", state.set_for(resource), new, state.set(resource, new)


def search(level, name, at_start, *limits):
    """Yield each state with its steps."""
    states = [State(name, text, level) for text in (None, *at_start)]
    seen = set(map(repr, states))
    for state in states:
        found = list(steps(state, at_start, *limits))
        yield state, found

        for *_, new in found:
            if repr(new) not in seen:
                seen.add(repr(new))
                states.append(new)
    assert len(states) > 50


def follow(advice, state, node_id):
    """Do what a warning says."""
    for step in advice.replace("(empty)", "").rpartition(". To ")[2].partition(", ")[2].split(", and "):
        if found := re.fullmatch(rf"start all nodes with {state.name}=(\S*)", step):
            for each in state.stated:
                state = state.start(each, found[1])
        elif found := re.fullmatch(rf"restart it with {state.name}=(\S*), then with {state.name}=(\S*)", step):
            state = state.start(node_id, found[1]).start(node_id, found[2])
        elif found := re.fullmatch(r"delete that config of broker (.*) with an admin client", step):
            for each in found[1].split(", "):
                state = state.set(each, None)
        elif step == "set it for each broker with an admin client":
            for each in state.stated:
                state = state.set(each, state.set_for(node_id))
        else:
            assert step == f"run `walrusmq node set {state.name} --reset`"
            state = state.set(ALL_NODES, None)
    return state


def check_advice(state, node_id, value):
    image = state.image
    settings = state.settings(node_id)
    unapplied = list(differences.unapplied_values(node_id, image, settings))
    unstated = list(differences.unstated_values(node_id, image, settings))
    contended = list(differences.contended_values(node_id, image, settings))
    assert bool(unapplied) == (state.stated[node_id] not in (None, value)), state
    assert contended or state.set_for(node_id) in (None, value), state

    for finding in unapplied:
        cured = follow(finding.advice, state, node_id)
        assert set(cured.in_effect()) == {state.stated[node_id]}, (state, finding)
        assert cured.image.node_configs == cured.image.contenders == {}, "nothing is left to defeat the next edit"

    for finding in unstated:
        default = SETTINGS[state.name].render(SETTINGS[state.name].default)
        assert set(follow(finding.advice, state, node_id).in_effect()) == {default}, (state, finding)

    for finding in contended:
        cured = follow(finding.advice, state, node_id)
        if state.set_for(node_id) is None:
            assert not cured.image.contenders, (state, finding)
        else:
            assert set(cured.in_effect()) == {state.set_for(node_id)} != {value}, (state, finding)


@pytest.mark.parametrize(("name", "at_start", "at_run_time", "max_members"), SEARCHES)
def test_an_edit_applies_nothing_else_deletes_more_and_all_advice_works(name, at_start, at_run_time, max_members):
    known = {}

    def value_of(state):
        if repr(state) not in known:
            (known[repr(state)],) = set(state.in_effect())  # whichever node leads
        return known[repr(state)]

    for state, found in search(10, name, at_start, at_run_time, max_members):
        before = value_of(state)
        assert not list(differences.differing_values(state.image))
        for node_id in state.stated:
            check_advice(state, node_id, before)

        for kind, old, new, after in found:
            value = value_of(after)
            story = state, kind, new, after
            stated = set(after.stated.values())
            is_agreed = kind == "edit" and stated == {new}
            is_own_edit = kind == "edit" and old == before

            if kind not in ("edit", "set"):
                assert DELETES[value] <= DELETES[before], story
            if kind == "restart":
                assert value == before, story
            if kind == "set" or after.image.contenders or after.image.node_configs:
                continue

            assert is_agreed or is_own_edit or DELETES[value] <= DELETES[before], story
            assert not any(DELETES[text] < DELETES[value] for text in stated - {None}), story
            if is_own_edit and name == RETENTION:
                assert value in stated, story
            if is_agreed or (is_own_edit and stated == {new, None}):
                assert value == new, story


@pytest.mark.parametrize(("name", "at_start", "at_run_time", "max_members"), SEARCHES)
def test_at_level_9_neither_a_removal_nor_the_upgrade_deletes_more(name, at_start, at_run_time, max_members):
    for state, _ in search(9, name, at_start, at_run_time, max_members):
        assert not state.image.contenders
        before = dict(zip(state.stated, state.in_effect(), strict=True))

        (upgraded,) = set(state.after(SetFeatureLevel(level=10)).in_effect())
        assert DELETES[upgraded] == set.intersection(*(DELETES[text] for text in before.values())), state

        for after in map(state.remove, state.stated if len(state.stated) > 1 else ()):
            for node_id, value in zip(after.stated, after.in_effect(), strict=True):
                assert DELETES[value] <= DELETES[before[node_id]], (state, after)


def test_a_value_for_one_node_replaces_a_default_but_nothing_given_that_keeps_more():
    silent = State(RETENTION, None, 10).start(2, None).set(2, "1000")
    assert silent.in_effect() == ["1000", "1000"]
    assert silent.start(3, "-1").in_effect() == ["-1", "-1", "-1"]
    assert silent.set(ALL_NODES, "-1").in_effect() == ["-1", "-1"]
    assert silent.set(ALL_NODES, "-1").set(ALL_NODES, None).in_effect() == [WEEK, WEEK]
    assert silent.set(2, "-1").set(2, "1000").in_effect() == ["1000", "1000"]
    assert silent.set(ALL_NODES, "-1").set(2, "1000").in_effect() == ["-1", "-1"]
    assert silent.start(2, None).start(3, None).in_effect() == ["1000", "1000", "1000"]
    assert silent.remove(2).in_effect() == [WEEK]
    assert State(RETENTION, "-1", 10).start(2, None).set(2, "1000").in_effect() == ["-1", "-1"]


def test_a_snapshot_has_the_value_of_a_removed_node():
    state = State(RETENTION, None, 10).start(2, None).set(2, "-1").remove(2)
    assert ClusterImage.restore(state.image.snapshot()).contenders == {RETENTION: ("-1", None)}


def test_a_removal_at_level_9_sets_only_what_it_would_lower():
    state = State(RETENTION, "-1", 9).start(2, WEEK)
    assert state.remove(1).image.node_configs == {ALL_NODES: {RETENTION: "-1"}}
    assert state.remove(2).image.node_configs == {}
    assert state.set(ALL_NODES, "1000").remove(1).in_effect() == ["1000"]
    assert State("delete.topic.enable", "false", 9).start(2, "true").remove(1).image.node_configs == {}


def test_a_value_that_this_version_cant_read_is_no_contender():
    state = State(RETENTION, None, 10).start(2, None).set(2, "-1")
    for texts, expected in ((("someday", "-1"), ["-1", "-1"]), (("someday",), [WEEK, "-1"])):
        state.image.contenders = {RETENTION: texts}
        assert state.in_effect() == expected


@pytest.mark.parametrize(("text", "names"), [("-1", [CLUSTER_SYNONYM]), ("604800000", [])])
def test_a_node_without_a_value_of_its_own_shows_the_clusters_unless_that_is_the_default(text, names):
    name = "log.retention.ms"
    settings = State(name, text, 10).start(2, None).settings(2)
    synonyms = _setting_row(SETTINGS[name], settings, None).synonyms
    assert [synonym.name for synonym in synonyms] == [*names, name]

"""The names of subjects, and the paths that carry them."""

import pytest

from walrusmq.broker.registry import configs, reads, registering
from walrusmq.broker.registry.errors import Code, Refused
from walrusmq.broker.registry.names import MAX_SUBJECT_LENGTH, check_subject, topic_of, within
from walrusmq.broker.registry.routes import route_of


@pytest.mark.parametrize(
    ("context", "given", "subject"),
    [(".c", "s", ":.c:s"), (".c", ":.:s", "s"), (".", ":.::.d:a:b", ":.d:a:b"), (".", ":.d::.e:s", ":.d::.e:s")],
)
def test_a_subjects_own_context_wins(context, given, subject):
    assert within(context, given) == subject


@pytest.mark.parametrize(("subject", "topic"), [(":.c:a-b-key", "a-b"), ("a-key-value", "a-key"), ("a-b", "a-b")])
def test_a_subject_belongs_to_the_topic_that_its_name_begins_with(subject, topic):
    assert topic_of(subject) == topic


def test_reserved_names_long_ones_and_control_characters_are_refused():
    check_subject("s" * MAX_SUBJECT_LENGTH)
    check_subject(":.c:", may_be_context=True)

    for subject in ("", "__GLOBAL", ":.c:__EMPTY", ":*:s", ":.d::.e:s", "s" * (MAX_SUBJECT_LENGTH + 1), "\x1f", "\x9f"):
        with pytest.raises(Refused) as raised:
            check_subject(subject)
        assert raised.value.code == Code.INVALID_SUBJECT


@pytest.mark.parametrize(
    ("method", "target", "route"),
    [
        ("HEAD", "//contexts/?a=&b=1?2", (reads.contexts, [], ".", {"a": [""], "b": ["1?2"]}, False)),
        ("POST", "/contexts/:.c:/subjects/a%2Fb", (registering.look_up, ["a/b"], ".c", {}, False)),
        ("POST", "/subjects/s/versions", (registering.register, ["s"], ".", {}, True)),
        ("PUT", "/contexts/c/config", (configs.set_config, [], ".c", {}, True)),
        ("DELETE", "/contexts/./mode/s", (configs.delete_mode, ["s"], ".", {}, True)),
    ],
)
def test_a_target_is_taken_apart_before_it_is_decoded(method, target, route):
    assert route_of(method, target) == route


@pytest.mark.parametrize(
    ("method", "target", "code", "why"),
    [
        ("GET", "/subjects/%ff", Code.BAD_REQUEST, "isn't UTF-8"),
        ("PUT", "/subjects/s", Code.WRONG_METHOD, "use POST or DELETE"),
        ("GET", "/contexts/c", Code.NO_ROUTE, "Not Found"),
    ],
)
def test_a_target_without_a_route_is_refused(method, target, code, why):
    with pytest.raises(Refused, match=why) as raised:
        route_of(method, target)
    assert raised.value.code == code

"""What becomes of a test's arguments on their way to the brokers' process."""

import enum
import pickle
import warnings
from datetime import timedelta
from pathlib import Path
from types import MappingProxyType

import pytest

from walrusmq.client import TopicPartition
from walrusmq.protocol.acls import Acl
from walrusmq.testing.arguments import arguments_from_text, checked_acls, checked_users, portable
from walrusmq.testing.errors import shown
from walrusmq.testing.hints import hint


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({"a": "1", "tls": "True", "strict": "false"}, {"a": "1", "tls": True, "strict": False}),
        ({"users": "a:b:c, d:{e"}, {"users": {"a": "b:c", "d": "{e"}}),
        *(({"users": users}, "lists names with their passwords") for users in ("a", "a:b,:c", "a:", '{"a": "b"}')),
        ({"tls": "yes"}, "tls must be true or false"),
        ({"strict": ""}, "strict must be true or false"),
        ({"acls": ""}, "can't be given as text"),
    ],
)
def test_settings_from_a_file_become_arguments(settings, expected):
    if isinstance(expected, dict):
        assert arguments_from_text(settings) == expected
    else:
        with pytest.raises(ValueError, match=expected):
            arguments_from_text(settings)


@pytest.mark.parametrize("users", [["a"], {"": "b"}, {"a": ""}, {1: "b"}, {"a": b"b"}])
def test_a_user_needs_a_name_and_a_password(users):
    with pytest.raises((TypeError, ValueError), match=r"maps names|must be text"):
        checked_users(users)


def test_lists_of_rules_are_joined():
    one, two, three = (Acl.allow(name, "read", topic="t") for name in "abc")
    assert (checked_acls([one, [two, three]]), checked_acls(None), checked_acls([])) == ([one, two, three], None, [])
    with pytest.raises(TypeError, match="a list of rules"):
        checked_acls([one, "two"])


def test_values_of_the_tests_own_classes_arrive_as_built_in_ones():
    def own(base, *arguments):
        return type("Own", (base,), {})(*arguments)

    text = enum.Enum("Text", {"A": "a"}, type=str).A
    given = [
        (text, own(bytes, b"b"), bytearray(b"c"), memoryview(b"d"), own(float, 1.5), own(int, 2), True, None),
        own(timedelta, 1, 2, 3),
        MappingProxyType({text: own(list, [Path("p")])}),
        TopicPartition(text, own(int, 2)),
    ]
    expected = [("a", b"b", b"c", b"d", 1.5, 2, True, None), timedelta(1, 2, 3), {"a": ["p"]}, TopicPartition("a", 2)]
    assert repr(pickle.loads(pickle.dumps(portable(given)))) == repr(expected)

    unusable = own(object)
    arrived = pickle.loads(pickle.dumps(portable(unusable)))
    assert (type(arrived).__name__, repr(arrived)) == ("Own", repr(unusable))


def test_a_message_shows_two_hundred_characters_of_a_value():
    assert [shown("x" * 198), shown("x" * 199), shown([0] * 99)] == [
        f"'{'x' * 198}'",
        f"'{'x' * 199}...",
        f"{str([0] * 99)[:200]}...",
    ]


@pytest.mark.parametrize("action", ["always", "error"])
def test_a_hint_names_its_callers_line_and_never_raises(action):
    def call():
        hint("look", stacklevel=2)

    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter(action)
        call()

    first_line = call.__code__.co_firstlineno
    assert [(str(each.message), each.filename, each.lineno) for each in caught] == [("look", __file__, first_line + 5)]

"""Java's properties files, and numbers and paths in messages."""

import pytest

from walrusmq.runtime.text.plurals import counted, first_few, some_of
from walrusmq.runtime.text.properties import backslash_advice, entries, unescaped
from walrusmq.runtime.text.saved_text import UnreadableText, expand_path

FILE = r"""
# a comment
! another
A_B = 1
export c.d:2
e 3=4
flag
continued=one \
    two\\\
    key="three"
even=x\\
path=C:\
last=y\
"""


def test_each_form_of_a_line_gives_its_number_its_name_and_its_value():
    assert list(entries(FILE.rstrip(), verbatim={"path"})) == [
        (4, "a.b", "1"),
        (5, "c.d", "2"),
        (6, "e", "3=4"),
        (7, "flag", ""),
        (8, "continued", r'one two\\key="three"'),
        (11, "even", r"x\\"),
        (12, "path", "C:\\"),
        (13, "last", "y"),
    ]
    assert len(next(entries("x" * 200))[1]) == 200


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("a=1\n=2", "line 2 isn't name=value"),
        ("x" * 201, "line 1 isn't name=value"),
        ("\na=1\\\nsecurity.protocol=SSL", "line 2 ends in a backslash"),
    ],
)
def test_a_wrong_line_is_named_by_its_number(text, message):
    with pytest.raises(UnreadableText, match=message):
        list(entries(text))


def test_escapes_are_javas_and_a_windows_path_gets_advice():
    assert unescaped(r"\t\n\r\f\\\=\u00e9\ud83d\ude00\ud83d" + "\\") == "\t\n\r\f\\=é😀\ufffd"
    assert [bool(backslash_advice("a", text)) for text in (r"C:\data", r"a,.\b", r"C:\\data", r"a\b")] == [1, 1, 0, 0]


def test_numbers_and_lists_read_well():
    assert [counted(number, "cat") for number in (0, 1, 2000)] == ["0 cats", "1 cat", "2,000 cats"]
    assert [first_few("abc", 3), first_few("abc", 2), some_of("a", 1001)] == [
        "a, b, c",
        "a, b and 1 more",
        "a and 1,000 more",
    ]


@pytest.mark.posix("the home folder comes from HOME")
@pytest.mark.parametrize(
    ("text", "expected"),
    [
        *((text, "/home/ada/a") for text in ("~/a", "$HOME/a", "'${HOME}/a'", "/home/ada/a")),
        ("~", "/home/ada"),
        ("a $b/c$", "a $b/c$"),
        ("$DATA/a", "a variable"),
        ("a/${B}", "a variable"),
        ("a\tb", "a control character"),
        ("~no-such-user/a", "no home folder for '~no-such-user'"),
    ],
)
def test_only_the_home_folder_is_put_into_a_path(monkeypatch, text, expected):
    monkeypatch.setenv("HOME", "/home/ada")
    if "/" in expected:
        assert expand_path(text) == expected
    else:
        with pytest.raises(UnreadableText, match=expected):
            expand_path(text)

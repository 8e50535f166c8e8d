"""JSON that loses no digit, and users' values in messages."""

import json

import pytest

from walrusmq.schemas import json_text
from walrusmq.schemas.json_text import MAX_DIGITS, MAX_SHOWN_CHARACTERS
from walrusmq.schemas.limits import MAX_DEPTH


@pytest.mark.parametrize(
    ("text", "written"),
    [
        ('{"é":[1.5,1.10,2]}', '{"é":[1.5,1.1,2]}'),
        ('{"é":[0.12345678901234567890,{"a":1}],"b":[]}', '{"é":[0.12345678901234567890,{"a":1}],"b":[]}'),
        ("9007199254740993.0", "9007199254740993"),
        ("1e2", "100.0"),
        ("1e-400", "1e-400"),
    ],
)
def test_a_number_keeps_the_digits_that_a_float_would_lose(text, written):
    value = json_text.read_exactly(text)
    assert json_text.write_exactly(value, ",", ":") == written
    assert json_text.write_exactly(value) == written.replace(",", ", ").replace(":", ": ")


@pytest.mark.parametrize(
    ("longest", "too_long", "complaint"),
    [
        ("0." + "1" * (MAX_DIGITS - 2), "0." + "1" * (MAX_DIGITS - 1), "too long"),
        ("1e+0308", "1E+00308", "too long"),
        ("1e308", "1e309", "too large"),
        ("[" * MAX_DEPTH + "1" + "]" * MAX_DEPTH, "[" * (MAX_DEPTH + 1) + "1" + "]" * (MAX_DEPTH + 1), "levels deep"),
        (r'{"\ud83d\ude00": 1}', r'{"\ud83d": 1}', "half of a surrogate"),
    ],
    ids=["digits", "exponent", "size", "depth", "key"],
)
def test_each_limit_admits_its_last_value(longest, too_long, complaint):
    assert json_text.read_exactly(longest) == json.loads(longest)
    with pytest.raises(ValueError, match=complaint):
        json_text.read_exactly(too_long)


@pytest.mark.parametrize(
    ("number", "by_java"),
    [
        (0.0, "0.0"),
        (0.001, "0.001"),
        (0.00099, "9.9E-4"),
        (-9999999.0, "-9999999.0"),
        (1e7, "1.0E7"),
        (-1.25e20, "-1.25E20"),
    ],
)
def test_a_double_is_printed_as_java_prints_it(number, by_java):
    assert json_text.printed(number) == by_java


@pytest.mark.parametrize(
    ("key", "step"),
    [
        ("a" * MAX_SHOWN_CHARACTERS, "." + "a" * MAX_SHOWN_CHARACTERS),
        ("a" * (MAX_SHOWN_CHARACTERS + 1), "['" + "a" * (MAX_SHOWN_CHARACTERS - 1) + "...]"),
        ("-" * (MAX_SHOWN_CHARACTERS - 2), "['" + "-" * (MAX_SHOWN_CHARACTERS - 2) + "']"),
        ("\x1b", r"['\x1b']"),
        (-(10**5000), "[a huge number]"),
        (None, "[null]"),
        ((), "[an array]"),
        ({}, "[an object]"),
    ],
    ids=range(8),
)
def test_a_step_of_a_path_is_short_and_printable(key, step):
    assert json_text.step_to(key) == step

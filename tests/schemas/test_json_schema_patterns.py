"""A pattern means what it means in ECMAScript."""

import json
import random
import shutil
import subprocess

import pytest
from support.json_schemas import fits, parse

from walrusmq.schemas.errors import DoesNotFit, InvalidSchema
from walrusmq.schemas.json_schema import JsonSchema


@pytest.mark.parametrize(
    ("pattern", "taken", "refused"),
    [
        (r"^\d$", "7", "٣"),
        (r"^[\D]$", "٣", "7"),
        (r"^\w$", "_", "é"),
        (r"^[^\W]$", "_", "é"),
        (r"^\s$", "\ufeff", "\x1c"),
        (r"^[\S]$", "\x85", "\xa0"),
        (r"a\b", "aé", "ab"),
        ("^a$", "a", "a\n"),
        ("^[$.]$", "$", "a"),
        (r"^\$\.$", "$.", "$a"),
        ("^.$", "🐲", "\r"),
        ("^[^]$", "\n", ""),
        ("[]|a", "a", "|"),
        (r"^\cJ[\cj]$", "\n\n", "cJcj"),
        (r"^\u{1F432}\ud83d\udc32$", "🐲🐲", "🐲"),
        (r"^[\0\d]$", "\0", " "),
        (r"^(?:(a)|b)\1$", "b", "a"),
        (r"^(?<n>a)\k<n>$", "aa", "a"),
        ("(?m:^a$)", "b\ra\rb", "ab"),
        ("^(?s:.).$", "\na", "a\n"),
        (r"^[\w-.]+$", "a-.", ","),
        # ECMAScript has none of these, so they mean what they do in Python.
        (r"\Aa\Z", "a", "ab"),
        ("^[[:digit:]]$", "1", "d]"),
        ("^[]a]$", "]", "b"),
        ("(?si)^a.$", "A\n", "b\n"),
    ],
)
def test_a_pattern_takes_and_refuses(pattern, taken, refused):
    assert [fits(parse({"pattern": pattern}), text) for text in (taken, refused)] == [True, False]
    names = parse({"patternProperties": {pattern: {}}, "additionalProperties": False})
    assert [fits(names, {text: 1}) for text in (taken, refused)] == [True, False]


@pytest.mark.parametrize("pattern", [r"\u{110000}", r"\k<none>", r"\c", "[a", "[^](a{999}){999}[b]"])
def test_a_pattern_that_cannot_work_is_refused(pattern):
    with pytest.raises(InvalidSchema, match="can't be used"):
        parse({"pattern": pattern})


@pytest.mark.parametrize(
    ("keywords", "stored", "broken"),
    [({"pattern": r"^\w+$"}, "José", "a b"), ({"multipleOf": 0.01}, 35 * 0.01, 0.355)],
)
def test_a_record_that_was_stored_by_pythons_rules_is_read_but_not_written(keywords, stored, broken):
    schema = JsonSchema.parse_stored(json.dumps(keywords), {})
    assert schema.decode(json.dumps(stored).encode()) == stored
    assert not fits(schema, stored)
    with pytest.raises(DoesNotFit, match="breaks"):
        schema.decode(json.dumps(broken).encode())


def test_a_pattern_that_python_lacks_still_names_what_a_record_breaks():
    with pytest.raises(DoesNotFit, match="breaks pattern"):
        JsonSchema.parse_stored(json.dumps({"pattern": r"\cJ"}), {}).decode(b'"a"')


ATOMS = [*"ab.^$_é", *(f"\\{letter}" for letter in "dDwWsSbBn0$.\\"), r"\cJ", r"\u{1F432}", r"\p{L}"]
GROUPS = ["(", "(?:", "(?=", "(?!", "(?<=", "(?m:", "(?s:"]
IN_NODE = """
const [patterns, texts] = JSON.parse(require("fs").readFileSync(0, "utf8"))
const results = pattern => {
  try { return texts.map(text => new RegExp(pattern, "u").test(text)) } catch { return null }
}
console.log(JSON.stringify(patterns.map(results)))
"""


def some_pattern(rng, depth=0):
    def part():
        shape = rng.random()
        if shape < 0.6:
            return rng.choice(ATOMS)
        if shape < 0.8 or depth > 1:
            return rng.choice(["[", "[^"]) + "".join(rng.choices([*ATOMS, "[", "a-c"], k=rng.randrange(4))) + "]"
        return rng.choice(GROUPS) + some_pattern(rng, depth + 1) + ")"

    return "".join(part() + rng.choice(["", "", "", "", "*", "+", "{2}", "|"]) for _ in range(rng.randint(1, 3)))


@pytest.mark.medium
@pytest.mark.skipif(shutil.which("node") is None, reason="needs Node.js")
def test_random_patterns_match_what_they_match_in_node():
    rng = random.Random(0)
    letters = "ab1_ é٣\n\r\u2028\ufeff\x1c🐲\0"
    texts = ["", *letters, *("".join(rng.choices(letters, k=rng.randint(2, 3))) for _ in range(20))]
    patterns = [f"^(?:{some_pattern(rng)})$" for _ in range(500)]

    given = json.dumps([patterns, texts])
    done = subprocess.run(["node", "-e", IN_NODE], input=given, text=True, capture_output=True, check=True)
    valid = {pattern: found for pattern, found in zip(patterns, json.loads(done.stdout), strict=True) if found}

    assert len(valid) > len(patterns) // 2
    for pattern, wanted in valid.items():
        schema = parse({"pattern": pattern})
        assert [fits(schema, text) for text in texts] == wanted, pattern

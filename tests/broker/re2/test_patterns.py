import random
import re

import pytest

from walrusmq.broker.re2.patterns import MAX_PATTERN_LENGTH, MAX_STATES, InvalidPattern, compile_pattern
from walrusmq.runtime.timing.time_slicer import run_to_end


def matching(text, names):
    return run_to_end(run_to_end(compile_pattern(text)).matching(names))


@pytest.mark.parametrize(
    ("text", "matched", "others"),
    [
        ("orders", ["orders"], ["orders-eu", "my-orders", ""]),
        ("", [""], ["a"]),
        ("^orders-(eu|us)$", ["orders-eu", "orders-us"], ["orders-", "orders-eus"]),
        ("a{2}b{1,2}c{2,}", ["aabcc", "aabbccc"], ["abcc", "aabbbcc", "aabc"]),
        ("a{,2}b{01}c{", ["a{,2}b{01}c{"], ["aabc"]),
        ("[]a-]+[^a-c]", ["]-ad"], ["aa", "bd"]),
        ("[[:alpha:]][[:^digit:]][\\d_]", ["a-1", "Zz_"], ["1a1", "a11"]),
        (r"\pL\p{Lu}\PL\p{Greek}\p{^Latin}", ["aB1λ-"], ["ab1λ-", "aB1a-", "aB1λa"]),
        (r"\Qa.b\E+\.\x41\x{42}\103\_", ["a.bb.ABC_"], ["axb.ABC_"]),
        (r"\Aa\b-\B-\z", ["a--"], ["a-"]),
        ("(?i)a(?-i:b)[^c]", ["Abd"], ["ABd", "abC"]),
        ("((?i)a)b", ["Ab"], ["AB"]),
        ("a.b", ["a-b"], ["a\nb"]),
        ("(?sm)a$.^b", ["a\nb"], ["a-b"]),
        ("(?P<one>a)(?<two>b)*?()|", ["abb", ""], ["b"]),
        (r"\p{Any}\p{Common}\p{Han}\P{^Greek}", ["\n-海λ"], ["aa海λ", "a-aλ", "a-海a"]),
        (r"\t\0\12\1011\x{10FFFF}\é", ["\t\0\nA1\U0010ffffé"], []),
        (r"(?i)\p{Lu}[[:^upper:]]ß", ["a-ß"], ["aaß", "a-S"]),
        (r"[a-ce-fb-b\x41-\x42x-x]+", ["abcefABx"], ["d", "C", "g"]),
        ("[[:a]\\Qb", ["[b", ":b"], ["]b"]),
        ("(?m)^a$|b$.", ["a"], ["b-"]),
        ("(?s)a$.|b.^c", [], ["a\n", "b\nc"]),
        ("a{1000}b{٣}", ["a" * 1000 + "b{٣}"], ["a" * 999 + "b{٣}"]),
    ],
)
def test_a_pattern_matches_whole_names(text, matched, others):
    assert matching(text, [*matched, *others]) == matched


INVALID = r"""
    (a)\1 (?=a)a (?!a)b (?<=a)b (?<!a)b a*+ a** a{2}{3} (?>a) a{1001} a{2,1} *a (*) a|+ ( ) [] [a [z-a] [a-\d]
    [[:nope:]] \p{Nope} \p{L a\Z \u0041 \e \8 \xg1 \x{110000} \x{} (?x)a (?#c)a (?i-)a (?i (?P<n>a)(?P<n>b) (?P=n)
    (?P<>a) (?P<a-b>a) (?i-s-m)a (a{1000}){11} (a{0,1000}){6} ((a{1000}){1000}){1000} (a{1000}){10}b
"""


@pytest.mark.parametrize("text", [*INVALID.split(), "a\\", "()" * MAX_PATTERN_LENGTH], ids=lambda text: text[:30])
def test_what_re2_refuses_and_what_is_too_large_is_invalid(text):
    with pytest.raises(InvalidPattern):
        run_to_end(compile_pattern(text))


def test_a_pattern_may_be_as_long_and_as_large_as_the_limits_say():
    for text in ("a" * MAX_PATTERN_LENGTH, "(a{1000}){10}"):
        assert matching(text, ["a" * MAX_STATES, "a"]) == ["a" * MAX_STATES]


@pytest.mark.parametrize(
    ("text", "reason"),
    [("ab(?=c)", "RE2 has no lookahead or lookbehind, at character 3"), (r"a\p{L", "a } is missing, at character 4")],
)
def test_a_refusal_says_why_and_where(text, reason):
    with pytest.raises(InvalidPattern, match=f"^{reason}$"):
        run_to_end(compile_pattern(text))


def random_pattern(chance: random.Random, depth: int) -> str:
    if depth == 0:
        return chance.choice(["a", "b", "-", ".", "[ab]", "[^a]", r"\w", r"\b", "^", "$", ""])
    left, right = random_pattern(chance, depth - 1), random_pattern(chance, chance.randrange(depth))
    repeat = chance.choice(["*", "+", "?", "{2}", "{0,2}", "{2,}", "{0}", "*?"])
    return chance.choice([left + right, f"{left}|{right}", f"({left}){repeat}{right}", f"{right}(?:{left})"])


def test_random_patterns_match_what_pythons_own_match(chance):
    names = ["".join(chance.choices("ab-", k=length % 6)) for length in range(60)]
    for _ in range(300):
        text = random_pattern(chance, 4)
        assert matching(text, names) == [name for name in names if re.fullmatch(text, name)], text


def test_the_work_is_linear_in_the_name_where_backtracking_would_never_end():
    pattern = run_to_end(compile_pattern("(a*)*(a|aa)+(.*){20}b"))
    short, long = (sum(1 for _ in pattern.matches("a" * length)) for length in (100, 1000))
    assert long <= 10 * short


def test_deep_nesting_needs_no_recursion():
    assert matching("(" * 4000 + "a" + ")" * 4000, ["a", "b"]) == ["a"]

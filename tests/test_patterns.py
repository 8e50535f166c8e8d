"""Every regular expression in the package takes linear time, and means what it seems to."""

import ast
import importlib
import re
import signal
import time
from collections import defaultdict
from pathlib import Path
from re import _parser as parser

import pytest

from walrusmq.broker.settings.node_settings import SETTINGS
from walrusmq.broker.settings.settings_file import _ADVICE
from walrusmq.broker.settings.topic_defaults import TOPIC_CONFIGS

ROOT = Path(__file__).parent.parent
PACKAGES = ("broker", "consensus", "metrics", "protocol", "segments", "walrusmq")
#: The longest string of Kafka's protocol. A linear pattern needs a millisecond for it, and a quadratic one seconds.
TEXT_CHARACTERS = 32_767
MAX_CPU_S = 0.2
#: Where the functions of ``re`` take their flags.
FLAGS_AT = {"compile": 1, "fullmatch": 2, "match": 2, "search": 2, "findall": 2, "finditer": 2, "split": 3, "sub": 4}
SAMPLES = "a0 .-\t\n\x00"
#: Their patterns are in tables, come from the operator or the program, or spell out a plain text.
WITH_VARIABLE_PATTERNS = (
    "settings_file.py",
    "record_search.py",
    "value_types.py",
    "principal_rules.py",
    "subscription.py",
    "corruption.py",
    "store_options.py",
    "java.py",
)


def patterns_in(path):
    """Each pattern of a file, with the methods that may be called on it."""
    source = path.read_text()
    if not re.search(r"\bre\.", source):
        return
    module = ".".join(path.relative_to(ROOT).with_suffix("").parts)
    names = vars(importlib.import_module(module if module.startswith("walrusmq.") else f"walrusmq.{module}"))
    for call in ast.walk(ast.parse(source)):
        function = getattr(call.func, "attr", "") if isinstance(call, ast.Call) else ""
        if function not in FLAGS_AT or ast.unparse(call.func) != f"re.{function}":
            continue
        flags = [*call.args[FLAGS_AT[function] :], *(each.value for each in call.keywords if each.arg == "flags")]
        try:
            pattern = re.compile(*(eval(ast.unparse(each), dict(names)) for each in (call.args[0], *flags)))
        except NameError:
            assert path.name in WITH_VARIABLE_PATTERNS, f"make the pattern in {path} a constant"
            continue
        if function != "compile":
            yield pattern, {function}
            continue
        name = next((name for name, value in names.items() if type(value) is re.Pattern and value == pattern), None)
        yield pattern, set(re.findall(rf"\b{name}\.(\w+)\(", source)) or {"search"}


def patterns_of_settings():
    """The patterns that are kept in tables."""
    yield from ((re.compile(pattern), {"match"}) for pattern, _ in _ADVICE)
    for setting in (*SETTINGS.values(), *TOPIC_CONFIGS.values()):
        if pattern := getattr(setting.type, "_pattern", None):
            yield re.compile(pattern, re.DOTALL), {"fullmatch"}


@pytest.fixture(scope="module")
def patterns():
    paths = [path for package in PACKAGES for path in (ROOT / package).rglob("*.py") if path == path.resolve()]
    found = [each for path in paths for each in patterns_in(path)]
    assert len(found) > 15
    methods_by_pattern = defaultdict(set)  # many settings share one pattern
    for pattern, methods in (*found, *patterns_of_settings()):
        methods_by_pattern[pattern] |= methods
    return list(methods_by_pattern.items())


def examples(items, before=""):
    """Yield (the text that leads to a repeat, a text to repeat there). Returns a text that matches all ``items``."""
    text = ""
    for item in items:
        kind, value = item[0].name, item[1]
        if kind.endswith("_REPEAT"):
            once = yield from examples(value[2], before + text)
            if value[1] > 1:
                yield from ((before + text, each) for each in (once, *SAMPLES) if each)
            text += once * max(value[0], 1)
        elif kind == "BRANCH":
            for branch in value[1]:
                last = yield from examples(branch, before + text)
            text += last
        elif kind in ("SUBPATTERN", "ATOMIC_GROUP"):
            text += yield from examples(value[-1] if kind == "SUBPATTERN" else value, before + text)
        elif kind in ("LITERAL", "NOT_LITERAL", "ANY", "IN"):
            one = re._compiler.compile(parser.SubPattern(parser.State(), [item]))
            text += next((each for each in (*SAMPLES, *map(chr, range(256))) if one.match(each)), "")
    return text


def slow_text(pattern, methods):
    """A text on which a pattern takes too long, or None."""

    def give_up(*_):
        raise TimeoutError

    starts = set(examples(parser.parse(pattern.pattern, pattern.flags)))
    calls = [getattr(pattern, each if each in ("match", "fullmatch") else "findall") for each in methods]
    before = signal.signal(signal.SIGVTALRM, give_up)
    try:
        for start, unit in sorted(starts | {("", start + unit) for start, unit in starts}):
            for end in ("\n\x00", "!"):
                text = start + unit * (TEXT_CHARACTERS // len(unit)) + end
                began_s = time.thread_time()
                signal.setitimer(signal.ITIMER_VIRTUAL, 2 * MAX_CPU_S)
                for call in calls:
                    call(text if isinstance(pattern.pattern, str) else text.encode("latin-1"))
                if time.thread_time() - began_s > MAX_CPU_S:
                    raise TimeoutError
    except TimeoutError:
        return f"{start!r} + {unit!r} * n + {end!r}"
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, before)
    return None


@pytest.mark.soak
@pytest.mark.slow
@pytest.mark.timeout(600)  # the check is on CPU time, and there are hundreds of patterns
def test_no_pattern_is_slow_on_repeated_text(patterns):
    slow = [f"{each.pattern} on {text}" for each, methods in patterns if (text := slow_text(each, methods))]
    assert not slow, "\n".join(slow)


@pytest.mark.parametrize(
    ("pattern", "method"), [(rb"\w+:[ ]*([ -~]*?)[ ]*", "fullmatch"), (r"x(a+)+b", "match"), (r"\s+\Z", "search")]
)
def test_slow_patterns_are_found(pattern, method):
    assert slow_text(re.compile(pattern), {method})


def test_no_pattern_takes_foreign_digits_or_ends_before_a_newline(patterns):
    def is_loose(pattern):
        parsed = repr(parser.parse(pattern.pattern, pattern.flags))
        has_foreign_digits = "CATEGORY_DIGIT" in parsed and pattern.flags & re.UNICODE
        return has_foreign_digits or ("AT_END)" in parsed and not pattern.flags & re.MULTILINE)

    loose = [each.pattern for each, _ in patterns if is_loose(each)]
    assert not loose, rf"write [0-9] for \d, and \Z for $: {loose}"

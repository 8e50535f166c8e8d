"""Makes mutmut's changes and omissions in the functions of ``targets.toml``, and prints those that no test notices.

    python tests/mutation/run.py GROUP [REGEX [TEST...]]

mutmut's own runner copies the tree, and skips properties. This one changes no file: it collects the tests once, and
forks for each mutant. The child swaps the function's code, and runs the tests that reach the changed line, the quickest
first, until one fails. With a REGEX, only the mutants whose description matches are tried. Each TEST is a path for
pytest, and they replace the group's own.
"""

from __future__ import annotations

import contextlib
import gc
import inspect
import json
import os
import random
import re
import signal
import sys
import textwrap
import threading
import time
import traceback
from collections import Counter
from functools import partial
from types import CodeType, FunctionType
from typing import NamedTuple

import libcst
import pytest
from _pytest.runner import runtestprotocol
from libcst.metadata import MetadataWrapper, PositionProvider
from mutmut.mutation.mutators import mutation_operators
from omissions import OMISSIONS
from targets import GROUPS, TESTS, functions_in

#: The other kinds change texts, or put None where it fails at once.
KINDS = {"number", "name", "assignment.augmented", "operator.unary", "keyword", "operator", "if_expression", "omission"}
#: Which of its tests a group runs, unless it has ``marks``.
QUICK_MARKS = "not slow and not soak and not gateway"
#: The CPU time of the tests that one mutant gets, unless its group has ``budget_s``. A survivor's line says how many
#: tests that were.
BUDGET_S = 2.0
#: A group with more mutants than this gets a sample of them, always the same one.
SAMPLE = int(os.environ.get("MUTANT_SAMPLE", "1000"))
#: A test hangs if it takes three times as long as without the mutant, and this much more.
SLACK_S = 2.0


class Mutant(NamedTuple):
    function: FunctionType
    source: str
    lines: range
    description: str


def nodes_in(node, statement):
    """Each node with its statement, except in what only reports."""
    if isinstance(node, libcst.Raise | libcst.Assert | libcst.Annotation | libcst.FormattedString):
        return
    statement = node if isinstance(node, libcst.BaseStatement) else statement
    yield node, statement
    for child in node.children:
        yield from nodes_in(child, statement)


def mutants_of(function):
    lines, first = inspect.getsourcelines(function)
    wrapper = MetadataWrapper(libcst.parse_module(textwrap.dedent("".join(lines))))
    module, places = wrapper.module, wrapper.resolve(PositionProvider)
    for node, statement in nodes_in(module.body[0].body, None):
        for node_type, kind, operator in (*mutation_operators, *OMISSIONS):
            for changed in operator(node) if kind in KINDS and isinstance(node, node_type) else ():
                place = places[node]
                shown = (node.test, changed.test) if isinstance(node, libcst.If) else (node, changed)
                old, new = (" ".join(module.code_for_node(each).split()) for each in shown)
                last_line = places[node.test].end.line if isinstance(node, libcst.If) else place.end.line
                yield Mutant(
                    function,
                    module.deep_replace(node, changed).code,
                    range(first + places[statement].start.line - 1, first + last_line),
                    f"{function.__qualname__}+{place.start.line - 1}:{place.start.column} {kind}: {old} -> {new}",
                )


def in_child(work):
    """What ``work`` returns in a fork, or None if it hangs."""
    reading, writing = os.pipe()
    if not (pid := os.fork()):
        try:
            os.setpgid(0, 0)
            os.write(writing, json.dumps(work()).encode())
        except BaseException:
            traceback.print_exc()
        finally:
            os._exit(0)
    os.close(writing)
    with open(reading) as pipe:
        answer = pipe.read()
    was_stopped = os.WIFSIGNALED(os.waitpid(pid, 0)[1])
    with contextlib.suppress(ProcessLookupError):  # the brokers of a test that has failed or hung
        os.killpg(pid, signal.SIGKILL)
    return None if was_stopped else json.loads(answer)


def passes(item, next_item):
    return not any(report.failed for report in runtestprotocol(item, log=False, nextitem=next_item))


def survey(items, functions):
    """For each test: whether it passes, its CPU time, its duration, and the lines of the functions that it reaches."""
    names = {(each.__code__.co_filename, each.__qualname__) for each in functions}
    reached, is_watched, found = set(), {}, []

    def on_line(frame, event, argument):
        reached.add((frame.f_code.co_filename, frame.f_lineno))
        return on_line

    def on_call(frame, event, argument):
        key = frame.f_code.co_filename, frame.f_code.co_qualname
        if key not in is_watched:
            is_watched[key] = (key[0], key[1].partition(".<locals>")[0]) in names
        return on_line if is_watched[key] else None

    for item, next_item in zip(items, [*items[1:], None], strict=True):
        reached.clear()
        cpu_s, wall_s = time.process_time(), time.monotonic()
        threading.settrace(on_call)
        sys.settrace(on_call)
        has_passed = passes(item, next_item)
        sys.settrace(None)
        found.append((has_passed, time.process_time() - cpu_s, time.monotonic() - wall_s, list(reached)))
    return found


def last_code_in(code):
    return [each for each in code.co_consts if isinstance(each, CodeType)][-1]


def code_of(mutant):
    """The new code needs the old one's free variables, even if it has lost its only ``super()``."""
    source = mutant.source
    if "__class__" in mutant.function.__code__.co_freevars:
        source += "    if False: __class__\n"

    in_class = "class Mutated:\n" + textwrap.indent(source, "    ")
    return last_code_in(last_code_in(compile(in_class, "mutant", "exec")))


def first_failure(mutant, tests, longest_s):
    """The id of the first test that fails with the mutant, or an empty text.

    Any test may have to set up a shared fixture, for which the longest one has paid in the survey.
    """
    mutant.function.__code__ = code_of(mutant)
    signal.signal(signal.SIGALRM, signal.SIG_DFL)
    for (item, wall_s), (next_item, _) in zip(tests, [*tests[1:], (None, 0)], strict=True):
        signal.setitimer(signal.ITIMER_REAL, 3 * wall_s + longest_s + SLACK_S)
        if not passes(item, next_item):
            return item.nodeid
    return ""


class Mutations:
    """A pytest plugin that tries the mutants, in place of running the tests once."""

    def __init__(self, code, pattern, budget_s):
        self._code, self._pattern, self._budget_s = code, pattern, budget_s
        self.counts = Counter()

    @pytest.hookimpl(trylast=True)
    def pytest_configure(self):
        from hypothesis import Phase, settings

        settings.register_profile("unshrunk", settings(), phases=[Phase.explicit, Phase.generate])
        settings.load_profile("unshrunk")

    def pytest_runtestloop(self, session):
        assert not session.testsfailed, "a test file can't be collected"
        functions = [each for module, names in self._code.items() for each in functions_in(module, names)]
        mutants = [each for function in functions for each in mutants_of(function)]
        mutants = [
            mutants[at] for at in sorted(random.Random(1).sample(range(len(mutants)), min(SAMPLE, len(mutants))))
        ]
        gc.collect()
        gc.freeze()
        tests = []
        surveyed = in_child(partial(survey, session.items, functions))
        for item, (has_passed, cpu_s, wall_s, lines) in zip(session.items, surveyed, strict=True):
            assert has_passed, f"{item.nodeid} fails without a mutant"
            tests.append((item, cpu_s, wall_s, set(map(tuple, lines))))
        longest_s = max(wall_s for _, _, wall_s, _ in tests)
        kills = Counter()
        for mutant in (each for each in mutants if re.search(self._pattern, each.description)):
            lines = {(mutant.function.__code__.co_filename, line) for line in mutant.lines}
            reaching = [test for test in tests if lines & test[3]]
            reaching.sort(key=lambda test: test[1])
            chosen, spent_s = [], 0.0
            for item, cpu_s, wall_s, _ in reaching:
                if spent_s < self._budget_s:
                    chosen.append((item, wall_s))
                    spent_s += cpu_s
            chosen.sort(key=lambda test: -kills[mutant.function, test[0].nodeid])
            killer = in_child(partial(first_failure, mutant, chosen, longest_s)) if chosen else ""
            kills[mutant.function, killer] += 1
            outcome = "hung" if killer is None else "killed" if killer else "survived"
            self.counts[outcome] += 1
            if not killer:
                print(f"{outcome}: {mutant.description}  [{len(chosen)} of {len(reaching)} tests]", flush=True)
        return True


def main(group, pattern="", *tests):
    target = GROUPS[group]
    budget_s = float(os.environ.get("MUTANT_BUDGET_S", target.get("budget_s", BUDGET_S)))
    mutations = Mutations(target["code"], pattern, budget_s)

    options = ["-qq", "-n0", "--tb=no", "-p", "no:cacheprovider", "-m", target.get("marks", QUICK_MARKS)]
    paths = tests or [str(TESTS / each) for each in target["tests"]]

    status = pytest.main([*options, *paths], [mutations])
    print(f"{group}: {mutations.counts.total()} mutants, {dict(mutations.counts)}")
    return status


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))

"""Makes mistakes in the source, and prints those that no test notices.

    python tests/mutation/run.py GROUP [REGEX [TEST...]]     the functions and tests of a group in targets.toml
    python tests/mutation/run.py all --seed 7                a sample of all source, with the rate for each folder

mutmut's own runner copies the tree, and skips properties. This one changes no file. It collects the tests once, and
runs them with probes, to learn which tests reach each mutant's line. Then it forks for each mutant. The child swaps the
function's code, and runs the nearest of those tests until one fails. The survivors then share one run of their other
tests. Processes that a test starts get the probes and the mutants too.
"""

import argparse
import contextlib
import gc
import json
import os
import re
import signal
import sys
import tempfile
import time
import traceback
from collections import Counter, defaultdict
from functools import partial
from pathlib import Path
from typing import NamedTuple

import changes
import pytest
from _pytest.runner import runtestprotocol
from mutants import sample_of_group, sample_of_source
from targets import GROUPS, TESTS

ALL = "all"
#: Which of its tests a group runs, unless it has ``marks``.
QUICK_MARKS = "not slow and not soak and not gateway"
#: The time of the tests that a mutant gets for itself.
BUDGET_S = 4.0
WHOLE_SOURCE = {"tests": [""], "marks": "not slow and not soak and not containers", "sample": 120}
#: A group with more mutants than this gets a sample of them.
SAMPLE = 1000
#: A test hangs if it takes three times as long as without the mutant, and this much more.
SLACK_S = 10.0
CAUGHT = ("killed", "hung")


class Test(NamedTuple):
    item: pytest.Item
    wall_s: float
    probes: set[int]


def start_child(work, answer):
    """Run ``work`` in a fork, which writes the result to a file. It also gets that file's folder."""
    if pid := os.fork():
        return pid

    try:
        os.setpgid(0, 0)
        answer.write_text(json.dumps(work(answer.parent)))
    except BaseException:
        traceback.print_exc()
    finally:
        os._exit(0)


def in_children(works, jobs):
    """Yield the place and the result of each work, as they end. The result is None if the work hangs."""
    waiting = list(enumerate(works))[::-1]
    running = {}
    while waiting or running:
        while waiting and len(running) < jobs:
            place, work = waiting.pop()
            folder = tempfile.TemporaryDirectory(ignore_cleanup_errors=True)
            running[start_child(work, Path(folder.name, "answer"))] = place, folder

        pid, status = os.wait()
        if pid in running:
            with contextlib.suppress(ProcessLookupError):  # the brokers of a test that has failed or hung
                os.killpg(pid, signal.SIGKILL)

            place, folder = running.pop(pid)
            with folder:
                yield place, None if os.WIFSIGNALED(status) else json.loads(Path(folder.name, "answer").read_text())


def in_child(work):
    ((_, result),) = in_children([work], 1)
    return result


def run_each(items, folder):
    """Yield whether each test passes, and its duration."""
    items[0].config._tmp_path_factory._given_basetemp = folder / "tests"
    for item, next_item in zip(items, [*items[1:], None], strict=True):
        began_s = time.monotonic()
        has_passed = not any(report.failed for report in runtestprotocol(item, log=False, nextitem=next_item))
        yield has_passed, time.monotonic() - began_s


def survey(items, sources, probe_count, folder):
    """For each test: whether it passes, its duration, and the probes that it reaches."""
    probes = changes.apply(sources, folder, probe_count)
    found = []
    for has_passed, wall_s in run_each(items, folder):
        found.append((has_passed, wall_s, [number for number, is_set in enumerate(probes[:]) if is_set]))
        probes[:] = bytes(probe_count)
    return found


def first_failure(sources, tests, folder):
    """The place of the first test that fails, or -1. The process ends if one hangs."""
    changes.apply(sources, folder)
    longest_s = max(test.wall_s for test in tests)  # any test may have to set up a shared fixture
    results = run_each([test.item for test in tests], folder)

    signal.signal(signal.SIGALRM, signal.SIG_DFL)
    for place, test in enumerate(tests):
        signal.setitimer(signal.ITIMER_REAL, 3 * test.wall_s + longest_s + SLACK_S)
        has_passed, _ = next(results)
        if not has_passed:
            return place
    return -1


def try_mutant(mutant, tests, _):
    """A failure counts only if the same tests pass without the mutant."""
    while tests:
        place = in_child(partial(first_failure, {mutant.function: mutant.source}, tests))
        if place == -1:
            break
        if place is None:
            return "hung" if in_child(partial(first_failure, {}, tests)) == -1 else "unclear"
        if in_child(partial(first_failure, {}, tests[: place + 1])) == -1:
            return "killed"
        tests = tests[place + 1 :]
    return "survived"


def try_together(remaining, tests, _):
    """The outcome of each mutant that one of the tests catches. ``remaining`` has the tests that each hasn't had yet.

    A survivor rarely fails a further test. So they are planted at once, and tried singly only after a failure.
    """
    own = {mutant: [test for test in tests if test.item in items] for mutant, items in remaining.items()}
    own = {mutant: some for mutant, some in own.items() if some}
    sources = {mutant.function: mutant.source for mutant in own}
    needed = [test for test in tests if any(test.item in remaining[mutant] for mutant in own)]

    suspects = list(own)
    if not needed or in_child(partial(first_failure, sources, needed)) == -1:
        suspects = [mutant for mutant in own if sources[mutant.function] != mutant.source]  # it shares its function

    outcomes = {mutant.description: try_mutant(mutant, own[mutant], None) for mutant in suspects}
    return {description: outcome for description, outcome in outcomes.items() if outcome in CAUGHT}


def by_file(tests, path_of):
    files = defaultdict(list)
    for test in tests:
        files[path_of(test)].append(test)
    return list(files.values())


def nearest_tests(mutant, reaching, budget_s):
    """The tests of the mutant's own module and folder first, and then the quickest."""
    *folders, module = mutant.function.__module__.split(".")[1:]

    def order(test):
        path = test.item.path.relative_to(TESTS)
        shared = sum(path.parts[:depth] == tuple(folders[:depth]) for depth in range(1, len(folders) + 1))
        return -shared, path.stem != f"test_{module}", test.wall_s

    chosen, spent_s = [], 0.0
    for test in sorted(reaching, key=order):
        if spent_s < budget_s:
            chosen.append(test)
            spent_s += test.wall_s
    return chosen


class Mutations:
    """A pytest plugin that tries the mutants, in place of running the tests once."""

    def __init__(self, draw_mutants, budget_s, jobs):
        self._draw_mutants = draw_mutants
        self._budget_s = budget_s
        self._jobs = jobs
        self.outcomes = defaultdict(Counter)
        """By folder."""

    @pytest.hookimpl(trylast=True)
    def pytest_configure(self):
        from hypothesis import Phase, settings

        settings.register_profile("unshrunk", settings(), phases=[Phase.explicit, Phase.generate])
        settings.load_profile("unshrunk")

    def pytest_runtestloop(self, session):
        assert not session.testsfailed, "a test file can't be collected"
        mutants = self._draw_mutants()
        if not mutants:
            pytest.exit("no mutant matches --only and REGEX", pytest.ExitCode.USAGE_ERROR)

        probes = {place: number for number, place in enumerate({(each.function, each.line): 0 for each in mutants})}
        gc.collect()
        gc.freeze()

        tests = list(self._survey(session.items, probes))
        reaching = {
            each: [test for test in tests if probes[each.function, each.line] in test.probes] for each in mutants
        }
        self._try_others(self._try_nearest(reaching), tests, reaching)
        return True

    def _try_nearest(self, reaching):
        """Returns the survivors, each with the items of the tests that it hasn't had."""
        mutants = list(reaching)
        chosen = [nearest_tests(mutant, reaching[mutant], self._budget_s) for mutant in mutants]
        works = [partial(try_mutant, mutant, some) for mutant, some in zip(mutants, chosen, strict=True)]

        remaining = {}
        for at, outcome in in_children(works, self._jobs):
            mutant = mutants[at]
            items = {test.item for test in reaching[mutant]} - {test.item for test in chosen[at]}
            if outcome == "survived" and items:
                remaining[mutant] = items
            else:
                self._count(mutant, outcome, reaching[mutant])
        return remaining

    def _try_others(self, remaining, tests, reaching):
        """Each file's child is forked at its turn, so it leaves out the mutants that have been caught by then."""
        works = [partial(try_together, remaining, part) for part in by_file(tests, lambda test: test.item.path)]
        for _, caught in in_children(works if remaining else [], self._jobs):
            for mutant in [each for each in remaining if each.description in caught]:
                del remaining[mutant]
                self._count(mutant, caught[mutant.description], reaching[mutant])

        for mutant in remaining:
            self._count(mutant, "survived", reaching[mutant])

    def _count(self, mutant, outcome, tests):
        self.outcomes[mutant.folder][outcome] += 1
        if outcome != "killed":
            print(f"{outcome}: {mutant.description}  [{len(tests)} tests]", flush=True)

    def _survey(self, items, probes):
        numbers = defaultdict(dict)
        for (function, line), number in probes.items():
            numbers[function][line] = number
        sources = {function: changes.with_probes(function, lines) for function, lines in numbers.items()}

        parts = by_file(items, lambda item: item.path)
        for at, found in in_children([partial(survey, part, sources, len(probes)) for part in parts], self._jobs):
            assert found is not None, f"{parts[at][0].path} has ended its process"
            for item, (has_passed, wall_s, reached) in zip(parts[at], found, strict=True):
                if has_passed:
                    yield Test(item, wall_s, set(reached))
                else:
                    print(f"left out: {item.nodeid} fails without a mutant", flush=True)


def print_rates(outcomes):
    for folder, counts in [*sorted(outcomes.items()), ("in all", sum(outcomes.values(), Counter()))]:
        caught = sum(counts[outcome] for outcome in CAUGHT)
        print(f"{folder:28} {caught:4} of {counts.total():4} caught  {caught / max(counts.total(), 1):4.0%}")


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("group", choices=[ALL, *GROUPS], metavar="GROUP")
    parser.add_argument("pattern", nargs="?", default="", metavar="REGEX", help="only mutants with such a description")
    parser.add_argument("tests", nargs="*", metavar="TEST", help="paths for pytest, in place of the group's own")
    parser.add_argument("--seed", type=int, default=1, help="chooses the sample of `all`")
    parser.add_argument("--only", action="append", metavar="PACKAGE", help="a part of `all`, such as client.consumer")
    parser.add_argument("--marks", help="chooses the tests as pytest's -m does, such as 'slow and not soak'")
    parser.add_argument("--sample", type=int, help="how many mutants are tried")
    parser.add_argument("--budget-s", type=float, default=BUDGET_S, help="the time that a mutant gets for itself")
    parser.add_argument("--jobs", type=int, default=os.process_cpu_count(), help="how many tests run at once")
    return parser.parse_args()


def main():
    arguments = parse_arguments()
    target = GROUPS.get(arguments.group, WHOLE_SOURCE)
    count = arguments.sample or target.get("sample", SAMPLE)

    def draw_mutants():
        if arguments.group == ALL:
            mutants = sample_of_source(arguments.only or [""], count, arguments.seed)
        else:
            mutants = sample_of_group(target["code"], count)
        return [each for each in mutants if re.search(arguments.pattern, each.description)]

    mutations = Mutations(draw_mutants, arguments.budget_s, arguments.jobs)
    marks = arguments.marks or target.get("marks", QUICK_MARKS)
    options = ["-qq", "-n0", "--tb=no", "-p", "no:cacheprovider", "-m", marks]
    paths = arguments.tests or [str(TESTS / each) for each in target["tests"]]

    status = pytest.main([*options, *paths], [mutations])
    print_rates(mutations.outcomes)
    return status


if __name__ == "__main__":
    sys.exit(main())

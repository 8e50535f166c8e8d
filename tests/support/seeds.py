"""Parameters for tests, such as random seeds: a few for every run, and many more for ``-m repetition``."""

from collections.abc import Sequence
from typing import Any

import pytest

has_repetitions = True
"""False if this run leaves repetitions out: collecting them would take longer than collecting all other tests."""


def seeds(quick: int, total: int, *known: int) -> list[Any]:
    """The first ``quick`` seeds, those ``known`` to have found bugs, and as repetitions all up to ``total``."""
    more = range(quick, total if has_repetitions else quick + 1)  # without any parameter, pytest would report a skip
    marked = [pytest.param(seed, marks=pytest.mark.repetition if seed else pytest.mark.soak) for seed in more]
    return [*range(quick), *known, *marked]


def soak_only(*values: object) -> list[Any]:
    """Values of one parameter that only ``.ci/soak`` runs."""
    return [pytest.param(value, marks=pytest.mark.soak) for value in values]


def one_for_each_check(mistakes: Sequence[Any]) -> list[Any]:
    """For each run, the first planted mistake that each check must catch. The others are left to soak runs."""
    first_ones = {mistake.check: mistake for mistake in reversed(mistakes)}
    return [
        pytest.param(mistake, marks=() if first_ones[mistake.check] is mistake else pytest.mark.soak)
        for mistake in mistakes
    ]

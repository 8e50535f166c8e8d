"""Parameters for tests, such as random seeds: a few for every run, and many more for soak runs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest

has_soak_seeds = True
"""False if this run leaves soak tests out: collecting their seeds would take longer than collecting all other tests."""


def seeds(quick: int, soak: int, *known: int) -> list[Any]:
    """The first ``quick`` seeds, those ``known`` to have found bugs, and in soak runs all up to ``soak``."""
    more = range(quick, soak if has_soak_seeds else quick + 1)  # without any parameter, pytest would report a skip
    return [*range(quick), *known, *soak_only(*more)]


def soak_only(*values: object) -> list[Any]:
    """Values of one parameter that only ``pytest -m soak`` runs."""
    return [pytest.param(value, marks=pytest.mark.soak) for value in values]


def every(step: int, values: Sequence[object]) -> list[Any]:
    """Every ``step``-th of these values for each run, and all of them for soak runs."""
    return [soak_only(value)[0] if index % step else pytest.param(value) for index, value in enumerate(values)]

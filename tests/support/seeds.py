"""Seeds for randomized tests: a few for every run, many for soak runs."""

from __future__ import annotations

from typing import Any

import pytest


def seeds(quick: int, soak: int, *known: int) -> list[Any]:
    """The first ``quick`` seeds, those ``known`` to have found bugs, and in soak runs all up to ``soak``."""
    return [*range(quick), *known, *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(quick, soak))]

"""The group benchmarks produce every figure, clean up, and fail if the broker refuses members."""

import sys

import pytest

from benchmarks.group_storms import quiet_groups, storm
from benchmarks.target import own_broker

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")]


def test_small_storms_and_quiet_groups_are_measured_and_cleaned_up() -> None:
    with own_broker({}) as target:
        for measure in (storm, quiet_groups):
            figure = measure(target, 0.002)
            assert all(value is not None and value >= 0 for value in figure.values())
            assert target.admin.list_consumer_groups().result(10).valid == []


def test_members_that_are_refused_fail_the_run() -> None:
    with own_broker({"group.max.size": "5"}) as target, pytest.raises(RuntimeError, match="answered with error 81"):
        storm(target, 0.002)

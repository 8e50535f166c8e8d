"""Measures the column *rotation* of the client table in tests/interop/README.md. Only a soak run judges pauses."""

from pathlib import Path

import pytest
from interop.compat.programs import Outcome, Workshop
from interop.compat.rotation import COLUMN, PIPES, measure_rotation
from interop.compat.table import PAGE, documented

#: The first run of a toolchain's clients fetches and compiles them.
pytestmark = [pytest.mark.slow, pytest.mark.timeout(800)]

CLIENTS_AT_ONCE = 7
type Measured = tuple[dict[str, Outcome], dict[str, str]]


@pytest.fixture(scope="module")
def measured(workshop: Workshop, tmp_path_factory: pytest.TempPathFactory) -> Measured:
    folder = tmp_path_factory.mktemp("cluster")
    return measure_rotation(PIPES, workshop, folder, at_once=CLIENTS_AT_ONCE, judges_pauses=False)


def check(name: str, measured: Measured) -> None:
    outcomes, absent = measured
    if name in absent:
        pytest.skip(absent[name])
    assert outcomes[name].verdict.value == documented(PAGE.read_text())[name].verdicts[COLUMN], outcomes[name].remark


@pytest.mark.parametrize("name", PIPES)
def test_no_client_loses_or_repeats_a_record_or_joins_its_group_again(measured: Measured, name: str) -> None:
    check(name, measured)


@pytest.mark.alone
@pytest.mark.parametrize("name", PIPES)
def test_no_client_pauses_for_a_second(workshop: Workshop, tmp_path: Path, name: str) -> None:
    check(name, measure_rotation([name], workshop, tmp_path, at_once=1, judges_pauses=True))

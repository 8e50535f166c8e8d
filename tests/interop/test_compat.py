"""Measures the cells of the client table in tests/interop/README.md.

Each cell runs against one of four nodes: a single node, or one of a three-node cluster. Every client and every feature
is assigned to all four. Soak runs test every cell on every node. Other runs leave out a few cells of the Java clients.
"""

from collections.abc import Iterator

import pytest
from interop.compat.cells import Cell, Cells
from interop.compat.programs import CLIENTS, Outcome, Verdict, Workshop
from interop.compat.scenarios import FEATURES
from interop.compat.table import PAGE, Row, Table, documented, renewed, with_absent_rows, worse
from support.processes.broker_process import BrokerProcess
from support.processes.patient_nodes import patient_cluster
from support.waiting import eventually

#: The first run of a toolchain's clients fetches and compiles them.
pytestmark = [pytest.mark.slow, pytest.mark.timeout(800)]

NODES = 4
#: Each of these cells would start a JVM for a feature that the other Java client covers.
SOAK_FEATURES = {
    "Java": ("none", "gzip"),
    "Java (2019)": ("snappy", "lz4", "zstd", "first", "static", "cooperative", "restart", "seek", "times", "lag"),
}
CELLS = [
    pytest.param(
        Cell(name, feature, first_node),
        id=f"{name}-{feature}-{first_node}",
        marks=[pytest.mark.soak] if first_node or feature in SOAK_FEATURES.get(name, ()) else [],
    )
    for first_node in range(NODES)
    for name in CLIENTS
    for feature in FEATURES
]
type Measuring = tuple[Cells, dict[str, str]]
"""The running cells, and the reasons why some clients can't run."""


@pytest.fixture(scope="module")
def page() -> Table:
    return documented(PAGE.read_text())


@pytest.fixture(scope="module")
def measuring(
    broker: BrokerProcess, workshop: Workshop, request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Measuring]:
    """All cells that were selected, measured concurrently."""
    chosen = [
        item.callspec.params["cell"]
        for item in request.session.items
        if isinstance(item, pytest.Function) and item.function is test_each_client_behaves_as_documented
    ]
    with patient_cluster(tmp_path_factory.mktemp("cluster"), NODES - 1) as others:
        eventually(lambda: others.voters(1) == set(others.nodes))
        with Cells(workshop, [broker.bootstrap, *(node.bootstrap for node in others.nodes.values())]) as cells:
            yield cells, cells.begin_all(chosen)
        assert not any("Traceback" in node.log_text() for node in others.nodes.values())


@pytest.mark.parametrize("cell", CELLS)
def test_each_client_behaves_as_documented(measuring: Measuring, page: Table, cell: Cell) -> None:
    cells, absent = measuring
    if cell.name in absent:
        pytest.skip(absent[cell.name])
    outcome = cells.outcome(cell)
    assert outcome.verdict.value == page[cell.name].verdicts[cell.feature], outcome.remark


def test_every_client_and_every_feature_is_tested_on_every_node() -> None:
    addresses = [str(node) for node in range(NODES)]
    for name in CLIENTS:
        assert {Cell(name, feature).bootstrap(addresses) for feature in FEATURES} == set(addresses)
    for feature in FEATURES:
        assert {Cell(name, feature).bootstrap(addresses) for name in CLIENTS} == set(addresses)


def a_row(verdict: Verdict) -> Row:
    row = Row("1.0")
    for feature in FEATURES:
        row.add(feature, Outcome(verdict, ""))
    return row


def test_a_table_round_trips_through_the_page() -> None:
    table = {"one": a_row(Verdict.PASS), "other": a_row(Verdict.MISSING)}
    table["other"].add("groups", Outcome(Verdict.MISSING, "it has no groups, and says so"))
    assert documented(renewed(PAGE.read_text(), table)) == table


@pytest.mark.parametrize("verdict", [Verdict.MISSING, Verdict.NOT_IN_CLIENT])
def test_only_a_cell_that_used_to_pass_counts_as_a_regression(verdict: Verdict) -> None:
    now = {"one": a_row(Verdict.PASS)}
    now["one"].add("lag", Outcome(verdict, "a lag of 3"))
    assert worse({"one": a_row(Verdict.PASS)}, now) == [f"one, lag: {verdict.value} (a lag of 3)"]
    assert worse({"one": a_row(Verdict.MISSING)}, now) == []
    assert worse({}, now) == []


def test_a_client_that_is_not_run_keeps_its_row() -> None:
    kept, measured_now = a_row(Verdict.MISSING), a_row(Verdict.PASS)
    table = with_absent_rows({"kcat": measured_now}, {"kcat": a_row(Verdict.MISSING), "kafkajs": kept})
    assert table == {"kcat": measured_now, "kafkajs": kept}

"""Measures the client table in tests/interop/README.md: ``PYTHONPATH=tests python -m interop.compat.table``.

Runs each client's program against the installed ``walrusmq`` (a cluster with ``--nodes N``) and prints the table. The
exit status is 1 if any result is worse than the page says. ``--write`` updates the page. A client that can't run here
keeps its old row. The column *rotation* has three nodes of its own, and needs an idle machine: pauses count here.
"""

import argparse
import re
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from interop.compat.cells import Cell, Cells
from interop.compat.programs import CLIENTS, Outcome, Verdict, Workshop
from interop.compat.rotation import COLUMN, PIPES, measure_rotation
from interop.compat.scenarios import FEATURES
from support.processes.clusters import GATEWAY_ONLY, cluster

PAGE = Path(__file__).parents[1] / "README.md"
COLUMNS = (*FEATURES, COLUMN)
NOT_TRIED = "not tried"
BLOCK = re.compile(r"(<!-- measured: (clients|remarks) -->\n).*?(<!-- end -->)", re.DOTALL)


@dataclass(slots=True)
class Row:
    """A client's version, and a verdict and a remark by feature."""

    version: str
    verdicts: dict[str, str] = field(default_factory=dict)
    remarks: dict[str, str] = field(default_factory=dict)

    def add(self, feature: str, outcome: Outcome) -> None:
        self.verdicts[feature] = outcome.verdict.value
        if outcome.remark:
            self.remarks[feature] = outcome.remark


type Table = dict[str, Row]


def cells(line: str) -> list[str]:
    return [cell.strip() for cell in line.strip().strip("|").split("|")]


def documented(page: str) -> Table:
    """Parse the table in a page."""
    blocks = "\n".join(block[0] for block in BLOCK.finditer(page))
    assert blocks, "the page has no place for the table"
    table: Table = {}
    header: list[str] = []
    for line in blocks.splitlines():
        if line.startswith("| client"):
            header = cells(line)
        elif line.startswith("| ") and header and not line.startswith("| ---"):
            name, version, *verdicts = cells(line)
            named = zip(header[2:], verdicts, strict=True)
            table[name] = Row(version, {column: verdict for column, verdict in named if verdict != NOT_TRIED})
        elif remark := re.fullmatch(r"- (.+), (\w+): (.+)", line):
            table[remark[1]].remarks[remark[2]] = remark[3]
    return table


def rendered(table: Table) -> dict[str, str]:
    """The page's two blocks: the table, and the remarks that say more than their cells."""
    lines = [["client", "version", *COLUMNS], ["---"] * (2 + len(COLUMNS))]
    lines += [
        [name, row.version, *(row.verdicts.get(each, NOT_TRIED) for each in COLUMNS)] for name, row in table.items()
    ]
    remarks = [
        f"- {name}, {feature}: {row.remarks[feature]}\n"
        for feature in COLUMNS
        for name, row in table.items()
        if feature in row.remarks and row.verdicts[feature] != Verdict.NOT_IN_CLIENT.value
    ]
    return {"clients": "".join(f"| {' | '.join(line)} |\n" for line in lines), "remarks": "".join(remarks)}


def renewed(page: str, table: Table) -> str:
    """The page with its table replaced."""
    return BLOCK.sub(lambda block: f"{block[1]}\n{rendered(table)[block[2]]}\n{block[3]}", page)


def worse(before: Table, now: Table) -> list[str]:
    """Describe each cell that used to pass and no longer does."""
    return [
        f"{name}, {feature}: {row.verdicts[feature]} ({row.remarks.get(feature, 'no remark')})"
        for name, row in now.items()
        for feature in row.verdicts
        if row.verdicts[feature] != Verdict.PASS.value
        and name in before
        and before[name].verdicts.get(feature) == Verdict.PASS.value
    ]


def measure_all(addresses: Sequence[str], workshop: Workshop) -> tuple[Table, dict[str, str]]:
    """The table of the clients that run here, and why the others don't."""
    every = [Cell(name, feature) for name in CLIENTS for feature in FEATURES]
    with Cells(workshop, addresses) as cells:
        absent = cells.begin_all(every)
        table = {name: Row(client.version()) for name, client in CLIENTS.items() if name not in absent}
        for cell in every:
            if cell.name in table:
                table[cell.name].add(cell.feature, cells.outcome(cell))
    return table, absent


def with_absent_rows(table: Table, before: Table) -> Table:
    """All rows, in client order. Clients that weren't measured keep their old rows."""
    return {name: row for name in PIPES if (row := table.get(name) or before.get(name)) is not None}


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(description="Measure the table of clients and features.")
    parser.add_argument("--nodes", type=int, default=1, metavar="N", help="against a cluster of N nodes; default 1")
    parser.add_argument("--gateway", action="store_true", help="let clients reach nothing but one gateway")
    parser.add_argument("--write", action="store_true", help="put the table into the page")
    options = parser.parse_args(arguments)
    page = PAGE.read_text()
    before = documented(page)
    settings = GATEWAY_ONLY if options.gateway else None
    with (
        tempfile.TemporaryDirectory() as folder,
        cluster(Path(folder) / "nodes", options.nodes, settings=settings) as nodes,
    ):
        addresses = [node.gateway or node.bootstrap for node in nodes.nodes.values()]
        workshop = Workshop(Path(folder) / "workshop")
        table, absent = measure_all(addresses, workshop)
        nodes.stop()
        outcomes, without_pipe = measure_rotation(
            PIPES, workshop, Path(folder) / "rotating", at_once=1, judges_pauses=True
        )
    absent |= without_pipe
    for name, outcome in outcomes.items():
        table.setdefault(name, Row(PIPES[name].version())).add(COLUMN, outcome)
    print(*rendered(with_absent_rows(table, before)).values(), sep="\n", end="")
    for name, reason in absent.items():
        print(f"not run here, its row is as it was: {name}: {reason}")
    if options.write:
        PAGE.write_text(renewed(page, with_absent_rows(table, before)))
        return 0
    fallen = worse(before, table)
    for each in fallen:
        print(f"worse than {PAGE.name} says: {each}", file=sys.stderr)
    return 1 if fallen else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

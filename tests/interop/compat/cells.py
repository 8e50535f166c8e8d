"""Measures the table's cells in the background. Several run at a time, because the programs mostly wait."""

from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from types import TracebackType
from typing import NamedTuple

from interop.compat.programs import CLIENTS, NotHere, Outcome, Workshop, measured
from interop.compat.scenarios import FEATURES

PROGRAMS_AT_ONCE = 3


class Cell(NamedTuple):
    """A client and a feature, as the table names them, and an offset into the list of nodes."""

    name: str
    feature: str
    first_node: int = 0

    def bootstrap(self, addresses: Sequence[str]) -> str:
        """The node to bootstrap from. It changes from column to column, so that every client uses every node."""
        place = list(CLIENTS).index(self.name) + list(FEATURES).index(self.feature) + self.first_node
        return addresses[place % len(addresses)]


class Cells:
    """Measures cells in the order they are queued. On exit, it waits for running cells and drops the rest."""

    def __init__(self, workshop: Workshop, addresses: Sequence[str]) -> None:
        """``addresses`` are the nodes' client addresses."""
        self._workshop = workshop
        self._addresses = addresses
        self._pool = ThreadPoolExecutor(PROGRAMS_AT_ONCE)
        self._running: dict[Cell, Future[Outcome]] = {}

    def begin(self, cell: Cell) -> None:
        """Queue a cell. Raises NotHere for a client that can't run here."""
        command = self._workshop.command(CLIENTS[cell.name])
        bootstrap = cell.bootstrap(self._addresses)
        self._running[cell] = self._pool.submit(measured, command, bootstrap, cell.feature)

    def begin_all(self, cells: Sequence[Cell]) -> dict[str, str]:
        """Queue the cells of all clients that can run here. Return the reason for each client that can't."""
        absent: dict[str, str] = {}
        for cell in cells:
            try:
                self.begin(cell)
            except NotHere as reason:
                absent[cell.name] = str(reason)
        return absent

    def outcome(self, cell: Cell) -> Outcome:
        """The outcome of a queued cell."""
        return self._running[cell].result()

    def __enter__(self) -> Cells:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self._pool.shutdown(cancel_futures=True)

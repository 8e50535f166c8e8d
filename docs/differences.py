"""Check compatibility.md against a comparison with Apache Kafka: ``python docs/differences.py OUTPUT``.

OUTPUT is what a differential tester printed, a line for each difference: ``DIFF API versions | scenario: step | path |
A: … | B: …``, where B is WalrusMQ. Differences that no row of the page accounts for are printed, and the exit code is
then 1.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path

PAGE = Path(__file__).parent / "compatibility.md"

#: The lines that each row of the page accounts for, keyed by the row's first cell.
ACCOUNTED_FOR: dict[str, str] = {
    "`walrus.segment.entries`, `walrus.rotation`": r"configs\[walrus\.(segment\.entries|rotation)\] \| A: \"<absent>\"",
    "sources of settings, for brokers too": (
        r"configs\[(retention\.ms|segment\.bytes|min\.insync\.replicas|log\.retention\.hours|num\.partitions)\]"
        r"\.(configSource|synonyms)"
        r"|configs\[file\.delete\.delay\.ms\]\."  # the properties file of the Kafka that was compared sets it
    ),
    "transactions": (
        r"^DIFF InitProducerId .* init_producer_id: (transactional|again: next epoch|timeout 900000|own id and epoch"
        r"|the epoch before|an old epoch|an epoch ahead|another's id|an id without an epoch|id and epoch, never seen)"
        r"|^DIFF FindCoordinator .* find_coordinator: (a transaction|an empty transactional id) "
    ),
    "Produce: contents": r"produce_bad_batches: what is stored \| \S+\.maxTimestamp ",
    "Metadata: creation on demand": r"^DIFF Metadata .*\.errorCode \| A: 3 \| B: (0|17)$",
}


def unaccounted(lines: Iterable[str]) -> list[str]:
    """The differences among the lines that no row accounts for."""
    found = [line.rstrip("\n") for line in lines if line.startswith("DIFF ")]
    return [line for line in found if not any(re.search(pattern, line) for pattern in ACCOUNTED_FOR.values())]


def missing_rows(page: str) -> list[str]:
    """The rows that are named here, but aren't on the page."""
    first_cells = {line.split(" | ")[0].removeprefix("| ") for line in page.splitlines() if line.startswith("| ")}
    return [row for row in ACCOUNTED_FOR if row not in first_cells]


def main(arguments: Sequence[str]) -> int:
    lines = [line for path in arguments for line in Path(path).read_text().splitlines()]
    new = unaccounted(lines)
    for line in new:
        print(line)
    print(f"{sum(line.startswith('DIFF ') for line in lines)} differences, {len(new)} of them without a row")
    return 1 if new else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

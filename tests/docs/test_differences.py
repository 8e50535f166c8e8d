"""Known differences from Apache Kafka are documented, and new ones are reported."""

from __future__ import annotations

import runpy
from pathlib import Path
from typing import Any

import pytest

SCRIPT = Path(__file__).parents[2] / "docs" / "differences.py"
LISTED = (
    "DIFF CreateTopics v5-7 | create_topics_bad: a.b | topics[a.b].configs[walrus.segment.entries] | "
    'A: "<absent>" | B: {"name": "walrus.segment.entries", "value": "1000000"}'
)
NEW = "DIFF Fetch v4-12 | fetch: a | responses[a].partitions[0].errorCode | A: 0 | B: 6"


@pytest.fixture(scope="module")
def differences() -> dict[str, Any]:
    return runpy.run_path(str(SCRIPT))


def test_every_known_difference_is_documented(differences: dict[str, Any]) -> None:
    assert differences["missing_rows"](differences["PAGE"].read_text()) == []
    assert differences["missing_rows"]("") == list(differences["ACCOUNTED_FOR"])


def test_an_undocumented_difference_is_reported(
    differences: dict[str, Any], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    output = tmp_path / "output"
    output.write_text("\n".join(("SKIP groups", LISTED, NEW, NEW.replace("DIFF", "QUIRK"))))
    assert differences["main"]([str(output)]) == 1
    assert capsys.readouterr().out.splitlines() == [NEW, "2 differences, 1 of them without a row"]


def test_documented_differences_pass(differences: dict[str, Any], tmp_path: Path) -> None:
    output = tmp_path / "output"
    output.write_text(LISTED)
    assert differences["main"]([str(output)]) == 0

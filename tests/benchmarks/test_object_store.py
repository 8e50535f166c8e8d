"""The benchmark of the object store runs, with a tiny topic."""

import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.soak
def test_it_prints_the_cost_of_uploads_and_a_row_for_each_store() -> None:
    command = [sys.executable, "-m", "benchmarks.object_store", "--megabytes", "5"]
    done = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True, check=True)
    assert "Storing and verifying 1 GB takes" in done.stdout
    rows = [line.split(" | ") for line in done.stdout.splitlines()[-3:]]
    assert [row[0] for row in rows] == ["| a folder", "| S3 on loopback", "| S3 with 50 ms more"]
    assert all(float(row[2]) > 0 for row in rows)


@pytest.mark.soak
def test_the_growth_with_stored_segments_has_a_row_for_each_size() -> None:
    command = [sys.executable, "-m", "benchmarks.stored_segments", "--segments", "50", "500"]
    done = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True, check=True)
    assert [line.split(" | ")[0] for line in done.stdout.splitlines()[-3:-1]] == ["| 50", "| 500"]


@pytest.mark.soak
def test_quiet_partitions_gain_no_segments_and_upload_each_byte_a_few_times() -> None:
    command = [sys.executable, "-m", "benchmarks.tails", "--load", "3", "30000", "16"]
    done = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True, check=True)
    segments, ratio = done.stdout.splitlines()[-1].split(" | ")[3:5]
    assert (segments, 2 < float(ratio) < 8) == ("3", True)


@pytest.mark.soak
def test_the_bill_of_a_quiet_partition_has_its_tails_in_both_directions() -> None:
    command = [sys.executable, "-m", "benchmarks.store_bill", "--only", "quiet", "--minutes", "60"]
    done = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True, check=True)
    written, uploaded, downloaded = map(float, done.stdout.splitlines()[-1].strip("| ").split(" | ")[-3:])
    assert written < min(uploaded, downloaded)

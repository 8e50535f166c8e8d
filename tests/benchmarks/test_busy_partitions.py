import pytest

from benchmarks import busy_partitions


@pytest.mark.slow
@pytest.mark.soak
def test_each_number_of_partitions_gets_a_row_with_and_without_the_other_writer(capsys):
    busy_partitions.main(["--partitions", "1", "4", "--seconds", "0.1", "--runs", "1"])
    rows = [line.strip("| ").split(" | ") for line in capsys.readouterr().out.splitlines()[4:]]
    assert [row[:2] for row in rows] == [
        [disk, count] for disk in ("quiet", "another program writes") for count in "14"
    ]
    assert all(int(row[2].replace(",", "")) > 0 for row in rows)

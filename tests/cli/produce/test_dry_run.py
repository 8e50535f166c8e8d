"""``produce --dry-run`` shows what would be sent, and needs no broker."""

import json
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from support.processes.broker_process import free_port
from support.waiting import PROCESS_PATIENCE_S

from walrusmq.cli import main


@pytest.fixture
def dry_run(tmp_path, capsys):
    def run(*words, table=None):
        if table is not None:
            (tmp_path / "rows.csv").write_text(table)
            words += ("--input", str(tmp_path / "rows.csv"))

        code = main(["produce", "t", "--dry-run", *words, "--bootstrap", f"127.0.0.1:{free_port()}"])
        said = capsys.readouterr()
        return code, said.out.splitlines(), said.err

    return run


def test_the_first_records_are_shown_and_all_are_counted(dry_run):
    table = "id,item\n" + "".join(f"{number},tea\n" for number in range(600))
    code, lines, notes = dry_run("--key-field", "id", "-H", "from=shop", table=table)

    assert (code, len(lines), notes) == (0, 6, "")
    assert lines[0] == 'line 2: key 0, header from=shop, value {"id": "0", "item": "tea"}'
    assert lines[-1] == "would send 600 records to t"


def test_an_error_in_the_last_line_fails_the_run_and_so_does_a_warning(dry_run):
    code, lines, notes = dry_run(table="a,b\n" + "1,2\n" * 600 + "1,2,3\n")
    assert code == 1
    assert "line 602 has 3 cells" in notes
    assert "would send" not in lines[-1]

    assert dry_run("--columns", "a,b", table="Ann,gold\nBo,tin\n")[0] == 1
    code, lines, notes = dry_run("--columns", "a,b", "--yes", table="Ann,gold\nBo,tin\n")
    assert (code, lines[-1]) == (0, "would send 1 record to t")
    assert "--header-line 0" in notes


@pytest.mark.parametrize(("options", "status"), [(["--yes"], 0), ([], 1)])
def test_the_json_lists_the_warnings_and_no_other_notices(dry_run, options, status):
    code, (line,), notes = dry_run("--columns", "a,b", "--json", *options, table="Ann,gold\n,\nBo,tin\n")

    (finding,) = json.loads(line)["warnings"]
    assert finding.startswith("--columns assumes that line 1")
    assert "only empty cells" in notes
    assert code == status


@pytest.mark.medium
def test_the_rows_of_a_slow_pipe_are_shown_as_they_come():
    command = [sys.executable, "-m", "walrusmq", "produce", "t", "-n", "--format", "csv", "--delimiter", ","]
    command += ["--header-line", "1", "--bootstrap", f"127.0.0.1:{free_port()}"]

    with ThreadPoolExecutor() as pool, subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as run:
        try:
            run.stdin.write(b"id,item\n1,tea\n")
            run.stdin.flush()
            assert pool.submit(run.stdout.readline).result(PROCESS_PATIENCE_S).startswith(b"line 2: ")
        finally:
            run.stdin.close()
            run.wait(PROCESS_PATIENCE_S)


def test_values_are_shortened_and_escaped_but_whole_in_json(dry_run):
    _, lines, _ = dry_run("\x1b[2J", "x" * 2000, "")
    assert "\x1b" not in lines[0]
    assert lines[1].endswith("x... (2,000 bytes)")
    assert lines[2:] == ["record 3: value (empty)", "would send 3 records to t"]
    assert dry_run("--tombstone", "-k", "a")[1][0] == "record 1: key a, value (null)"

    _, (line,), _ = dry_run("x" * 2000, "--json")
    first = [{"key": None, "value": "x" * 2000}]
    assert json.loads(line) == {"topic": "t", "records": 1, "dry_run": True, "first_records": first, "warnings": []}

"""``./run-tests --changed`` finds the tests near a change."""

import runpy
import subprocess
import sys
from pathlib import Path

import pytest
from support.processes.pages import ROOT

SCRIPT = ROOT / "scripts" / "changed_tests.py"
FILES = {
    "broker/groups/classic/join.py": "",
    "broker/server/login.py": "",
    "walrusmq/images/start.py": "",
    "tests/broker/groups/test_groups.py": "from support import clocks, disks",
    "tests/broker/server/test_login.py": "from support.clocks import Clock",
    "tests/broker/server/test_ports.py": "",
    "tests/cli/test_start.py": "from walrusmq.images.settings import read",
    "tests/support/clocks.py": "",
    "LICENSE": "",
}
GROUPS, LOGIN, PORTS, START = (name for name in FILES if "/test_" in name)


def git(folder, *arguments):
    identity = ["-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
    subprocess.run(["git", *identity, *arguments], cwd=folder, check=True, capture_output=True)


def commit(folder):
    git(folder, "add", ".")
    git(folder, "commit", "-m", "Change")


def change(folder, name):
    with (folder / name).open("a") as file:
        file.write("\n# changed\n")


def run(folder, *arguments):
    return subprocess.run([sys.executable, SCRIPT, *arguments], cwd=folder, capture_output=True, text=True, check=False)


@pytest.fixture
def clone(tmp_path):
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)

    git(tmp_path, "init")
    commit(tmp_path)
    return tmp_path


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("broker/server/login.py", [LOGIN, PORTS]),
        ("broker/server/new file.py", [LOGIN, PORTS]),
        ("broker/groups/classic/join.py", [GROUPS]),
        ("walrusmq/images/start.py", [START]),
        ("tests/support/clocks.py", [GROUPS, LOGIN]),
        ("tests/broker/server/conftest.py", [LOGIN, PORTS]),
        (PORTS, [PORTS]),
    ],
)
def test_a_changed_file_selects_its_nearest_tests(clone, name, expected):
    change(clone, name)
    assert run(clone).stdout.split() == expected


def test_a_clean_clone_takes_the_last_commit_or_all_since_a_given_one(clone):
    for name in (GROUPS, START):
        change(clone, name)
        commit(clone)

    assert run(clone).stdout.split() == [START]
    assert run(clone, "HEAD~2").stdout.split() == [GROUPS, START]


def test_a_file_without_tests_is_named(clone):
    change(clone, "LICENSE")
    (clone / PORTS).unlink()

    done = run(clone)
    assert done.stdout.split() == []
    assert done.stderr.splitlines() == ["No tests are near LICENSE", f"No tests are near {Path(PORTS)}"]


def test_an_unknown_commit_is_an_error(clone):
    done = run(clone, "no-such-commit")
    assert done.returncode == 1
    assert done.stderr.startswith("Can't tell what has changed")


def test_each_folder_of_the_source_has_tests_near_it(monkeypatch):
    monkeypatch.chdir(ROOT)
    script = runpy.run_path(str(SCRIPT))
    sources = [source for name in script["SOURCES"] for source in Path(name).rglob("__init__.py")]
    paths = [source for source in sources if source != Path("walrusmq/__init__.py")]
    paths += map(Path, script["BY_PATH"])

    assert [path for path in paths if not script["tests_near"](path)] == []
    assert all((ROOT / "tests" / name).exists() for name in script["PAGE_TESTS"])

"""The guides' steps for the systemd service, under a real systemd.

They differ from the pages in three ways. Python 3.14 is the one that runs the tests. pip takes its packages from a
folder. And a container has no block devices, so its disk is mounted with ``bind``.
"""

import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from support.external.systemd_machines import DISK, Machine, booted, new_bridge
from support.processes.pages import snippets
from support.waiting import eventually

SOURCES = Path(__file__).parents[2]
PAGE = "docs/guides/containers.md"
SECURE_PAGE = "docs/guides/production.md#three-machines-step-by-step"
*_, INSTALL, MOUNT, NAME_FOLDER, BACK_UP, RESTORE, UPGRADE, SET_RACK, ADD_NODE = snippets(PAGE)
BIND_DISK = MOUNT.replace("LABEL=records", DISK).replace("ext4 defaults 0 2", "none bind 0 0")
#: The last release whose unit had a dynamic user, and kept the data in /var/lib/private.
OLD_RELEASE = "5e0072b6"
INSTALL_OLD = INSTALL.replace("useradd --system walrusmq\n", "").replace("python3.14", "/usr/bin/python3")
ROLL_BACK = re.sub("cp deploy/.*\n", "", UPGRADE)
EXTRAS = "certificates,codecs,schema-registry"
PATIENCE_S = 120


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with the sources of this version and of `OLD_RELEASE`, and with the wheels that they need."""
    if sys.platform != "linux" or os.getuid() or not shutil.which("systemd-nspawn"):
        pytest.skip("needs systemd-nspawn, and root")
    if subprocess.run(["git", "cat-file", "-e", OLD_RELEASE], cwd=SOURCES, check=False).returncode:
        pytest.skip(f"needs the commit {OLD_RELEASE}: run `git fetch --unshallow`")

    folder = tmp_path_factory.mktemp("shared")
    script = f"""
        mkdir {folder}/old {folder}/new
        git archive {OLD_RELEASE} | tar -x -C {folder}/old
        git ls-files -z | tar -c --null -T - | tar -x -C {folder}/new
        /usr/bin/python3 -m venv {folder}/pip
        {folder}/pip/bin/pip download -q -d {folder}/wheels setuptools '{folder}/old[codecs]'
        {sys.executable} -m pip download -q -d {folder}/wheels setuptools '{folder}/new[{EXTRAS}]'
    """
    subprocess.run(["bash", "-e", "-o", "pipefail", "-c", script], cwd=SOURCES, check=True)
    return folder


@pytest.fixture
def boot(shared: Path, tmp_path: Path) -> Iterator[Callable[[int], Machine]]:
    with ExitStack() as stack:
        bridge = stack.enter_context(new_bridge())
        folders = {"/shared": shared, "/opt/python": Path(sys.base_prefix).resolve()}
        yield lambda number: stack.enter_context(booted(tmp_path / str(number), bridge, number, folders))


def in_clone(version: str, script: str) -> str:
    pip = "PIP_NO_INDEX=1 PIP_FIND_LINKS=/shared/wheels"
    return f"cp -rn /shared/{version} /root; cd /root/{version}; export {pip}\n{script}"


def wait_until_ready(machine: Machine, service: str = "walrusmq") -> str:
    """Returns the log of the service's present start."""
    log = f"journalctl -o cat _SYSTEMD_INVOCATION_ID=$(systemctl show -P InvocationID {service})"
    try:
        eventually(lambda: " ready on " in machine.run(log), PATIENCE_S)
    except AssertionError:
        pytest.fail(machine.log())
    return machine.run(log)


def write(machine: Machine, first: int, last: int) -> None:
    wait_until_ready(machine)
    machine.run(f"seq {first} {last} | walrusmq produce numbers -p 0 -b 127.0.0.1:9092")


def read(machine: Machine) -> list[tuple[int, int]]:
    """Each record's offset and value."""
    wait_until_ready(machine)
    lines = machine.run("walrusmq consume numbers --format '{offset} {value}' -b 127.0.0.1:9092").splitlines()
    return [(int(offset), int(value)) for offset, value in map(str.split, lines)]


def numbers(count: int) -> list[tuple[int, int]]:
    return [(number, number) for number in range(count)]


def test_an_installed_service_keeps_its_data_across_the_new_unit_and_a_rollback(boot) -> None:
    machine = boot(1)
    machine.run("echo 'data.dir = \"/mnt/data/ignored\"' > /etc/walrus.toml")
    machine.run("echo WALRUS_CONFIG=/etc/walrus.toml > /etc/walrusmq.env")
    machine.run(in_clone("old", INSTALL_OLD))
    write(machine, 0, 999)
    machine.run("test -L /var/lib/walrusmq")

    machine.run("echo WALRUS_FEATURE_LEVEL_MAX=10 >> /etc/walrusmq.env")
    machine.run(in_clone("new", UPGRADE))
    write(machine, 1000, 1999)
    assert read(machine) == numbers(2000)
    assert "data.dir (file /etc/walrus.toml) is overridden by environment WALRUS_DATA_DIR" in wait_until_ready(machine)
    machine.run("test ! -L /var/lib/walrusmq")

    machine.run(in_clone("old", ROLL_BACK))
    write(machine, 2000, 2999)
    assert "walrusmq 0.12.0 ready" in wait_until_ready(machine)

    machine.run(in_clone("old", UPGRADE))  # the old unit too
    write(machine, 3000, 3999)
    assert read(machine) == numbers(4000)


def test_the_records_on_a_data_disk_survive_an_upgrade_a_backup_and_a_restore(boot) -> None:
    machine = boot(1)
    machine.run(f"install -d -m 700 /var/lib/private{{,/walrusmq}}; mount --bind {DISK} /var/lib/private/walrusmq")
    machine.run(in_clone("old", INSTALL_OLD))
    write(machine, 0, 999)

    # systemd can't move a mounted disk. The node must not start empty, even when systemd tries again.
    assert machine.attempt(in_clone("new", UPGRADE)).returncode
    eventually(lambda: "the data is still in /var/lib/private/walrusmq" in machine.log(), PATIENCE_S)
    machine.run("systemctl stop walrusmq; test ! -e /var/lib/walrusmq/node.json")

    machine.run(f"umount /var/lib/private/walrusmq\n{BIND_DISK}systemctl start walrusmq")
    write(machine, 1000, 1999)
    machine.run(f"{BACK_UP.rstrip()} || test $? = 1")
    write(machine, 2000, 2999)
    assert machine.attempt(RESTORE.replace("walrusmq.tar", "missing.tar")).returncode
    assert read(machine) == numbers(3000)

    machine.run(RESTORE)
    write(machine, 3000, 3000)
    *restored, (offset, value) = read(machine)
    assert restored == numbers(2000)
    assert (offset > 3000, value) == (True, 3000)
    machine.run(f"test -d {DISK}/topics")


def test_a_new_service_uses_a_disk_at_the_usual_path(boot) -> None:
    machine = boot(1)
    machine.run(in_clone("new", BIND_DISK + INSTALL))
    write(machine, 0, 999)

    machine.run(f"systemctl stop walrusmq; umount /var/lib/walrusmq; test -d {DISK}/topics; systemctl start walrusmq")
    assert read(machine) == numbers(1000)


def test_a_service_does_not_start_empty_if_the_disk_with_its_folder_is_missing(boot) -> None:
    machine = boot(1)
    machine.run(in_clone("new", INSTALL.replace("systemctl", f"{NAME_FOLDER}systemctl")))
    write(machine, 0, 999)

    machine.run(f"systemctl stop walrusmq; mkdir /away; mount --bind {DISK} /away; umount {DISK}")
    machine.run("systemctl start walrusmq")
    eventually(lambda: f"can't use the data folder {DISK}/walrusmq" in machine.log(), PATIENCE_S)

    machine.run(f"mount --bind /away {DISK}; systemctl restart walrusmq")
    assert read(machine) == numbers(1000)


def settings_of(number: int, text: str) -> str:
    """A page's settings with the names of nodes 1 and ``number`` swapped."""
    return re.sub(f"node-([1{number}])", lambda found: f"node-{number + 1 - int(found[1])}", text)


@pytest.mark.soak
def test_three_machines_keep_their_records_in_the_folder_that_the_file_names(boot, tmp_path: Path) -> None:
    install, make_secrets, start, add_users, _ = snippets(SECURE_PAGE)
    (settings,) = snippets(SECURE_PAGE, "toml")
    machines = {number: boot(number) for number in (1, 2, 3)}
    for machine in machines.values():
        machine.run(in_clone("new", install.replace("[codecs", "[certificates,codecs")))
    (secret,) = re.findall("^[0-9a-f]{64}$", machines[1].run(f"cd /root\n{make_secrets}"), re.MULTILINE)
    settings = settings.replace("the same long secret on all nodes", secret)

    for number, machine in machines.items():
        folder = tmp_path / str(number) / "root/etc/walrusmq"
        for name in ("admin.password", "certs/ca.pem", "certs/node.pem", "certs/node.key"):
            shutil.copy(tmp_path / "1/root/root" / name, folder)
        own = settings_of(number, settings if number == 1 else re.sub('"join.or.found".*', "", settings))
        (folder / "walrus.toml").write_text(own.replace("/var/lib/walrusmq", f"{DISK}/walrusmq"))
        machine.run(f"install -d -o walrusmq {DISK}/walrusmq\n{start}")

    for machine in machines.values():
        assert "overridden" not in wait_until_ready(machine)
        machine.run(f"test -e {DISK}/walrusmq/node.json; test ! -e /var/lib/walrusmq/node.json")
    assert "3 nodes" in machines[1].run(f"cd /root\n{add_users}")


def test_two_nodes_on_each_machine_survive_the_loss_of_a_machine(boot) -> None:
    (second,) = snippets(PAGE, "ini")
    first = settings_of(2, second)
    machines = {number: boot(number) for number in (1, 2, 3)}
    for number, machine in machines.items():
        settings = settings_of(number, first) + ("WALRUS_JOIN_OR_FOUND=true\n" if number == 1 else "")
        machine.run(in_clone("new", f"echo -n '{settings}' > /etc/walrusmq.env\n{INSTALL}"))

    for step, service in (("true", "walrusmq"), (SET_RACK, "walrusmq"), (ADD_NODE, "walrusmq-b")):
        for machine in machines.values():
            machine.run(step)
            wait_until_ready(machine, service)

    nodes = json.loads(machines[1].run("walrusmq nodes --json -b 127.0.0.1:9092"))["nodes"]
    assert sorted(node["rack"] for node in nodes) == sorted(2 * ["node-1", "node-2", "node-3"])

    write(machines[1], 0, 999)
    spread = "the cluster survives the loss of any one of them"
    eventually(lambda: spread in machines[1].attempt("walrusmq doctor -b 127.0.0.1:9092").stdout, PATIENCE_S)

    machines[3].run("ip link set eth0 down")
    write(machines[1], 1000, 1999)
    assert read(machines[1]) == numbers(2000)

"""Machines that boot a real systemd, in systemd-nspawn. They need root.

Each has this machine's ``/usr``, read-only, and an ext4 disk at `DISK`. They share a bridge with no route out.
"""

import contextlib
import signal
import subprocess
import uuid
from collections.abc import Iterator, Mapping
from pathlib import Path

from support.external.namespaces import Namespace, new_namespace
from support.waiting import eventually

DISK = "/mnt/data"
DISK_BYTES = 4 << 30
COMMAND_LIMIT_S = 300
STOP_LIMIT_S = 60
PATH = "/usr/sbin:/usr/bin:/opt/walrusmq/bin:/opt/python/bin"
FILES = {
    "passwd": "root:x:0:0::/root:/bin/sh\nnobody:x:65534:65534::/:/usr/sbin/nologin\n",
    "group": "root:x:0:\nnogroup:x:65534:\n",
    "nsswitch.conf": "passwd: files systemd\ngroup: files systemd\nhosts: files\n",
    "login.defs": "USERGROUPS_ENAB yes\n",
    "hosts": "127.0.0.1 localhost\n" + "".join(f"10.77.0.{n} node-{n}.example.com node-{n}\n" for n in (1, 2, 3)),
}
#: Joins the cgroups, mounts the disk where only this process sees it, and runs the rest of its arguments.
LAUNCH = 'for group in $CGROUPS; do echo $$ > $group/cgroup.procs; done; mount -o loop disk.img disk; exec "$@"'


class Machine:
    """A booted machine."""

    def __init__(self, pid: int) -> None:
        self._enter = ["nsenter", "-t", str(pid), "--all", "env", "-i", f"PATH={PATH}", "HOME=/root"]

    def attempt(self, script: str) -> subprocess.CompletedProcess[str]:
        """Run shell commands as root, up to the first that fails."""
        shell = [*self._enter, "bash", "-e", "-o", "pipefail", "-c", script]
        return subprocess.run(shell, input="", capture_output=True, text=True, timeout=COMMAND_LIMIT_S, check=False)

    def run(self, script: str) -> str:
        """Run shell commands that must succeed, and return their output."""
        done = self.attempt(script)
        assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}\n{self.log()}"
        return done.stdout

    def log(self) -> str:
        """The journal of our services."""
        return self.attempt("journalctl --sync; journalctl -u 'walrusmq*' -o cat").stdout


@contextlib.contextmanager
def new_bridge() -> Iterator[Namespace]:
    with new_namespace() as switch:
        switch.ip("link add bridge0 type bridge", "link set bridge0 up")
        yield switch


@contextlib.contextmanager
def booted(folder: Path, bridge: Namespace, number: int, shared: Mapping[str, Path]) -> Iterator[Machine]:
    """Boot ``node-NUMBER.example.com``, whose files are in ``folder``. It sees the ``shared`` folders, read-only."""
    _make_files(folder)
    options = [f"--bind-ro={path}:{inside}" for inside, path in {"/usr": "/usr", **shared}.items()]
    options += ["-b", "--register=no", "--keep-unit", "--console=pipe", "--resolv-conf=off", "--link-journal=no"]
    options += ["-D", "root", "-M", f"test-{uuid.uuid4().hex}", f"--hostname=node-{number}"]
    options.append(f"--bind={folder / 'disk'}:{DISK}")

    with new_namespace() as network, _own_cgroups() as cgroups, (folder / "console").open("w") as console:
        bridge.ip(f"link add port{number} type veth peer name eth0 netns {network.pid}")
        bridge.ip(f"link set port{number} master bridge0 up")
        network.ip(f"address add 10.77.0.{number}/24 dev eth0", "link set eth0 up")

        nspawn = subprocess.Popen(
            [*network.enter, "unshare", "-m", "sh", "-e", "-c", LAUNCH, "sh", "systemd-nspawn", *options],
            cwd=folder,
            env={"PATH": PATH, "CGROUPS": " ".join(map(str, cgroups))},
            stdin=subprocess.DEVNULL,
            stdout=console,
            stderr=console,
        )
        try:
            eventually(lambda: nspawn.poll() is not None or _init_of(nspawn.pid))
            assert nspawn.poll() is None, (folder / "console").read_text()

            machine = Machine(_init_of(nspawn.pid))
            eventually(lambda: machine.attempt("systemctl is-active multi-user.target").returncode == 0)
            yield machine
        finally:
            nspawn.send_signal(signal.SIGTERM)
            nspawn.wait(STOP_LIMIT_S)


def _make_files(folder: Path) -> None:
    root = folder / "root"
    for name in ("etc/systemd/system", "usr", "opt", "root", "var/backups", "var/lib", "../disk"):
        (root / name).mkdir(parents=True)
    for name in ("bin", "sbin", "lib", "lib64"):
        (root / name).symlink_to(f"usr/{name}")

    for name, content in {**FILES, "machine-id": f"{uuid.uuid4().hex}\n"}.items():
        (root / "etc" / name).write_text(content)
    (root / "etc/os-release").write_text(Path("/etc/os-release").read_text())

    with (folder / "disk.img").open("wb") as image:
        image.truncate(DISK_BYTES)
    subprocess.run(["mkfs.ext4", "-q", folder / "disk.img"], env={"PATH": PATH}, check=True)


def _init_of(pid: int) -> int:
    """The id of the systemd that this process has started, or 0."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # its helpers come and go
        for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
            if Path(f"/proc/{child}/comm").read_text() == "systemd\n":
                return int(child)
    return 0


@contextlib.contextmanager
def _own_cgroups() -> Iterator[list[Path]]:
    """New cgroups below those of this process. Two systemds in one cgroup would stop each other's services."""
    top = Path("/sys/fs/cgroup")
    mounts = {"name=systemd": top / "systemd", "": top if (top / "cgroup.procs").exists() else top / "unified"}
    memberships = [line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines()]
    name = f"walrusmq-{uuid.uuid4().hex}"
    groups = [mounts[kind] / path.lstrip("/") / name for kind, path in memberships if kind in mounts]

    for group in groups:
        group.mkdir()
    try:
        yield groups
    finally:
        for group in groups:
            for procs in sorted(group.rglob("cgroup.procs"), key=lambda path: -len(path.parts)):
                procs.parent.rmdir()

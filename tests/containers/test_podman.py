"""Our image under real rootless Podman. Root sets up a machine of namespaces, and Podman runs there as ``nobody``."""

import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator

import docker
import pytest
from support.external.namespaces import Namespace, new_namespace
from support.waiting import PROCESS_PATIENCE_S

PROGRAMS = ("docker", "newuidmap", "podman", "runc", "setpriv", "slirp4netns")
#: All of Podman's processes and mounts end with the first process in these namespaces.
OWN_PROCESSES_AND_MOUNTS = ["unshare", "--pid", "--mount-proc", "--kill-child"]
#: Gives the user what a desktop would: a home, a range of ids, and the device for user-mode networks. Its argument is
#: one of Docker's containers, whose files it copies to `ROOTFS`. It ends as the user's shell.
LOG_IN = """
as_nobody="setpriv --reuid=65534 --regid=65534 --clear-groups"
mount -t tmpfs -o uid=65534,gid=65534,mode=755 tmpfs /mnt
cd /mnt

echo nobody:200000:65536 > ids
mount --bind ids /etc/subuid
mount --bind ids /etc/subgid
mount -t tmpfs tmpfs /dev/net
mknod -m 666 /dev/net/tun c 10 200
mount -t tmpfs tmpfs /dev/shm
mount --make-rshared /

$as_nobody mkdir rootfs run
docker export "$1" | $as_nobody tar -xp -C rootfs --exclude='dev/*'
chmod 777 rootfs/data  # its owner is lost in the copy
exec $as_nobody env -i PATH=/usr/sbin:/usr/bin HOME=/mnt TMPDIR=/mnt XDG_RUNTIME_DIR=/mnt/run sh -e
"""
ROOTFS = "/mnt/rootfs"
#: These work without systemd and without overlays. Unlike crun, runc accepts both versions of cgroups at once.
OPTIONS = ["--storage-driver=vfs", "--cgroup-manager=cgroupfs", "--events-backend=none", "--runtime=runc"]
AWAIT_READY = "until [ -e /tmp/ready ]; do sleep 0.1; done; echo ready"


@pytest.fixture
def machine() -> Iterator[Namespace]:
    if os.getuid() or not all(map(shutil.which, PROGRAMS)):
        pytest.skip(f"needs root, and these programs: {', '.join(PROGRAMS)}")
    with new_namespace() as namespace:
        yield namespace


@pytest.fixture
def shell(machine: Namespace, engine: docker.DockerClient, image: str) -> Iterator[subprocess.Popen[str]]:
    """A shell of ``nobody``, which reads commands from its input, and ends at the first that fails."""
    files = engine.containers.create(image)
    command = [*machine.enter, *OWN_PROCESSES_AND_MOUNTS, "sh", "-ec", LOG_IN, "sh", files.id]

    try:
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            yield process
    finally:
        files.remove(v=True)


def podman(shell: subprocess.Popen[str], *words: str) -> str:
    """Run a command, and return the first line of its output."""
    command = shlex.join(["podman", *OPTIONS, *words])
    show_log = shlex.join(["podman", *OPTIONS, "logs", "--latest"])
    print(f"{command} </dev/null || {{ {show_log} >&2; exit 1; }}", file=shell.stdin, flush=True)

    line = shell.stdout.readline()
    assert line, "Podman has failed"
    return line.strip()


def on_host(machine: Namespace, *words: str) -> str:
    command = [*machine.enter, sys.executable, "-m", "walrusmq", *words]
    return subprocess.check_output(command, text=True, timeout=PROCESS_PATIENCE_S).strip()


@pytest.mark.parametrize(
    ("host_port", "variables"),
    [
        pytest.param(9092, [], marks=pytest.mark.soak),
        (19092, ["WALRUS_ADVERTISED_LISTENER=localhost:19092"]),
    ],
)
def test_a_client_on_the_host_and_a_command_in_the_container_share_a_record(
    engine: docker.DockerClient,
    image: str,
    machine: Namespace,
    shell: subprocess.Popen[str],
    host_port: int,
    variables: list[str],
) -> None:
    config = engine.images.get(image).attrs["Config"]
    options = [f"--env={variable}" for variable in (*config["Env"], *variables)]
    options += [
        f"--user={config['User']}",
        f"--publish={host_port}:9092",
        "--volume=data:/data",
        "--hostname=walrus",
    ]
    command = [*config["Entrypoint"], *config["Cmd"], "--ready-file=/tmp/ready"]

    container = podman(shell, "run", "--detach", *options, "--rootfs", ROOTFS, *command)
    podman(shell, "exec", container, "timeout", "60", "sh", "-c", AWAIT_READY)

    on_host(machine, "produce", "orders", "tea", "-b", f"localhost:{host_port}")
    assert on_host(machine, "consume", "orders", "-b", f"localhost:{host_port}") == "tea"
    assert podman(shell, "exec", container, "walrusmq", "consume", "orders", "-b", "walrus:9092") == "tea"

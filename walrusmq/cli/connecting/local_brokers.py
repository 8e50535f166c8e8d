"""Lets commands find a local broker without ``--bootstrap``: each broker writes its address to a per-user folder."""

import contextlib
import json
import logging
import os
from collections.abc import Iterator
from pathlib import Path

from walrusmq.cli.parsing.commands import Failed
from walrusmq.cli.serve.ready_file import JsonFile
from walrusmq.runtime.disk import shared_files
from walrusmq.runtime.network.dialing import dial_blocking
from walrusmq.runtime.system import system

USUAL = "127.0.0.1:9092"
PROBE_TIMEOUT_S = 0.2

logger = logging.getLogger("walrusmq.serve")


@contextlib.contextmanager
def published(listen: str, cluster_id: str) -> Iterator[None]:
    """Record this broker's address while it runs. The broker still runs if that fails."""
    note = JsonFile(str(_file_of(listen)))
    try:
        note.path.parent.mkdir(mode=0o700, exist_ok=True)
        note.write({"listen": listen, "cluster_id": cluster_id, "started_in": os.getcwd()})
    except OSError as error:
        logger.debug("commands won't find this broker by themselves: %s", error)
    try:
        yield
    finally:
        note.remove()


def forget(listen: str) -> None:
    """Remove the address of a broker that was killed."""
    if is_ours(user_folder()):
        shared_files.remove(_file_of(listen), missing_ok=True)


def find() -> str:
    """The addresses of the cluster that the user means.

    The first choice is a cluster started in this folder, then a broker on Kafka's usual port, then any running cluster.
    Raises Failed if several clusters fit equally well.
    """
    running = list(_find_running_brokers())
    here = [note for note in running if note.get("started_in") == os.getcwd()]
    if not here and _listens(USUAL):
        return USUAL
    clusters: dict[str, list[str]] = {}
    for note in here or running:
        clusters.setdefault(note["cluster_id"], []).append(note["listen"])
    if len(clusters) > 1:
        choices = " or ".join(addresses[0] for addresses in clusters.values())
        raise Failed(f"{len(clusters)} clusters are running on this machine: choose one with --bootstrap {choices}")
    return ",".join(next(iter(clusters.values()), [USUAL]))


def _find_running_brokers() -> Iterator[dict[str, str]]:
    """The address files of running brokers. Removes those of brokers that were killed."""
    if not is_ours(user_folder()):
        return

    for file in sorted(user_folder().glob("*.json")):
        with contextlib.suppress(FileNotFoundError):  # its broker has just stopped
            note = json.loads(shared_files.read_bytes(file))
            if _listens(note["listen"]):
                yield note
            else:
                shared_files.remove(file)


def _file_of(listen: str) -> Path:
    return user_folder() / f"{listen.rpartition(':')[2]}.json"


def _listens(address: str) -> bool:
    host, _, port = address.rpartition(":")
    try:
        dial_blocking(host.strip("[]"), int(port), PROBE_TIMEOUT_S).close()
    except OSError:
        return False
    return True


def user_folder() -> Path:
    """Return the folder's path. The folder may not exist yet."""
    if base := os.environ.get("XDG_RUNTIME_DIR"):
        return Path(base, "walrusmq")
    return system.user_folder()


def is_ours(folder: Path) -> bool:
    """Check the owner: in /tmp, another user could create the folder to redirect us to their broker."""
    try:
        return system.user_id() in (folder.stat().st_uid, None)
    except FileNotFoundError:
        return False

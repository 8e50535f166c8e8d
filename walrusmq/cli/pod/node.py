"""Runs a node as a pod of a StatefulSet. All pods share one template, so each derives its settings from its name."""

import os
import re
import ssl
import sys
import threading
from pathlib import Path
from typing import NoReturn

import click

from walrusmq.cli import REMOVED
from walrusmq.cli.parsing.commands import Command, Failed, tell
from walrusmq.cli.processes.signals import capture_stop_signals
from walrusmq.runtime.disk import shared_files
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.tls.certificate import host_names

CLIENT_PORT = 9092
INTERNAL_PORT = 9093
SEED_PODS = 3
"""A new node tries to join the cluster through the first pods of the StatefulSet, up to this many."""
IDLE_MESSAGE = (
    "this pod's node was removed from the cluster: lower the number of pods, or delete the pod to add it again"
)


def pod_settings(name: str, namespace: str, pods: int, certified: list[str] | None) -> dict[str, str]:
    """The variables that differ between pods.

    ``pods`` is the number of pods that have their own Service. A Service's address never changes, so DNS caches can't
    go stale, which is why the pod advertises its Service's name. The pod falls back to its name in the headless Service
    if it has no Service of its own, or if the host names in its TLS certificate (``certified``) don't cover that
    Service.
    """
    stateful_set, _, ordinal = name.rpartition("-")

    def host_of(number: int, *, may_use_service: bool = True) -> str:
        suffix = "-broker" if may_use_service and number < pods else f".{stateful_set}-nodes"
        return f"{stateful_set}-{number}{suffix}.{namespace}.svc"

    is_covered = certified is None or not {host_of(int(ordinal)), f"*.{namespace}.svc"}.isdisjoint(certified)
    variables = {"WALRUS_ADVERTISED_LISTENER": f"{host_of(int(ordinal), may_use_service=is_covered)}:{CLIENT_PORT}"}
    if seeds := [number for number in range(min(pods, SEED_PODS)) if number != int(ordinal)]:
        variables["WALRUS_JOIN"] = ",".join(f"{host_of(number)}:{INTERNAL_PORT}" for number in seeds)
        variables["WALRUS_JOIN_OR_FOUND"] = str(ordinal == "0").lower()
    return variables


def _certified_hosts(path: str) -> list[str]:
    try:
        first = re.search(f"{ssl.PEM_HEADER}[^-]*+{ssl.PEM_FOOTER}", Path(path).read_text("latin-1"))
        return [] if first is None else host_names(ssl.PEM_cert_to_DER_cert(first[0]))
    except OSError, ValueError:  # the node refuses to start, and explains what is wrong with the file
        return []


@click.command("serve", cls=Command)
@click.option("--name", envvar="POD_NAME", required=True, help="The pod's name, such as walrusmq-0.")
@click.option("--namespace", envvar="POD_NAMESPACE", required=True, help="The pod's namespace.")
@click.option("--pods", envvar="POD_COUNT", type=click.IntRange(1), required=True, help="The chart's replicaCount.")
@click.option("--zone", envvar="POD_ZONE", help="The default of broker.rack.")
@click.option("--machine", envvar="POD_MACHINE", help="Without --zone, ask Kubernetes for the zone of this machine.")
def serve(name: str, namespace: str, pods: int, zone: str | None, machine: str | None) -> int:
    """Run this pod's node.

    Kubernetes restarts a container whatever its exit code. So if the node is removed, the pod idles. If a pod starts
    with the volume of a removed node, it sets the files aside, and joins as a new node.
    """
    from walrusmq.cli.serve import command as plain

    if not re.fullmatch(r".+-[0-9]+", name):
        raise Failed(f"{name} isn't the name of a StatefulSet's pod: it must end with a number")
    certificate = os.environ.get("WALRUS_SSL_CERTIFICATE_LOCATION")
    variables = pod_settings(name, namespace, pods, _certified_hosts(certificate) if certificate else None)
    if machine and not zone:
        from walrusmq.cli.pod.zones import zone_of

        zone = zone_of(machine)
    for variable, value in (variables | ({"WALRUS_BROKER_RACK": zone} if zone else {})).items():
        os.environ.setdefault(variable, value)
    with plain.serve.make_context("serve", [], parent=click.get_current_context().find_root()) as context:
        code: int = plain.serve.invoke(context)
    if code != REMOVED:
        return code
    settings = context.params["settings"]
    if plain.HAS_STARTED in context.meta:
        _become("pod", "idle", *map(str, settings.health_listen or settings.http_listen))
    aside = _set_aside(Path(settings.data_dir))
    tell(f"this pod joins as a new node. The removed node's files are in {aside}, which you can delete", err=True)
    return _become(*sys.argv[1:])


def _set_aside(folder: Path) -> Path:
    """Move a data folder's files into a hidden subfolder.

    Nothing is deleted, because a node that was removed while it was down may hold the only replica of some records.
    """
    from walrusmq.broker.data_folder import IDENTITY_NAME

    aside = folder / f".removed-{clocks.wall_ms()}"  # a node ignores hidden names
    aside.mkdir()
    # The metadata and the identity go last, so that an interrupted move is repeated at the next start.
    for path in sorted(folder.iterdir(), key=lambda path: (path.name == IDENTITY_NAME, path.name == "metadata")):
        if not path.name.startswith(".") and path.name != "lost+found":
            shared_files.replace(path, aside / path.name)
    return aside


def _become(*arguments: str) -> NoReturn:
    """Exec another ``walrusmq`` command. This also discards the exit timer that the stopped node has started."""
    sys.stdout.flush()
    os.execv(sys.executable, [sys.executable, "-m", "walrusmq", *arguments])


@click.command("idle", cls=Command)
@click.argument("host")
@click.argument("port", type=int)
def idle(host: str, port: int) -> None:
    """Answer probes as a pod that is alive but not ready, until a signal."""
    from http.server import BaseHTTPRequestHandler, HTTPServer

    class Probes(BaseHTTPRequestHandler):
        timeout = 1

        def do_GET(self) -> None:
            self.send_response_only(200 if self.path == "/healthz" else 503)
            self.end_headers()
            self.wfile.write(f"{IDLE_MESSAGE}\n".encode())

    next_signal = capture_stop_signals()
    threading.Thread(target=HTTPServer((host, port), Probes).serve_forever, name="probes", daemon=True).start()
    tell(IDLE_MESSAGE, err=True)
    next_signal()

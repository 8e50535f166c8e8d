"""``walrusmq dev``: run a cluster of several nodes on this machine."""

import contextlib
import gc
import itertools
import json
import os
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, NoReturn

import click

from walrusmq.cli.dev import demo
from walrusmq.cli.dev.node_process import POLL_S, DevNode, NodeEnded, NodeRemoved
from walrusmq.cli.dev.stored_addresses import FIRST_PORT, MAX_PORT, STEP, DevAddresses, choose_ports, registry_ports
from walrusmq.cli.output.terminal import say
from walrusmq.cli.parsing.commands import Failed, command, json_option
from walrusmq.cli.parsing.paths import ExpandedPath
from walrusmq.cli.processes.folder_lock import is_released, lock_folder
from walrusmq.cli.serve.ready_file import JsonFile
from walrusmq.runtime.system import system

EXAMPLES = """
    walrusmq dev                                 # three nodes
    walrusmq dev --demo                          # with traffic; a keypress kills a node
    WALRUS_MAX_SEGMENT_ENTRIES=5 walrusmq dev    # segments move on after 5 to 10 records
"""
DEFAULT_NODES = 3
MAX_NODES = 9
MAX_PORT_CHANGES = 5
"""How many times a new node tries other ports if its ports are in use."""
DEFAULT_FOLDER = "./walrus-dev"
NODES_HELP = f"The number of nodes. Default: {DEFAULT_NODES}."
PORT_HELP = (
    f"The client port of a new cluster's first node. The nodes' ports are {STEP} apart. Default: {FIRST_PORT}, and "
    "ports in use are skipped."
)
READY_HELP = "A file that exists while all nodes are ready, with their addresses as JSON."
REGISTRY_HELP = "Serve a schema registry on each node: on port 8081 or the next free ones."
DEMO_HELP = "Demonstrate segment rotation, failover and repair, with generated traffic. No data is kept."


@command("dev", examples=EXAMPLES)
@click.option("--demo", "is_demo", is_flag=True, help=DEMO_HELP)
@click.option(
    "--nodes", "count", type=click.IntRange(1, MAX_NODES), default=DEFAULT_NODES, metavar="N", help=NODES_HELP
)
@click.option("--port", type=click.IntRange(1, MAX_PORT), metavar="N", help=PORT_HELP)
@click.option("--data-dir", type=ExpandedPath(), metavar="FOLDER", help=f"Default: {DEFAULT_FOLDER}.")
@click.option("--ready-file", type=ExpandedPath(), metavar="FILE", help=READY_HELP)
@click.option("--schema-registry", "has_registry", is_flag=True, help=REGISTRY_HELP)
@json_option
def dev(
    is_demo: bool,
    has_registry: bool,
    count: int,
    port: int | None,
    data_dir: str | None,
    ready_file: str | None,
    as_json: bool,
) -> int:
    """Run a cluster of several nodes on this machine.

    It runs until Ctrl-C. The next start reuses the same nodes and their data. Each WALRUS_* variable sets a
    setting on all nodes: `walrusmq serve --help-all` lists the settings.
    """
    if is_demo and data_dir is not None:
        raise click.UsageError("--demo keeps no data, so it takes no --data-dir")
    if is_demo and count < demo.MIN_NODES:
        raise click.UsageError(f"--demo needs at least {demo.MIN_NODES} nodes, so that one can fail")

    gc.enable()
    temporary = None
    signals = system.stop_signals()
    for number in signals:
        signal.signal(number, _interrupt)

    ready = JsonFile(ready_file) if ready_file else None
    nodes: list[DevNode] = []
    try:
        if ready is not None:
            ready.prepare()
        if is_demo:
            data_dir = temporary = tempfile.mkdtemp(prefix="walrus-demo-")

        folder = Path(os.path.abspath(data_dir or DEFAULT_FOLDER))
        folder.mkdir(parents=True, exist_ok=True)
        with _hold_folder(folder):
            addresses = DevAddresses(folder)
            nodes = _nodes(folder, count, addresses, port)
            if is_demo:
                for node in nodes:
                    node.defaults |= demo.NODE_SETTINGS
            _add_registry(nodes, is_asked=has_registry)

            notices = contextlib.redirect_stdout(sys.stderr if as_json else sys.stdout)
            with notices:
                details = _start(nodes, addresses, port)

            if ready is not None:
                ready.write(details)
            if as_json:
                say(json.dumps(details))
            else:
                _announce(
                    details,
                    "Ctrl-C stops, and removes all data" if is_demo else f"Ctrl-C stops. Data and logs are in {folder}",
                )

            with notices:
                if not is_demo:
                    _watch(nodes, addresses, ready, details)
                from walrusmq.cli.dev.demo import show

                show.run(nodes, details, ready)
                return 0
    except KeyboardInterrupt:
        return 0
    except (NodeEnded, OSError) as error:
        raise Failed(str(error)) from error
    finally:
        for number in signals:
            signal.signal(number, signal.SIG_IGN)
        for node in reversed(nodes):
            node.ask_to_stop()
        for node in nodes:
            node.wait_stopped()
        if ready is not None:
            ready.remove()
        if temporary is not None:
            shutil.rmtree(temporary)


@contextlib.contextmanager
def _hold_folder(folder: Path) -> Iterator[None]:
    """Keep other commands from running the same cluster. Raises Failed if one does."""
    if (descriptor := lock_folder(folder)) is None:
        raise Failed(f"the cluster in {folder} is already running; --data-dir starts another")
    try:
        yield
    finally:
        os.close(descriptor)


def node_in(folder: Path) -> DevNode:
    """The node of a running cluster that has this folder. Raises Failed."""
    for node_id, addresses in DevAddresses(folder.parent).present.items():
        if folder.name == f"node-{node_id}":
            if is_released(folder.parent, waits=False):
                raise Failed(f"the cluster in {folder.parent} isn't running: `walrusmq dev` starts all its nodes")
            return DevNode(folder, node_id, addresses)
    raise Failed(f"{folder} isn't the folder of a node of `walrusmq dev`")


def wait_for_end(folder: Path) -> None:
    """Block until the command that runs the cluster in this folder has ended."""
    is_released(folder, waits=True)


def _watch(
    nodes: Sequence[DevNode], addresses: DevAddresses, ready_file: JsonFile | None, details: list[dict[str, Any]]
) -> NoReturn:
    """Report each node that exits, and keep the rest running. Raises NodeEnded when the last node has exited."""
    running = list(nodes)
    while True:
        for node in list(running):
            if (end := node.end()) is None:
                continue

            running.remove(node)
            if not running:
                raise NodeEnded(end)

            if node.was_removed:
                addresses.forget(node.node_id)
                details = [other for other in details if other["node_id"] != node.node_id]
                say(f"{end}; the others keep running")  # print first: a script may stop us when the file changes
                _rewrite(ready_file, details)
                continue

            if ready_file is not None:
                ready_file.remove()
                ready_file = None
            say(f"{end}; the others keep running. Start it again: {node.command}")

        time.sleep(POLL_S * 10)


def _rewrite(ready_file: JsonFile | None, details: list[dict[str, Any]]) -> None:
    if ready_file is not None:
        ready_file.write(details)


def _interrupt(number: int, frame: object) -> None:
    raise KeyboardInterrupt


def _nodes(folder: Path, count: int, addresses: DevAddresses, port: int | None) -> list[DevNode]:
    """The nodes, with the addresses that they had before."""
    present = addresses.present
    if len(present) > count:
        raise NodeEnded(f"the cluster in {folder} has {len(present)} nodes: use --nodes {len(present)} or more")
    new_ids = addresses.new_ids(count - len(present))
    chosen = present | dict(zip(new_ids, choose_ports(port, _ports_in(present.values())), strict=False))
    if len(chosen) < count:
        raise NodeEnded(f"there aren't enough free ports for {count} nodes starting at {port or FIRST_PORT}")
    return [DevNode(folder / f"node-{node_id}", node_id, chosen[node_id]) for node_id in sorted(chosen)]


def _add_registry(nodes: Sequence[DevNode], *, is_asked: bool) -> None:
    """Give each node a port for the schema registry, if the flag or the environment turns that on."""
    is_on = is_asked or os.environ.get("WALRUS_SCHEMA_REGISTRY", "").strip().lower() == "true"
    ports = registry_ports()
    for node in nodes:
        node.set_registry_port(next(ports, 0) if is_on else None)


def _ports_in(addresses: Iterable[dict[str, str]]) -> set[int]:
    return {int(address.rpartition(":")[2]) for of_node in addresses for address in of_node.values()}


def _start_new(node: DevNode, join: str | None, spare: Iterator[dict[str, str]]) -> dict[str, Any]:
    """Start a new node, and retry on ``spare`` ports if another process has taken its ports. Raises NodeEnded."""
    while True:
        node.launch(join)
        try:
            return node.wait_ready()
        except NodeEnded as error:
            reason, is_about_port, _ = str(error).partition("; choose another with ")
            if not is_about_port:
                raise
            node.wait_stopped()
            if (others := next(spare, None)) is None:
                raise NodeEnded(f"{reason}; choose other ports with --port") from None
            node.addresses = others


def _start(nodes: list[DevNode], addresses: DevAddresses, port: int | None) -> list[dict[str, Any]]:
    """Start the old nodes together, since they need a majority. Then start the new ones in turn.

    Nodes that were removed from the cluster are taken out of ``nodes``.
    """
    known = [node for node in nodes if node.node_id in addresses.present]
    new = [node for node in nodes if node not in known]

    for node in known:
        node.launch(None)

    details = []
    for node in known:
        try:
            details.append(node.wait_ready())
        except NodeRemoved as removed:
            say(f"{removed}; the others keep running")
            addresses.forget(node.node_id)
            nodes.remove(node)

    for node in new:
        others = choose_ports(None, _ports_in(other.addresses for other in nodes))
        spare = itertools.islice(others, 0 if port else MAX_PORT_CHANGES)
        details.append(_start_new(node, details[0]["internal_listen"] if details else None, spare))
        addresses.keep(node.node_id, node.addresses)

    if not details:
        raise NodeEnded("all nodes were removed from the cluster")
    return details


def _announce(info: Sequence[dict[str, Any]], how_to_stop: str) -> None:
    for node in info:
        details = f"pid {node['pid']}, overview http://{node['http_listen']}"
        say(f"node {node['node_id']} ready on {node['listen']} ({details})")
    bootstrap = ",".join(node["listen"] for node in info)
    say(how_to_stop)
    if urls := [node["schema_registry_url"] for node in info if "schema_registry_url" in node]:
        say(f"schema.registry.url={','.join(urls)}")
    say(f"bootstrap.servers={bootstrap}")

"""``walrusmq serve``: run one node until a signal."""

import asyncio
import dataclasses
import errno
import json
import logging
import os
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from walrusmq import __version__
from walrusmq.broker.settings import Settings
from walrusmq.broker.settings.listeners import CLIENT_LISTENER, LISTEN
from walrusmq.cli import FAILED, REMOVED
from walrusmq.cli.connecting.local_brokers import published
from walrusmq.cli.output.terminal import say
from walrusmq.cli.parsing.paths import ExpandedPath
from walrusmq.cli.processes.signals import capture_stop_signals, is_echo, stop_this_process
from walrusmq.cli.processes.streams import run_server
from walrusmq.cli.serve.blocked_loop import watch_loop
from walrusmq.cli.serve.log_lines import aim_logged_commands, log_to_stderr
from walrusmq.cli.serve.ready_file import JsonFile, Readiness
from walrusmq.cli.serve.settings_command import PRESET, at_option, settings_command
from walrusmq.runtime.limits.log_budget import LogBudget
from walrusmq.runtime.limits.process import collect_garbage_quickly
from walrusmq.runtime.network.address import Address
from walrusmq.runtime.system import system
from walrusmq.runtime.timing import clocks

if TYPE_CHECKING:
    from walrusmq.broker.node import Node

EXAMPLES = """
    walrusmq serve                                         # on 127.0.0.1:9092, data in ./walrus-data
    walrusmq serve --listen 0.0.0.0:9092 --data-dir /data  # for other machines
    walrusmq serve --log-retention-ms 30d                  # keep records for 30 days
    walrusmq serve server.properties                       # with Kafka's own settings
    walrusmq serve --help-all                              # listeners, TLS, logins, ACLs and all else
"""

logger = logging.getLogger("walrusmq.serve")

#: The time limit from signal to exit. The node needs less, unless its disk blocks a thread or the event loop.
MAX_STOP_S = 3.0
#: How long a forced exit waits for its log line.
LAST_LINE_S = 0.2
#: The allocator is tuned shortly after startup, which importing ctypes would otherwise slow down.
ALLOCATOR_DELAY_S = 0.2
#: How long freed memory is kept for reuse. Without a limit, the process would stay as large as its biggest burst.
KEEP_FREED_S = 30.0
#: This key is in the context's ``meta`` once the node has started, for a command that wraps this one.
HAS_STARTED = "walrusmq.has_started"
#: Errors of accept() when the system can't take another connection. asyncio retries by itself.
NO_RESOURCES = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)


def _preset_dev_node(ctx: click.Context, _: click.Parameter, folder: str | None) -> Callable[[], None] | None:
    """Use the settings of a node of `walrusmq dev`. Returns a function that blocks until `walrusmq dev` ends."""
    if folder is None or ctx.resilient_parsing:
        return None
    from walrusmq.cli.dev.command import node_in, wait_for_end

    node = node_in(Path(os.path.abspath(folder)))
    ctx.meta[PRESET] = node.settings
    return lambda: wait_for_end(node.folder.parent)


@settings_command("serve", examples=EXAMPLES)
@click.option("--json", "as_json", is_flag=True, help="Print the ready line as JSON.")
@at_option
@click.option("--stop-at-eof", is_flag=True, hidden=True)
@click.option("--dev-node", "wait_for_dev", type=ExpandedPath(), callback=_preset_dev_node, hidden=True)
def serve(settings: Settings, as_json: bool, stop_at_eof: bool, wait_for_dev: Callable[[], None] | None) -> int:
    """Run a broker.

    This starts one node with one data folder. Any Kafka client can connect to it.
    """
    if settings.restore_timestamp is not None and settings.restore is None:
        raise click.UsageError("--at and restore.timestamp need --restore URL")

    log_to_stderr(settings.log_level, settings.log_format)
    # `walrusmq dev` holds the other end of standard input, so its nodes stop even if it is killed.
    return run_server(_serve(settings, as_json, system.wait_for_eof if stop_at_eof else wait_for_dev))


async def _serve(settings: Settings, as_json: bool, wait_for_owner: Callable[[], None] | None) -> int:
    ready_file = JsonFile(settings.ready_file) if settings.ready_file else None
    try:
        if ready_file:
            ready_file.prepare()
    except OSError as error:
        return _fail_to_write(settings, error)
    # This imports most of the code. It comes late, so that mistakes in the settings are reported sooner.
    from walrusmq.broker.cluster.errors import Outvoted
    from walrusmq.broker.node import Node

    aim_logged_commands(_predict_command_address(settings))
    asyncio.get_running_loop().set_exception_handler(_UnhandledErrors())
    node: Node | None = None
    _stop_at_signals(lambda: settings.store_stop_s if node is None else node.extra_stop_s)
    if wait_for_owner:
        threading.Thread(target=_stop_after, args=(wait_for_owner,), name="owner", daemon=True).start()

    try:
        try:
            node = await _start_node(Node(settings))
        except Outvoted:  # the node has logged the reason, and has prepared its folder for a second start
            node = await _start_node(Node(settings))
    except asyncio.CancelledError:
        return 0
    except Exception as error:
        _end_in_time()
        return _explain(error, settings)

    click.get_current_context().meta[HAS_STARTED] = True
    code = await _until_stopped(node, ready_file, as_json)

    _end_in_time(settings.store_stop_s)
    try:
        await node.stop()
    except Exception:
        logger.exception("the shutdown failed. Acknowledged records are safe, and the next start checks the rest")
        return FAILED

    if node.is_stuck:
        return FAILED
    logger.info("stopped")
    return code or (FAILED if node.has_unstored_data else 0)


def _predict_command_address(settings: Settings) -> str:
    """The address for the commands that are logged during the start, before the node has registered its own."""
    from walrusmq.broker.settings.listeners import complete_address, with_protocol

    main = settings.client_listeners[0]
    host = "localhost" if main.address.host in ("", "0.0.0.0", "::") else main.address.host
    return with_protocol(main.protocol, complete_address(settings, main.key, (host, main.address.port)))


async def _start_node(node: Node) -> Node:
    watch_loop(node.disk, node.disconnect_without_lease)
    await node.start()
    return node


async def _until_stopped(node: Node, ready_file: JsonFile | None, as_json: bool) -> int:
    """Report that the node is ready. Then wait for a signal, or until the node gives up."""
    from walrusmq.broker.cluster.registration import command_address

    aim_logged_commands(command_address(node.image, node.node_id))
    allocator = asyncio.create_task(_manage_freed_memory())
    try:
        with published(str(Address(*node.listen_address)), node.cluster_id):
            try:
                # Write the file after publishing the address: a script may run a command as soon as this file exists.
                if ready_file:
                    ready_file.write(_readiness(node))
            except OSError as error:
                return _fail_to_write(node.settings, error)

            _announce(node, as_json)
            collect_garbage_quickly()
            await node.has_failed.wait()
        return _code_for(node.failure)
    except asyncio.CancelledError:
        _uncancel()
        logger.info("stopping")
        await node.drain()
    finally:
        allocator.cancel()
        if ready_file:
            ready_file.remove()

    return 0


def _announce(node: Node, as_json: bool) -> None:
    readiness = _readiness(node)
    if node.settings.log_format == "json" and not as_json:  # container runtimes mix standard output into the log
        logger.info("%s", _start_line(node), extra=readiness)
    else:
        say(json.dumps(readiness) if as_json else _start_line(node))

    if awaited := "; ".join(node.settings.awaited_lines).format(id=node.node_id):
        line = f"for tools that wait for another broker's log: {awaited}"
        if node.settings.log_format == "json" or as_json:
            logger.info("%s", line)
        else:
            say(line)


async def _manage_freed_memory() -> None:
    await asyncio.sleep(ALLOCATOR_DELAY_S)
    if not system.keep_freed_memory():
        return
    while True:
        await asyncio.sleep(KEEP_FREED_S)
        system.return_freed_memory()


def _stop_at_signals(extra_s: Callable[[], float]) -> None:
    """Cancel this task at the first signal, and end the process at once at the second.

    A thread waits for signals, so that the process ends in time even if the disk blocks the event loop.
    """
    loop = asyncio.get_running_loop()
    task = asyncio.current_task()
    assert task is not None

    next_signal = capture_stop_signals()

    def wait() -> None:
        next_signal()
        first_s = clocks.steady_s()
        _end_in_time(extra_s())
        loop.call_soon_threadsafe(task.cancel)

        number = next_signal()
        while is_echo(number, first_s):
            number = next_signal()
        _exit_now(128 + number, "a second signal has ended the stop")

    threading.Thread(target=wait, name="signals", daemon=True).start()


def _stop_after(wait: Callable[[], None]) -> None:
    wait()
    stop_this_process()


def _end_in_time(extra_s: float = 0.0) -> None:
    """End the process after `MAX_STOP_S` in any case. It can't end by itself while a thread is blocked."""
    limit_s = MAX_STOP_S + extra_s
    why = f"the stop has used up its {limit_s:g} s, because the disk, the object store or the CPU is too slow"
    timer = threading.Timer(limit_s, _exit_now, (FAILED, why))
    timer.daemon = True
    timer.start()


def _exit_now(code: int, why: str) -> None:
    """End the process, and say why. A log that blocks doesn't hold that up."""
    line = "%s. Acknowledged records are safe on the disk, but an object store may lack the latest"
    telling = threading.Thread(target=logger.error, args=(line, why), name="last line", daemon=True)
    try:
        telling.start()
        telling.join(LAST_LINE_S)
    finally:
        os._exit(code)


class _UnhandledErrors:
    """Logs asyncio's unhandled errors. Failed accepts are rate-limited, because asyncio reports dozens a second."""

    def __init__(self) -> None:
        self._lines = LogBudget(1)

    def __call__(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        error = context.get("exception")
        if not (isinstance(error, OSError) and error.errno in NO_RESOURCES and "socket" in context):
            loop.default_exception_handler(context)
        elif (more := self._lines.admit(loop.time())) is not None:
            logger.error("can't accept connections at the moment: %s (see ulimit -n)%s", error.strerror, more)


def _uncancel() -> None:
    """Tell asyncio that the cancellation was handled, or time limits during the shutdown would misread it."""
    task = asyncio.current_task()
    assert task is not None
    task.uncancel()


def _readiness(node: Node) -> dict[str, Any]:
    """The content of the ready file. With the setting ``listeners``, it includes each listener's address."""
    internal = node.internal_address
    readiness = Readiness(
        pid=os.getpid(),
        node_id=node.node_id,
        listen=str(Address(*node.listen_address)),
        internal_listen=None if internal is None else str(Address(*internal)),
        http_listen=str(Address(*node.http_address)),
        gateway_listen=None if node.gateway_address is None else str(Address(*node.gateway_address)),
    )
    content = dataclasses.asdict(readiness)

    named = {name: str(Address(*address)) for name, address in node.addresses.items() if name != LISTEN}
    if named:
        content["listeners"] = named
    if node.registry.port is not None:
        content["schema_registry_url"] = node.registry.port.url
    return content


def _start_line(node: Node) -> str:
    named = {port: "" if port.key == CLIENT_LISTENER else f"{port.name}://" for port in node.listener.ports}
    listen = ", ".join(f"{name}{Address(*port.address)}" for port, name in named.items())
    http = (
        f"{'https' if node.settings.uses_https(node.settings.http_listen) else 'http'}://{Address(*node.http_address)}"
    )

    gateway = "" if node.gateway_address is None else f", gateway on {Address(*node.gateway_address)}"
    if node.registry.port is not None:
        gateway += f", schema registry on {node.registry.port.url}"

    return (
        f"walrusmq {__version__} ready on {listen} "
        f"(data in {os.path.abspath(node.settings.data_dir)}, node {node.node_id}{gateway}, overview on {http})"
    )


def _explain(error: Exception, settings: Settings) -> int:
    from walrusmq.cli.serve.start_errors import explain

    logger.debug("the start failed", exc_info=error)
    _fail(explain(error, settings), settings)
    return _code_for(error)


def _code_for(error: BaseException | None) -> int:
    from walrusmq.broker.cluster.errors import RemovedFromCluster

    return REMOVED if isinstance(error, RemovedFromCluster) else FAILED


def _fail_to_write(settings: Settings, error: OSError) -> int:
    why = error.strerror or error
    path = os.path.abspath(settings.ready_file or "")
    return _fail(f"can't write the ready file {path} (setting ready.file): {why}", settings)


def _fail(message: str, settings: Settings) -> int:
    if settings.log_format == "json":
        logger.error("%s", message)
    else:
        print(f"walrusmq serve: {message}", file=sys.stderr)
    return FAILED

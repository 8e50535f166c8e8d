"""Runs the demo: kills and restarts nodes on request, and says what the cluster does about it."""

import asyncio
import contextlib
import logging
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from walrusmq.cli.connecting import local_brokers
from walrusmq.cli.dev.demo import MIN_NODES, traffic
from walrusmq.cli.dev.demo.keys import Keys
from walrusmq.cli.output.explanations import explained
from walrusmq.cli.output.terminal import at_stop_signals, say
from walrusmq.cli.parsing.commands import Failed
from walrusmq.cli.serve.ready_file import JsonFile
from walrusmq.cli.topics.replicas import find_replication
from walrusmq.client import Admin, ClientError
from walrusmq.client.admin import Segment
from walrusmq.client.admin.node_reports import count_voters
from walrusmq.runtime.system import system
from walrusmq.runtime.timing import clocks

if TYPE_CHECKING:
    from walrusmq.cli.dev.node_process import DevNode

POLL_S = 0.05
LOOK_EVERY_S = 0.25
REQUEST_TIMEOUT_MS = 2_000
"""The timeout for polling the cluster's state. A failed poll is simply repeated."""
START_TIMEOUT_S = 60.0
CLOSE_TIMEOUT_S = 1.0
BACK_AFTER_S = 10.0
"""A node that was killed from outside is restarted this much later, since the demo may have no keyboard."""
MAX_LOG_BYTES = 1 << 20
"""A node's log is emptied at this size."""

client_log = logging.getLogger("walrusmq.client")


def run(nodes: Sequence[DevNode], details: list[dict[str, Any]], ready_file: JsonFile | None) -> None:
    """Run until a stop signal, or the key q. Raises Failed."""
    stops: list[int] = []
    client_log.setLevel(logging.ERROR)  # the demo causes outages on purpose, so hide the clients' warnings
    with contextlib.closing(Keys()) as keys, at_stop_signals(stops.append):
        try:
            asyncio.run(Show(nodes, details, ready_file, keys, stops).run())
        except ClientError as error:
            raise Failed(f"the demo's traffic has failed: {explained(error)}") from error


class Show:
    """The running demo: its nodes, and the state of the cluster that it last reported."""

    def __init__(
        self,
        nodes: Sequence[DevNode],
        details: list[dict[str, Any]],
        ready_file: JsonFile | None,
        keys: Keys,
        stops: list[int],
    ) -> None:
        self._nodes = {node.node_id: node for node in nodes}
        self._details = {node["node_id"]: node for node in details}
        self._ready_file = ready_file
        self._keys = keys
        self._stops = stops
        self._servers = ",".join(node["listen"] for node in details)
        self._admin = Admin(self._servers, request_timeout_ms=REQUEST_TIMEOUT_MS)
        self._traffic = traffic.Traffic(self._servers)
        self._began_s = clocks.steady_s()
        self._down: dict[int, float | None] = {}
        """The restart time of each dead node, or None if the node waits for the user to press its key."""
        self._starting: set[int] = set()
        self._open: dict[int, Segment] = {}
        self._awaits_repair = False
        self._tasks: list[asyncio.Task[None]] = []

    async def run(self) -> None:
        """Run until a stop is requested."""
        self._tasks.append(asyncio.create_task(self._play()))
        try:
            while not self._stops:
                for task in self._tasks:
                    if task.done():
                        task.result()
                if self._open:  # the set-up is complete, so nodes may be killed
                    self._handle_keys()
                await asyncio.sleep(POLL_S)
            say(f"{self._traffic.summary()}. Removing the cluster")
        finally:
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)

            client_log.setLevel(logging.CRITICAL)  # nobody needs the records that are still on their way
            clients = self._traffic.consumer, self._traffic.producer, self._admin
            closing = (asyncio.wait_for(client.close(), CLOSE_TIMEOUT_S) for client in clients)
            await asyncio.gather(*closing, return_exceptions=True)  # the nodes may be down, and their data goes anyway

    async def _play(self) -> None:
        await self._set_up()
        work = self._traffic.consume(), *map(self._traffic.produce, range(len(traffic.RECORDS_PER_TICK)))
        self._tasks += map(asyncio.create_task, work)
        while True:
            with contextlib.suppress(ClientError):  # the node that was asked is dead, or has no majority
                await self._report_changes()
            await asyncio.sleep(LOOK_EVERY_S)

    async def _set_up(self) -> None:
        async with Admin(self._servers, request_timeout_ms=int(START_TIMEOUT_S * 1000)) as admin:
            while await count_voters(admin) < MIN_NODES:
                if clocks.steady_s() - self._began_s > START_TIMEOUT_S:
                    raise Failed(f"the nodes haven't formed a cluster after {START_TIMEOUT_S:.0f} s")
                await asyncio.sleep(POLL_S)
            await admin.create_topic(traffic.TOPIC, partitions=len(traffic.RECORDS_PER_TICK), configs=traffic.SETTINGS)

        await self._traffic.producer.start()
        await self._admin.start()

        *first, last = self._nodes
        numbers = f"{', '.join(map(str, first))} or {last}"
        say(f"\nWatch it at http://{self._details[first[0]]['http_listen']}")
        say(f"The group {traffic.GROUP} reads {traffic.TOPIC}, whose segments hold {traffic.SEGMENT_ENTRIES} records.")
        if self._keys.is_terminal:
            say(f"Press {numbers} to kill that node, and again to bring it back.\n")
        else:
            say(f"Kill a node with `{system.kill_command} PID`, and it is back after {BACK_AFTER_S:.0f} s.")
            say(f"A line of input with {numbers} kills that node, or brings it back.\n")

    def _tell(self, event: str) -> None:
        minutes, seconds = divmod(int(clocks.steady_s() - self._began_s), 60)
        say(f"{minutes}:{seconds:02}  {event}")

    def _handle_keys(self) -> None:
        for key in self._keys.pressed():
            if key == "q":
                self._stops.append(0)
            for node in (node for node in self._nodes.values() if key == str(node.node_id)):
                if node.node_id in self._down:
                    self._restart(node)
                else:
                    node.kill()
                    self._record_exit(node, f"killed node {key}. Press {key} to bring it back", None)

        for node_id, node in list(self._nodes.items()):
            if node_id in self._down:
                if (at_s := self._down[node_id]) is not None and clocks.steady_s() > at_s:
                    self._restart(node)
            elif (end := node.end()) is not None:
                if node.was_removed:
                    del self._nodes[node_id], self._details[node_id]
                    self._tell(end)
                else:
                    self._record_exit(
                        node, f"{end}. It is back in {BACK_AFTER_S:.0f} s", clocks.steady_s() + BACK_AFTER_S
                    )
            elif node_id in self._starting and (details := node.readiness()) is not None:
                self._record_restart(node_id, details)

            if node.log.stat().st_size > MAX_LOG_BYTES:
                node.log.write_bytes(b"")

    def _record_exit(self, node: DevNode, event: str, back_at_s: float | None) -> None:
        if self._ready_file is not None:
            self._ready_file.remove()
        local_brokers.forget(node.addresses["listen"])
        self._down[node.node_id] = back_at_s
        self._starting.discard(node.node_id)
        self._tell(event)
        others = [node for node_id, node in self._details.items() if node_id not in self._down]
        if 2 * len(others) <= len(self._nodes):
            self._tell("no majority is left, so writes wait until a node is back")
        elif node.node_id < others[0]["node_id"]:
            self._tell(f"the page is also at http://{others[0]['http_listen']}")

    def _restart(self, node: DevNode) -> None:
        node.wait_stopped()
        node.launch(None)
        del self._down[node.node_id]
        self._starting.add(node.node_id)

    def _record_restart(self, node_id: int, details: dict[str, Any]) -> None:
        self._starting.remove(node_id)
        self._details[node_id] = details
        self._awaits_repair = True
        self._tell(f"node {node_id} is back (pid {details['pid']}), and copies what it has missed")
        if self._ready_file is not None and not self._down and not self._starting:
            self._ready_file.write(list(self._details.values()))

    async def _report_changes(self) -> None:
        """Report the segments that have opened since the last poll, and the end of a repair."""
        for now in await self._admin.describe_segments(traffic.TOPIC):
            if now.end_offset is not None or now.number <= (before := self._open.setdefault(now.partition, now)).number:
                continue

            self._open[now.partition] = now
            opens = f"{traffic.TOPIC}-{now.partition}: segment {now.number} opens on node {now.leader}"
            if before.leader in self._down:
                self._tell(f"{opens}, which takes over from node {before.leader}")
            elif now.leader != before.leader:
                self._tell(f"{opens}, after node {before.leader}")

        topics = await self._admin.describe_topics(traffic.TOPIC)
        replication = (await find_replication(self._admin, topics))[traffic.TOPIC]
        if replication.lacking_segments:
            self._awaits_repair |= bool(self._down)
        elif self._awaits_repair and not self._starting:
            self._awaits_repair = False
            self._tell(f"repaired: every segment has {replication.count} copies again")
            self._tell(self._traffic.summary())

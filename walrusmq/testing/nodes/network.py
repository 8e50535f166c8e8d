"""The hosts of one cluster, and the links between them. A single broker has a network of its own."""

from collections.abc import Callable, Sequence, Set
from concurrent.futures import ThreadPoolExecutor

from walrusmq.consensus.raft.configuration import Configuration
from walrusmq.testing.nodes.host import Host
from walrusmq.testing.nodes.logs import without_logs, without_logs_of_kills

__tracebackhide__ = True

type Link = frozenset[Host]
"""The two hosts that a link connects."""


class Network:
    """Tracks cut links, and which nodes can work. A node must reach a majority of the Raft voters even to start."""

    def __init__(self, hosts: Sequence[Host]) -> None:
        self.hosts = tuple(hosts)
        self.cut_links: Set[Link] = frozenset()

    def set_cut_links(self, links: Set[Link]) -> None:
        """Cut these links, and heal all others."""
        self.cut_links = links
        for host in self.hosts:
            if host.thread is not None:
                others = [other for other in self.hosts if {host, other} in links and other.addresses]
                host.own_thread().cut_off({other.addresses["internal.listen"] for other in others})

    def links_of(self, hosts: Sequence[Host]) -> set[Link]:
        """All links that end at one of these hosts."""
        return {frozenset((host, other)) for host in hosts for other in self.hosts if other is not host}

    def kill(self, hosts: Sequence[Host]) -> None:
        """Kill these hosts' nodes. Their links are cut meanwhile, or a dying node would report its disk as failed."""
        if len(hosts) < len(self.hosts):
            for host in hosts:
                host.hasty_writes.note_death()

        links = self.links_of(hosts) - self.cut_links
        self.set_cut_links(self.cut_links | links)
        threads = {host.thread.ident for host in hosts if host.thread is not None}
        try:
            # A dying node's check of its disk's health doesn't name the cause.
            with without_logs_of_kills(), without_logs(lambda record: record.thread in threads, ["disk"]):
                in_parallel(Host.kill, hosts)
        finally:
            self.set_cut_links(self.cut_links - links)

    def has_majority(self, host: Host) -> bool:
        """Whether the host reaches a majority of the voters, directly or through others."""
        if len(self.hosts) == 1 or (members := self._members()) is None:
            return True

        reached = [host]
        for near in reached:
            others = (other for other in self.hosts if other.is_awake and other not in reached)
            reached += [other for other in others if {near, other} not in self.cut_links]

        present = {other.node_id for other in reached} | self.external_nodes()
        return 2 * len(members.voters & present) > len(members.voters)

    def external_nodes(self) -> set[int]:
        """The ids of the nodes that joined the cluster but don't run on these hosts. They are assumed to work."""
        if (members := self._members()) is None:
            return set()
        ours = {host.addresses.get("internal.listen") for host in self.hosts}
        elsewhere = {member.node_id for member in members.members if f"{member.host}:{member.port}" not in ours}
        return elsewhere.difference(*(host.used_ids for host in self.hosts))

    def _members(self) -> Configuration | None:
        """The Raft membership, according to the node with the newest metadata."""
        nodes = [node for host in self.hosts if (node := host.last_node) is not None]
        return max(nodes, key=lambda node: node.image.applied_index).log.configuration if nodes else None

    def serving(self) -> list[Host]:
        """The hosts whose nodes can serve clients. This waits for starting nodes that can reach a majority."""
        able = [host for host in self.hosts if host.is_awake and self.has_majority(host)]
        for host in able:
            host.wait_until_started()
        return [host for host in able if (node := host.node) is not None and node.lifecycle.is_serving]

    def start(self, hosts: Sequence[Host]) -> None:
        """Start a node on each of these hosts, and wait for all that have a majority.

        A node with an empty disk joins the other nodes. If all disks are empty, the first node creates the cluster.
        """
        if self.cut_links:  # a host that has been closed has a new thread and new ports
            self.set_cut_links(self.cut_links)

        for host in hosts:
            members = [other for other in self.hosts if other.node_id is not None and other.addresses]
            if host.node_id is None and len(self.hosts) > 1:
                host.settings.pop("join", None)
                if members:
                    host.settings["join"] = ",".join(member.addresses["internal.listen"] for member in members)

            host.launch()
            if not members:
                host.wait_until_started()

        self.serving()


def in_parallel(do: Callable[[Host], None], hosts: Sequence[Host]) -> None:
    """Call a function on several hosts in parallel. Waits for all of them, then raises the first error."""
    if len(hosts) == 1:
        do(hosts[0])
    elif hosts:
        with ThreadPoolExecutor(len(hosts)) as threads:
            list(threads.map(do, hosts))

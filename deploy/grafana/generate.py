"""Defines the dashboards. Running this file writes their JSON, and ``--check`` only tests whether it is up to date."""

import sys
from pathlib import Path

from panels import BY_NODE, NODES, Panel, bars, board, derived, graph, hidden, number, one_of, some_of, stack, timeline
from queries import (
    ALL,
    CLUSTER,
    GROUP,
    ONE,
    PRODUCE,
    REDIRECT,
    TOPIC,
    by_node,
    commonest,
    disk_used,
    growth,
    in_cluster,
    lag_or_zero,
    mean,
    of,
    or_zero,
    per_minute,
    quantile,
    rate,
    top,
    total,
    unreported_nodes,
)

FOLDER = Path(__file__).with_name("dashboards")

NODES_JOB = one_of("nodes", "Nodes job", "walrus_ready", "job")
#: The cluster's id pairs the two jobs, so that no dashboard mixes two clusters.
JOBS = (
    NODES_JOB,
    hidden(derived("id", "Cluster id", of("walrus_node_info", ALL), "cluster_id")),
    derived("cluster", "Cluster job", of("walrus_cluster_info", 'cluster_id="$id"'), "job"),
)
IN_TOPIC = "{{consumergroup}} in {{topic}}"
PHASES = {"handling": "blue", "waiting": "yellow", "disk": "purple", "sending": "green"}
SEVERITIES = {1: ("info", "yellow"), 2: ("warning", "orange"), 3: ("critical", "red")}
SEGMENT_STATES = {"open": "green", "sealed": "blue", "unavailable": "red"}
SHORTAGES = {
    "partitions without a leader": ("walrus_partitions_without_leader", "red"),
    "partitions under min ISR": ("walrus_partitions_under_min_isr", "orange"),
    "under-replicated partitions": ("walrus_partitions_under_replicated", "yellow"),
    "unreadable segments": ("walrus_sealed_segments_unreadable", "purple"),
    "under-replicated segments": ("walrus_sealed_segments_under_replicated", "blue"),
}


def replicas() -> tuple[list[Panel], list[Panel]]:
    """Two rows of panels, on missing replicas and on the replication that restores them."""
    lag = of("walrus_follower_lag_seconds", ALL)
    return [
        graph(
            "Missing copies",
            "Stop no node while any are missing. `walrusmq doctor` says what to do.",
            {name: in_cluster(metric) for name, (metric, _) in SHORTAGES.items()},
            colours={name: colour for name, (_, colour) in SHORTAGES.items()},
        ),
        graph(
            "Bytes to repair",
            "The size of the copies that sealed segments lack.",
            {
                "to copy": in_cluster("walrus_repair_backlog_bytes"),
                "off filling disks": in_cluster("walrus_disk_relief_bytes"),
            },
            "decbytes",
        ),
        graph(
            "Partitions to move",
            "After nodes join or leave, the controller moves partitions until each node has its share.",
            {"partitions": in_cluster("walrus_partitions_to_move")},
        ),
    ], [
        graph(
            "Copying",
            "Leaders stream to followers, repair copies sealed segments, and the scrubber rereads them.",
            {
                "to followers": rate("walrus_replicated_bytes_total", ALL),
                "repair": rate("walrus_repaired_bytes_total", ALL),
                "scrubber": rate("walrus_scrubbed_bytes_total", ALL),
            },
            "Bps",
        ),
        graph(
            "Follower lag",
            "Producers wait for the slowest follower, until it is dropped after replica.lag.time.max.ms.",
            {BY_NODE: f'max by (node_id) (label_join({lag}, "node_id", "", "follower"))'},
            "s",
        ),
        graph(
            "Failures per minute",
            "Partitions that lost their leader or a follower, and copies that were found damaged.",
            {
                "failovers": per_minute("walrus_segment_rollovers_total", ALL, 'reason="leader_lost"'),
                "followers lost": per_minute("walrus_segment_rollovers_total", ALL, 'reason="replica_lost"'),
                "followers dropped": per_minute("walrus_follower_drops_total", ALL),
                "damaged copies": per_minute("walrus_damaged_copies_total", ALL),
            },
            colours={
                "failovers": "orange",
                "followers lost": "yellow",
                "followers dropped": "blue",
                "damaged copies": "red",
            },
        ),
    ]


def object_store() -> list[Panel]:
    """A row of panels for tiered storage. They stay at zero on a cluster without an object store."""
    return [
        graph(
            "Object store traffic",
            "Each upload is read back, so downloads include those bytes.",
            {each: rate(f"walrus_store_{each}_bytes_total", ALL) for each in ("uploaded", "downloaded")},
            "Bps",
        ),
        graph(
            "Bytes to upload",
            "Sealed segments that aren't in the object store yet. The nodes keep them, and a restore would lack them.",
            {"backlog": in_cluster("walrus_store_backlog_bytes")},
            "decbytes",
        ),
        graph(
            "Oldest unstored record",
            "A restore would lose the records that are this old or younger.",
            {"age": in_cluster("walrus_store_unstored_age_seconds")},
            "s",
        ),
        graph(
            "Object store failures per minute",
            "`walrusmq doctor` says why.",
            by_node(f"60 * rate({of('walrus_store_failures_total', ALL)}[$__rate_interval])"),
        ),
    ]


def nodes_down() -> str:
    unreported = f"count({unreported_nodes()})"
    failing = f"sum(1 - {of('up', ALL)})"
    return f"{unreported} > {failing} or {failing}"


def node_states() -> Panel:
    up = of("up", ALL)
    reported = f"{of('walrus_ready', ALL)} * (1 + {of('walrus_raft_leader', ALL)}) + 1 or 1 * {up}"

    # A node without a target has no instance, so its row is named after its id.
    unreported = f'label_replace(0 * ({unreported_nodes()}), "word", "node", "", "")'
    named = f'label_join({unreported}, "instance", " ", "word", "node_id")'
    some_have_no_target = f"count({unreported_nodes()}) > sum(1 - {up})"

    return timeline(
        "Nodes",
        "If a node isn't ready, its /readyz says why.",
        f"max by (instance) ({reported} or ({named} and on () {some_have_no_target}))",
        {0: ("down", "red"), 1: ("not ready", "orange"), 2: ("ready", "green"), 3: ("controller", "blue")},
        row="instance",
        empty=("no targets", "red"),
    )


def alerts() -> Panel:
    # $cluster is empty while that job has no data, which is what one of the alerts reports.
    firing = 'job=~"$nodes|$cluster|$nodes-cluster", job!="", alertstate="firing"'
    by_severity = " or ".join(
        f"{value} * " + of("ALERTS", firing, f'severity="{severity}"') for value, (severity, _) in SEVERITIES.items()
    )
    return timeline(
        "Alerts",
        "Each alert's description says what to do.",
        f"max by (alertname) ({by_severity})",
        SEVERITIES,
        row="alertname",
        empty=("none", "green"),
    )


def cluster() -> str:
    lag = of("walrus_consumergroup_lag_seconds", CLUSTER)
    unavailable = of("walrus_segments", ALL, 'state="unavailable"')
    return board(
        "cluster",
        "Cluster",
        JOBS,
        [
            number("Nodes ready", "Nodes that serve clients.", total("walrus_ready", ALL) + " or vector(0)"),
            number("Nodes down", "Nodes that Prometheus can't reach or find.", nodes_down(), bad_from=1),
            number("Unavailable segments", "They have no leader, or no live copy.", f"max({unavailable})", bad_from=1),
            number("Fullest disk", "Writes fail at 100%.", f"max({disk_used(ALL)})", "percentunit", bad_from=0.9),
            number(
                "Largest lag",
                "The age of the oldest unread record.",
                lag_or_zero(f"max({lag})", CLUSTER),
                "s",
                bad_from=30,
            ),
            number("Records per second", "Appended on all nodes.", rate("walrus_entries_appended_total", ALL)),
        ],
        [node_states(), alerts()],
        *replicas(),
        [
            stack(
                "Records per second",
                "Rollovers spread the load over the nodes.",
                by_node(rate("walrus_entries_appended_total", ALL, by="instance")),
            ),
            graph(
                "Network",
                "Replication causes most traffic between nodes.",
                {
                    "from clients": rate("walrus_bytes_received_total", ALL),
                    "to clients": rate("walrus_bytes_sent_total", ALL),
                    "between nodes": rate("walrus_internal_bytes_sent_total", ALL),
                },
                "Bps",
            ),
            stack(
                "Fetched, by the consumer's rack",
                "Clouds bill the bytes between zones. A consumer with client.rack reads in its own rack.",
                {"{{consumer_rack}}": rate("walrus_bytes_fetched_total", ALL, by="consumer_rack")},
                "Bps",
                colours={"same": "green", "other": "orange", "unknown": "blue"},
            ),
            graph(
                "Produce latency, 99th percentile",
                "The Node dashboard shows where the time goes.",
                by_node(quantile(0.99, "walrus_request_duration_seconds", ALL, PRODUCE, by="instance")),
                "s",
            ),
        ],
        [
            graph(
                "Wait before a request is read",
                "From a second on, the node is overloaded. `walrusmq doctor` names its busiest clients and topics.",
                by_node(of("walrus_request_wait_seconds", ALL)),
                "s",
            ),
            graph(
                "Broken links",
                "Live nodes that can't reach each other. Stop no node until they can.",
                {"{{node_id}} to {{peer_id}}": top(of("walrus_link_broken", ALL))},
            ).max(1),
        ],
        [
            graph("Consumer lag", "The age of the oldest unread record.", {IN_TOPIC: top(lag)}, "s"),
            graph("Disk used", "The whole disk of each data folder.", by_node(disk_used(ALL)), "percentunit").max(1),
            graph(
                "CPU",
                "A node can use little more than one core. Make producers batch, or add a node, before it gets there.",
                by_node(rate("process_cpu_seconds_total", ALL, by="instance")),
                "percentunit",
            ),
        ],
        [
            stack(
                "Partitions led",
                "The open segments that each node leads.",
                by_node(f"avg_over_time({of('walrus_partitions_led', ALL)}[$__rate_interval])"),
            ),
            stack(
                "Stored",
                "The size of each node's copies of segments.",
                by_node(total("walrus_held_bytes", ALL, by="instance")),
                "decbytes",
            ),
            graph(
                "Metadata log, per minute",
                "Each rollover is a commit. Elections should be rare.",
                {
                    "commits": f"60 * max({growth('walrus_raft_commit_index', ALL, by='instance')})",
                    "elections": per_minute("walrus_raft_elections_total", ALL),
                },
                colours={"elections": "red"},
            ),
        ],
        object_store(),
    )


def topics() -> str:
    partitions = of("kafka_topic_partitions", CLUSTER, TOPIC)
    leaderless = f"0 * {of('kafka_topic_partition_replicas', CLUSTER, TOPIC)} - 1"
    leaders = f"{of('kafka_topic_partition_leader', CLUSTER, TOPIC)} or {leaderless}"
    chosen = some_of(
        "topic",
        "Topic",
        of("kafka_topic_partitions", CLUSTER, 'topic!~"__consumer_offsets|__transaction_state"'),
        "topic",
    )
    return board(
        "topics",
        "Topics and segments",
        [*JOBS, chosen],
        [
            number("Topics", "Not counting the internal topics.", or_zero(f"count({partitions})")),
            number("Partitions", "Each has one open segment.", or_zero(f"sum({partitions})")),
            number("Segments", "Open and sealed.", or_zero(total("walrus_topic_segments", CLUSTER, TOPIC))),
            number(
                "Partitions offline",
                "They have too few live copies to be written.",
                or_zero(total("kafka_cluster_partition_underminisr", CLUSTER, TOPIC)),
                bad_from=1,
            ),
            number("Records", "Compacted records still count.", or_zero(total("walrus_topic_entries", CLUSTER, TOPIC))),
            number(
                "Stored",
                "One copy of each segment.",
                or_zero(total("walrus_topic_size_bytes", CLUSTER, TOPIC)),
                "decbytes",
            ),
        ],
        [
            timeline(
                "Who leads each partition",
                "Each rollover moves a partition to the next node, unless its topic is compacted.",
                f'max by (row) (label_join({leaders}, "row", "/", "topic", "partition"))',
                {**NODES, -1: ("no leader", "red")},
                row="row",
                empty=("no partitions", "transparent"),
            )
            .height(9)
            .per_page(20),
        ],
        [
            stack(
                "Records per second",
                "Appended on all nodes.",
                {"{{topic}}": top(rate("walrus_topic_entries_appended_total", ALL, TOPIC, by="topic"))},
            ),
            stack(
                "Rollovers per minute",
                "Why segments were sealed, in all topics.",
                {"{{reason}}": "60 * " + commonest("walrus_segment_rollovers_total", ALL, by="reason")},
            ).no_value("None"),
            graph(
                "Lease transitions per minute",
                "A rollover revokes one lease and grants another. Leases expire when a node loses the controller.",
                {"{{kind}}": per_minute("walrus_lease_transitions_total", ALL, by="kind")},
                colours={"granted": "green", "revoked": "blue", "expired": "red"},
            ),
        ],
        [
            stack(
                "Bytes per second",
                "Appended on all nodes.",
                {"{{topic}}": top(rate("walrus_topic_bytes_appended_total", ALL, TOPIC, by="topic"))},
                "Bps",
            ),
            graph(
                "Segments by state",
                "A segment is unavailable while it has no leader, or no live copy.",
                {"{{state}}": total("walrus_topic_segments", CLUSTER, TOPIC, by="state")},
                colours=SEGMENT_STATES,
            ),
            graph(
                "Space freed",
                "In all topics.",
                {
                    "retention": rate("walrus_retention_removed_bytes_total", ALL),
                    "compaction": rate("walrus_compaction_removed_bytes_total", ALL),
                },
                "Bps",
            ),
            bars(
                "Largest topics",
                "Lower their retention if a disk fills up.",
                {"{{topic}}": top(total("walrus_topic_size_bytes", CLUSTER, TOPIC, by="topic"))},
                "decbytes",
            ),
        ],
        [
            graph(
                "Mirrors: time since they were fed",
                "`walrusmq copy --follow` reports twice a minute, or less often if it has many mirrors.",
                {"{{topic}}": top(of("walrus_mirror_fed_age_seconds", CLUSTER, TOPIC))},
                "s",
            ),
            graph(
                "Mirrors that aren't fed",
                "Look at what `walrusmq copy --follow` says, or start it again.",
                {"mirrors": total("walrus_mirror_unfed", CLUSTER, TOPIC)},
            ),
        ],
    )


def clients() -> str:
    members, lag = of("kafka_consumergroup_members", GROUP), of("walrus_consumergroup_lag_seconds", GROUP)
    chosen = some_of("group", "Group", of("kafka_consumergroup_members", CLUSTER), "consumergroup")
    return board(
        "clients",
        "Clients and groups",
        [*JOBS, chosen],
        [
            number("Groups", "With or without members.", or_zero(f"count({members})")),
            number("Members", "Consumers in these groups.", or_zero(f"sum({members})")),
            number(
                "Largest lag",
                "The age of the oldest unread record.",
                lag_or_zero(f"max({lag})", GROUP),
                "s",
                bad_from=30,
            ),
            number(
                "Unread records",
                "Of all groups together.",
                lag_or_zero(total("kafka_consumergroup_lag_sum", GROUP), GROUP),
            ),
            number("Connections", "Of all clients.", total("walrus_connections", ALL)),
            number("Requests per second", "Of all clients.", rate("walrus_requests_total", ALL)),
        ],
        [
            graph("Lag in time", "A steady rise means that the group has stopped.", {IN_TOPIC: top(lag)}, "s"),
            graph(
                "Lag in records",
                "Records after the committed offsets.",
                {IN_TOPIC: top(of("kafka_consumergroup_lag_sum", GROUP))},
            ),
            bars(
                "Partitions with the most lag",
                "If one stands out, look for a hot key or a stuck consumer.",
                {IN_TOPIC + "/{{partition}}": f"topk(7, {of('kafka_consumergroup_lag', GROUP)})"},
            ),
        ],
        [
            graph(
                "Records consumed per second",
                "How fast the committed offsets move.",
                {IN_TOPIC: top(growth("kafka_consumergroup_current_offset_sum", GROUP, by="consumergroup, topic"))},
            ),
            graph(
                "Members by group", "A group without members reads nothing.", {"{{consumergroup}}": top(members)}
            ).decimals(0),
            graph(
                "Rebalances per minute",
                "Constant rebalances mean that members crash, or exceed max.poll.interval.ms.",
                {"{{consumergroup}}": top(per_minute("walrus_consumergroup_generation", GROUP, by="consumergroup"))},
            ),
        ],
        [
            stack(
                "Transactions per second",
                "Timeouts mean that producers crash, or do too much in one transaction.",
                {"{{outcome}}": rate("walrus_ended_transactions_total", ALL, by="outcome")},
                colours={"committed": "green", "aborted": "yellow", "timed_out": "red"},
            ),
            graph(
                "Oldest open transaction",
                "Committed readers wait for it. `walrusmq transactions list` names it.",
                {"open for": f"max({of('walrus_oldest_transaction_seconds', ALL)})"},
                "s",
            ),
            graph(
                "Records held back",
                "Records that committed readers can't read yet, because of open transactions.",
                {"{{topic}}": top(of("walrus_topic_held_back_entries", CLUSTER, 'topic!~"__.*"'))},
            ),
        ],
        [
            graph(
                "Queues: backlog",
                "Entries that a share group hasn't finished, and the records that its members hold.",
                {
                    "{{group}} in {{topic}}": top(total("walrus_share_backlog_entries", ALL, by="group, topic")),
                    "{{group}} in flight": top(total("walrus_share_in_flight_records", ALL, by="group")),
                },
            ),
            graph(
                "Dead letters and failing queues",
                "Letters wait for `walrusmq redrive`. Failures count once no job has succeeded for a minute.",
                {
                    "waiting in {{topic}}": top(of("walrus_dead_letters_waiting", CLUSTER)),
                    "failures of {{consumergroup}}": top(of("walrus_share_failures_in_a_row", CLUSTER)),
                },
            ),
            stack(
                "Queues: acknowledgements per second",
                "Released records are delivered again.",
                {"{{type}}": rate("walrus_share_acknowledged_records_total", ALL, by="type")},
                colours={"accept": "green", "release": "yellow", "reject": "red"},
            ),
            graph(
                "Queues: trouble per minute",
                "Locks run out if workers hang. After failures, the node's log says why a queue stalls.",
                {
                    "expired locks": per_minute("walrus_share_expired_locks_total", ALL),
                    "out of deliveries": per_minute("walrus_share_exhausted_records_total", ALL),
                    "dead letters": per_minute("walrus_share_dead_letters_total", ALL),
                    "failures": per_minute("walrus_share_failures_total", ALL),
                },
            ),
        ],
        [
            stack(
                "Requests per second by API",
                "The most common ones, on all nodes.",
                {"{{api}}": commonest("walrus_requests_total", ALL, by="api")},
                colours={"Produce": "purple", "Fetch": "green"},
            ),
            graph(
                "Errors and redirects per second",
                "A redirect (NOT_LEADER_OR_FOLLOWER) is normal: it tells a client about a rollover.",
                {
                    "redirects": rate("walrus_request_errors_total", ALL, f"error={REDIRECT}"),
                    "{{error}}": rate("walrus_request_errors_total", ALL, f"error!={REDIRECT}", by="error"),
                },
            ).no_value("None"),
            stack(
                "Connections by node",
                "A steady rise means that a client is leaking connections.",
                by_node(of("walrus_connections", ALL)),
            ),
        ],
    )


def node() -> str:
    phases = "walrus_request_phase_seconds"
    return board(
        "node",
        "Node",
        [NODES_JOB, one_of("instance", "Node", of("up", ALL), "instance")],
        [
            number(
                "State",
                "If the node isn't ready, its /readyz says why.",
                f"{of('walrus_ready', ONE)} + 1 or on () {of('up', ONE)} or on () vector(0)",
                states={0: ("down", "red"), 1: ("not ready", "orange"), 2: ("ready", "green")},
            ),
            number(
                "Role",
                "The controller leads the metadata log.",
                of("walrus_raft_leader", ONE),
                states={0: ("follower", "text"), 1: ("controller", "blue")},
            ),
            number("Raft term", "Each election raises it.", of("walrus_raft_term", ONE)),
            number("Uptime", "Since the process started.", f"time() - {of('process_start_time_seconds', ONE)}", "s"),
            number("Disk used", "Writes fail at 100%.", disk_used(ONE), "percentunit", bad_from=0.9),
            number("Partitions led", "The open segments that this node leads.", of("walrus_partitions_led", ONE)),
        ],
        [
            stack(
                "Where a Produce spends its time",
                "The mean of sampled requests. Waiting is for a rollover, or for the CPU.",
                {"{{phase}}": mean(phases, ONE, PRODUCE, by="phase")},
                "s",
                PHASES,
            ),
            stack(
                "Where a Fetch spends its time",
                "The mean of sampled requests, without the wait for new records.",
                {"{{phase}}": mean(phases, ONE, 'api="Fetch"', 'phase=~"handling|sending"', by="phase")},
                "s",
                PHASES,
            ),
            graph(
                "Event loop delay",
                "Every request waits at least this long before the node reads it.",
                {
                    "last": of("walrus_event_loop_lag_seconds", ONE),
                    "worst in a minute": of("walrus_event_loop_lag_max_seconds", ONE),
                },
                "s",
            ),
        ],
        [
            graph(
                "Sync latency",
                "How long fdatasync takes.",
                {
                    "median": quantile(0.5, "walrus_fsync_duration_seconds", ONE),
                    "99th percentile": quantile(0.99, "walrus_fsync_duration_seconds", ONE),
                },
                "s",
            ),
            graph(
                "Records per sync",
                "Records that arrive during one sync share the next.",
                {"mean": mean("walrus_fsync_entries", ONE)},
            ),
            graph(
                "Disk trouble per minute",
                "All of these should be 0. The node's log has the reasons.",
                {
                    "refused writes": per_minute("walrus_failed_writes_total", ONE),
                    "failed syncs": per_minute("walrus_failed_fsyncs_total", ONE),
                    "slow writes": per_minute("walrus_slow_writes_total", ONE),
                },
                colours={"refused writes": "red", "failed syncs": "orange", "slow writes": "yellow"},
            ),
        ],
        [
            graph(
                "Disk space",
                "If free space shrinks and segments don't grow, something else is filling the disk.",
                {"free": of("walrus_disk_free_bytes", ONE), "segments": total("walrus_held_bytes", ONE)},
                "decbytes",
            ),
            graph("CPU", "100% is one core.", {"used": rate("process_cpu_seconds_total", ONE)}, "percentunit"),
            graph(
                "Memory",
                "Buffers hold unfinished requests and unsent answers.",
                {"resident": of("process_resident_memory_bytes", ONE), "buffers": of("walrus_buffered_bytes", ONE)},
                "decbytes",
            ),
            graph(
                "Open files",
                "Each connection takes one.",
                {"all": of("process_open_fds", ONE), "clients": of("walrus_connections", ONE)},
            ),
        ],
    )


def main() -> int:
    for make in (cluster, topics, clients, node):
        path = FOLDER / f"{make.__name__}.json"
        if "--check" not in sys.argv:
            path.write_text(make())
        elif path.read_text() != make():
            print(f"{path.name} is out of date: run python scripts/generate.py", file=sys.stderr)
            return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())

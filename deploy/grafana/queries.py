"""The PromQL that the dashboards are made of."""

from panels import BY_NODE

# Label matchers. The job $nodes scrapes /metrics, and the job $cluster scrapes /metrics/kafka.
ALL = 'job="$nodes"'
ONE = f'{ALL}, instance="$instance"'
CLUSTER = 'job="$cluster"'
TOPIC = 'topic=~"$topic", topic!~"__consumer_offsets|__transaction_state"'
GROUP = f'{CLUSTER}, consumergroup=~"$group"'
REDIRECT = '"NOT_LEADER_OR_FOLLOWER"'
PRODUCE = 'api="Produce"'

#: Graphs of topics and groups show the largest ones.
TOP = 15
#: An offset that grows by this much within a rate's interval has jumped over a gap, as after a restore.
JUMP_OFFSETS = 2**30


def of(metric: str, *matchers: str) -> str:
    return f"{metric}{{{', '.join(matchers)}}}"


def total(metric: str, *matchers: str, by: str = "") -> str:
    return _sum(of(metric, *matchers), by)


def rate(metric: str, *matchers: str, by: str = "") -> str:
    return _sum(f"rate({of(metric, *matchers)}[$__rate_interval])", by)


def per_minute(metric: str, *matchers: str, by: str = "") -> str:
    return f"60 * {rate(metric, *matchers, by=by)}"


def commonest(metric: str, *matchers: str, by: str) -> str:
    """The rates of the five series that grew most in the whole time range."""
    in_range = _sum(f"increase({of(metric, *matchers)}[$__range] @ end())", by)
    return f"{rate(metric, *matchers, by=by)} and topk(5, {in_range} > 0)"


def growth(gauge: str, *matchers: str, by: str) -> str:
    """The growth per second. ``rate`` would show a huge spike when a group's offsets are reset."""
    samples = f"{of(gauge, *matchers)}[$__rate_interval]"
    has_jumped = f"max_over_time({samples}) - min_over_time({samples}) > {JUMP_OFFSETS}"
    return _sum(f"clamp_min(deriv({samples}), 0) unless {has_jumped}", by)


def quantile(share: float, histogram: str, *matchers: str, by: str = "") -> str:
    return f"histogram_quantile({share}, {rate(f'{histogram}_bucket', *matchers, by=f'le, {by}' if by else 'le')})"


def mean(histogram: str, *matchers: str, by: str = "") -> str:
    return f"{rate(f'{histogram}_sum', *matchers, by=by)} / {rate(f'{histogram}_count', *matchers, by=by)}"


def top(query: str) -> str:
    return f"topk({TOP}, {query})"


def by_node(query: str) -> dict[str, str]:
    """Name the series of each instance after its node."""
    return {BY_NODE: _sum(f"({query}) * on (instance) group_left (node_id) {of('walrus_node_info', ALL)}", "node_id")}


def in_cluster(metric: str) -> str:
    """Query a cluster-wide count. Every node reports the whole count, so this uses the maximum and not the sum."""
    return f"max({of(metric, ALL)})"


def or_zero(query: str, unless: str = "") -> str:
    """Show 0 if the cluster reports no such series, and none of ``unless``. Without a report, show nothing."""
    zero = f"0 * max({of('kafka_brokers', CLUSTER)})"
    return f"{query} or ({zero} unless on () {unless})" if unless else f"{query} or {zero}"


def lag_or_zero(query: str, matcher: str) -> str:
    """Show 0 only if no group reads a topic. A lag that the cluster doesn't know has no series either."""
    return or_zero(query, unless=of("walrus_consumergroup_unknown_lag_partitions", matcher))


def unreported_nodes() -> str:
    """The nodes of the cluster that have no metrics. Prometheus has no `up` for a pod that is evicted or Pending."""
    return f"group by (node_id) ({of('walrus_node_up', ALL)}) unless on (node_id) {of('walrus_node_info', ALL)}"


def disk_used(matcher: str) -> str:
    return f"1 - {of('walrus_disk_free_bytes', matcher)} / {of('walrus_disk_size_bytes', matcher)}"


def _sum(query: str, by: str) -> str:
    return f"sum by ({by}) ({query})" if by else f"sum({query})"

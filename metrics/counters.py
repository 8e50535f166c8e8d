"""The numbers behind the metrics of one node.

The hot path counts in plain integers, because an ``inc()`` of prometheus_client costs several times as much. For other
values, a callable runs at each scrape. prometheus_client is imported at the first scrape, and not here.
"""

import sys
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, fields
from functools import partial
from itertools import pairwise
from typing import Any

from walrusmq.metrics import catalogue
from walrusmq.metrics.catalogue import CATALOGUE, Metric
from walrusmq.runtime.timing import clocks

#: These label values are exported from the start, as 0. Prometheus misses the first event of a series that begins at 1.
ROLLOVER_REASONS = (
    "entries",
    "bytes",
    "age",
    "manual",
    "drain",
    "rebalance",
    "leaving",
    "recovery",
    "leader_lost",
    "replica_lost",
    "replica_gained",
    "reassigned",
)
LEASE_KINDS = ("granted", "revoked", "expired")
RACK_KINDS = ("same", "other", "unknown")

PRODUCE_KEY = 0


class Distribution:
    """A histogram: how many values are in each bucket and above the last, and their sum."""

    __slots__ = ("_bounds", "counts", "total")

    def __init__(self, metric: Metric) -> None:
        self._bounds = metric.bounds
        self.counts = [0] * (len(metric.bounds) + 1)
        self.total = 0.0

    def add(self, value: float) -> None:
        """Count a value."""
        self.counts[bisect_left(self._bounds, value)] += 1
        self.total += value

    def add_all(self, values: Iterable[float]) -> None:
        """Count many values, several times faster than one by one."""
        ordered = sorted(values)
        edges = [0, *(bisect_right(ordered, bound) for bound in self._bounds), len(ordered)]
        for bucket, (start, end) in enumerate(pairwise(edges)):
            self.counts[bucket] += end - start
        self.total += sum(ordered)


STARTED_AT_S = clocks.wall_s()
"""Used as the start time of the process on systems that don't report it."""

type LabelValues = tuple[str, ...]
type Value = float | Distribution
type Reading = Value | Mapping[LabelValues, Value]
"""The value of a metric without labels, or one value for each combination of its labels' values."""


def _value_of(metric: Metric) -> Any:
    """A field that holds the value of this metric: an integer, a histogram, or a histogram for each set of labels."""
    new: Callable[[], object] = partial(Distribution, metric) if metric.bounds else int
    return field(default_factory=(lambda: defaultdict(new)) if metric.labels else new, metadata={"metric": metric})


@dataclass(slots=True, eq=False, repr=False)
class Metrics:
    """The counters of one node. Change them in place: ``metrics.bytes_sent += n``, ``metrics.requests[api_key] += 1``.

    Use them on the event loop's thread only.
    """

    version: str
    api_names: Mapping[int, str]
    """The name of every API key to be counted."""
    error_names: Mapping[int, str]

    bytes_received: int = _value_of(catalogue.BYTES_RECEIVED)
    bytes_sent: int = _value_of(catalogue.BYTES_SENT)
    connections_opened: int = _value_of(catalogue.CONNECTIONS_OPENED)
    entries_appended: int = _value_of(catalogue.ENTRIES_APPENDED)
    bytes_appended: int = _value_of(catalogue.BYTES_APPENDED)
    forwarded: dict[LabelValues, int] = _value_of(catalogue.FORWARDED)
    dropped_records: int = _value_of(catalogue.DROPPED_RECORDS)
    retention_segments: int = _value_of(catalogue.RETENTION_SEGMENTS)
    follower_drops: int = _value_of(catalogue.FOLLOWER_DROPS)
    replicated_bytes: int = _value_of(catalogue.REPLICATED_BYTES)
    retention_bytes: int = _value_of(catalogue.RETENTION_BYTES)
    compaction_bytes: int = _value_of(catalogue.COMPACTION_BYTES)
    compactions: int = _value_of(catalogue.COMPACTIONS)
    merged_segments: int = _value_of(catalogue.MERGED_SEGMENTS)
    compaction_failures: int = _value_of(catalogue.COMPACTION_FAILURES)
    repaired_segments: int = _value_of(catalogue.REPAIRED_SEGMENTS)
    repaired_bytes: int = _value_of(catalogue.REPAIRED_BYTES)
    partitions_to_move: int = _value_of(catalogue.PARTITIONS_TO_MOVE)
    bytes_to_move: int = _value_of(catalogue.BYTES_TO_MOVE)
    scrubbed_bytes: int = _value_of(catalogue.SCRUBBED_BYTES)
    store_uploads: int = _value_of(catalogue.STORE_UPLOADS)
    store_uploaded_bytes: int = _value_of(catalogue.STORE_UPLOADED_BYTES)
    store_downloaded_bytes: int = _value_of(catalogue.STORE_DOWNLOADED_BYTES)
    store_deleted_objects: int = _value_of(catalogue.STORE_DELETED_OBJECTS)
    store_failures: int = _value_of(catalogue.STORE_FAILURES)
    hanging_transactions: int = _value_of(catalogue.HANGING_TRANSACTIONS)
    denials: dict[LabelValues, int] = _value_of(catalogue.DENIALS)
    throttled_seconds: dict[LabelValues, float] = _value_of(catalogue.THROTTLED_SECONDS)

    requests: dict[int, int] = field(init=False)
    """Requests by API key; every known key is there from the start."""
    request_errors: dict[tuple[int, int], int] = field(default_factory=dict)
    """Errors by (API key, error code); use ``count_error``."""
    connections_refused: dict[str, int] = field(default_factory=dict)
    """Refused connections by reason; use ``count_refusal``."""
    rollovers: dict[str, int] = field(default_factory=dict)
    """Rollovers by reason; use ``count_rollover``."""
    lease_transitions: dict[str, int] = field(default_factory=dict)
    """Leases granted, revoked and expired; use ``count_leases``."""

    bytes_fetched: dict[str, int] = field(default_factory=lambda: dict.fromkeys(RACK_KINDS, 0))
    """The bytes of fetched batches, by where the consumer is."""

    logins: dict[LabelValues, int] = _value_of(catalogue.LOGINS)
    failed_logins: dict[LabelValues, int] = _value_of(catalogue.FAILED_LOGINS)

    _durations: dict[LabelValues, Distribution] = _value_of(catalogue.REQUEST_DURATION)
    _phases: dict[LabelValues, Distribution] = _value_of(catalogue.REQUEST_PHASES)
    _sync_durations: Distribution = _value_of(catalogue.FSYNC_DURATION)
    _sync_entries: Distribution = _value_of(catalogue.FSYNC_ENTRIES)
    _readers: dict[Metric, Callable[[], Reading]] = field(init=False)

    def __post_init__(self) -> None:
        self.requests = dict.fromkeys(self.api_names, 0)

        counts = [declared for declared in fields(self) if declared.metadata]
        self._readers = {
            **{count.metadata["metric"]: partial(getattr, self, count.name) for count in counts},
            catalogue.BUILD_INFO: self._build_info,
            catalogue.REQUESTS: self._requests_by_api,
            catalogue.REQUEST_ERRORS: self._errors_by_api,
            catalogue.CONNECTIONS_REFUSED: lambda: by_one_label(self.connections_refused),
            catalogue.BYTES_FETCHED: lambda: by_one_label(self.bytes_fetched),
            catalogue.ROLLOVERS: lambda: by_one_label(dict.fromkeys(ROLLOVER_REASONS, 0) | self.rollovers),
            catalogue.LEASE_TRANSITIONS: lambda: by_one_label(dict.fromkeys(LEASE_KINDS, 0) | self.lease_transitions),
        }

    def produce_requests(self) -> int:
        """How many Produce requests have come."""
        return self.requests.get(PRODUCE_KEY, 0)

    def count_phases(self, api: str, phases: Mapping[str, float]) -> None:
        """Count the seconds that a traced request spent in each phase."""
        self._durations[api,].add(sum(phases.values()))
        for phase, seconds in phases.items():
            self._phases[api, phase].add(seconds)

    def count_syncs(self, seconds: Iterable[float], entries: Iterable[int]) -> None:
        """Count how long syncs took, and how many entries each made durable."""
        self._sync_durations.add_all(seconds)
        self._sync_entries.add_all(entries)

    def count_error(self, api_key: int, error_code: int, count: int = 1) -> None:
        """Count an error code in a response."""
        key = (api_key, error_code)
        self.request_errors[key] = self.request_errors.get(key, 0) + count

    def count_refusal(self, reason: str) -> None:
        """Count a connection that was closed. ``reason`` is one of a fixed set of words."""
        self.connections_refused[reason] = self.connections_refused.get(reason, 0) + 1

    def count_rollover(self, reason: str) -> None:
        """Count a segment that this node sealed. ``reason`` is one of a fixed set of words, such as bytes or age."""
        self.rollovers[reason] = self.rollovers.get(reason, 0) + 1

    def count_leases(self, kind: str, segments: int) -> None:
        """Count the segments whose lease was ``granted`` to this node, was ``revoked``, or ``expired``."""
        self.lease_transitions[kind] = self.lease_transitions.get(kind, 0) + segments

    def provide(self, metric: Metric, reader: Callable[[], Reading]) -> None:
        """Set the callable that gives the value of a metric. It runs at each scrape, on the event loop's thread.

        It returns a number or, for a metric with labels, a mapping from the labels' values to numbers. Raises
        ValueError if the metric already has a callable.
        """
        if metric in self._readers:
            raise ValueError(f"{metric.name} already has a source")
        self._readers[metric] = reader

    def missing(self) -> tuple[Metric, ...]:
        """The metrics of the catalogue that have no values yet. A scrape leaves them out."""
        return tuple(metric for metric in CATALOGUE if metric not in self._readers)

    def read(self) -> Iterator[tuple[Metric, dict[LabelValues, Value]]]:
        """The metrics that have values, in the catalogue's order. The keys are label values, ``()`` without labels."""
        for metric in CATALOGUE:
            reader = self._readers.get(metric)
            if reader is None:
                continue
            reading = reader()
            yield metric, dict(reading) if isinstance(reading, Mapping) else {(): reading}

    def _build_info(self) -> Reading:
        return {(self.version, ".".join(map(str, sys.version_info[:3]))): 1}

    def _requests_by_api(self) -> Reading:
        return {(self.api_names[key],): count for key, count in self.requests.items()}

    def _errors_by_api(self) -> Reading:
        return {
            (self.api_names.get(key, str(key)), self.error_names.get(code, str(code))): count
            for (key, code), count in self.request_errors.items()
        }


def by_one_label(counts: Mapping[str, float]) -> dict[LabelValues, float]:
    """Convert counts keyed by a single label's value into the form that ``Metrics.provide`` expects."""
    return {(value,): count for value, count in counts.items()}

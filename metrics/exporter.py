"""Renders a node's metrics in Prometheus' text format.

This module imports prometheus_client, which is slow to import. The node therefore loads it at the first scrape.
"""

import os
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import accumulate

from prometheus_client import ProcessCollector
from prometheus_client.exposition import choose_encoder
from prometheus_client.metrics_core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    InfoMetricFamily,
)
from prometheus_client.metrics_core import Metric as Family
from prometheus_client.registry import Collector

from walrusmq.metrics.catalogue import Kind, Metric
from walrusmq.metrics.counters import STARTED_AT_S, Distribution, LabelValues, Metrics, Value
from walrusmq.runtime.limits.process import peak_bytes_and_max_files
from walrusmq.runtime.timing import clocks

END_OF_OPENMETRICS = b"# EOF\n"


class Exporter:
    """Renders the metrics of one node.

    It uses no registry, so the metrics of several nodes in one process don't mix.
    """

    def __init__(self, metrics: Metrics) -> None:
        self._metrics = metrics
        from_proc = ProcessCollector(registry=None)
        self._process: Collector = from_proc if list(from_proc.collect()) else _PortableProcess()

    def render(
        self, accept: str, is_shown: Callable[[Mapping[str, str]], bool] | None = None
    ) -> tuple[Iterator[bytes], str]:
        """The page and its content type, in the format that the ``Accept`` header asks for ('' if there is none).

        The page is yielded one metric at a time, so the caller can let the event loop run in between. ``is_shown``
        selects series by their labels.
        """
        encode, content_type = choose_encoder(accept)

        def pieces() -> Iterator[bytes]:
            for metric, values in self._metrics.read():
                shown = values
                if is_shown is not None:
                    shown = {
                        key: value
                        for key, value in values.items()
                        if is_shown(dict(zip(metric.labels, key, strict=True)))
                    }
                yield encode(_Collected(family(metric, shown))).removesuffix(END_OF_OPENMETRICS)

            yield encode(self._process if is_shown is None or is_shown({}) else _Collected())

        return pieces(), content_type


class _PortableProcess(Collector):
    """The metrics of this process where there is no /proc, as on macOS."""

    def collect(self) -> Iterable[Family]:
        yield CounterMetricFamily("process_cpu_seconds_total", "User and system CPU time.", clocks.process_cpu_s())
        yield GaugeMetricFamily("process_start_time_seconds", "When WalrusMQ was loaded, since 1970.", STARTED_AT_S)
        if usage := peak_bytes_and_max_files():
            peak_bytes, max_files = usage
            yield GaugeMetricFamily("process_resident_memory_bytes", "The peak of resident memory.", peak_bytes)
            yield GaugeMetricFamily("process_max_fds", "The limit on open file descriptors.", max_files)
        with suppress(OSError):  # the system has no /dev/fd, or no descriptor is free to read it
            yield GaugeMetricFamily("process_open_fds", "Open file descriptors.", len(os.listdir("/dev/fd")))


class _Collected(Collector):
    """Metrics in the form that the encoders take."""

    def __init__(self, *collected: Family) -> None:
        self._collected = collected

    def collect(self) -> Iterable[Family]:
        return self._collected


def family(metric: Metric, values: Mapping[LabelValues, Value]) -> Family:
    """Convert values into the type that prometheus_client expects. The keys of ``values`` are label values."""
    match metric.kind:
        case Kind.INFO:
            info = InfoMetricFamily(metric.name.removesuffix("_info"), metric.help)
            for label_values in values:
                info.add_metric([], dict(zip(metric.labels, label_values, strict=True)))
            return info
        case Kind.COUNTER:
            counter = CounterMetricFamily(metric.name, metric.help, labels=metric.labels)
            for label_values, value in values.items():
                assert not isinstance(value, Distribution)
                counter.add_metric(label_values, value)
            return counter
        case Kind.GAUGE | Kind.UNTYPED:
            gauge = GaugeMetricFamily(metric.name, metric.help, labels=metric.labels)
            for label_values, value in values.items():
                assert not isinstance(value, Distribution)
                gauge.add_metric(label_values, value)
            return gauge
        case Kind.HISTOGRAM:
            histogram = HistogramMetricFamily(metric.name, metric.help, labels=metric.labels)
            bounds = [*(str(float(bound)) for bound in metric.bounds), "+Inf"]
            for label_values, value in values.items():
                assert isinstance(value, Distribution)
                buckets = list(zip(bounds, accumulate(value.counts), strict=True))
                histogram.add_metric(label_values, buckets, value.total)
            return histogram

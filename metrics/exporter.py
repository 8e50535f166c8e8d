"""Renders a node's metrics in Prometheus' text format.

Importing this module imports prometheus_client, which takes longer than the rest of a start: wait for the first scrape.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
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
from walrusmq.metrics.counters import Distribution, LabelValues, Metrics, Value

END_OF_OPENMETRICS = b"# EOF\n"


class Exporter:
    """Renders the metrics of one node. It uses no registry, so several nodes in a process don't mix."""

    def __init__(self, metrics: Metrics) -> None:
        self._metrics = metrics
        self._process = ProcessCollector(registry=None)

    def render(self, accept: str) -> tuple[Iterator[bytes], str]:
        """The page and its content type, in the format that the ``Accept`` header asks for ('' if there is none).

        Each metric is one piece, so the caller can let the event loop run in between.
        """
        encode, content_type = choose_encoder(accept)

        def pieces() -> Iterator[bytes]:
            for metric, values in self._metrics.read():
                yield encode(_Collected(family(metric, values))).removesuffix(END_OF_OPENMETRICS)
            yield encode(self._process)

        return pieces(), content_type


class _Collected(Collector):
    """One metric in the form that the encoders take."""

    def __init__(self, collected: Family) -> None:
        self._collected = collected

    def collect(self) -> Iterable[Family]:
        return (self._collected,)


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
                histogram.add_metric(
                    label_values, list(zip(bounds, accumulate(value.counts), strict=True)), value.total
                )
            return histogram

"""Renders a node's metrics in Prometheus' text format.

Importing this module imports prometheus_client, which takes longer than the rest of a start: wait for the first scrape.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from itertools import accumulate

from prometheus_client import CollectorRegistry, ProcessCollector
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


class Exporter(Collector):
    """Renders the metrics of one node. It has its own registry, so that several nodes in a process don't mix."""

    def __init__(self, metrics: Metrics) -> None:
        self._metrics = metrics
        self._registry = CollectorRegistry()
        self._registry.register(self)
        ProcessCollector(registry=self._registry)

    def render(self, accept: str) -> tuple[bytes, str]:
        """The page and its content type, in the format that the ``Accept`` header asks for ('' if there is none)."""
        encode, content_type = choose_encoder(accept)
        return encode(self._registry), content_type

    def describe(self) -> Iterable[Family]:
        """Describe nothing. The registry asks when the collector is registered, before the node has any numbers."""
        return ()

    def collect(self) -> Iterable[Family]:
        """Collect the values of all metrics."""
        return [family(metric, values) for metric, values in self._metrics.read()]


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

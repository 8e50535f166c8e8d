"""The metrics of a node, and the exporter for Prometheus. This package imports none of our other packages."""

from walrusmq.metrics.counters import Metrics as Metrics
from walrusmq.metrics.loop_lag import LoopLag as LoopLag

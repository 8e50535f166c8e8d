"""The metrics of a node, and the exporter for Prometheus. This package imports none of our other packages.

``catalogue`` names a node's metrics, and ``kafka_names`` those of the whole cluster. ``counters`` holds the numbers,
``loop_lag`` measures the event loop, and ``exporter`` writes the page.
"""

from walrusmq.metrics.counters import Metrics as Metrics
from walrusmq.metrics.loop_lag import LoopLag as LoopLag

"""The whole cluster at a glance: the page for browsers, and the metrics under kafka_exporter's names.

Every node can answer for the cluster. It knows the metadata, and asks the others for live data: the offsets of their
partitions and groups (``cluster_activity``). Nothing here runs unless a page is requested.
"""

PATHS = ("/", "/overview.js", "/overview.css", "/uplot.js", "/uplot.css", "/live", "/records", "/metrics/kafka")
"""The paths that this package serves on ``http.listen``."""

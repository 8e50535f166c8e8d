"""The whole cluster at a glance: the page for browsers (``pages``), and kafka_exporter's metrics (``kafka_metrics``).

Every node can answer for the cluster. Nothing here runs unless a page is requested, or ``walrusmq doctor`` asks.

- ``cluster_activity`` asks all nodes for live data, and each reports its ``own_activity`` and ``record_times``.
  ``tails`` finds transaction markers, which don't count as lag.
- ``live_picture`` is what open pages show: the ``segment_map``, the ``lag`` of groups, and the ``live_findings``.
- ``diagnosis`` makes findings for the page and ``walrusmq doctor``, with the ``backlogs`` of groups.
  ``health`` waits out a failover.
- ``record_pages`` answers a ``record_query``: it merges a ``record_walk`` through each partition, keeps what the
  ``record_search`` finds, and formats it with ``record_forms``. It reads through a ``viewers_client``.
- ``viewers_registry`` asks a schema registry: ``record_schemas`` decodes records, and ``topic_schemas`` lists versions.
- ``page_commands`` writes the commands that a viewer can copy.
- ``static/`` has the page itself. ``overview.js`` says which script does what.

Each viewer sees only the topics and groups that it may describe.
"""

SCRIPTS = (
    "overview", "cluster", "connection", "routes", "elements", "table", "commands", "health", "home", "topics", "card",
    "strip", "topic", "records", "record_form", "record_rows", "values", "schemas", "groups", "group", "nodes",
    "producers", "settings",
)  # fmt: skip
FILES = {"/": "index.html", "/overview.css": "overview.css"} | {f"/{name}.js": f"{name}.js" for name in SCRIPTS}
"""The files in ``static/``, by path."""
PATHS = (
    *FILES, "/live", "/records", "/browse", "/schemas", "/members", "/producers", "/settings", "/commands",
    "/metrics/kafka",
)  # fmt: skip
"""The paths that this package serves on ``http.listen``."""

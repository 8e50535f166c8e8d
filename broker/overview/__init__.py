"""The overview page: the whole cluster at a glance, in a browser. Nothing here runs unless a page is requested.

- ``pages`` answers each path. It passes some on to ``broker/record_browser/`` and ``broker/activity/``.
- ``live_picture`` is what open pages show: the ``segment_map``, the lag of groups, and the ``live_findings``.
- ``page_commands`` writes the commands that a viewer can copy.
- ``static/`` has the page itself. ``overview.js`` says which script does what.

Each viewer sees only the topics and groups that it may describe.
"""

SCRIPTS = (
    "overview", "cluster", "connection", "routes", "elements", "focus", "table", "commands", "health", "home", "topics",
    "card", "strip", "topic", "records", "record_form", "record_page", "record_rows", "record_words", "values",
    "schemas", "groups", "group", "nodes", "producers", "settings",
)  # fmt: skip
FILES = {"/": "index.html", "/overview.css": "overview.css"} | {f"/{name}.js": f"{name}.js" for name in SCRIPTS}
"""The files in ``static/``, by path."""
PATHS = (
    *FILES, "/live", "/records", "/browse", "/schemas", "/members", "/producers", "/settings", "/commands",
    "/metrics/kafka",
)  # fmt: skip
"""The paths that this package serves on ``http.listen``."""

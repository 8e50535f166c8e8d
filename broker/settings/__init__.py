"""Settings of nodes and configs of topics. `Settings` holds a node's values, and `SETTINGS` describes each one.

- ``node_settings`` and ``topic_defaults`` have the names, defaults and meanings. ``topic_configs`` has what a single
  topic can override. Kafka's other settings are accepted, but ``without_effect``.
- ``sources`` reads flags, variables and files, and ``value_types`` parses the values. ``typed_values`` turns forms
  such as ``7d`` and ``1GB`` into those that it parses.
- ``config_rows`` shows them to clients.
"""

from walrusmq.broker.settings.node_settings import SETTINGS, Settings

__all__ = ["SETTINGS", "Settings"]

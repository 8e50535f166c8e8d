"""Settings of nodes and configs of topics. `Settings` holds a node's values, and `SETTINGS` describes each one.

- ``declared`` has the names, defaults and meanings of most settings. Further sections are in ``logins``,
  ``share_settings``, ``transaction_settings``, ``store_settings`` and ``topic_defaults``.
- ``without_effect`` lists the settings of Kafka that are accepted but do nothing.
- ``node_settings`` loads and merges the values. ``sources`` reads flags and variables, and ``settings_file`` reads TOML
  files. `walrusmq.kafka_images.settings` translates ``server.properties`` and ``KAFKA_*`` variables.
- ``typed_values`` converts values such as ``7d`` and ``1GB`` to Kafka's plain form, which ``value_types`` parses.
- ``topic_configs``, ``group_configs`` and ``client_metrics`` validate the configs of a topic, a group and a metrics
  subscription. ``config_rows`` describes configs to clients.
- ``scopes`` says whose value counts.
- ``listeners`` works out the client ports, and ``protection`` decides which authentication each port requires.
  ``principal_rules`` maps a client's certificate to a user name.
"""

from walrusmq.broker.settings.declared import LEAST_SECRET_CHARACTERS
from walrusmq.broker.settings.node_settings import SETTINGS, Settings
from walrusmq.broker.settings.sources import (
    CONFIG_VARIABLE,
    Setting,
    SettingError,
    Source,
    UnknownSetting,
    kafkas,
    ours,
)
from walrusmq.broker.settings.value_types import LOOPBACK
from walrusmq.runtime.network.address import Address

__all__ = [
    "CONFIG_VARIABLE",
    "LEAST_SECRET_CHARACTERS",
    "LOOPBACK",
    "SETTINGS",
    "Address",
    "Setting",
    "SettingError",
    "Settings",
    "Source",
    "UnknownSetting",
    "kafkas",
    "ours",
]

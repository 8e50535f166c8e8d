"""Settings of nodes and configs of topics. `Settings` holds a node's values, and `SETTINGS` describes each one.

- ``declared`` and ``topic_defaults`` have the names, defaults and meanings, and ``node_settings`` loads the values.
  ``topic_configs`` applies what a single topic overrides.
- Kafka's other settings are accepted, but ``without_effect``.
- ``group_configs`` has what a single group overrides, and ``client_metrics`` the subscriptions to metrics.
- ``transaction_settings`` has those of the transaction coordinator, and ``share_settings`` those of share groups.
- ``store_settings`` has those of the object store.
- ``logins`` has those for SASL and the first user.
- ``sources`` reads flags and variables, and ``settings_file`` files. ``typed_values`` turns forms such as ``7d`` and
  ``1GB`` into Kafka's plain ones, and ``value_types`` parses those.
- ``walrusmq.kafka_images.settings`` translates a ``server.properties`` and the variables of Kafka's images.
- ``listeners`` works out the ports for clients, and ``principal_rules`` the user that a certificate stands for.
- ``protection`` decides whether the node is protected, and who gets in where.
- ``config_rows`` shows them to clients.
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
from walrusmq.runtime.address import Address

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

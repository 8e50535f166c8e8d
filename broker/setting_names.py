"""The module in which an earlier release defined these names. New code imports them from ``settings``."""

from walrusmq.broker.settings import Setting, SettingError, Source, UnknownSetting

__all__ = ["Setting", "SettingError", "Source", "UnknownSetting"]

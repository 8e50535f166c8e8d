"""The client of a schema ``registry``, and the ``serializers`` that use it."""

from typing import TYPE_CHECKING

from walrusmq._moved import forward_classes

if TYPE_CHECKING:
    from walrusmq.client.registry.registry import RegistryError as RegistryError
    from walrusmq.client.registry.registry import SchemaRegistry as SchemaRegistry

__all__ = ["RegistryError", "SchemaRegistry"]

__getattr__ = forward_classes(__name__, "registry")

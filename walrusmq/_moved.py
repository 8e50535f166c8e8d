"""Keeps the imports of earlier releases working, for modules and names that have moved since. Pickles need them too."""

from __future__ import annotations

import sys
from collections.abc import Callable
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

#: The former and the present name of each module that has defined a public class, or that test scripts import.
MODULES = {
    "walrusmq.client.batch": "walrusmq.client.producer.batch",
    "walrusmq.client.descriptions": "walrusmq.client.admin.descriptions",
    "walrusmq.client.isolation": "walrusmq.client.consumer.isolation",
    "walrusmq.client.login": "walrusmq.client.network.login",
    "walrusmq.client.partitioner": "walrusmq.client.producer.partitioner",
    "walrusmq.client.registry_http": "walrusmq.client.registry.http",
    "walrusmq.client.registry_values": "walrusmq.client.registry.serializers",
    "walrusmq.client.share_consumer": "walrusmq.client.share.consumer",
    "walrusmq.client.share_records": "walrusmq.client.share.records",
    "walrusmq.runtime.clock": "walrusmq.runtime.timing.clocks",
    "walrusmq.runtime.files": "walrusmq.runtime.disk.files",
    "walrusmq.runtime.timing.clock": "walrusmq.runtime.timing.clocks",
    "walrusmq.testing.aims": "walrusmq.testing.faults.aims",
    "walrusmq.testing.contents": "walrusmq.testing.state.contents",
    "walrusmq.testing.local_broker": "walrusmq.testing.nodes.local_broker",
    "walrusmq.testing.local_cluster": "walrusmq.testing.nodes.local_cluster",
    "walrusmq.testing.planned_fault": "walrusmq.testing.faults.planned_fault",
}


class MovedModules:
    """The finder and loader of `MODULES`. An import of a former name gives the present module itself."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if name not in MODULES:
            return None

        return ModuleSpec(name, self)  # type: ignore[arg-type]  # importing `Loader` would slow every start

    def create_module(self, spec: ModuleSpec) -> None:
        """Let Python create a placeholder."""

    def exec_module(self, placeholder: ModuleType) -> None:
        sys.modules[placeholder.__name__] = import_module(MODULES[placeholder.__name__])


def forward_classes(package: str, module: str, *other_names: str) -> Callable[[str], Any]:
    """Make the ``__getattr__`` of a package that once was a module. It finds that module's classes in ``module``."""

    def find(name: str) -> Any:
        if not name[:1].isupper() and name not in other_names:
            raise AttributeError(f"module {package!r} has no attribute {name!r}")

        return getattr(import_module(f"{package}.{module}"), name)

    return find


sys.meta_path.append(MovedModules())

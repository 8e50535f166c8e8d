"""The API reference lists every public class, and describes each of its arguments."""

import inspect
import pkgutil
import re
from pathlib import Path

import pytest

from walrusmq import client, testing

PAGE = (Path(__file__).parents[2] / "docs/reference/api.rst").read_text()
NAMES = re.findall(r"auto(?:class|exception|function):: ([\w.]+)", PAGE) + [
    f"{module}.{name}"
    for module, members in re.findall(r"automodule:: (\S+)\s+:members: ((?:\w+,\s+)*\w+)", PAGE)
    for name in re.findall(r"\w+", members)
]
EXTRAS = {"WalrusBroker": "faststream", "Tracing": "opentelemetry", "WalrusMQContainer": "testcontainers"}


def test_every_exported_class_is_listed() -> None:
    assert {*client.__all__, *testing.__all__} - {name.rpartition(".")[2] for name in NAMES} == set()


@pytest.mark.parametrize("name", NAMES)
def test_each_argument_is_described(name: str) -> None:
    if extra := EXTRAS.get(name.rpartition(".")[2]):
        pytest.importorskip(extra)
    described = re.findall(
        r"^    \**(\w+): \S", inspect.getdoc(pkgutil.resolve_name(name)).partition("\nArgs:\n")[2], re.MULTILINE
    )
    original = pkgutil.resolve_name(name.replace(".blocking.", ".client."))
    has_own_arguments = inspect.isfunction(original) or vars(original).keys() & {"__init__", "__new__"}
    assert described == (list(inspect.signature(original).parameters) if has_own_arguments else [])

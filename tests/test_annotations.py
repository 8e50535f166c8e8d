"""Editors, documentation tools and frameworks can read the annotations of each public name."""

import importlib
import inspect
from functools import cached_property
from typing import get_type_hints

import pytest
from support.releases.public_interface import MODULES, ONLY_MEMBERS, public_names


def annotated_parts(value):
    """A function; or a class, and its public methods and properties."""
    if inspect.isfunction(value):
        yield value
    elif inspect.isclass(value):
        yield value
        public = [name for name in dir(value) if not name.startswith("_") or name.endswith("__")]
        for name in ONLY_MEMBERS.get(value.__name__) or public:
            member = inspect.getattr_static(value, name, None)
            if isinstance(member, property | cached_property):
                yield getattr(member, "fget", None) or member.func
            elif inspect.isfunction(member := getattr(value, name, None)) or inspect.ismethod(member):
                yield member


@pytest.mark.parametrize("module_name", MODULES)
def test_the_signature_and_the_type_hints_of_each_public_name_can_be_read(module_name):
    module = importlib.import_module(module_name)
    parts = [part for name in public_names(module) for part in annotated_parts(getattr(module, name))]
    parts = [part for part in parts if part.__module__.startswith("walrusmq")]
    assert parts

    unreadable = set()
    for part in parts:
        try:
            get_type_hints(part)
            if not (inspect.isclass(part) and issubclass(part, BaseException)):  # Exception itself has no signature
                inspect.signature(part)
        except (NameError, AttributeError, TypeError) as error:
            unreadable.add(f"{part.__module__}.{part.__qualname__}: {error}")
    assert not unreadable, "\n".join(sorted(unreadable))

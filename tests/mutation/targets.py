"""Reads ``targets.toml``. Unlike the runner, this needs no mutmut."""

import functools
import importlib
import inspect
import tomllib
from pathlib import Path

TESTS = Path(__file__).resolve().parents[1]
SOURCE_FOLDERS = ("broker", "consensus", "metrics", "protocol", "segments", "walrusmq")
GROUPS = tomllib.loads((TESTS / "mutation" / "targets.toml").read_text())


def source_modules(prefixes):
    """The names of the source's modules that begin with one of the prefixes, without ``walrusmq``."""
    names = set()
    for folder in SOURCE_FOLDERS:
        for path in (TESTS.parent / folder).rglob("*.py"):
            parts = path.relative_to(TESTS.parent).with_suffix("").parts
            if not path.stem.startswith("__"):
                names.add(".".join(parts).removeprefix("walrusmq."))

    starts = tuple(prefix.removeprefix("walrusmq.") for prefix in prefixes)
    return sorted(name for name in names if name.startswith(starts))


def names_in(module):
    """The functions and classes that the module defines."""
    return [name for name, each in vars(module).items() if getattr(each, "__module__", None) == module.__name__]


def functions_in(module_name, names):
    module = importlib.import_module(f"walrusmq.{module_name}")

    for name in names_in(module) if names == "all" else names:
        found = module
        for part in name.split("."):
            found = vars(found)[part]
        for each in vars(found).values() if inspect.isclass(found) else [found]:
            each = getattr(each, "fget", each)
            each = each.func if isinstance(each, functools.cached_property) else each
            each = getattr(each, "__func__", each)  # a class method or a static method
            each = inspect.unwrap(each)  # a context manager or a cached function
            # The methods that a dataclass generates have no source, nor has the one for a class's annotations.
            has_source = inspect.isfunction(each) and each.__code__.co_filename == module.__file__
            has_source = has_source and each.__code__.co_name != "__annotate__"
            if has_source and "<" not in each.__code__.co_qualname:  # a closure is changed with its outer function
                yield each

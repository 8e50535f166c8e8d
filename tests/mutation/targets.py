"""Reads ``targets.toml``. Unlike the runner, this needs no mutmut."""

import importlib
import inspect
import tomllib
from pathlib import Path

TESTS = Path(__file__).resolve().parents[1]
GROUPS = tomllib.loads((TESTS / "mutation" / "targets.toml").read_text())


def functions_in(module_name, names):
    for name in names:
        found = module = importlib.import_module(f"walrusmq.{module_name}")
        for part in name.split("."):
            found = vars(found)[part]
        for each in vars(found).values() if inspect.isclass(found) else [found]:
            each = getattr(each, "fget", each)
            each = getattr(each, "__func__", each)  # a class method or a static method
            # The methods that a dataclass generates have no source.
            if inspect.isfunction(each) and inspect.unwrap(each).__code__.co_filename == module.__file__:
                yield each

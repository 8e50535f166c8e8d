"""What ``schemas register`` and ``schemas check`` take: a file, or ``module:Class``."""

import re
import sys
from functools import reduce
from importlib import import_module
from pathlib import Path

from walrusmq.cli.connecting.registries import schema_errors
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.registry.schema_files import SchemaFile, read_schema
from walrusmq.client.registry.subjects import Subjects
from walrusmq.schemas.hints import branches_of
from walrusmq.schemas.kinds import message_of
from walrusmq.schemas.objects import has_fields

_CLASS = re.compile(r"(\w[\w.]*):(\w[\w.]*)")


def read_source(source: Path, subject: str | None, schema_type: str | None) -> tuple[str, SchemaFile]:
    """The subject and the schema. A file's default subject is ``orders-value``, also for ``orders.schema.json``."""
    named = None if source.exists() or source.drive else _CLASS.fullmatch(str(source))
    if named is None:
        with schema_errors():
            return subject or f"{source.stem.removesuffix('.schema')}-value", read_schema(source, schema_type)

    if subject is None:
        raise Failed(
            f"a class doesn't say its topic: add --subject TOPIC-value, or --subject TOPIC-{named[2].split('.')[-1]}"
            " for one of several kinds of event"
        )

    found = _imported(named[1], named[2])
    branches = branches_of(found)
    if len(branches) == 1 and not has_fields(branches[0]) and not (isinstance(found, type) and message_of(found)):
        raise Failed(f"{source} is no dataclass, pydantic model, Protobuf class or union of those")
    if len(branches) > 1 and not subject.endswith(("-value", "-key")):
        raise Failed(f"{source} is a union, whose one schema is for TOPIC-value: for {subject}, name one class")

    with schema_errors():
        try:
            (file,) = Subjects(found, schema_type=schema_type, subject=subject).files.values()
        except (TypeError, ValueError) as error:
            raise Failed(str(error)) from None
    assert file is not None
    return subject, file


def _imported(module_name: str, name: str) -> object:
    """As with ``python -m``, the current folder comes first."""
    sys.path.insert(0, folder := str(Path.cwd()))
    try:
        module = import_module(module_name)
    except Exception as error:
        raise Failed(f"can't import {module_name}: {type(error).__name__}: {error}") from None
    finally:
        sys.path.remove(folder)

    try:
        return reduce(getattr, name.split("."), module)
    except AttributeError:
        raise Failed(f"the module {module_name} has no {name}") from None

"""Paths in flags and arguments. A shell doesn't expand ``~`` in ``--file=~/x`` or in quotes, so these types do."""

import os
from typing import Any

import click

from walrusmq.runtime.text.saved_text import expand_path


class ExpandedPath(click.Path):
    """A path argument in which ``~`` is expanded."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        return super().convert(_expand_value(value), param, ctx)


class ExpandedFile(click.File):
    """A file argument in which ``~`` is expanded."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        return super().convert(_expand_value(value), param, ctx)


def _expand_value(value: Any) -> Any:
    """A path that exists exactly as it was typed stays as it is."""
    if not isinstance(value, str) or os.path.lexists(value):
        return value
    try:
        return expand_path(value)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None

"""``walrusmq schemas``: the subjects of a schema registry."""

import functools
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from walrusmq.cli import FAILED
from walrusmq.cli.connecting.registries import named_registry, named_url, registry_options, schema_errors
from walrusmq.cli.output.terminal import show_document, show_line
from walrusmq.cli.parsing.commands import Failed, Group, confirm, json_option, show_result, tell
from walrusmq.cli.parsing.doubts import yes_option
from walrusmq.cli.parsing.paths import ExpandedPath
from walrusmq.runtime.text.plurals import counted

if TYPE_CHECKING:
    from walrusmq.client.registry.registry import SchemaRegistry

USUAL_URL = "http://localhost:8081"

type Command = Callable[..., Any]


def _registry() -> SchemaRegistry:
    url = named_url()
    return named_registry(USUAL_URL if url is None else url)


def _subject(_: click.Context, __: click.Parameter, subject: str | None) -> str | None:
    from walrusmq.client.registry.registry import quoted

    try:
        if subject is not None:
            quoted(subject)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None
    return subject


def _options(function: Command) -> Command:
    """Add the registry's options, and name them if it can't be reached."""

    @functools.wraps(function)
    async def with_remedy(**arguments: Any) -> Any:
        from walrusmq.client.registry.http import RegistryUnavailable, RegistryUntrusted

        try:
            return await function(**arguments)
        except RegistryUnavailable as error:
            if named_url() is None:
                raise Failed(f"{error}. To use another, add --schema-registry URL") from None
            if isinstance(error, RegistryUntrusted):
                raise Failed(f"{error}. Name its CA with --registry-tls-ca FILE") from None
            raise

    return json_option(registry_options(f"SCHEMA_REGISTRY_URL, or {USUAL_URL}")(with_remedy))


def _file_options(function: Command) -> Command:
    types = click.Choice(("AVRO", "JSON", "PROTOBUF"), case_sensitive=False)
    about_types = "The schema's format. Default: detected from the file, or AVRO for a class."
    function = click.option("--type", "kind", type=types, help=about_types)(_options(function))
    function = click.option("-s", "--subject", callback=_subject, help="Default: NAME-value for NAME.avsc.")(function)
    return click.argument("file", type=ExpandedPath(dir_okay=False, path_type=Path))(function)


@click.group("schemas", cls=Group)
def schemas() -> None:
    """List, show, register, check and delete schemas."""


@schemas.command("list")
@_options
async def list_subjects(as_json: bool) -> None:
    """List the subjects."""
    subjects = sorted(await _registry().subjects())
    if as_json:
        show_result(True, subjects, "")
        return
    for subject in subjects:
        show_line(subject)


@schemas.command("show")
@click.argument("subject", callback=_subject)
@click.option("--version", type=click.IntRange(1), metavar="N", help="The version to show. Default: the latest.")
@_options
async def show(subject: str, version: int | None, as_json: bool) -> None:
    """Print a subject's schema."""
    found = await _registry().version(subject, version or "latest")
    text, kind, references = found.schema
    if as_json:
        details = {"type": kind, "schema": text, "references": [reference._asdict() for reference in references]}
        show_result(True, {"subject": subject, "version": found.version, "id": found.id, **details}, "")
        return
    tell(f"{subject}, version {found.version}, id {found.id}, {kind}", err=True)
    show_document(text)


@schemas.command("register")
@_file_options
async def register(file: Path, subject: str | None, kind: str | None, as_json: bool) -> None:
    """Register a file, and the files that it imports.

    FILE may also be module:Class, for the schema of a dataclass or a pydantic model. That needs --subject, and imports
    the module.
    """
    from walrusmq.cli.schemas.sources import read_source
    from walrusmq.client.registry.imports import Imports

    registry = _registry()
    subject, read = read_source(file, subject, kind)
    schema_id = await registry.register(subject, await Imports(registry, may_register=True).of(read))
    show_result(as_json, {"subject": subject, "id": schema_id}, f"{file} is in {subject} with id {schema_id}")


@schemas.command("check")
@_file_options
async def check(file: Path, subject: str | None, kind: str | None, as_json: bool) -> int:
    """Exit with 0 only if a file is compatible with its subject.

    Nothing is registered. An unknown subject passes if you name it with --subject, and is otherwise an error.

    FILE may also be module:Class, for the schema of a dataclass or a pydantic model. That needs --subject, and imports
    the module.

    It warns if consumers that still expect the latest version couldn't read the new records.

    Unlike a registry, it also fails if old records don't survive a changed logical type of Avro, as when a date
    becomes a timestamp. `schemas register` takes such a file all the same.
    """
    from walrusmq.cli.schemas.compatibility import Check
    from walrusmq.cli.schemas.sources import read_source

    registry = _registry()
    name, read = read_source(file, subject, kind)
    is_new = not await registry.has(name)
    if is_new and subject is None:  # a wrongly guessed subject would make every schema pass
        raise Failed(f"there is no subject {name}: name the right one, or a new one, with --subject")

    checking = Check(registry)
    with schema_errors():
        problems = await checking.problems(name, read)
    breaking, warnings = ([], []) if is_new else await checking.logical_changes(name, read)
    problems += breaking
    if not (is_new or problems):
        warnings += await checking.possible_renames(name, read)
    with schema_errors():
        for_consumers = checking.as_new_kind(name, read) if is_new else await checking.for_running_consumers(name, read)

    told = f"{file} is {'not ' if problems else ''}compatible with {name}{', which is new' if is_new else ''}"
    found = {"problems": problems, "warnings": warnings, "running_consumers": for_consumers}
    show_result(as_json, {"subject": name, "compatible": not problems, **found}, told)
    if not as_json:
        for problem in problems:
            tell(f"  {problem}")
    for warning in warnings:
        tell(f"Warning: {warning}", err=True)
    if for_consumers and not as_json:
        advice = " too" if problems else ". Deploy the consumers before the producers"
        tell(f"Warning: running consumers may break{advice}:", err=True)
        for problem in for_consumers:
            tell(f"  {problem}", err=True)
    return FAILED if problems else 0


@schemas.command("delete")
@click.argument("subject", callback=_subject)
@click.option("--version", type=click.IntRange(1), metavar="N", help="The version to delete. Default: all versions.")
@click.option(
    "--permanent", is_flag=True, help="Erase a soft-deleted schema. Its records can then no longer be decoded."
)
@yes_option("Don't ask for confirmation.")
@_options
async def delete(subject: str, version: int | None, permanent: bool, yes: bool, as_json: bool) -> None:
    """Delete a subject, or one of its versions."""
    if not yes:
        what = "all versions" if version is None else f"version {version}"
        confirm(f"Delete {what} of {subject}{' for good' if permanent else ''}?")
    gone = await _registry().delete(subject, version, permanent=permanent)
    show_result(
        as_json, {"subject": subject, "versions": gone}, f"deleted {counted(len(gone), 'version')} of {subject}"
    )

"""Serves the overview's ``/schemas``: one version of a topic's key and value schemas, each with its predecessor."""

from collections.abc import Mapping
from http import HTTPStatus

from walrusmq.broker.record_browser.record_forms import Json
from walrusmq.client.registry.registry import NO_SUBJECT, NO_VERSION, Registered, RegistryError, SchemaRegistry
from walrusmq.schemas.limits import MAX_SCHEMA_BYTES

MAX_VERSIONS = 1_000
"""The limit on the version numbers that are listed for a subject. The newest are kept."""


async def subjects_of(registry: SchemaRegistry, topic: str, wanted: Mapping[str, int | None]) -> list[Json]:
    """Describe a topic's key and value subjects. Raises RegistryError.

    ``wanted`` maps ``key`` and ``value`` to the version to show, or to None for the latest.

    A subject that the viewer may not read is left out, like one that doesn't exist.
    """
    found = []
    for part, version in wanted.items():
        try:
            if versions := sorted(await registry.versions(subject := f"{topic}-{part}")):
                found.append({"part": part} | await _subject(registry, subject, versions, version))
        except RegistryError as error:
            if error.code not in (NO_SUBJECT, NO_VERSION) and error.status != HTTPStatus.FORBIDDEN:
                raise
    return found


async def _subject(registry: SchemaRegistry, subject: str, versions: list[int], wanted: int | None) -> Json:
    at = versions.index(wanted) if wanted in versions else len(versions) - 1
    return {
        "subject": subject,
        "versions": versions[-MAX_VERSIONS:],
        "shown": _version(await registry.version(subject, versions[at])),
        "previous": _version(await registry.version(subject, versions[at - 1])) if at else None,
    }


def _version(registered: Registered) -> Json:
    text, schema_type, references = registered.schema
    return {
        "version": registered.version,
        "id": registered.id,
        "type": schema_type,
        "text": text[:MAX_SCHEMA_BYTES],
        "references": [reference._asdict() for reference in references],
    }

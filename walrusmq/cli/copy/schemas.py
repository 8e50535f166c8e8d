"""Copies a schema registry over its REST API. Ids and versions are preserved, since records and schemas use them."""

from __future__ import annotations

from dataclasses import dataclass
from graphlib import CycleError, TopologicalSorter
from http import HTTPStatus
from typing import Any, NamedTuple, Self

import click

from walrusmq.cli.copy.progress import CopyProgress
from walrusmq.cli.copy.sides import for_each
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.registry.registry import RegistryError, SchemaRegistry, quoted
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.text.saved_text import unquoted

SCHEMAS_TOPIC = "_schemas"
MAX_ROUNDS = 3
"""The most rounds of importing.

A soft-deleted version is imported in one round and deleted in the next. Only then can a later version with the same
schema be imported.
"""
MAX_SUBJECTS = 1_000_000
_CONTENT = ("schema", "schemaType", "references", "metadata", "ruleSet")
_WAY_OUT = "copy into an empty registry"


class Place(NamedTuple):
    """One version of a subject. A subject outside the default context is called ``:.CONTEXT:NAME``."""

    subject: str
    version: int

    def __str__(self) -> str:
        return f"version {self.version} of {self.subject}"

    @property
    def context(self) -> str:
        """``:.CONTEXT:``, or nothing for the default one. Each context counts its own ids."""
        return self.subject[: self.subject.find(":", 1) + 1] if self.subject.startswith(":.") else ""


@dataclass(frozen=True, slots=True)
class Entry:
    """A registered version of a subject. ``content`` is the request body that registers it."""

    id: int
    guid: str | None
    content: dict[str, Any]
    is_deleted: bool


Listing = dict[Place, Entry]


class RegistrySide:
    """The source's or the target's registry. Errors say which of them it was."""

    def __init__(self, name: str, option: str, urls: str) -> None:
        self._name = name
        try:
            self._client = SchemaRegistry(unquoted(urls))
        except ValueError as error:
            raise click.UsageError(f"{option}: {error}") from None

    async def ask(self, method: str, path: str, body: object = None, *, unless: tuple[int, ...] = ()) -> Any:
        """The answer, or None if its status is among ``unless``."""
        try:
            return await self._client.request(method, path, body)
        except RegistryError as error:
            if error.status in unless:
                return None
            raise Failed(f"the {self._name}'s registry, at {method} {path}: {error}") from error

    async def get(self, path: str, kind: type, *, may_lack: bool = False) -> Any:
        """GET a JSON value of the type ``kind``. With ``may_lack``, a 404 gives an empty value instead of an error."""
        answer = await self.ask("GET", path, unless=(HTTPStatus.NOT_FOUND,) if may_lack else ())
        answer = kind() if answer is None and may_lack else answer
        self._check(isinstance(answer, kind), path)
        return answer

    def _check(self, is_valid: bool, path: str) -> None:
        if not is_valid:
            raise Failed(f"the {self._name}'s answer to {path} isn't that of a schema registry")

    async def _all(self, path: str, kind: type, *, may_lack: bool = False) -> set[Any]:
        page = await self.get(path, list, may_lack=may_lack)
        self._check(all(isinstance(item, kind) for item in page), path)
        return set(page)

    async def listing(self) -> Listing:
        """Every version in every context, the soft-deleted ones included."""
        subjects: set[str] = set()
        for prefix in ("", "&subjectPrefix=:*:"):  # only registries with contexts support the second form
            found: set[str] = set()
            # Some registries cut a long list short, and others ignore the offset.
            while new := await self._all(f"/subjects?deleted=true&offset={len(found)}{prefix}", str) - found:
                found |= new
                if len(found) > MAX_SUBJECTS:
                    raise Failed(f"the {self._name}'s registry has more than {MAX_SUBJECTS:,} subjects")
            subjects |= found
        listing: Listing = {}

        async def read(subject: str) -> None:
            self._check(subject not in ("", ".", ".."), "/subjects")
            path = f"/subjects/{quoted(subject)}/versions"
            versions = await self._all(f"{path}?deleted=true", int, may_lack=True)
            # List the live versions second, so that a newly registered version doesn't look deleted.
            live = await self._all(path, int, may_lack=True)
            for version in versions:
                answer = await self.get(f"{path}/{version}?deleted=true", dict)
                self._check(_is_a_version(answer), f"{path}/{version}")
                content = {"schemaType": "AVRO"} | {key: answer[key] for key in _CONTENT if answer.get(key)}
                listing[Place(subject, version)] = Entry(answer["id"], answer.get("guid"), content, version not in live)

        await for_each(subjects, read)
        return listing


def _is_a_version(answer: dict[str, Any]) -> bool:
    references = answer.get("references") or []
    return (
        isinstance(answer.get("id"), int)
        and isinstance(answer.get("schema"), str)
        and isinstance(references, list)
        and all(
            isinstance(reference, dict)
            and isinstance(reference.get("subject"), str)
            and isinstance(reference.get("version"), int)
            for reference in references
        )
    )


class SchemaCopy:
    """Imports the source's schemas into the target. It keeps no state, so it can be repeated after an interruption.

    It changes nothing if an id or a version of the source means something else on the target.
    """

    def __init__(self, source: RegistrySide, target: RegistrySide, progress: CopyProgress) -> None:
        self._source = source
        self._target = target
        self._progress = progress
        self._imported: set[Place] = set()

    @classmethod
    def between(cls, source: str | None, target: str | None, progress: CopyProgress) -> Self | None:
        """The copy that the options ask for, if any."""
        if source is None and target is None:
            return None
        if source is None or target is None:
            raise click.UsageError("--from-registry and --to-registry need each other")
        sides = RegistrySide("source", "--from-registry", source), RegistrySide("target", "--to-registry", target)
        return cls(*sides, progress)

    @property
    def copied(self) -> int:
        """How many versions this run has imported."""
        return len(self._imported)

    def summary(self) -> str:
        """What this run has copied."""
        return f"copied {counted(self.copied, 'schema version')}"

    async def run(self) -> None:
        """Bring the target up to date, read it back, and name each difference."""
        theirs = await self._source.listing()
        ours = await self._target.listing()
        await self._refuse_clashes(theirs, ours)

        order = _in_order(theirs)
        subjects = {place.subject for place in theirs}
        # An interrupted run may have left subjects in import mode.
        await for_each(subjects & {place.subject for place in ours}, self._end_import)

        for _ in range(MAX_ROUNDS):
            missing = _find_missing_versions(order, theirs, ours)
            deleted = [at for at in reversed(order) if theirs[at].is_deleted and at in ours and not ours[at].is_deleted]
            if not (missing or deleted):
                break

            for place in deleted:
                await self._target.ask("DELETE", f"/subjects/{quoted(place.subject)}/versions/{place.version}")
            await self._import(missing, theirs)
            ours = await self._target.listing()

        for place in _find_missing_versions(order, theirs, ours):
            self._progress.fail(f"the target's registry hasn't kept {place}")
        for place in (place for place in order if place in ours):
            if ours[place].id != theirs[place].id:
                self._progress.fail(f"{place} has id {ours[place].id} on the target, not {theirs[place].id}")
            elif ours[place].is_deleted != theirs[place].is_deleted:
                side = "target" if ours[place].is_deleted else "source"
                self._progress.fail(f"{place} is deleted only on the {side}")

        await for_each(subjects, lambda subject: self._copy_config(f"/config/{quoted(subject)}"))
        await self._copy_config("/config", is_shared=any(place.subject not in subjects for place in ours))

    async def _refuse_clashes(self, theirs: Listing, ours: Listing) -> None:
        holders = {(place.context, entry.id): place for place, entry in ours.items()}
        for place, entry in sorted(theirs.items()):
            if place in ours and ours[place].id != entry.id:
                raise Failed(f"{place} has id {entry.id} on the source, but {ours[place].id} on the target: {_WAY_OUT}")
            holder = holders.get((place.context, entry.id))
            if holder and not await self._are_alike(holder.subject, entry.content, ours[holder].content):
                raise Failed(
                    f"id {entry.id} is {place} on the source, but another schema, {holder}, on the target: {_WAY_OUT}"
                )

    async def _are_alike(self, subject: str, theirs: dict[str, Any], ours: dict[str, Any]) -> bool:
        """Whether two schemas are equivalent. Registries format schemas differently, so this asks the target."""
        if theirs == ours:
            return True
        path = f"/subjects/{quoted(subject)}?deleted=true"
        unknown = (404, 422)
        first, second = [await self._target.ask("POST", path, content, unless=unknown) for content in (theirs, ours)]
        return isinstance(first, dict) and first == second

    async def _import(self, places: list[Place], theirs: Listing) -> None:
        subjects = sorted({place.subject for place in places})
        for subject in subjects:
            mode = await self._target.get(f"/mode/{quoted(subject)}?defaultToGlobal=true", dict, may_lack=True)
            if str(mode.get("mode")).startswith("READONLY"):
                raise Failed(f"{subject} is READONLY on the target: set its mode to READWRITE")

        try:
            for subject in subjects:
                await self._target.ask("PUT", f"/mode/{quoted(subject)}?force=true", {"mode": "IMPORT"})
            for place in places:
                entry = theirs[place]
                body = {**entry.content, "id": entry.id, "version": place.version}
                body |= {"guid": entry.guid} if entry.guid else {}
                await self._target.ask("POST", f"/subjects/{quoted(place.subject)}/versions", body)
                self._imported.add(place)
        finally:
            await for_each(subjects, self._end_import)

    async def _end_import(self, subject: str) -> None:
        path = f"/mode/{quoted(subject)}"
        if (await self._target.get(path, dict, may_lack=True)).get("mode") == "IMPORT":
            await self._target.ask("DELETE", path, unless=(HTTPStatus.NOT_FOUND,))

    async def _copy_config(self, path: str, *, is_shared: bool = False) -> None:
        theirs = await self._source.get(path, dict, may_lack=True)
        ours = await self._target.get(path, dict, may_lack=True) if theirs else {}
        if all((value or None) == (ours.get(key) or None) for key, value in theirs.items()):
            return
        if is_shared:
            self._progress.notify(
                "the registries' global settings differ. The target's stay, since it has other subjects"
            )
            return
        level = theirs.pop("compatibilityLevel", None)
        await self._target.ask("PUT", path, {**theirs, "compatibility": level} if level else theirs)


def _find_missing_versions(order: list[Place], theirs: Listing, ours: Listing) -> list[Place]:
    """The versions that the target lacks.

    A soft-deleted version isn't considered missing if the target's subject has another version with the same schema id.
    Registries may drop a soft-deleted version when its schema is registered again.
    """
    ids = {(place.subject, entry.id) for place, entry in ours.items()}
    return [at for at in order if at not in ours and not (theirs[at].is_deleted and (at.subject, theirs[at].id) in ids)]


def _in_order(listing: Listing) -> list[Place]:
    """Sort versions so that each follows its subject's earlier versions, and the versions that it references."""
    sorter: TopologicalSorter[Place] = TopologicalSorter()
    latest: dict[str, Place] = {}
    for place, entry in sorted(listing.items()):
        sorter.add(place, *([latest[place.subject]] if place.subject in latest else []))
        latest[place.subject] = place
        for reference in entry.content.get("references", ()):
            subject = (
                reference["subject"] if reference["subject"].startswith(":.") else place.context + reference["subject"]
            )
            sorter.add(place, Place(subject.removeprefix(":.:"), reference["version"]))
    try:
        return [place for place in sorter.static_order() if place in listing]
    except CycleError as error:
        raise Failed(f"{error.args[1][0]} on the source refers to itself, through other schemas") from None

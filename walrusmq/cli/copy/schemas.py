"""Copies a schema registry over its REST API. Ids and versions are preserved, since records and schemas use them."""

import json
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from graphlib import CycleError, TopologicalSorter
from http import HTTPStatus
from typing import Any, NamedTuple

from walrusmq.cli.copy.sides import for_each
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.registry.registry import RegistryError, SchemaRegistry, quoted
from walrusmq.runtime.text.plurals import counted

SCHEMAS_TOPIC = "_schemas"
GLOBAL_CONFIG = "/config"
MAX_ROUNDS = 3
"""The most rounds of importing.

A soft-deleted version is imported in one round and deleted in the next. Only then can a later version with the same
schema be imported.
"""
MAX_SUBJECTS = 1_000_000
_CONTENT = ("schema", "schemaType", "references", "metadata", "ruleSet")
_WAY_OUT = "use an empty registry, or add --no-schemas if your clients keep theirs"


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


type Listing = dict[Place, Entry]


class RegistrySide:
    """The source's or the target's registry. Errors say which of them it was."""

    def __init__(self, name: str, client: SchemaRegistry) -> None:
        self._name = name
        self._client = client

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

    async def subjects(self) -> set[str]:
        """The subjects of every context, the soft-deleted ones included."""
        subjects: set[str] = set()
        for prefix in ("", "&subjectPrefix=:*:"):  # only registries with contexts support the second form
            found: set[str] = set()
            # Some registries cut a long list short, and others ignore the offset.
            while new := await self._all(f"/subjects?deleted=true&offset={len(found)}{prefix}", str) - found:
                found |= new
                if len(found) > MAX_SUBJECTS:
                    raise Failed(f"the {self._name}'s registry has more than {MAX_SUBJECTS:,} subjects")
            subjects |= found
        return subjects

    async def listing(self) -> Listing:
        """Every version of every subject."""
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

        await for_each(await self.subjects(), read)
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

    A subject *clashes* if one of its ids or versions means something else on the target.
    """

    def __init__(self, source: RegistrySide, target: RegistrySide) -> None:
        self.clashes: dict[str, str] = {}
        """The subjects that were left out, and why."""
        self._source = source
        self._target = target
        self._imported: set[Place] = set()
        self._next_id = 1

    @property
    def copied(self) -> int:
        """How many versions this run has imported."""
        return len(self._imported)

    def summary(self) -> str:
        """What this run has copied."""
        return f"copied {counted(self.copied, 'schema version')}"

    async def has_news(self) -> bool:
        """Whether the source has given out its next id since the last look."""
        unknown = (HTTPStatus.NOT_FOUND, HTTPStatus.FORBIDDEN)
        return await self._source.ask("GET", f"/schemas/ids/{self._next_id}", unless=unknown) is not None

    async def look_at_source(self) -> Listing:
        """The source's versions."""
        theirs = await self._source.listing()
        self._next_id = 1 + max((entry.id for place, entry in theirs.items() if not place.context), default=0)
        return theirs

    async def compare_ids(self) -> tuple[Listing, Listing]:
        """The source's versions without the subjects that clash, and the target's."""
        theirs = await self.look_at_source()
        ours = await self._target.listing()
        self.clashes = await self._find_clashes(theirs, ours)
        return {place: entry for place, entry in theirs.items() if place.subject not in self.clashes}, ours

    async def run(self, topics: Collection[str], *, despite_clashes: bool = False) -> None:
        """Bring the target up to date."""
        theirs, ours = await self.compare_ids()
        if self.clashes and not despite_clashes:
            return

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

        is_shared = any(place.subject not in subjects for place in ours)
        for path, config in (await self._find_other_configs(subjects, topics)).items():
            if path != GLOBAL_CONFIG or not is_shared:
                level = config.pop("compatibilityLevel", None)
                await self._target.ask("PUT", path, {**config, "compatibility": level} if level else config)

    async def compare(self, topics: Collection[str]) -> list[str]:
        """Name each difference, without writing."""
        theirs, ours = await self.compare_ids()
        order = _in_order(theirs)
        if self.clashes:
            return list(dict.fromkeys(self.clashes.values()))

        found = [f"the target's registry lacks {place}" for place in _find_missing_versions(order, theirs, ours)]

        for place in order:
            if place in ours and ours[place].is_deleted != theirs[place].is_deleted:
                found.append(f"{place} is deleted only on the {'target' if ours[place].is_deleted else 'source'}")

        for path, config in (await self._find_other_configs({place.subject for place in theirs}, topics)).items():
            found.append(f"the target's registry has other settings at {path} than the source's {json.dumps(config)}")
        return found

    async def _find_clashes(self, theirs: Listing, ours: Listing) -> dict[str, str]:
        holders = {(place.context, entry.id): place for place, entry in ours.items()}
        clashes: dict[str, str] = {}

        for place in _in_order(theirs):
            entry = theirs[place]
            holder = holders.get((place.context, entry.id))
            if place in ours and ours[place].id != entry.id:
                clash = f"{place} has id {entry.id} on the source, but {ours[place].id} on the target: {_WAY_OUT}"
            elif holder and not await self._are_alike(holder.subject, entry.content, ours[holder].content):
                clash = (
                    f"id {entry.id} is {place} on the source, but another schema, {holder}, on the target: {_WAY_OUT}"
                )
            else:
                clash = next(
                    (clashes[each.subject] for each in _references(place, entry) if each.subject in clashes), ""
                )

            if clash:
                clashes.setdefault(place.subject, clash)
        return clashes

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

    async def _find_other_configs(self, subjects: set[str], topics: Collection[str]) -> dict[str, dict[str, Any]]:
        """The source's settings that the target lacks, by path. An alias has no versions, so no listing has it."""
        usual = {f"{topic}-{part}" for topic in topics for part in ("key", "value")} - self.clashes.keys()
        found = {}

        async def compare(path: str) -> None:
            theirs = await self._source.get(path, dict, may_lack=True)
            ours = await self._target.get(path, dict, may_lack=True) if theirs else {}
            if any((value or None) != (ours.get(key) or None) for key, value in theirs.items()):
                found[path] = theirs

        await for_each([GLOBAL_CONFIG, *(f"/config/{quoted(subject)}" for subject in subjects | usual)], compare)
        return dict(sorted(found.items()))


def _find_missing_versions(order: list[Place], theirs: Listing, ours: Listing) -> list[Place]:
    """The versions that the target lacks.

    A soft-deleted version isn't considered missing if the target's subject has another version with the same schema id.
    Registries may drop a soft-deleted version when its schema is registered again.
    """
    ids = {(place.subject, entry.id) for place, entry in ours.items()}
    return [at for at in order if at not in ours and not (theirs[at].is_deleted and (at.subject, theirs[at].id) in ids)]


def _references(place: Place, entry: Entry) -> Iterator[Place]:
    for reference in entry.content.get("references", ()):
        subject = (
            reference["subject"] if reference["subject"].startswith(":.") else place.context + reference["subject"]
        )
        yield Place(subject.removeprefix(":.:"), reference["version"])


def _in_order(listing: Listing) -> list[Place]:
    """Sort versions so that each follows its subject's earlier versions, and the versions that it references."""
    sorter: TopologicalSorter[Place] = TopologicalSorter()
    latest: dict[str, Place] = {}
    for place, entry in sorted(listing.items()):
        sorter.add(place, *([latest[place.subject]] if place.subject in latest else []))
        latest[place.subject] = place
        sorter.add(place, *_references(place, entry))
    try:
        return [place for place in sorter.static_order() if place in listing]
    except CycleError as error:
        raise Failed(f"{error.args[1][0]} on the source refers to itself, through other schemas") from None

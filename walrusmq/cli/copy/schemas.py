"""Copies a schema registry over its REST API. Ids and versions are preserved, since records and schemas use them."""

import json
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from graphlib import CycleError, TopologicalSorter
from http import HTTPStatus
from typing import Any, NamedTuple

from walrusmq.cli.copy.progress import CopyProgress
from walrusmq.cli.copy.sides import for_each
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.registry.imports import parsed
from walrusmq.client.registry.registry import RegistryError, SchemaRegistry, quoted
from walrusmq.runtime.text.plurals import counted
from walrusmq.schemas.errors import AmbiguousMessage, InvalidSchema
from walrusmq.schemas.formats import MissingExtra

SCHEMAS_TOPIC = "_schemas"
GLOBAL_CONFIG = "/config"
MAX_ROUNDS = 3
"""The most rounds of importing.

A soft-deleted version is imported in one round and deleted in the next. Only then can a later version with the same
schema be imported.
"""
MAX_SUBJECTS = 1_000_000
MAX_DOUBTED_BYTES = 16
"""Longer data always brings the schema that it names. It may be encrypted, or beyond the limits of our decoders."""
_CONTENT = ("schema", "schemaType", "references", "metadata", "ruleSet")
_WAY_OUT = "use an empty registry, or add --no-schemas if your clients keep theirs"
UNLISTED = (
    "a registry can't list aliases, or the settings of subjects without versions. So these are copied only for the "
    "subjects TOPIC-key and TOPIC-value: set any others yourself"
)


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
type Named = Mapping[str, Collection[int | str]]
"""For each topic, the ids and GUIDs that its records name."""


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


class SourceRegistry(RegistrySide):
    """The source's registry, with what it had at the last `look`."""

    def __init__(self, client: SchemaRegistry) -> None:
        super().__init__("source", client)
        self.versions: Listing = {}
        self.holders: dict[int | str, list[Place]] = {}
        """The versions that each id and GUID stands for."""
        self._contexts: dict[str, set[str]] = {}
        self._next_id = 1
        self._readers: dict[int, Callable[[bytes], object] | None] = {}

    async def look(self) -> None:
        """List all versions."""
        self.versions = await self.listing()
        self._next_id = 1 + max((entry.id for place, entry in self.versions.items() if not place.context), default=0)
        self.holders, self._contexts = {}, {}
        for place, entry in self.versions.items():
            self._contexts.setdefault(place.subject.removeprefix(place.context), set()).add(place.context)
            for name in (entry.id, entry.guid) if entry.guid else (entry.id,):
                self.holders.setdefault(name, []).append(place)

    async def has_news(self) -> bool:
        """Whether it has given out its next id since the last look."""
        unknown = (HTTPStatus.NOT_FOUND, HTTPStatus.FORBIDDEN)
        return await self.ask("GET", f"/schemas/ids/{self._next_id}", unless=unknown) is not None

    async def rules_out(self, schema_id: int, payload: bytes) -> bool:
        """Whether the schema of this id can't have written these bytes. A 64-bit number can begin like an id."""
        places = self.holders.get(schema_id)
        if len(payload) > MAX_DOUBTED_BYTES or not places or any(place.context for place in places):
            return False  # a record doesn't say which context its id belongs to

        if schema_id not in self._readers:
            self._readers[schema_id] = await self._reader_of(schema_id)
        try:
            if read := self._readers[schema_id]:
                read(payload)
        except AmbiguousMessage:
            return False
        except ValueError:
            return True
        return False

    async def _reader_of(self, schema_id: int) -> Callable[[bytes], object] | None:
        """None if the schema can't be used here. It is then copied, in case."""
        try:
            text = await self._client.schema(schema_id)
            if text.schema_type == "JSON":  # serializers needn't validate
                return json.loads
            return (await parsed(self._client, text)).decode
        except RegistryError, InvalidSchema, MissingExtra:
            return None

    def subjects_of(self, topic: str) -> list[str]:
        """The subjects that are named after a topic, in any context."""
        return [context + name for name in _usual_subjects(topic) for context in self._contexts.get(name, ())]

    def is_used_by(self, topics: Named) -> bool:
        """Whether a subject is named after one of these topics, or their records name one of its schemas."""
        return any(self.subjects_of(topic) or self.holders.keys() & named for topic, named in topics.items())


def _is_a_version(answer: dict[str, Any]) -> bool:
    references = answer.get("references") or []
    return (
        isinstance(answer.get("id"), int)
        and isinstance(answer.get("guid") or "", str)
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
    """Imports the source's schemas into the target. It stores nothing, so it can be repeated after an interruption.

    Unless ``is_whole``, it takes only what some topics need, and overwrites no setting of the target.
    A subject *clashes* if one of its ids or versions means something else on the target.
    """

    def __init__(self, source: SourceRegistry, target: RegistrySide, *, is_whole: bool) -> None:
        self.clashes: dict[str, str] = {}
        """The subjects that were left out, and why."""
        self.users: dict[str, set[str]] = {}
        """For each subject, the topics that need it."""
        self._source = source
        self._target = target
        self._is_whole = is_whole
        self._own: set[str] = set()
        """The subjects that are copied with their deletions and settings. Of others, only missing versions are."""
        self._shared_configs: dict[str, dict[str, Any]] = {}
        """The source's settings when they were last carried over, by path."""
        self._imported: set[Place] = set()

    @property
    def copied(self) -> int:
        """How many versions this run has imported."""
        return len(self._imported)

    def summary(self) -> str:
        """What this run has copied."""
        return f"copied {counted(self.copied, 'schema version')}"

    async def compare_ids(self, topics: Named) -> tuple[Listing, Listing]:
        """The source's versions that are to be copied, without the subjects that clash, and all of the target's."""
        ours = await self._target.listing()
        theirs = await self._choose(topics, ours)
        self.clashes = await self._find_clashes(theirs, ours)
        return {place: entry for place, entry in theirs.items() if place.subject not in self.clashes}, ours

    async def _choose(self, topics: Named, ours: Listing) -> Listing:
        """The topics' own subjects, the versions that their records name, and all that those refer to."""
        theirs, holders = self._source.versions, self._source.holders
        versions: dict[str, list[Place]] = {}
        for place in theirs:
            versions.setdefault(place.subject, []).append(place)

        usual = {topic: self._source.subjects_of(topic) for topic in topics}
        self._own.update(versions if self._is_whole else (), *usual.values())
        present = {place.subject for place in ours}
        alike = {(place.context, entry.id, entry.guid): entry.content for place, entry in ours.items()}

        def is_there(place: Place) -> bool:
            entry = theirs[place]
            return alike.get((place.context, entry.id, entry.guid)) == entry.content

        def rank(place: Place) -> tuple[object, ...]:
            return place.context, place.subject not in self._own, place not in ours, theirs[place].is_deleted, place

        chosen = set(theirs) if self._is_whole else set()
        self.users = {}
        for topic, named in topics.items():
            pending = [place for subject in usual[topic] for place in versions[subject]]
            pending += [min(holders[each], key=rank) for each in named if each in holders]
            pending = [place for place in pending if place.subject in self._own or not is_there(place)]
            for subject in () if self._is_whole else _usual_subjects(topic):
                config = await self._source.get(f"/config/{quoted(subject)}", dict, may_lack=True)
                pending += versions.get(str(config.get("alias")), ())

            seen = set()
            while pending:
                if (place := pending.pop()) in theirs and place not in seen:
                    seen.add(place)
                    pending += _references(place, theirs[place])
                    users = self.users.setdefault(place.subject, set())
                    if topic not in users and (place.subject in self._own or place.subject not in present):
                        self._own.add(place.subject)
                        pending += versions[place.subject]
                    users.add(topic)
            chosen |= seen
        return {place: theirs[place] for place in chosen}

    async def run(self, topics: Named, *, despite_clashes: bool = False) -> None:
        """Bring the target up to date."""
        theirs, ours = await self.compare_ids(topics)
        if self.clashes and not despite_clashes:
            return

        order = _in_order(theirs)
        subjects = {place.subject for place in theirs}
        # An interrupted run may have left subjects in import mode.
        await for_each(subjects & {place.subject for place in ours}, self._end_import)

        for _ in range(MAX_ROUNDS):
            missing = _find_missing_versions(order, theirs, ours)
            deleted = [at for at in reversed(order) if theirs[at].is_deleted and at in ours and not ours[at].is_deleted]
            deleted = [place for place in deleted if place.subject in self._own or place in self._imported]
            if not (missing or deleted):
                break

            for place in deleted:
                await self._target.ask("DELETE", f"/subjects/{quoted(place.subject)}/versions/{place.version}")
            await self._import(missing, theirs)
            ours = await self._target.listing()

        is_shared = not self._is_whole or any(place.subject not in subjects for place in ours)
        for path, (config, _) in (await self._find_other_configs(subjects, topics)).items():
            if config and (path != GLOBAL_CONFIG or not is_shared):
                self._shared_configs.setdefault(path, {}).update(config)
                level = config.pop("compatibilityLevel", None)
                await self._target.ask("PUT", path, {**config, "compatibility": level} if level else config)

    async def compare(self, topics: Named, progress: CopyProgress) -> None:
        """Report each difference, without writing."""
        theirs, ours = await self.compare_ids(topics)
        order = _in_order(theirs)
        for clash in self.clashes.values():
            progress.fail(clash)
        if self.clashes:
            return

        for place in _find_missing_versions(order, theirs, ours):
            progress.fail(f"the target's registry lacks {place}")
        for place in order:
            if place in ours and place.subject in self._own and ours[place].is_deleted != theirs[place].is_deleted:
                progress.fail(f"{place} is deleted only on the {'target' if ours[place].is_deleted else 'source'}")

        for path, (due, kept) in (await self._find_other_configs({place.subject for place in theirs}, topics)).items():
            if due:
                progress.fail(f"the target's registry has other settings at {path} than the source's {json.dumps(due)}")
            if kept:
                progress.notify(f"the target's registry keeps its own settings at {path}, not {json.dumps(kept)}")
        if theirs:
            progress.notify(UNLISTED)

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

    async def _find_other_configs(
        self, subjects: set[str], topics: Collection[str]
    ) -> dict[str, tuple[dict[str, Any], dict[str, Any]]]:
        """By path, the source's settings that the target lacks: those that it is to get, and those that it isn't."""
        usual = {subject for topic in topics for subject in _usual_subjects(topic)} - self.clashes.keys()
        found = {}

        async def compare(path: str) -> None:
            theirs = await self._source.get(path, dict, may_lack=True)
            ours = await self._target.get(path, dict, may_lack=True) if theirs else {}
            other = {key: value for key, value in theirs.items() if (value or None) != (ours.get(key) or None)}
            shared = self._shared_configs.get(path, {})
            stated = {key for key in other if path == GLOBAL_CONFIG or ours.get(key) not in (None, shared.get(key))}
            kept = {} if self._is_whole else {key: other.pop(key) for key in sorted(stated)}
            found[path] = other, kept

        paths = [f"/config/{quoted(subject)}" for subject in subjects & self._own | usual]
        await for_each([GLOBAL_CONFIG, *paths], compare)
        return dict(sorted(found.items()))


def _usual_subjects(topic: str) -> tuple[str, str]:
    return f"{topic}-key", f"{topic}-value"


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

"""The schema registry's requests that read schemas and subjects. Lists leave out what the client may not see."""

from collections.abc import Iterable

import walrusmq
from walrusmq.broker.registry.call import Call, Text, integer, version_number
from walrusmq.broker.registry.content import Json
from walrusmq.broker.registry.errors import Code, Refused, no_subject
from walrusmq.broker.registry.names import ALL_CONTEXTS, DEFAULT_CONTEXT, split, within
from walrusmq.broker.registry.shard import Version
from walrusmq.protocol.acls import Operation
from walrusmq.schemas.formats import SCHEMA_TYPES


async def root(call: Call) -> Json:
    return {}


async def no_associations(call: Call, *_: str) -> list[Json]:
    """Return no associations between topics and subjects. Serializers ask for them, but they aren't supported."""
    return []


async def schema_types(call: Call) -> list[str]:
    return list(SCHEMA_TYPES)


async def cluster(call: Call) -> Json:
    clusters = {"kafka-cluster": call.cluster_id, "schema-registry-cluster": "schema-registry"}
    return {"scope": {"path": [], "clusters": clusters}, "id": ""}


async def release(call: Call) -> Json:
    return {"version": walrusmq.__version__, "commitId": ""}


async def contexts(call: Call) -> list[str]:
    found = {split(subject)[0] async for subject in call.slicer.each(list(call.shard.subjects)) if call.sees(subject)}
    prefix = call.parameter("contextPrefix")
    return call.page(sorted(context for context in {DEFAULT_CONTEXT, *found} if context.startswith(prefix)))


async def subjects(call: Call) -> list[str]:
    only_deleted = _wants_only_deleted(call)
    with_deleted = only_deleted or call.flag("deleted")
    found = []
    async for subject in call.slicer.each(await _with_prefix(call, usual=ALL_CONTEXTS)):
        is_live = call.shard.latest(subject) is not None
        if not only_deleted if is_live else with_deleted:
            found.append(subject)
    return call.page(found)


async def schemas(call: Call) -> list[Json]:
    found: list[Version] = []
    async for subject in call.slicer.each(await _with_prefix(call, usual="")):
        versions = call.shard.versions(subject, deleted=call.flag("deleted"))
        found += versions[-1:] if call.flag("latestOnly") else versions
    return [await call.describe_version(version) async for version in call.slicer.each(call.page(found))]


async def versions(call: Call, given: str) -> list[int]:
    subject = call.subject(given)
    only_deleted = _wants_only_deleted(call)
    found = call.shard.versions(subject, deleted=only_deleted or call.flag("deleted"))
    if not found:
        raise no_subject(subject)
    return call.page([version.number for version in found if version.is_deleted or not only_deleted])


async def version(call: Call, given: str, number: str) -> Json:
    subject = call.resolve_subject(given)
    deleted = call.flag("deleted")
    await call.require_readable(subject, version_number(number), deleted=deleted)
    return await call.describe_version(call.version(subject, number, deleted=deleted))


async def text_of_version(call: Call, given: str, number: str) -> Text:
    return Text((await version(call, given, number))["schema"])


async def referrers(call: Call, given: str, number: str) -> list[int]:
    target = call.version(call.subject(given), number, deleted=True)
    found = call.shard.referrers.get((target.subject, target.number), ())
    return call.page(
        sorted({referrer.id for referrer in found if not referrer.is_deleted and call.sees(referrer.subject)})
    )


async def latest_with_metadata(call: Call, given: str) -> Json:
    subject = call.subject(given)
    wanted = dict(zip(call.query.get("key", ()), call.query.get("value", ()), strict=False))
    found = call.shard.versions(subject, deleted=call.flag("deleted"))
    if not found:
        raise no_subject(subject)
    async for candidate in call.slicer.each(reversed(found)):
        if wanted.items() <= candidate.content.properties.items():
            return await call.describe_version(candidate)
    raise Refused(Code.NO_SCHEMA, "Schema not found")


async def schema_by_id(call: Call, number: str) -> Json:
    found = await _first_seen(call, _with_id(call, number))
    highest = {"maxId": call.shard.highest_ids[found.context]} if call.flag("fetchMaxId") else {}
    return await call.schema_of(found) | highest


async def text_by_id(call: Call, number: str) -> Text:
    return Text((await schema_by_id(call, number))["schema"])


async def subjects_by_id(call: Call, number: str) -> list[str]:
    return call.page(sorted({use.subject for use in await _uses(call, number)}))


async def versions_by_id(call: Call, number: str) -> list[Json]:
    places = sorted((use.subject, use.number) for use in await _uses(call, number))
    return [{"subject": subject, "version": version} for subject, version in call.page(places)]


async def schema_by_guid(call: Call, guid: str) -> Json:
    return await call.schema_of(await _first_seen(call, _with_guid(call, guid)))


async def ids_by_guid(call: Call, guid: str) -> list[Json]:
    found = sorted({(version.context, version.id) for version in _with_guid(call, guid) if call.sees(version.subject)})
    return [{"context": context, "id": number} for context, number in found]


def _wants_only_deleted(call: Call) -> bool:
    return call.flag("deletedOnly") or call.flag("deleted_only")  # the second is from Python's client


async def _with_prefix(call: Call, usual: str) -> list[str]:
    """The subjects that ``subjectPrefix`` asks for, sorted."""
    prefix = call.query.get("subjectPrefix", [usual])[0]
    is_anywhere = prefix.startswith(ALL_CONTEXTS) and call.context == DEFAULT_CONTEXT
    wanted, start = split(within(call.context, prefix.removeprefix(ALL_CONTEXTS)))
    found = []
    async for subject in call.slicer.each(list(call.shard.subjects)):
        context, name = split(subject)
        if (is_anywhere or context == wanted) and name.startswith(start) and call.sees(subject):
            found.append(subject)
    return sorted(found)


def _with_id(call: Call, given: str) -> Iterable[Version]:
    """Return the versions with this schema id. Deserializers name no context, so other contexts may be searched too."""
    shard = call.shard
    number = integer(given) or 0
    context, name = split(within(call.context, call.parameter("subject")))
    found = shard.by_id.get((context, number), {})

    if context == DEFAULT_CONTEXT and (not found or (name and name not in shard.subjects)):
        for other in shard.highest_ids:
            there = shard.by_id.get((other, number), {})
            if there and (not name or any(split(version.subject)[1] == name for version in there)):
                return there

    if not found:
        raise Refused(Code.NO_SCHEMA, f"Schema {given} not found")
    return found


def _with_guid(call: Call, guid: str) -> Iterable[Version]:
    if guid.lower() not in call.shard.by_guid:
        raise Refused(Code.NO_SCHEMA, f"Schema {guid} not found")
    return call.shard.by_guid[guid.lower()]


async def _uses(call: Call, number: str) -> list[Version]:
    found = _with_id(call, number)
    await _first_seen(call, found)
    return [
        version for version in found if call.sees(version.subject) and (call.flag("deleted") or not version.is_deleted)
    ]


async def _first_seen(call: Call, versions: Iterable[Version]) -> Version:
    """Return the first version that the client may read, directly or through a reference. Raises Refused if none."""
    found = next((version for version in versions if call.sees(version.subject)), None)
    found = found or next(iter(await call.find_imports(versions)), None)
    if found is None:
        why = f"this needs {Operation.DESCRIBE.name} on the topic of a subject that has the schema"
        raise Refused(Code.FORBIDDEN, f"User is denied operation: {why}.")
    return found

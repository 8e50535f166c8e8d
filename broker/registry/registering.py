"""The requests that bring a schema: to register it, to look it up, or to check its compatibility."""

from __future__ import annotations

import re
import uuid
from collections.abc import Sequence

from walrusmq.broker.registry.call import Call, version_number
from walrusmq.broker.registry.content import (
    LATEST,
    Content,
    Json,
    Reference,
    checked_metadata,
    checked_rules,
    is_number,
    merged_metadata,
    merged_rules,
    packed,
    unpacked,
)
from walrusmq.broker.registry.errors import Code, Refused, no_subject, no_version
from walrusmq.broker.registry.names import check_subject, split, within
from walrusmq.broker.registry.parsing import digest_of, no_target, source_of
from walrusmq.broker.registry.records import schema_record
from walrusmq.broker.registry.shard import Version
from walrusmq.protocol.acls import Operation
from walrusmq.schemas.schema import Problem

MAX_PROBLEMS = 20
"""How many reasons an answer gives."""
MAX_COMPARED_VERSIONS = 1000
"""How many of a subject's versions are searched for another spelling of a text."""
VERSION_PROPERTY = "confluent:version"
"""A property of the metadata that holds the version. It makes an old text a new version."""


async def register(call: Call, given: str) -> Json:
    subject, fields = call.subject(given, Operation.WRITE), call.fields()
    check_subject(subject)
    shard, context = call.shard, split(subject)[0]
    wanted_id, wanted_number = _number(fields, "id"), _number(fields, "version")
    if shard.mode(subject) == "IMPORT" and wanted_id > 0:
        return await _import(call, subject, fields, wanted_id, wanted_number)
    sent = _asked(call, subject, fields)
    if sent.schema_type == "PROTOBUF" and re.fullmatch(r"[A-Za-z0-9+/]+=*", sent.text):
        # confluent-kafka caches the answer, and a deserializer with the same client can only read a descriptor.
        call.query.setdefault("format", ["serialized"])
    asked = await _canonical(call, subject, sent)
    last = shard.latest(subject, deleted=True)
    number = 1 if last is None else last.number + 1
    content = _completed(call, subject, asked, number, is_numbered=wanted_number == LATEST)
    known = await _find(call, subject, asked) or await _find(call, subject, content)
    if known is not None and wanted_id in (0, LATEST, known.id):
        if wanted_number in (0, known.number) or (wanted_number == LATEST and known is shard.latest(subject)):
            return await call.described(known)
        content = _completed(call, subject, asked, number, is_numbered=True)
    await _canonical(call, subject, sent, is_new=True)  # only now, so that a producer of an old schema keeps working
    call.require_writable(subject)
    if wanted_id > 0:
        raise Refused(Code.NOT_PERMITTED, f"Subject {subject} is not in import mode, so the registry chooses the id")
    if shard.mode(subject) != "READWRITE":
        raise Refused(Code.NOT_PERMITTED, f"Subject {subject} is not in read-write mode: an import needs an id")
    if wanted_number > 0 and wanted_number != number:
        raise Refused(Code.INVALID_SCHEMA, f"Version is not one more than previous version: the next is {number}")
    if reasons := await _incompatibilities(call, subject, content, _checked_versions(call, subject, content)):
        raise Refused(
            Code.INCOMPATIBLE,
            f'Schema being registered is incompatible with an earlier schema for subject "{subject}", '
            f"details: [{' '.join(reasons)}]",
        )
    twins = list(shard.by_content.get((context, content), ()))
    schema_id, guid = (twins[0].id, twins[0].guid) if twins else (shard.next_id(context), content.guid())
    answer = await _add(call, Version(subject, number, schema_id, guid, content, is_deleted=False))
    replaced = [each for each in twins if each.subject == subject and each.is_deleted]
    call.changes += shard.removal_of([each for each in replaced if (subject, each.number) not in shard.referrers])
    return answer


async def look_up(call: Call, given: str) -> Json:
    subject, fields, deleted = call.subject(given), call.fields(), call.flag("deleted")
    if call.shard.latest(subject, deleted=deleted) is None:
        raise no_subject(subject)
    asked = await _canonical(call, subject, _asked(call, subject, fields, deleted=True))
    found = await _find(call, subject, asked, deleted=deleted)
    found = found or await _find(call, subject, _completed(call, subject, asked, 0), deleted=deleted)
    if found is None:
        raise Refused(Code.NO_SCHEMA, "Schema not found")
    return await call.described(found)


async def check(call: Call, given: str, number: str | None = None) -> Json:
    """Against one version, or against those that registering would check."""
    subject, fields = call.subject(given), call.fields()
    wanted = None if number is None else version_number(number)
    old = call.shard.latest(subject) if wanted in (None, LATEST) else call.shard.version(subject, wanted or 0)
    if wanted not in (None, LATEST) and (old is None or old.is_deleted):
        raise no_version(wanted or 0)
    asked = await _canonical(call, subject, _asked(call, subject, fields), is_new=True)
    content = _completed(call, subject, asked, 0)
    against = _checked_versions(call, subject, content) if wanted is None or old is None else [old]
    reasons = await _incompatibilities(call, subject, content, against)
    return {"is_compatible": not reasons, **({"messages": reasons} if call.flag("verbose") else {})}


async def _import(call: Call, subject: str, fields: Json, schema_id: int, number: int) -> Json:
    """The text is kept byte for byte, since records may name it by its GUID."""
    shard, content = call.shard, _asked(call, subject, fields, deleted=True)
    canonical = await _canonical(call, subject, content)
    is_descriptor = content.schema_type == "PROTOBUF" and not {";", "{"} & set(content.text)
    if is_descriptor or call.flag("normalize"):
        content = canonical
    holders = list(shard.by_id.get((split(subject)[0], schema_id), ()))
    if holders and holders[0].content != content:
        if await _find_among(call, holders[:1], canonical, is_exact=True) is None:
            raise Refused(Code.NOT_PERMITTED, f"Overwrite new schema with id {schema_id} is not permitted.")
        content = holders[0].content
    if number <= 0:
        own = [each.number for each in holders if each.subject == subject and not each.is_deleted]
        last = shard.latest(subject, deleted=True)
        number = own[0] if own else 1 if last is None else last.number + 1
    old = shard.version(subject, number)
    if old is not None and old.id != schema_id:
        raise Refused(Code.NOT_PERMITTED, f"Version {number} of subject {subject} exists, and has the id {old.id}.")
    if old is not None and not old.is_deleted:
        return await call.described(old)
    guid = holders[0].guid if holders else _imported_guid(call, fields, content)
    return await _add(call, Version(subject, number, schema_id, guid, content, is_deleted=False))


def _imported_guid(call: Call, fields: Json, content: Content) -> str:
    try:
        guid = str(uuid.UUID(str(fields.get("guid") or content.guid())))
    except ValueError:
        raise Refused(Code.INVALID_SCHEMA, "Invalid schema: its guid is no UUID.") from None
    holder = next(iter(call.shard.by_guid.get(guid, ())), None)
    if holder is not None and holder.content != content and not guid == content.guid() == holder.content.guid():
        raise Refused(Code.NOT_PERMITTED, f"Another schema has the guid {guid}.")
    return guid


async def _add(call: Call, new: Version) -> Json:
    call.require_room()
    if not is_number(new.number):
        raise Refused(Code.NOT_PERMITTED, f"Subject {new.subject} has used up its version numbers.")
    call.changes.append(schema_record(new.subject, new.number, new.id, new.guid, new.content))
    return await call.described(new)


def _number(fields: Json, name: str) -> int:
    """0 if it isn't given."""
    number = fields.get(name) or 0
    if not is_number(number, LATEST):
        raise Refused(Code.INVALID_VERSION if name == "version" else Code.INVALID_SCHEMA, f"The {name} is not valid.")
    return int(number)


def _asked(call: Call, subject: str, fields: Json, *, deleted: bool = False) -> Content:
    """What the client has sent. Without a text, it gives the latest version other metadata or rules."""
    content = Content.of(fields)
    if not content.text.strip():
        latest = call.shard.latest(subject)
        if latest is None or not (content.metadata or content.rules):
            raise Refused(Code.INVALID_SCHEMA, "Empty schema")
        return latest.content._replace(metadata=content.metadata, rules=content.rules)
    references = []
    for name, given, number in content.references:
        other = within(split(subject)[0], given)
        call.require(Operation.DESCRIBE, other)
        target = call.shard.latest(other) if number == LATEST else call.shard.version(other, number)
        if target is None or (target.is_deleted and not deleted):
            raise no_target(given, number)
        references.append(Reference(name, given, target.number))
    return content._replace(references=tuple(references))


def _normalizes(call: Call, subject: str) -> bool:
    return call.flag("normalize") or call.shard.config(subject).get("normalize") is True


async def _canonical(call: Call, subject: str, content: Content, *, is_new: bool = False) -> Content:
    normalize = _normalizes(call, subject)
    source = source_of(call.shard, split(subject)[0], content, is_new=is_new)
    text = await call.parser.canonical(source, normalize=normalize)
    references = tuple(sorted(set(content.references))) if normalize else content.references
    return content._replace(text=text, references=references)


def _completed(call: Call, subject: str, asked: Content, number: int, *, is_numbered: bool = False) -> Content:
    """Add the latest version's metadata and rules if it has none, and the defaults and overrides of the subject."""
    config, latest = call.shard.config(subject), call.shard.latest(subject)
    before = asked if latest is None else latest.content
    metadata = merged_metadata(
        checked_metadata(config.get("defaultMetadata")),
        unpacked(asked.metadata or before.metadata),
        checked_metadata(config.get("overrideMetadata")),
    )
    rules = merged_rules(
        checked_rules(config.get("defaultRuleSet")),
        unpacked(asked.rules or before.rules),
        checked_rules(config.get("overrideRuleSet")),
    )
    if number and (is_numbered or VERSION_PROPERTY in metadata.get("properties", ())):
        metadata = merged_metadata(metadata, {"properties": {VERSION_PROPERTY: str(number)}})
    return asked._replace(metadata=packed(metadata), rules=packed(rules))


async def _find(call: Call, subject: str, content: Content, *, deleted: bool = False) -> Version | None:
    """The subject's latest version with this canonical content."""
    twins = call.shard.by_content.get((split(subject)[0], content), {})
    own = call.shard.subjects.get(subject, {})
    fewer = twins if len(twins) <= len(own) else own.values()
    found = [each for each in fewer if each in twins and each.subject == subject and (deleted or not each.is_deleted)]
    if found:
        return max(found, key=lambda each: each.number)
    return await _find_among(call, call.shard.versions(subject, deleted=deleted)[-MAX_COMPARED_VERSIONS:], content)


async def _find_among(
    call: Call, versions: Sequence[Version], content: Content, *, is_exact: bool = False
) -> Version | None:
    """The last that has this content in any spelling. Unless ``is_exact``, absent metadata and rules match all."""
    normalize, digest = bool(versions) and _normalizes(call, versions[0].subject), digest_of(content.text)
    async for each in call.slicer.each(reversed(versions)):
        stored = each.content
        pairs = (content.metadata, stored.metadata), (content.rules, stored.rules)
        if any(asked != has and (asked or is_exact) for asked, has in pairs):
            continue
        if stored.schema_type != content.schema_type or set(stored.references) != set(content.references):
            continue
        if normalize not in each.digests:
            try:
                text = await call.parser.canonical(source_of(call.shard, each.context, stored), normalize=normalize)
            except Refused as refusal:
                if refusal.code != Code.INVALID_SCHEMA:
                    raise
                text = stored.text  # another registry has accepted it
            each.digests[normalize] = digest_of(text)
        if each.digests[normalize] == digest:
            return each
    return None


def _checked_versions(call: Call, subject: str, content: Content) -> list[Version]:
    """Those that a new version must be compatible with, the newest first."""
    config, versions = call.shard.config(subject), call.shard.versions(subject)[::-1]
    if group := config.get("compatibilityGroup"):
        own = content.properties.get(group)
        versions = [each for each in versions if each.content.properties.get(group) == own]
    return versions if config["compatibilityLevel"].endswith("_TRANSITIVE") else versions[:1]


async def _incompatibilities(call: Call, subject: str, content: Content, versions: Sequence[Version]) -> list[str]:
    """What is wrong against the first of the versions that the content doesn't fit."""
    level = call.shard.config(subject)["compatibilityLevel"]
    new = source_of(call.shard, split(subject)[0], content)
    for version in versions if level != "NONE" else ():
        old, name = source_of(call.shard, version.context, version.content), f"version {version.number}"
        reasons = []
        if old.content.schema_type != content.schema_type:
            change = f"{name} is {old.content.schema_type}, and the new schema is {content.schema_type}"
            reasons.append(f"SCHEMA_TYPE_CHANGED: {change}. Use another subject, or the level NONE.")
        else:
            if not level.startswith("FORWARD"):
                problems = await call.parser.problems(new, old)
                reasons += [_worded(each, f"The new schema can't read data of {name}") for each in problems]
            if not level.startswith("BACKWARD"):
                problems = await call.parser.problems(old, new)
                reasons += [_worded(each, f"Readers with {name} can't read the new data") for each in problems]
        if reasons:
            return [*reasons[:MAX_PROBLEMS], f"The compatibility level is {level}."]
    return []


def _worded(problem: Problem, direction: str) -> str:
    reason, way_out = problem.reason.rstrip("."), problem.way_out.rstrip(".")
    return f"{direction}: {problem.field}: {reason} ({problem.rule}). {way_out[:1].upper()}{way_out[1:]}."

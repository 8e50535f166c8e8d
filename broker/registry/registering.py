"""The schema registry's requests that contain a schema: to register it, look it up, or check its compatibility."""

import re
import uuid
from collections.abc import Sequence

from walrusmq.broker.registry.call import Call, version_number
from walrusmq.broker.registry.checking import checked_versions, incompatibilities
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
    pack_json,
    unpack_json,
)
from walrusmq.broker.registry.errors import Code, Refused, no_subject, no_version
from walrusmq.broker.registry.finding import (
    VERSION_PROPERTY,
    as_counterpart,
    canonical,
    in_any_spelling,
    normalizes,
    with_text,
)
from walrusmq.broker.registry.names import check_subject, split, within
from walrusmq.broker.registry.parsing import no_target
from walrusmq.broker.registry.records import schema_record
from walrusmq.broker.registry.shard import Version
from walrusmq.protocol.acls import Operation


async def register(call: Call, given: str) -> Json:
    subject = call.resolve_subject(given)
    imported = await _find_imported(call, subject, Operation.WRITE)
    fields = call.fields()
    if fields.get("schemaType") == "PROTOBUF" and re.fullmatch(r"[A-Za-z0-9+/]+=*", str(fields.get("schema"))):
        # Answer a Protobuf descriptor with a descriptor. confluent-kafka caches the answer, and its deserializer can't
        # read the text form.
        call.query.setdefault("format", ["serialized"])
    if imported is not None:
        return await call.describe_version(imported)

    check_subject(subject)
    shard = call.shard
    context = split(subject)[0]
    wanted_id = _number(fields, "id")
    wanted_number = _number(fields, "version")
    if shard.mode(subject) == "IMPORT" and wanted_id > 0:
        return await _import(call, subject, fields, wanted_id, wanted_number)

    sent = await _read_content(call, subject, fields)
    known = await _find(call, subject, sent, shard.versions(subject))
    is_numbered = wanted_number == LATEST
    if known is None:
        # A generated Protobuf class whose descriptor differs from its .proto file is registered as a new version. The
        # file's version is used instead if the subject is read-only, or if an old schema would become the latest.
        versions = shard.versions(subject)
        is_writable = shard.mode(subject) == "READWRITE"
        known = await as_counterpart(call, subject, versions[:-1] if is_writable else versions, sent)
    if known is not None and wanted_id in (0, LATEST, known.id):
        if wanted_number in (0, known.number) or (wanted_number == LATEST and known is shard.latest(subject)):
            return await call.describe_version(known)
        is_numbered = True

    # Validate strictly only now, so that producers of a schema that is already registered keep working.
    asked = await canonical(call, subject, sent, is_new=True)
    last = shard.latest(subject, deleted=True)
    number = 1 if last is None else last.number + 1
    content = _complete_content(call, subject, asked, number, is_numbered=is_numbered)

    call.require_writable(subject)
    if wanted_id > 0:
        raise Refused(Code.NOT_PERMITTED, f"Subject {subject} is not in import mode, so the registry chooses the id")
    if shard.mode(subject) != "READWRITE":
        raise Refused(Code.NOT_PERMITTED, f"Subject {subject} is not in read-write mode: an import needs an id")
    if wanted_number > 0 and wanted_number != number:
        raise Refused(Code.INVALID_SCHEMA, f"Version is not one more than previous version: the next is {number}")
    if reasons := await incompatibilities(call, subject, content, checked_versions(call, subject, content)):
        raise Refused(
            Code.INCOMPATIBLE,
            f'Schema being registered is incompatible with an earlier schema for subject "{subject}", '
            f"details: [{' '.join(reasons)}]",
        )

    twins = list(shard.by_content.get((context, content), ()))
    if twins:
        schema_id = twins[0].id
        guid = twins[0].guid
    else:
        schema_id = shard.next_id(context)
        guid = content.guid()
    answer = await _add(call, Version(subject, number, schema_id, guid, content, is_deleted=False))
    replaced = [twin for twin in twins if twin.subject == subject and twin.is_deleted]
    call.changes += shard.removal_of([twin for twin in replaced if (subject, twin.number) not in shard.referrers])
    return answer


async def look_up(call: Call, given: str) -> Json:
    subject = call.resolve_subject(given)
    deleted = call.flag("deleted")
    found = await _find_imported(call, subject, Operation.DESCRIBE)
    fields = call.fields()
    if not (versions := call.shard.versions(subject, deleted=deleted)):
        raise no_subject(subject)
    if found is None and Content.of(fields).text.strip():
        sent = await _read_content(call, subject, fields, deleted=True)
        found = await _find(call, subject, sent, versions) or await as_counterpart(call, subject, versions, sent)
    if found is None:
        raise Refused(Code.NO_SCHEMA, "Schema not found")
    return await call.describe_version(found)


async def check(call: Call, given: str, number: str | None = None) -> Json:
    """Check a schema's compatibility with one version, or with all versions that registering it would check."""
    subject = call.subject(given)
    fields = call.fields()
    wanted = None if number is None else version_number(number)
    old = call.shard.latest(subject) if wanted in (None, LATEST) else call.shard.version(subject, wanted or 0)
    if wanted not in (None, LATEST) and (old is None or old.is_deleted):
        raise no_version(wanted or 0)

    asked = await canonical(call, subject, await _read_content(call, subject, fields), is_new=True)
    content = _complete_content(call, subject, asked, 0)
    against = checked_versions(call, subject, content) if wanted is None or old is None else [old]
    reasons = await incompatibilities(call, subject, content, against)

    response: Json = {"is_compatible": not reasons}
    if call.flag("verbose"):
        response["messages"] = reasons
    return response


async def _import(call: Call, subject: str, fields: Json, schema_id: int, number: int) -> Json:
    """Register a schema under a given id. Its text is kept exactly, since records may refer to it by its GUID."""
    shard = call.shard
    content = await _read_content(call, subject, fields, deleted=True)
    printed = await canonical(call, subject, content)
    is_descriptor = content.schema_type == "PROTOBUF" and not {";", "{"} & set(content.text)
    if is_descriptor or call.flag("normalize"):
        content = printed

    holders = list(shard.by_id.get((split(subject)[0], schema_id), ()))
    if holders and holders[0].content != content:
        held = holders[0].content
        is_alike = (
            set(held.references) == set(printed.references)
            and held.metadata == printed.metadata
            and held.rules == printed.rules
        )
        if not is_alike or await in_any_spelling(call, holders[:1], printed) is None:
            raise Refused(Code.NOT_PERMITTED, f"Overwrite new schema with id {schema_id} is not permitted.")
        content = held

    if number <= 0:
        own = [holder.number for holder in holders if holder.subject == subject and not holder.is_deleted]
        last = shard.latest(subject, deleted=True)
        next_number = 1 if last is None else last.number + 1
        number = own[0] if own else next_number

    old = shard.version(subject, number)
    if old is not None and old.id != schema_id:
        raise Refused(Code.NOT_PERMITTED, f"Version {number} of subject {subject} exists, and has the id {old.id}.")
    if old is not None and not old.is_deleted:
        return await call.describe_version(old)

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
    return await call.describe_version(new)


def _number(fields: Json, name: str) -> int:
    """Return the request's ``id`` or ``version``, or 0 if it is missing. Raises Refused."""
    number = fields.get(name) or 0
    if not is_number(number, LATEST):
        raise Refused(Code.INVALID_VERSION if name == "version" else Code.INVALID_SCHEMA, f"The {name} is not valid.")
    return int(number)


async def _read_content(call: Call, subject: str, fields: Json, *, deleted: bool = False) -> Content:
    """Return the content in a request. Without a schema text, it is the latest version with new metadata or rules."""
    content = Content.of(fields)
    if not content.text.strip():
        latest = call.shard.latest(subject)
        if latest is None or not (content.metadata or content.rules):
            raise Refused(Code.INVALID_SCHEMA, "Empty schema")
        return latest.content._replace(metadata=content.metadata, rules=content.rules)

    references = []
    for name, given, number in content.references:
        other = within(split(subject)[0], given)
        await call.require_readable(other, number)
        target = call.shard.latest(other) if number == LATEST else call.shard.version(other, number)
        if target is None or (target.is_deleted and not deleted):
            raise no_target(given, number)
        references.append(Reference(name, given, target.number))
    return content._replace(references=tuple(references))


async def _find(call: Call, subject: str, sent: Content, versions: Sequence[Version]) -> Version | None:
    """Find the version that matches what the client has sent. Raises Refused for an invalid schema without a match."""
    exact = await with_text(call, versions, sent) or await with_text(
        call, versions, _complete_content(call, subject, sent, 0)
    )
    if exact and not normalizes(call, subject):  # A client that normalizes may number Protobuf's messages differently.
        return exact

    try:
        asked = await canonical(call, subject, sent)
    except Refused as refusal:
        if exact is None or refusal.code != Code.INVALID_SCHEMA:
            raise
        return exact
    if exact and await in_any_spelling(call, [exact], asked):
        return exact

    found = await in_any_spelling(call, versions, asked)
    completed = _complete_content(call, subject, asked, 0)
    return found if found or completed == asked else await in_any_spelling(call, versions, completed)


async def _find_imported(call: Call, subject: str, operation: Operation) -> Version | None:
    """Check a client's right to a subject.

    A client without that permission may still look up a version that its own schemas import.

    Serializers register or look up each import before their own schema. Returns the imported version, or None if the
    client has the permission.
    """
    if not call.may(operation, subject) and (versions := await call.find_imports(call.shard.versions(subject))):
        sent = await _read_content(call, subject, fields := call.fields())
        if str(fields.get("schema") or "").strip():
            found = await _find(call, subject, sent, versions) or await as_counterpart(call, subject, versions, sent)
            if found is not None:
                return found
    call.require(operation, subject)
    return None


def _complete_content(call: Call, subject: str, asked: Content, number: int, *, is_numbered: bool = False) -> Content:
    """Fill in missing metadata and rules from the latest version, and apply the subject's defaults and overrides."""
    config = call.shard.config(subject)
    latest = call.shard.latest(subject)
    before = asked if latest is None else latest.content

    metadata = merged_metadata(
        checked_metadata(config.get("defaultMetadata")),
        unpack_json(asked.metadata or before.metadata),
        checked_metadata(config.get("overrideMetadata")),
    )
    rules = merged_rules(
        checked_rules(config.get("defaultRuleSet")),
        unpack_json(asked.rules or before.rules),
        checked_rules(config.get("overrideRuleSet")),
    )

    if number and (is_numbered or VERSION_PROPERTY in metadata.get("properties", ())):
        metadata = merged_metadata(metadata, {"properties": {VERSION_PROPERTY: str(number)}})
    return asked._replace(metadata=pack_json(metadata), rules=pack_json(rules))

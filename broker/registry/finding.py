"""Finds the registered version that matches a schema, even if the client formats (*spells*) the schema differently."""

from collections.abc import Sequence

from walrusmq.broker.registry.call import Call
from walrusmq.broker.registry.content import Content, merged_metadata, pack_json, unpack_json
from walrusmq.broker.registry.errors import Code, Refused
from walrusmq.broker.registry.names import split
from walrusmq.broker.registry.parsing import source_of
from walrusmq.broker.registry.shard import Version
from walrusmq.schemas.sources import Sources

MAX_COMPARED_VERSIONS = 1000
"""How many of a subject's versions are searched for another spelling of a text."""
VERSION_PROPERTY = "confluent:version"
"""The metadata property that holds the version number. With it, an old text can be registered as a new version."""


def normalizes(call: Call, subject: str) -> bool:
    """Whether the request or the subject's configuration asks for schemas to be normalized."""
    return call.flag("normalize") or call.shard.config(subject).get("normalize") is True


async def canonical(call: Call, subject: str, content: Content, *, is_new: bool = False) -> Content:
    """Return the content in its stored form. ``is_new`` adds the stricter checks for new schemas. Raises Refused."""
    normalize = normalizes(call, subject)
    if content.schema_type == "AVRO" and call.shard.config(subject).get("validateNewSchemas") is False:
        is_new = False
    source = source_of(call.shard, split(subject)[0], content, is_new=is_new)
    text = await call.parser.run(Sources.canonical, source, normalize)
    references = tuple(sorted(set(content.references))) if normalize else content.references
    return content._replace(text=text, references=references)


async def with_text(call: Call, versions: Sequence[Version], content: Content) -> Version | None:
    """Find the latest version with exactly this text.

    Nothing is parsed, so this finds even schemas that we can't parse.
    """
    found = None
    async for version in call.slicer.each(reversed(versions)):
        if version.content == content:
            return version
        if found is None and version.content.text == content.text and _may_match(content, version):
            found = version
    return found


async def in_any_spelling(call: Call, versions: Sequence[Version], content: Content) -> Version | None:
    """Find the latest version that is equivalent to this canonical content. An exact match of the text comes first."""
    if found := await with_text(call, versions, content):
        return found

    wanted = None
    async for version in call.slicer.each(reversed(versions[-MAX_COMPARED_VERSIONS:])):
        if not _may_match(content, version, may_be_resolved=content.schema_type == "AVRO"):
            continue

        normalize = normalizes(call, version.subject)
        wanted = wanted or await _identity(call, version.context, content, normalize)
        if not wanted:
            return None

        if normalize not in version.digests:
            version.digests[normalize] = await _identity(call, version.context, version.content, normalize)
        if version.digests[normalize] == wanted:
            return version
    return None


async def as_counterpart(call: Call, subject: str, versions: Sequence[Version], content: Content) -> Version | None:
    """Match the descriptor of a generated Protobuf class to the ``.proto`` file that it was generated from.

    The two can differ if a nested message follows a map field. See `Sources.harmless_counterpart`.
    """
    if content.schema_type != "PROTOBUF" or not versions:
        return None
    source = source_of(call.shard, split(subject)[0], content)
    text = await call.parser.run(Sources.harmless_counterpart, source, subject.endswith(".proto"))
    return await in_any_spelling(call, versions, content._replace(text=text)) if text else None


async def _identity(call: Call, context: str, content: Content, normalize: bool) -> bytes:
    """Return a digest that equivalent schemas have in common, or empty bytes if the text can't be parsed."""
    try:
        return await call.parser.run(Sources.identity, source_of(call.shard, context, content), normalize)
    except Refused as refusal:
        if refusal.code != Code.INVALID_SCHEMA:
            raise
        return b""


def _may_match(asked: Content, version: Version, *, may_be_resolved: bool = False) -> bool:
    """Compare everything but the texts. If ``asked`` has no metadata or no rules, any stored ones match.

    With ``may_be_resolved``, ``asked`` may also lack the references, because its text has them inlined.
    """
    stored = version.content
    if asked.schema_type != stored.schema_type or asked.rules not in ("", stored.rules):
        return False
    if set(asked.references) != set(stored.references) and (asked.references or not may_be_resolved):
        return False
    if asked.metadata in ("", stored.metadata):
        return True

    implied = {"properties": {VERSION_PROPERTY: str(version.number)}}  # Either side may leave this out.
    asked_metadata = merged_metadata(implied, unpack_json(asked.metadata))
    stored_metadata = merged_metadata(implied, unpack_json(stored.metadata))
    return pack_json(asked_metadata) == pack_json(stored_metadata)

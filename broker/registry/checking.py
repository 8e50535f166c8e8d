"""Checks whether a schema is compatible with a subject's earlier versions, and explains why not."""

from collections.abc import Sequence

from walrusmq.broker.registry.call import Call
from walrusmq.broker.registry.content import Content
from walrusmq.broker.registry.names import split
from walrusmq.broker.registry.parsing import source_of
from walrusmq.broker.registry.shard import Version
from walrusmq.schemas.errors import Problem
from walrusmq.schemas.sources import Source, Sources

MAX_PROBLEMS = 20
"""How many reasons an answer gives."""
RESERVED_PROPERTY = "confluent:reserved"
"""The metadata property with a comma-separated list of names that no top-level field may have."""


def checked_versions(call: Call, subject: str, content: Content) -> list[Version]:
    """Return the versions that a new version must be compatible with, the newest first."""
    config = call.shard.config(subject)
    versions = call.shard.versions(subject)[::-1]
    if group := config.get("compatibilityGroup"):
        own = content.properties.get(group)
        versions = [version for version in versions if version.content.properties.get(group) == own]
    return versions if config["compatibilityLevel"].endswith("_TRANSITIVE") else versions[:1]


async def incompatibilities(call: Call, subject: str, content: Content, versions: Sequence[Version]) -> list[str]:
    """Return the reasons why ``content`` is incompatible, for the first version that it conflicts with."""
    level = call.shard.config(subject)["compatibilityLevel"]
    new = source_of(call.shard, split(subject)[0], content)
    if reasons := await _misused_reserved_fields(call, subject, content, new):
        return reasons[:MAX_PROBLEMS]
    if level == "NONE":
        return []

    for version in versions:
        old = source_of(call.shard, version.context, version.content)
        name = f"version {version.number}"
        reasons = []
        if old.schema_type != content.schema_type:
            change = f"{name} is {old.schema_type}, and the new schema is {content.schema_type}"
            reasons.append(f"SCHEMA_TYPE_CHANGED: {change}. Use another subject, or the level NONE.")
        else:
            if not level.startswith("FORWARD"):
                problems = await call.parser.run(Sources.problems, new, old)
                reasons += [
                    _describe_problem(problem, f"The new schema can't read data of {name}") for problem in problems
                ]
            if not level.startswith("BACKWARD"):
                problems = await call.parser.run(Sources.problems, old, new)
                reasons += [
                    _describe_problem(problem, f"Readers with {name} can't read the new data") for problem in problems
                ]

        if reasons:
            return [*reasons[:MAX_PROBLEMS], f"The compatibility level is {level}."]
    return []


def _describe_problem(problem: Problem, direction: str) -> str:
    reason = problem.reason.rstrip(".")
    way_out = problem.way_out.rstrip(".")
    return f"{direction}: {problem.field}: {reason} ({problem.rule}). {way_out[:1].upper()}{way_out[1:]}."


async def _misused_reserved_fields(call: Call, subject: str, content: Content, source: Source) -> list[str]:
    """With ``validateFields``, report reserved names that are used or dropped, whatever the compatibility level.

    Clients match parts of these messages.
    """
    if call.shard.config(subject).get("validateFields") is not True:
        return []
    latest = call.shard.latest(subject)
    reserved = _read_reserved_fields(content)
    dropped = _read_reserved_fields(latest.content) - reserved if latest else ()
    used = reserved & await call.parser.run(Sources.field_names, source)
    return [
        *(f"It has the reserved field {name} removed from its metadata. Keep it there." for name in sorted(dropped)),
        *(f"A field conflicts with the reserved field {name}. Choose another name." for name in sorted(used)),
    ]


def _read_reserved_fields(content: Content) -> set[str]:
    return set(map(str.strip, content.properties.get(RESERVED_PROPERTY, "").split(","))) - {""}

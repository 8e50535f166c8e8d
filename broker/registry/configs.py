"""The schema registry's ``/config`` and ``/mode``. Each applies to a subject, a context, or the whole registry."""

from typing import Any

from walrusmq.broker.registry.call import Call
from walrusmq.broker.registry.content import Json, checked_metadata, checked_rules
from walrusmq.broker.registry.errors import Code, Refused, no_subject
from walrusmq.broker.registry.names import GLOBAL, check_subject, split, within
from walrusmq.broker.registry.records import CONFIG, MODE, subject_record
from walrusmq.broker.registry.shard import Version
from walrusmq.protocol.acls import Operation

LEVELS = ("NONE", *(level + reach for level in ("BACKWARD", "FORWARD", "FULL") for reach in ("", "_TRANSITIVE")))
MODES = ("READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT")
_PLAIN_FIELDS = {"alias": str, "normalize": bool, "validateFields": bool, "validateRules": bool}
_PLAIN_FIELDS |= {"compatibilityGroup": str, "validateNewSchemas": bool}


async def config(call: Call, given: str = GLOBAL) -> Json:
    scope = _readable(call, given)
    if not given or scope == GLOBAL or call.flag("defaultToGlobal"):
        return call.shard.config(scope)
    if scope not in call.shard.configs:
        raise Refused(Code.NO_CONFIG, f"Subject '{scope}' does not have subject-level compatibility configured")
    return call.shard.configs[scope]


async def set_config(call: Call, given: str = GLOBAL) -> Json:
    """Update a configuration, and return all its fields. Omitted fields stay as they are, and null removes a field.

    The level is called ``compatibility`` here, and ``compatibilityLevel`` when it is stored or read.
    """
    scope = _changeable(call, given)
    fields = call.fields()
    changed = {name: _check_field(name, value) for name, value in fields.items() if value is not None}
    changed = {name: value for name, value in changed.items() if value is not None}

    if changed.get("alias"):  # an alias redirects clients, so it needs the permission on its target too
        call.require(Operation.ALTER_CONFIGS, within(split(scope)[0], changed["alias"]))
    call.require_writable(scope)
    call.require_room()

    before = _rename_field(call.shard.configs.get(scope, {}), "compatibilityLevel", "compatibility")
    after = {name: value for name, value in before.items() if fields.get(name, value) is not None} | changed
    if after:
        call.changes.append(subject_record(CONFIG, scope, _rename_field(after, "compatibility", "compatibilityLevel")))
    else:
        call.changes += call.shard.removal(CONFIG, scope)
    return after if fields else {"compatibility": call.shard.config(scope)["compatibilityLevel"]} | after


async def delete_config(call: Call, given: str = GLOBAL) -> Json:
    scope = _changeable(call, given)
    if given and scope not in call.shard.configs:
        raise no_subject(scope)
    call.require_writable(scope)
    call.changes += call.shard.removal(CONFIG, scope)
    return call.shard.configs[scope] if given else call.shard.config(scope)


async def mode(call: Call, given: str = GLOBAL) -> Json:
    scope = _readable(call, given)
    if not given or scope == GLOBAL or call.flag("defaultToGlobal"):
        return {"mode": call.shard.mode(scope)}
    if scope not in call.shard.modes:
        raise Refused(Code.NO_MODE, f"Subject '{scope}' does not have subject-level mode configured")
    return call.shard.modes[scope]


async def set_mode(call: Call, given: str = GLOBAL) -> Json:
    shard = call.shard
    scope = _changeable(call, given)
    wanted = str(call.fields().get("mode")).upper()
    if wanted not in MODES:
        raise Refused(Code.INVALID_MODE, f"Invalid mode. Valid values are {', '.join(MODES)}.")
    call.require_room()

    if wanted == "IMPORT":
        call.require(Operation.ALTER_CONFIGS, GLOBAL)  # an import chooses ids, which all subjects share
        if shard.mode(scope) != "IMPORT" and not call.flag("force"):
            versions = shard.in_scope(scope)
            if not all(version.is_deleted for version in versions):
                raise Refused(Code.NOT_PERMITTED, "Cannot import since found existing subjects. Set force=true.")
            call.changes += shard.removal_of(_find_unused_versions(call, versions))

    call.changes.append(subject_record(MODE, scope, {"mode": wanted}))
    return {"mode": wanted}


async def delete_mode(call: Call, given: str = GLOBAL) -> Json:
    scope = _changeable(call, given)
    if given and scope not in call.shard.modes:
        raise no_subject(scope)
    call.changes += call.shard.removal(MODE, scope)
    return call.shard.modes.get(scope, {"mode": call.shard.mode(scope)})


def _rename_field(fields: Json, old: str, new: str) -> Json:
    return {new if name == old else name: value for name, value in fields.items()}


def _find_unused_versions(call: Call, versions: list[Version]) -> list[Version]:
    """Return the versions that no remaining version refers to.

    The others must stay, or an import could replace them, and so change the meaning of their referrers.
    """
    going = dict.fromkeys(versions)
    referrers = call.shard.referrers
    staying = [
        user
        for version in versions
        for user in referrers.get((version.subject, version.number), ())
        if user not in going
    ]
    while staying:
        for place in staying.pop().targets:
            if (target := call.shard.version(*place)) is not None and target in going:
                del going[target]
                staying.append(target)
    return list(going)


def _readable(call: Call, given: str) -> str:
    scope = within(call.context, given)
    if split(scope)[1]:
        call.require(Operation.DESCRIBE, scope)
    return scope


def _changeable(call: Call, given: str) -> str:
    scope = within(call.context, given)
    call.require(Operation.ALTER_CONFIGS, scope)
    check_subject(scope, may_be_context=True)
    return scope


def _check_field(name: str, value: Any) -> Any:
    """A field's value as it is stored. None for an unknown field."""
    if name == "compatibility":
        if str(value).upper() not in LEVELS:
            raise Refused(Code.INVALID_LEVEL, f"Invalid compatibility level. Valid values are {', '.join(LEVELS)}.")
        return value.upper()

    if name == "compatibilityPolicy":
        if str(value).upper() != "STRICT":
            raise Refused(Code.INVALID_LEVEL, "Invalid compatibility policy. This registry has only STRICT.")
        return value.upper()

    if name in ("defaultMetadata", "overrideMetadata"):
        return checked_metadata(value)
    if name in ("defaultRuleSet", "overrideRuleSet"):
        return checked_rules(value)

    if name in _PLAIN_FIELDS and not isinstance(value, _PLAIN_FIELDS[name]):
        raise Refused(
            Code.UNPROCESSABLE, f"{name} must be {'a string' if _PLAIN_FIELDS[name] is str else 'a boolean'}."
        )
    return value if name in _PLAIN_FIELDS else None

"""Deletes the schema registry's versions and subjects.

A soft delete hides them, but their ids still resolve. A permanent delete is allowed only after a soft one.
"""

from collections.abc import Sequence

from walrusmq.broker.registry.call import Call, version_number
from walrusmq.broker.registry.content import LATEST
from walrusmq.broker.registry.errors import Code, Refused, no_subject
from walrusmq.broker.registry.records import CONFIG, DELETE_SUBJECT, MODE, schema_record, subject_record
from walrusmq.broker.registry.shard import Version
from walrusmq.protocol.acls import Operation

MAX_NAMED_REFERRERS = 10


async def delete_subject(call: Call, given: str) -> list[int]:
    shard = call.shard
    subject = call.subject(given, Operation.DELETE)
    is_permanent = call.flag("permanent")
    stored = shard.versions(subject, deleted=True)
    live = shard.versions(subject)
    if not stored:
        raise no_subject(subject)

    call.require_writable(subject)
    if is_permanent and live:
        why = f"Subject '{subject}' was not deleted first before being permanently deleted"
        raise Refused(Code.SUBJECT_IS_NOT_DELETED, why)
    if not is_permanent and not live:
        why = f"Subject '{subject}' was soft deleted. Set permanent=true to delete permanently"
        raise Refused(Code.SUBJECT_IS_DELETED, why)
    _refuse_if_referred_to(call, live or stored)

    if is_permanent:
        call.changes += shard.removal_of(stored) + shard.removal(DELETE_SUBJECT, subject)
        call.changes += shard.removal(CONFIG, subject) + shard.removal(MODE, subject)
    else:
        call.changes.append(subject_record(DELETE_SUBJECT, subject, {"version": stored[-1].number}))
    return [version.number for version in live or stored]


async def delete_version(call: Call, given: str, number: str) -> int:
    subject = call.subject(given, Operation.DELETE)
    is_permanent = call.flag("permanent")
    is_latest_live = version_number(number) == LATEST and not (is_permanent and call.shard.latest(subject) is None)
    found = call.version(subject, number, deleted=not is_latest_live)

    call.require_writable(subject)
    name = f"Subject '{subject}' Version {found.number}"
    if is_permanent and not found.is_deleted:
        raise Refused(Code.VERSION_IS_NOT_DELETED, f"{name} was not deleted first before being permanently deleted")
    if found.is_deleted and not is_permanent:
        raise Refused(Code.VERSION_IS_DELETED, f"{name} was soft deleted. Set permanent=true to delete permanently")
    _refuse_if_referred_to(call, [found])

    if is_permanent:
        call.changes += call.shard.removal_of([found])
    else:
        call.changes.append(schema_record(subject, found.number, found.id, found.guid, found.content, is_deleted=True))
    return found.number


def _refuse_if_referred_to(call: Call, versions: Sequence[Version]) -> None:
    """Raise Refused if another schema refers to one of these versions.

    A soft-deleted schema can still be read by its id, so its references prevent a permanent delete.
    """
    going = set(versions)
    for target in versions:
        referrers = call.shard.referrers.get((target.subject, target.number), ())
        staying = [
            referrer
            for referrer in referrers
            if referrer not in going and (target.is_deleted or not referrer.is_deleted)
        ]
        if staying:
            ids = sorted({referrer.id for referrer in staying})[:MAX_NAMED_REFERRERS]
            how = ", permanently" if target.is_deleted else ""
            raise Refused(
                Code.IS_REFERRED_TO,
                f"One or more references exist to the schema: version {target.number} of '{target.subject}' is used "
                f"by the ids {ids}. Delete those first{how}.",
            )

"""Copies access rules and quotas for ``walrusmq copy --acls``, or counts them. Passwords can't be read."""

from collections.abc import Awaitable, Collection

from walrusmq.cli.copy import mirrors
from walrusmq.cli.copy.job import Job
from walrusmq.cli.copy.sides import Refused, Side
from walrusmq.client.access import Quota
from walrusmq.protocol.acls import Acl, ResourceType
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.runtime.text.plurals import counted, first_few

MAX_NAMED = 50
NOBODY = frozenset({"*", "ANONYMOUS"})


class Access:
    """Only with --acls does it change the target."""

    def __init__(self, job: Job) -> None:
        self._job = job
        self._is_copied = job.options.acls
        self._seen: set[Acl] = set()
        """The source's rules when they were last read."""
        self._created: set[Acl] = set()
        """The rules that this run has created on the target."""

    async def _ask[T](self, side: Side, request: Awaitable[Collection[T]], what: str) -> Collection[T] | None:
        """None if they can't be read, or the cluster lacks that feature."""
        try:
            return await side.call(request)
        except Refused as failure:
            if failure.code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
                line = f"the {side.name}'s {what} can't be read by this user, so they aren't compared"
                is_needed = self._is_copied and what != "users"
                (self._job.progress.fail if is_needed else self._job.progress.notify)(line)
            return None

    async def _rules(self) -> tuple[Collection[Acl] | None, Collection[Acl] | None]:
        """The source's rules, and the target's if the source has any."""
        source, target = self._job.source, self._job.target
        theirs = await self._ask(source, source.list_acls(), "ACLs")
        return theirs, await self._ask(target, target.list_acls(), "ACLs") if theirs else ()

    async def _missing_quotas(self) -> list[Quota]:
        """The quotas that the target lacks. One of its own counts as present."""
        source, target = self._job.source, self._job.target
        quotas = await self._ask(source, source.list_quotas(), "quotas") or ()
        ours = await self._ask(target, target.list_quotas(), "quotas") if quotas else ()
        present = {quota[:2]: quota.limits for quota in ours or ()}

        missing = []
        for quota in quotas:
            if limits := {key: limit for key, limit in quota.limits.items() if key not in present.get(quota[:2], {})}:
                missing.append(quota._replace(limits=limits))
        return missing

    async def copy(self) -> None:
        """Add what the target lacks, and follow the source's removals of rules."""
        target = self._job.target
        if not self._is_copied:
            return

        theirs, ours = await self._rules()
        if theirs is not None and ours is not None:
            if (missing := set(theirs).difference(ours)) and await self._change(target.create_acls(sorted(missing))):
                self._created |= missing
            if removed := self._seen.difference(theirs):
                await self._remove(removed)
            self._seen = set(theirs)

        for quota in await self._missing_quotas():
            for key, limit in quota.limits.items():
                await self._change(target.alter_quotas({key: limit}, user=quota.user, client_id=quota.client_id))

    async def _remove(self, rules: set[Acl]) -> None:
        """Remove the rules that this run has created, and that cover only mirrors. Others may be in use there."""
        job = self._job
        topics = await job.target.topics()
        due = set()
        for rule in rules & self._created:
            covered = [name for name in topics if rule.resource_type is ResourceType.TOPIC and rule.covers(name)]
            if covered and all([await mirrors.find(job, name) for name in covered]):
                due.add(rule)

        if due and not await self._change(job.target.delete_acls(due)):
            due = set()
        self._created -= rules
        if kept := rules - due:
            about = first_few(sorted({f"{rule.principal} on {rule.name}" for rule in kept}), MAX_NAMED)
            job.progress.notify(f"the target keeps {counted(len(kept), 'ACL')} that the source has removed: {about}")

    async def _change(self, request: Awaitable[object]) -> bool:
        """Returns whether the target has accepted it."""
        try:
            await self._job.target.call(request)
        except Refused as failure:
            self._job.progress.notify(failure.message)  # `inspect` finds what is missing
            return False
        return True

    async def inspect(self) -> None:
        """Say what the target lacks."""
        job = self._job
        theirs, ours = await self._rules()
        rules = set(theirs or ())
        missing_rules, missing_quotas = rules.difference(ours or ()), await self._missing_quotas()

        if missing_rules or missing_quotas:
            amounts = f"{counted(len(missing_rules), 'ACL')} and {counted(len(missing_quotas), 'quota')}"
            if self._is_copied:
                job.progress.fail(f"the target lacks {amounts} of the source")
            else:
                job.progress.notify(f"the target lacks {amounts} of the source: --acls copies them")

        users = {rule.principal.removeprefix("User:") for rule in rules if rule.principal.startswith("User:")} - NOBODY
        users.update(await self._ask(job.source, job.source.list_users(), "users") or ())
        known = await self._ask(job.target, job.target.list_users(), "users") if users else ()
        if missing := sorted(users.difference(known or ())):
            job.progress.notify(
                f"passwords can't be copied. Create these users on the target with `walrusmq users add NAME`, unless "
                f"they have certificates or tokens: {first_few(missing, MAX_NAMED)}"
            )

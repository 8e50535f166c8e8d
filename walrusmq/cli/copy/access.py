"""Copies access rules and quotas for ``walrusmq copy --acls``, or counts them. Passwords can't be read."""

from collections.abc import Awaitable, Collection

from walrusmq.cli.copy.job import Job
from walrusmq.cli.copy.sides import Side, SideFailed
from walrusmq.client.access import Quota
from walrusmq.protocol.acls import Acl
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.runtime.text.plurals import counted, first_few

MAX_NAMED = 50
NOBODY = frozenset({"*", "ANONYMOUS"})


class Access:
    """``is_copied`` says whether the user has asked for the rules and quotas."""

    def __init__(self, job: Job, *, is_copied: bool) -> None:
        self._job = job
        self._is_copied = is_copied
        self._shared: set[Acl] = set()
        """The source's rules at the last `copy`."""

    async def _ask[T](self, side: Side, request: Awaitable[Collection[T]], what: str) -> Collection[T]:
        """A cluster without that feature has none."""
        try:
            return await side.call(request)
        except SideFailed as failure:
            if failure.error.is_retriable:
                raise
            if failure.code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
                line = f"the {side.name}'s {what} can't be read by this user, so they aren't compared"
                is_needed = self._is_copied and what != "users"
                (self._job.progress.fail if is_needed else self._job.progress.notify)(line)
            return ()

    async def _missing(self) -> tuple[set[Acl], list[Acl], list[Quota]]:
        """The source's rules, and the rules and quotas that the target lacks. A quota of its own counts as present."""
        source, target = self._job.source, self._job.target
        rules = set(await self._ask(source, source.list_acls(), "ACLs"))
        quotas = await self._ask(source, source.list_quotas(), "quotas")

        present_rules = await self._ask(target, target.list_acls(), "ACLs") if rules else ()
        present = (
            {quota[:2]: quota.limits for quota in await self._ask(target, target.list_quotas(), "quotas")}
            if quotas
            else {}
        )

        missing = []
        for quota in quotas:
            if limits := {key: limit for key, limit in quota.limits.items() if key not in present.get(quota[:2], {})}:
                missing.append(quota._replace(limits=limits))
        return rules, sorted(rules.difference(present_rules)), missing

    async def copy(self) -> None:
        """Add what the target lacks, and remove the rules that the source has removed during this run."""
        target = self._job.target
        if not self._is_copied:
            return

        rules, missing_rules, missing_quotas = await self._missing()
        if missing_rules:
            await self._change(target.create_acls(missing_rules))
        if removed := self._shared - rules:
            await self._change(target.delete_acls(removed))
        self._shared = rules

        for quota in missing_quotas:
            for key, limit in quota.limits.items():
                await self._change(target.alter_quotas({key: limit}, user=quota.user, client_id=quota.client_id))

    async def _change(self, request: Awaitable[object]) -> None:
        try:
            await self._job.target.call(request)
        except SideFailed as failure:
            if failure.error.is_retriable:
                raise
            self._job.progress.notify(failure.message)  # `inspect` finds what is missing

    async def inspect(self) -> None:
        """Say what the target lacks."""
        job = self._job
        rules, missing_rules, missing_quotas = await self._missing()

        if missing_rules or missing_quotas:
            amounts = f"{counted(len(missing_rules), 'ACL')} and {counted(len(missing_quotas), 'quota')}"
            if self._is_copied:
                job.progress.fail(f"the target lacks {amounts} of the source")
            else:
                job.progress.notify(f"the target lacks {amounts} of the source: --acls copies them")

        users = {rule.principal.removeprefix("User:") for rule in rules if rule.principal.startswith("User:")} - NOBODY
        users.update(await self._ask(job.source, job.source.list_users(), "users"))
        if users and (
            missing := sorted(users.difference(await self._ask(job.target, job.target.list_users(), "users")))
        ):
            job.progress.notify(
                f"passwords can't be copied. Create these users on the target with `walrusmq users add NAME`, unless "
                f"they have certificates or tokens: {first_few(missing, MAX_NAMED)}"
            )

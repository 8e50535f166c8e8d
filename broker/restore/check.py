"""``walrusmq store check``: reads everything that a restore needs, and reports what the restore would recover."""

import os
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.broker.metadata.store_claim import is_in_folder
from walrusmq.broker.object_store.bucket import StoreError, open_bucket
from walrusmq.broker.object_store.downloads import Downloads
from walrusmq.broker.object_store.old_folders import why_needed
from walrusmq.broker.restore.retrying_bucket import RetryingBucket
from walrusmq.broker.restore.source import NotRestorable, Sources
from walrusmq.broker.restore.survey import Survey
from walrusmq.metrics import Metrics
from walrusmq.runtime.system import system
from walrusmq.runtime.timing.time_slicer import TimeSlicer

if TYPE_CHECKING:
    from walrusmq.broker.object_store.snapshot_objects import SnapshotName
    from walrusmq.broker.settings import Settings
    from walrusmq.broker.settings.store_settings import RestoreUrl


class CheckResult(NamedTuple):
    """The result of a check. If the cluster was itself restored, ``why_needed`` says why to keep its ``old_folder``."""

    survey: Survey
    old_folder: str = ""
    why_needed: str | None = None
    snapshots: Sequence[SnapshotName] = ()
    """All snapshots of the cluster, oldest first."""

    @property
    def corrupt_snapshot(self) -> str | None:
        """The key of the newest snapshot, if a restore would skip it as corrupt."""
        source = self.survey.source
        return None if source.passed == source.name else source.passed.key


async def _check_old_folder(survey: Survey, sources: Sources, downloads: Downloads, slicer: TimeSlicer) -> CheckResult:
    """If the cluster was itself restored, find out whether it still needs the folder that it came from."""
    source = survey.source
    described = source.description
    if described is None or not described.origins or described.former_folder:
        return CheckResult(survey)

    origin = described.origins[-1]
    if not origin.other_url and origin.folder not in sources.by_folder:
        return CheckResult(survey)

    keys = (segment.stored_key for _, _, partition in source.image.partitions() for segment in partition.sealed)
    if not all(is_in_folder(key, source.name.folder) for key in keys):
        return CheckResult(survey, origin.folder, "its segments aren't all copied yet")
    if survey.missing:
        return CheckResult(survey, origin.folder, "it may have what is missing here")

    try:
        return CheckResult(survey, origin.folder, await why_needed(origin, downloads, slicer))
    except NotRestorable:  # the old cluster's store was a local folder, and is gone
        return CheckResult(survey)
    except StoreError as error:  # the old folder isn't needed for a restore, so the check passes
        return CheckResult(survey, origin.folder, f"it can't be compared: {error}")


@asynccontextmanager
async def reading(root: str, settings: Settings) -> AsyncIterator[Downloads]:
    """Open a store for a command that only reads it. Raises NotRestorable, SettingError."""

    def open_with_retries(url: str) -> RetryingBucket:
        # Check first, because any request would create the folder.
        if url.startswith("file://") and not os.path.isdir(system.folder_of_url(url)):
            raise NotRestorable(f"there is no such folder: {url}")
        return RetryingBucket(open_bucket(url, settings))

    bucket = open_with_retries(root)
    downloads = Downloads(bucket, open_with_retries, Metrics("", {}, {}))
    try:
        yield downloads
    finally:
        await downloads.stop()
        await bucket.close()


async def check_store(url: RestoreUrl, settings: Settings) -> CheckResult:
    """Find out what a restore from this store would give. Raises NotRestorable, StoreError, SettingError."""
    at_ms = settings.restore_timestamp
    slicer = TimeSlicer()

    async with reading(url.root, settings) as downloads:
        sources = Sources(downloads.bucket_at(""), slicer)
        await sources.read()
        source = await sources.load_at(sources.choose(url, settings.ignored_folders), at_ms)

        survey = Survey(source, downloads, slicer, reads_all=True, is_exact=bool(url.name) or at_ms is not None)
        await survey.run(sources)
        checked = await _check_old_folder(survey, sources, downloads, slicer)
        return checked._replace(snapshots=sources.by_folder[source.name.folder])

"""Access to an object store, through the library obstore. Every call has a timeout, and no error shows credentials."""

import asyncio
import atexit
import logging
import os
import re
import stat
import sys
import threading
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import aclosing, asynccontextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Self

from walrusmq._extras import the_extra
from walrusmq.broker.bucket_interface import Bucket, ListedObject
from walrusmq.broker.metadata.store_claim import SEGMENTS, TAILS
from walrusmq.broker.object_store.store_options import open_cloud_store, report_overruled
from walrusmq.broker.settings.sources import SettingError
from walrusmq.broker.settings.value_types import HIDDEN
from walrusmq.protocol.errors import KafkaStorageError
from walrusmq.runtime.disk.files import CLOSED_MODE, Buffer, OsFiles, keep_to_owner
from walrusmq.runtime.system import system
from walrusmq.runtime.work.background import Background

if TYPE_CHECKING:
    from walrusmq.broker.settings import Settings

logger = logging.getLogger("walrusmq.store")

SNAPSHOTS = "snapshots"
"""The folder of a cluster's snapshots."""
TIMEOUT_S = 20.0
"""The timeout of one call with its retries. The time to transfer its data at `SLOWEST_BYTES_PER_S` is added."""
SLOWEST_BYTES_PER_S = 1 << 18
PART_BYTES = 5 << 20
"""S3 takes up to 10,000 parts of at least 5 MiB, and Azure 50,000. So this is enough for 50 GB."""
PARTS_AT_ONCE = 2
LISTED_AT_ONCE = 500
LIST_TIMEOUT_S = 60.0
LONG_LIST_TIMEOUT_S = 900.0
"""The timeouts for that many objects. Among segments and tails, a versioned bucket skips millions of delete markers."""
MAX_ERROR_CHARACTERS = 400
MIN_SECRET_CHARACTERS = 4
"""Shorter secrets aren't masked in errors, because they would match ordinary text."""
SECRET_VARIABLE = r"(AWS|AZURE|GOOGLE)_.*(KEY|KEY_ID|TOKEN|SECRET)"
NO_BUCKET = "NoSuchBucket|ContainerNotFound"
ARCHIVED = "InvalidObjectState|BlobArchived"
REFUSED = r"PermissionDenied|\b403 Forbidden"
"""obstore gives the errors of a listing no type of their own."""
THROTTLED = r"\b(429 Too Many|503 Service)|SlowDown|ServerBusy|Throttl(ing|ed)(Exception)?\b"
REJECTED = (
    r"status code: (4(?!08|09|16|29)[0-9]{2}|507) |redirect without LOCATION|Invalid(Certificate|Message)"
    r"|No space left|Read-only file system|Permission denied|[Qq]uota exceeded"
)
"""Any 4xx but a timeout, a conflict, a short object and throttling; a wrong region; and a full or read-only store."""
PASSING = "RequestTimeout|BadDigest|ExpiredToken"
"""The codes that S3 sends with the status 400, although a retry may work. AWS's own clients retry them."""
CONFLICT = r"\b(ConditionalRequestConflict|OperationAborted)\b"
"""S3 has stored nothing, because another write was under way. obstore takes any 409 for an existing object."""
NO_CONDITIONS = r"NotImplemented|\b501 Not|not (yet )?(supported|implemented)|Operation not permitted"
"""The errors of a store without conditional writes. For a local folder, such writes need hard links."""
CAUSE = r'message: "([^"]*)"|error: "(failed to lookup[^"]*)"|(Invalid(?:Certificate|Message)\(\s*\w+)'
"""Finds the reason for a failed connection in the details of obstore's error."""
EXIT_POLL_S = 0.02
EXIT_POLLS = 100


class StoreError(KafkaStorageError):
    """The object store is slow, full or unreachable, or refuses a request. A write may have taken effect."""


class Rejected(StoreError):
    """Waiting doesn't help: somebody has to change the node's settings, the store's rules or its size.

    All other errors may pass, such as throttling, a 5xx, a timeout and a lost connection.
    """


class BucketMissing(Rejected):
    """There is no such bucket. That says nothing about its objects, since the endpoint may be wrong."""


class ObjectMissing(StoreError):
    """There is no such object."""


class ObjectArchived(ObjectMissing):
    """A lifecycle rule has moved the object to an archive tier, where it can't be read."""


class Refused(Rejected):
    """The store forbids this request. Others may work."""


class Throttled(StoreError):
    """The store asks for fewer requests."""


class UnreadableCopy(StoreError):
    """An upload has failed because of this node's own file. That says nothing about the store."""


def open_bucket(url: str, settings: Settings) -> Bucket:
    """Nothing is sent before the first call. Raises SettingError if obstore isn't installed."""
    try:
        import obstore  # noqa: F401
    except ImportError:
        raise SettingError(f"an object store needs {the_extra('store')}") from None
    atexit.unregister(_await_obstore_threads)
    atexit.register(_await_obstore_threads)

    report_overruled(url, settings)
    return _Obstore(url, settings)


def _await_obstore_threads() -> None:
    """Wait until obstore's threads have left Python code.

    They run Python code to deliver a result. If the interpreter exits at that moment, the process aborts.
    """
    for _ in range(EXIT_POLLS):
        time.sleep(EXIT_POLL_S)
        if sys._current_frames().keys() <= {thread.ident for thread in threading.enumerate()}:
            return


def without_secrets(text: str, secrets: Sequence[str]) -> str:
    """Shorten an error to one line without secrets. Of an XML response, only the code and the message are kept."""
    text, _, details = text.partition("\n\nDebug source")
    if "HttpError" in details and (cause := re.search(CAUSE, details)):
        text += ": " + re.sub(r"\(\s*", ": ", cause[cause.lastindex or 0])
    for secret in secrets:
        text = text.replace(secret, HIDDEN)
    if body := re.search(r"<\?xml|<Error", text):
        text = text[: body.start()] + ": ".join(re.findall(r"<(?:Code|Message)>([^<]*)<", text))
    text = re.sub(r"\?[^\s)]+", "", text)  # a query may be a signature
    printable = "".join(character if character.isprintable() else " " for character in text)
    text = " ".join(printable.split())

    half = MAX_ERROR_CHARACTERS // 2
    return text if len(text) <= MAX_ERROR_CHARACTERS else f"{text[:half]} ... {text[-half:]}"


class _Obstore:
    """The `Bucket` for S3, Azure, Google Cloud Storage and folders. All of obstore's errors become StoreErrors."""

    def __init__(self, url: str, settings: Settings) -> None:
        self._url = url.rstrip("/")
        self._settings = settings
        self._folder = system.folder_of_url(self._url) if url.startswith("file://") else None
        self._thread = Background("walrus-bucket")
        self._store: Any = None
        self._seen_folders: set[str] = set()
        """The folders right below a ``file://`` URL that this node has written in."""

        given = [
            secret.text for secret in (settings.remote_storage_access_key, settings.remote_storage_secret_key) if secret
        ]
        given += [value for name, value in os.environ.items() if re.fullmatch(SECRET_VARIABLE, name)]
        self._secrets = sorted(
            (secret for secret in given if len(secret) >= MIN_SECRET_CHARACTERS), key=len, reverse=True
        )

    async def get(self, key: str, start: int = 0, end: int | None = None) -> Buffer:
        async with self._call(key, _time_for((end or start) - start)) as store:
            if end is not None:
                return memoryview(await store.get_range_async(key, start=start, end=end))
            found = await store.get_async(key, options={"range": {"offset": start}} if start else None)
        async with self._call(key, _time_for(found.meta["size"] - start)):
            return memoryview(await found.bytes_async())

    async def size_of(self, key: str) -> int:
        async with self._call(key) as store:
            return int((await store.head_async(key))["size"])

    async def put(self, key: str, data: Buffer) -> None:
        async with self._write(key, _time_for(len(data))) as store:
            await store.put_async(key, data, use_multipart=False)
            await self._sync(key)

    async def put_parts(self, key: str, parts: AsyncIterator[Buffer]) -> None:
        loop = asyncio.get_running_loop()
        part_timeout_s = _time_for(PARTS_AT_ONCE * PART_BYTES)
        limit = asyncio.timeout(None)

        def restart_timeout() -> None:
            if not limit.expired():
                limit.reschedule(loop.time() + part_timeout_s)

        feed = PartFeed(parts, on_part=restart_timeout)
        try:
            async with self._write(key, None) as store, limit, aclosing(feed):
                restart_timeout()
                await store.put_async(key, feed, chunk_size=PART_BYTES, max_concurrency=PARTS_AT_ONCE)
                await self._sync(key)
        except StoreError as error:
            raise feed.failure or error from None

    async def create(self, key: str, data: bytes) -> bool:
        from obstore.exceptions import AlreadyExistsError

        async with self._write(key, TIMEOUT_S) as store:
            try:
                await store.put_async(key, data, mode="create")
            except AlreadyExistsError as error:
                if re.search(CONFLICT, str(error)):
                    raise
                return False
            except Exception as error:
                if not re.search(NO_CONDITIONS, str(error)):
                    raise
                await store.put_async(key, data)
            await self._sync(key)
            return True

    async def delete(self, keys: Sequence[str]) -> None:
        for key in keys:
            with suppress(ObjectMissing):
                async with self._call(key) as store:
                    await store.delete_async(key)

    async def list(self, prefix: str) -> AsyncIterator[Sequence[ListedObject]]:
        async with self._call(prefix) as store:
            stream = store.list(prefix, chunk_size=LISTED_AT_ONCE)

        timeout_s = LIST_TIMEOUT_S if {SEGMENTS, TAILS}.isdisjoint(prefix.split("/")) else LONG_LIST_TIMEOUT_S
        while True:
            async with self._call(prefix, timeout_s):
                found = await anext(stream, None)
            if found is None:
                return
            yield [
                ListedObject(entry["path"], entry["size"], int(entry["last_modified"].timestamp() * 1000))
                for entry in found
            ]

    async def folders(self) -> Sequence[str]:
        try:
            async with self._call("") as store:
                return sorted((await store.list_with_delimiter_async())["common_prefixes"])
        except ObjectMissing:
            if self._folder is None:
                raise
            return []  # the first write makes the folder

    async def close(self) -> None:
        await self._thread.stop()

    @asynccontextmanager
    async def _write(self, key: str, timeout_s: float | None) -> AsyncIterator[Any]:
        try:
            if self._folder is not None:
                await self._prepare_folder(self._folder, key)
            async with self._call(key, timeout_s) as store:
                if self._folder is not None and os.path.dirname(key).endswith(f"/{SNAPSHOTS}"):
                    await self._thread.run(partial(_make_private, f"{self._folder}/{os.path.dirname(key)}"))
                yield store
        except ObjectMissing:
            raise Rejected(f'{self._url} answers a write with "not found": check the bucket and endpoint') from None

    async def _prepare_folder(self, root: str, key: str) -> None:
        """Make the folders for a first write, but none that has vanished: its share may have been unmounted."""
        top = key.rpartition("/")[0].partition("/")[0]
        try:
            async with asyncio.timeout(TIMEOUT_S):
                await self._thread.run(partial(_make_folder, root, top, is_known=top in self._seen_folders))
        except TimeoutError:
            raise StoreError(f"{self._url} doesn't answer in time") from None
        except OSError as error:
            raise Rejected(f"the folder {root} can't be used: {error.strerror or error}") from None
        self._seen_folders.add(top)

    @asynccontextmanager
    async def _call(self, key: str, timeout_s: float | None = TIMEOUT_S) -> AsyncIterator[Any]:
        try:
            async with asyncio.timeout(timeout_s):
                if self._store is None:
                    self._store = await self._thread.run(self._open)
                yield self._store
        except TimeoutError:
            raise StoreError(f"{self._url} doesn't answer in time") from None
        except FileNotFoundError as error:
            if re.search(NO_BUCKET, str(error)):
                raise BucketMissing(f"the bucket of {self._url} doesn't exist") from None
            raise ObjectMissing(f"{self._url}/{key} doesn't exist") from None
        except Exception as error:  # obstore raises its own errors, and several of Python's
            kind = _kind_of(error)
            if kind is StoreError and self._store is None:  # opening sends nothing, so the settings are at fault
                kind = Rejected
            raise kind(without_secrets(str(error), self._secrets)) from None

    def _open(self) -> Any:
        from obstore.store import LocalStore

        if self._folder is not None:
            os.stat(self._folder)  # a missing folder has no objects
            return LocalStore(self._folder, automatic_cleanup=False)

        return open_cloud_store(self._url, self._settings)

    async def _sync(self, key: str) -> None:
        """Sync an object in a local folder, which obstore doesn't do."""
        if self._folder is not None:
            await self._thread.run(partial(_sync_up_to, os.path.dirname(self._folder), f"{self._folder}/{key}"))


def _time_for(size_bytes: int) -> float:
    return TIMEOUT_S + size_bytes / SLOWEST_BYTES_PER_S


def _kind_of(error: Exception) -> type[StoreError]:
    from obstore.exceptions import PermissionDeniedError, UnauthenticatedError

    if re.search(ARCHIVED, str(error)):
        return ObjectArchived
    if re.search(NO_BUCKET, str(error)):
        return BucketMissing
    if isinstance(error, PermissionDeniedError | PermissionError) or re.search(REFUSED, str(error)):
        return Refused
    if re.search(THROTTLED, str(error)):
        return Throttled

    is_rejected = isinstance(error, UnauthenticatedError) or re.search(REJECTED, str(error))
    return Rejected if is_rejected and not re.search(PASSING, str(error)) else StoreError


def _make_folder(root: str, top: str, *, is_known: bool) -> None:
    if os.path.isdir(folder := os.path.join(root, top)):
        return
    if is_known:
        raise OSError(f"{folder} has vanished. Is its disk or share mounted?")
    if (mount := system.missing_mount(root)) is not None:
        raise OSError(f"{mount} isn't mounted")

    for missing in (root, folder):  # a user may have made the root, and left it open
        os.makedirs(missing, CLOSED_MODE, exist_ok=True)


def _make_private(folder: str) -> None:
    """Restrict the snapshots' folder to its owner. Snapshots contain credentials, and obstore can't set file modes."""
    os.makedirs(folder, exist_ok=True)
    try:
        keep_to_owner(folder)
    except PermissionError:  # another user owns the folder, or the file system has no modes
        if os.stat(folder).st_mode & stat.S_IROTH:
            logger.warning("other users of this machine can read the credentials in %s: close that folder", folder)


def _sync_up_to(top: str, path: str) -> None:
    files = OsFiles()
    fd = files.open(path)
    try:
        files.fdatasync(fd)
    finally:
        files.close(fd)
    while len(path := os.path.dirname(path)) > len(top):
        files.sync_folder(path)


class PartFeed:
    """An iterator that no longer uses its source once it is closed.

    obstore reads each part in a task of its own, which outlives a cancelled or failed upload. While that task is inside
    the source, the source can't be closed.
    """

    def __init__(self, parts: AsyncIterator[Buffer], on_part: Callable[[], None]) -> None:
        self.failure: Exception | None = None
        """What the source has raised. obstore would wrap it in an error of its own."""
        self._parts = parts
        self._on_part = on_part
        self._reader: asyncio.Task[object] | None = None
        self._is_closed = False

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Buffer:
        if self._is_closed:
            raise asyncio.CancelledError  # an ordinary end would complete a truncated object

        self._reader = asyncio.current_task()
        try:
            part = await anext(self._parts, None)
        except Exception as error:
            self.failure = error
            raise
        finally:
            self._reader = None

        if part is None:
            raise StopAsyncIteration

        self._on_part()
        return part

    async def aclose(self) -> None:
        """Cancel a read that is in progress, and wait for its end."""
        self._is_closed = True
        if self._reader is not None:
            self._reader.cancel()
            await asyncio.wait([self._reader])

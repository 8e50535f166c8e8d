"""The settings of the object store. Those that topics inherit are in ``topic_defaults``."""

import re
from ipaddress import ip_address
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urlsplit

from walrusmq.broker.settings.scopes import (
    Scope,
    more_if_higher,
)
from walrusmq.broker.settings.sources import ours, section
from walrusmq.broker.settings.value_types import HIDDEN, MAX_INT64, HiddenText, Integer, SecretText, Text, UrlText
from walrusmq.runtime.text.saved_text import unquoted

STORE_URL = UrlText(
    "s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///FOLDER, with no keys in it",
    r"(s3|gs|az)://[A-Za-z0-9][A-Za-z0-9_.-]*(/(?!\.\.?(/|\Z))[\w.=-]+)*/?|file://(/[^/?#\0]+)+/?",
)

SEAL = "remote.storage.seal.ms"
UPLOAD = "remote.storage.upload.ms"
SNAPSHOT_MS = 300_000
MAX_SNAPSHOTS = 1_000
MAX_TIMESTAMP_MS = 253_402_300_799_999
"""The end of the year 9999."""
STORE_STOP_S = 6.0
"""The extra time that a shutdown may take to upload the last records. Docker kills a container after 10 s."""


class RestoreUrl(NamedTuple):
    """The parsed value of the setting ``restore``, which has the form ``ROOT[/FOLDER/snapshots[/NAME]]``."""

    root: str
    folder: str = ""
    name: str = ""

    @classmethod
    def of(cls, url: str) -> RestoreUrl:
        url = url.rstrip("/")
        match = re.fullmatch(r"(\w+://.+)/([^/]+-[0-9a-f]{12})/snapshots(?:/([^/]+))?", url)
        return cls(match[1], match[2], match[3] or "") if match else cls(url)

    def __str__(self) -> str:
        return f"{self.root}/{self.folder}/snapshots/{self.name}".rstrip("/") if self.folder else self.root


class KeyText(SecretText):
    """A key, without the quotes or the line ending that a file may add."""

    def parse(self, text: str) -> HiddenText:
        return super().parse(unquoted(text))


class KeyIdText(KeyText):
    """An access key id. It is checked here, because obstore panics if it isn't valid in an HTTP header."""

    def __init__(self) -> None:
        super().__init__(1)
        self.allowed = "printable ASCII, without spaces"

    def parse(self, text: str) -> HiddenText:
        key = super().parse(text)
        if not re.fullmatch(r"[!-~]+", key.text):
            raise ValueError(HIDDEN)
        return key


class EndpointText(UrlText):
    """An HTTP or HTTPS URL. It is checked here, because obstore panics on a URL that it can't parse."""

    def __init__(self) -> None:
        pattern = r"(?a)https?://([\w-]+(\.[\w-]+)*\.?|\[[0-9A-Fa-f:.]+\])(:\d+)?(/[\w.-]+)*/?"
        super().__init__("http://HOST:PORT or https://HOST:PORT, with no keys in it", pattern)

    def parse(self, text: str) -> str:
        parts = urlsplit(super().parse(text))
        if parts.port == 0:  # urlsplit raises ValueError for other bad ports, and bad IPv6 addresses
            raise ValueError(text)
        if parts.hostname and parts.hostname.rstrip(".").rpartition(".")[2].isdigit():
            ip_address(parts.hostname)
        return text


@section("The object store", Scope.NODE)
class StoreSettings:
    """The part of `Settings` for the object store."""

    __slots__ = ()

    if TYPE_CHECKING:

        def is_given(self, name: str) -> bool: ...

    remote_storage_url: str | None = ours(
        STORE_URL,
        None,
        "The object store for sealed segments, for one cluster only. It needs the extra "
        "`store`. Unset: all records stay on the nodes.",
        scope=Scope.CAPABILITY,
    )
    remote_storage_endpoint: str | None = ours(
        EndpointText(),
        None,
        "The URL of a compatible store, such as SeaweedFS or R2. Unset: the cloud provider's usual endpoint.",
    )
    remote_storage_region: str | None = ours(
        Text("a region's name", r"(?a)[\w-]+"), None, "The region of an S3 bucket. Unset: AWS_REGION, or us-east-1."
    )
    remote_storage_access_key: HiddenText | None = ours(
        KeyIdText(),
        None,
        "S3's access key id, or the name of Azure's storage account. Unset: the cloud's usual variables apply, or the "
        "machine's own identity.",
    )
    remote_storage_secret_key: HiddenText | None = ours(
        KeyText(1),
        None,
        "S3's secret key, Azure's account key, or the JSON of a Google service account. Set it in the environment or "
        "in a file. Unset: see remote.storage.access.key.",
    )
    remote_storage_cache_bytes: int = ours(
        Integer(1 << 20, MAX_INT64),
        1 << 30,
        "The size of the local disk cache for segments that consumers read from the object store.",
        is_changeable=True,
    )
    remote_storage_delete_delay_ms: int = ours(
        Integer(0, MAX_INT64),
        3_600_000,
        "How long an object stays after its segment was removed or compacted, or its upload was abandoned.",
        is_changeable=True,
        keeps=more_if_higher,
    )
    remote_storage_upload_ms: int = ours(
        Integer(0, MAX_INT64),
        240_000,
        "The longest time until a record is uploaded, without sealing a small segment. A restore gets the record once "
        "the next snapshot is stored. 0: upload only sealed segments.",
        is_changeable=True,
        scope=Scope.CLUSTER,
    )
    remote_storage_seal_ms: int = ours(
        Integer(0, MAX_INT64),
        600_000,
        "The longest time from a segment's first record until it is sealed and uploaded. If you set it, it replaces "
        "remote.storage.upload.ms, unless you set both. Otherwise it applies only while open segments aren't uploaded. "
        "0: only segment.ms and the size limits seal a segment.",
        is_changeable=True,
        scope=Scope.CLUSTER,
    )
    remote_snapshot_interval_ms: int = ours(
        Integer(0, MAX_INT64),
        SNAPSHOT_MS,
        "How often the metadata and the committed offsets go to the object store, for a restore. 0: never.",
        is_changeable=True,
        scope=Scope.CLUSTER,
    )
    remote_snapshot_count: int = ours(
        Integer(1, MAX_SNAPSHOTS),
        12,
        "How many snapshots are kept in the object store, together with the segments that they refer to.",
        is_changeable=True,
        keeps=more_if_higher,
    )
    restore: str | None = ours(
        STORE_URL,
        None,
        "Create a cluster from the newest snapshot in an object store. Give the old remote.storage.url, or a backup's "
        "URL. The data folder must be empty, or have been restored from there. Unless remote.storage.url is set, the "
        "new cluster stores its segments there too, in a folder of its own. A backup needs that setting.",
    )
    restore_timestamp: int | None = ours(
        Integer(0, MAX_TIMESTAMP_MS),
        None,
        "Restore the last snapshot from before this time, in ms since 1970, and nothing later. The flag --at sets it "
        "from a time such as 2h or 2026-01-31T12:00.",
    )
    restore_ignore: str | None = ours(
        Text("names of folders, with commas between them", r"[\w.=-]+(,[\w.=-]+)*"),
        None,
        "The folders in the object store that a restore ignores, such as the folder of a trial restore.",
    )

    @property
    def ignored_folders(self) -> list[str]:
        return self.restore_ignore.split(",") if self.restore_ignore else []

    @property
    def rescued_cluster_id(self) -> str | None:
        """The cluster of the one snapshot that ``restore`` names. Joining that cluster would restore nothing."""
        url = RestoreUrl.of(self.restore or "")
        return url.folder.rpartition("-")[0] if url.name else None

    @property
    def store_stop_s(self) -> float:
        """The extra time that a shutdown may take to upload the last records."""
        return STORE_STOP_S if self.store_within_ms else 0.0

    @property
    def store_tails_ms(self) -> int:
        """How soon a record is uploaded as part of a tail. 0 if the settings rule tails out.

        Only a snapshot makes a tail count, so tails are of no use if snapshots are rare.
        """
        upload_ms = self.remote_storage_upload_ms
        snapshot_ms = self.remote_snapshot_interval_ms
        is_replaced = self.is_given(SEAL) and not self.is_given(UPLOAD)
        return 0 if is_replaced or not 0 < snapshot_ms <= max(upload_ms, SNAPSHOT_MS) else upload_ms

    @property
    def store_within_ms(self) -> int:
        """How soon a record is uploaded, in a tail or in a sealed segment. 0 if there is no such limit."""
        tails_ms = self.store_tails_ms
        seal_ms = self.remote_storage_seal_ms
        if not self.remote_storage_url:
            return 0
        return min(tails_ms, seal_ms) if tails_ms and seal_ms and self.is_given(SEAL) else tails_ms or seal_ms

"""Values that the kit returns to a test. They are unpickled in the test's process, so they import no broker code."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from walrusmq import client


@dataclass(frozen=True, slots=True)
class Member:
    """A consumer in a group.

    Args:
        group: The group's name.
        id: The member id that the broker assigned.
        client_id: The name that the client has given itself.
        partitions: The partitions that are assigned to the member.
    """

    group: str
    id: str
    client_id: str
    partitions: tuple[client.TopicPartition, ...]


@dataclass(frozen=True, slots=True)
class Group:
    """A snapshot of a consumer group or a share group.

    Args:
        name: The group's name.
        state: Kafka's name for the state, such as ``Stable`` once partitions are assigned, or ``Empty`` without
            members.
        members: The current members.
        offsets: The committed offsets. Each is the offset of the next record to read. For a share group, these are the
            start offsets: all records before them are done.
        is_share_group: False for a consumer group.
    """

    name: str
    state: str
    members: tuple[Member, ...]
    offsets: Mapping[client.TopicPartition, int]
    is_share_group: bool = False

    @property
    def topics(self) -> set[str]:
        """The topics that it reads, or has read."""
        read = {partition.topic for member in self.members for partition in member.partitions}
        return read | {partition.topic for partition in self.offsets}


class TlsFiles(NamedTuple):
    """Stands for an ``SSLContext`` in a client's configuration, because a context can't leave its process."""

    ca: str
    certificate_and_key: tuple[str, str] | None


def with_ssl_context(config: dict[str, Any]) -> dict[str, Any]:
    """A client's configuration, with a context in place of its `TlsFiles`."""
    if (files := config.get("ssl_context")) is None:
        return config
    import ssl

    context = ssl.create_default_context(cafile=files.ca)
    if files.certificate_and_key is not None:
        context.load_cert_chain(*files.certificate_and_key)
    return {**config, "ssl_context": context}

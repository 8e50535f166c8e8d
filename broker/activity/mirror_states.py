"""Finds a cluster's mirrors, for its findings, its metrics and its page."""

from typing import NamedTuple

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.security.authorizer import Access
from walrusmq.findings.mirrors import find_unfed
from walrusmq.protocol.mirrors import Mirror
from walrusmq.runtime.timing.time_slicer import Steps


class MirrorState(NamedTuple):
    """A mirror at one moment."""

    mirror: Mirror
    age_ms: int
    """How long ago it was last fed."""
    is_fed: bool


def find_mirrors(image: ClusterImage, access: Access, now_ms: int) -> Steps[dict[str, MirrorState]]:
    """The mirrors that a user may see. All of them count for how often each is due to be fed."""
    mirrors = {}
    for topic in list(image.topics.values()):
        if mirror := Mirror.of(topic.configs):
            mirrors[topic.name] = mirror
        yield

    unfed = find_unfed(mirrors, now_ms)
    states = {}
    for name, mirror in mirrors.items():
        if access.sees(name):
            states[name] = MirrorState(mirror, max(0, now_ms - mirror.fed_ms), name not in unfed)
        yield
    return states

"""Compares a listing of the cluster's folder with the metadata, one partition at a time. No I/O."""

from array import array
from collections.abc import Iterable, Iterator
from itertools import groupby
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.store_claim import is_in_folder
from walrusmq.broker.object_store.scans import objects_of, partition_at
from walrusmq.segments.sealed.local_segments import LocalSegment
from walrusmq.segments.segment import place_of

if TYPE_CHECKING:
    from walrusmq.broker.bucket_interface import ListedObject
    from walrusmq.broker.metadata.image import ClusterImage, PartitionImage, TopicImage
    from walrusmq.runtime.timing.time_slicer import Steps


class Listings:
    """The objects that a listing has shown. For a segment's intact object, only the segment's id is kept."""

    def __init__(self, image: ClusterImage) -> None:
        self._image = image
        self._ids: dict[str, array[int]] = {}
        self._others: dict[str, dict[str, int]] = {}
        """The sizes of the other objects. Both are by the partition's name in the keys."""

    def add(self, listed: Iterable[ListedObject]) -> Steps[None]:
        for key, size_bytes, _ in listed:
            segment = None
            if found := partition_at(self._image, key):
                topic, index, segment_id = found
                sealed = topic.partitions[index].sealed
                segment = None if (place := place_of(sealed, segment_id)) is None else sealed[place]

            if segment is not None and segment.stored_key == key and size_bytes > segment.size_bytes:
                self._ids.setdefault(_partition_in(key), array("i")).append(segment.id)
            else:
                self._others.setdefault(_partition_in(key), {})[key] = size_bytes
            yield

    def compare(
        self, topic: TopicImage, index: int, partition: PartitionImage, folder: str
    ) -> Steps[list[LocalSegment]]:
        """Returns the partition's segments and tails whose objects are missing or truncated."""
        name = f"{topic.id.hex()}-{index}"
        missing = []
        ids = set(self._ids.pop(name, ()))
        others = self._others.get(name, {})

        for page in objects_of(partition):
            for segment in page:
                is_listed = others.pop(segment.stored_key, 0) > segment.size_bytes or segment.id in ids
                if not is_listed and is_in_folder(segment.stored_key, folder):
                    missing.append(LocalSegment(topic.name, topic.id, index, segment))
            yield
        return missing

    def find_unreferenced_keys(self) -> Iterator[tuple[str, Iterable[str]]]:
        """After all partitions were compared: the keys that the metadata didn't refer to, by partition."""
        while self._others:
            yield self._others.popitem()


def unnamed_among(image: ClusterImage, keys: Iterable[str]) -> Steps[list[str]]:
    """The keys that the metadata doesn't refer to. Those of one partition should come together."""
    unnamed: list[str] = []
    for _, own in groupby(keys, _partition_in):
        left = dict.fromkeys(own)
        found = next(filter(None, (partition_at(image, key) for key in left)), None)
        if found:
            topic, index, _segment_id = found
            for page in objects_of(topic.partitions[index]):
                for segment in page:
                    left.pop(segment.stored_key, None)
                yield

        unnamed += left
        yield
    return unnamed


def _partition_in(key: str) -> str:
    return key.split("/")[-2]

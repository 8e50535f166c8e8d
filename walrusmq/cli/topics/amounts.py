"""Words for the results of `Admin.count_records`, which counts only offsets in a long range."""

from collections.abc import Collection

from walrusmq.runtime.text.plurals import counted


def amount_in_words(counts: Collection[int]) -> str:
    """The sum of the partitions' counts, as "records" if all were read, and otherwise as "offsets"."""
    from walrusmq.protocol.lag import MAX_COUNTED_OFFSETS

    is_exact = all(count <= MAX_COUNTED_OFFSETS for count in counts)
    return counted(sum(counts), "record" if is_exact else "offset")

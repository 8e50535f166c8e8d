"""Messages about unavailable and under-replicated data, for ``walrusmq nodes`` and ``walrusmq doctor``."""

from __future__ import annotations

from walrusmq.cli.commands import count
from walrusmq.protocol.messages.describe_cluster import ReplicaDetails


def outage(counts: ReplicaDetails) -> str:
    """Describe the partitions that can't be written and the segments that can't be read. Empty if there are none."""
    unreadable = counts.unreadable_segments + counts.partitions_without_leader
    parts = (
        [f"{count(counts.unwritable_partitions, 'partition')} can't be written"] if counts.unwritable_partitions else []
    )
    parts += [f"{count(unreadable, 'segment')} can't be read"] if unreadable else []
    return ", and ".join(parts)


def shortage(counts: ReplicaDetails) -> str:
    """Describe the partitions and segments that are available but under-replicated. Empty if there are none."""
    partitions = counts.under_replicated_partitions - counts.unwritable_partitions
    segments = counts.under_replicated_segments
    parts = [count(partitions, "partition")] if partitions > 0 else []
    parts += (
        [f"{count(segments, 'sealed segment')} ({counts.repair_bytes / 2**20:,.1f} MiB to copy)"] if segments else []
    )
    return f"copies are missing for {' and '.join(parts)}" if parts else ""


def some_of(names: list[str], total: int) -> str:
    """Join the names, and add "and N more" if there are fewer of them than ``total``."""
    return ", ".join(names) + (f" and {total - len(names):,} more" if total > len(names) else "")

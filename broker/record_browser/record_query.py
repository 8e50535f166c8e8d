"""Parses and validates the overview page's queries for records, and decides who may send them. No I/O."""

from collections.abc import Mapping
from dataclasses import dataclass
from urllib.parse import parse_qsl

from walrusmq.broker.server.http import HttpRequest
from walrusmq.client.record_search import PLACES, Search
from walrusmq.runtime.network.address import is_loopback
from walrusmq.runtime.work.background import Pace

PAGE_RECORDS = 50
MAX_RECORDS = 200
MAX_PARTITIONS = 256
"""The limit on partitions that are read together. A page's *cursor* has an offset for each, and must fit into a URL."""
MAX_SEARCH_CHARACTERS = 200
MAX_NUMBER = 2**63 - 1
UNKNOWN = -1
"""The offset in a cursor for a partition that had no leader, and whose position is therefore unknown."""
STARTS = ("before", "after", "since", "offset", "time", "from")
FORWARDED = ("forwarded", "x-forwarded-for", "x-real-ip", "via")
"""Headers that mark a request as forwarded by a proxy."""


class BadQuery(ValueError):
    """A parameter is wrong. The message says which, and what it may be."""


def may_read(request: HttpRequest) -> bool:
    """Whether the request comes from this machine, and not through a proxy on it.

    A bare ``proxy_pass`` of nginx adds no header, but speaks HTTP/1.0, which no browser does.
    """
    is_forwarded = request.minor_version == "0" or any(name in request.headers for name in FORWARDED)
    return is_loopback(request.peer) and not is_forwarded


def parameters(query: str) -> dict[str, str]:
    """Parse a query string. Of repeated parameters the first wins, and empty ones are ignored."""
    return dict(reversed(parse_qsl(query)))


@dataclass(frozen=True, slots=True)
class RecordQuery:
    """A query for one page of a topic. By default it reads backward from the end, or forward from the start."""

    partitions: range
    is_backward: bool
    offsets: tuple[int, ...] | None
    """A starting offset for each partition. A forward page begins there, and a backward page ends just before it."""
    time_ms: int | None
    search: Search | None
    limit: int
    is_whole: bool
    """Whether the query is for a single record, which is shown with much higher size limits."""
    decodes: bool = False
    """Whether keys and values that name a schema are also shown and searched as JSON."""
    since: tuple[int, ...] | None = None
    """For following: the page has the last records from these offsets on, and takes them from all partitions alike."""

    @classmethod
    def of(cls, given: Mapping[str, str], partition_count: int) -> RecordQuery:
        """Build a query from a URL's parameters. Raises BadQuery."""
        if unknown := given.keys() - {"topic", "partition", "find", "in", "limit", "whole", "decode", *STARTS}:
            raise BadQuery(f"There is no parameter {min(unknown)!r}")
        if len(starts := [name for name in STARTS if name in given]) > 1:
            raise BadQuery(f"Give only one of {' and '.join(starts)}")

        partitions = _partitions(given.get("partition"), partition_count)
        offsets = None
        if "offset" in given:
            offsets = (_number("offset", given["offset"]),) * len(partitions)
        elif cursor := given.get("before") or given.get("after"):
            offsets = _offsets(starts[0], cursor, len(partitions))

        is_oldest = _choice(given, "from", ("newest", "oldest")) == "oldest"
        is_whole = _choice(given, "whole", ("0", "1")) == "1"
        return cls(
            partitions,
            is_backward=starts in ([], ["before"], ["since"], ["from"]) and not is_oldest,
            offsets=offsets,
            time_ms=_number("time", given["time"]) if "time" in given else None,
            search=_search(given),
            limit=1 if is_whole else _number("limit", given.get("limit", str(PAGE_RECORDS)), 1, MAX_RECORDS),
            is_whole=is_whole,
            decodes=_choice(given, "decode", ("0", "1")) == "1",
            since=_offsets("since", given["since"], len(partitions)) if "since" in given else None,
        )


def wanted_versions(given: Mapping[str, str]) -> dict[str, int | None]:
    """Parse which ``value`` and ``key`` versions ``/schemas`` should show. None means the latest. Raises BadQuery."""
    if unknown := given.keys() - {"topic", "value", "key"}:
        raise BadQuery(f"There is no parameter {min(unknown)!r}")
    return {part: _number(f"{part}'s version", given[part], 1) if part in given else None for part in ("value", "key")}


def _number(name: str, text: str, least: int = 0, most: int = MAX_NUMBER) -> int:
    if text.isascii() and text.isdigit() and len(text) <= len(str(MAX_NUMBER)) and least <= int(text) <= most:
        return int(text)
    raise BadQuery(f"The {name} must be a whole number from {least} {'on' if most == MAX_NUMBER else f'to {most}'}")


def _choice(given: Mapping[str, str], name: str, choices: tuple[str, ...]) -> str:
    if (chosen := given.get(name, choices[0])) not in choices:
        raise BadQuery(f"The parameter {name!r} must be one of {', '.join(choices)}")
    return chosen


def _partitions(text: str | None, count: int) -> range:
    """One partition, or a range such as ``256-511``."""
    if text is None:
        return range(min(count, MAX_PARTITIONS))
    first_text, dash, last_text = text.partition("-")
    first = _number("partition", first_text, 0, count - 1)
    last = _number("last partition", last_text, first, min(count, first + MAX_PARTITIONS) - 1) if dash else first
    return range(first, last + 1)


def _offsets(name: str, cursor: str, count: int) -> tuple[int, ...]:
    """Parse a cursor into one offset per partition. A partition that is newer than the cursor begins at 0."""
    offsets = [UNKNOWN if text == str(UNKNOWN) else _number(f"offset in {name!r}", text) for text in cursor.split(".")]
    if len(offsets) > count:
        raise BadQuery(f"The parameter {name!r} has more offsets than there are partitions")
    return (*offsets, *[0] * (count - len(offsets)))


def _search(given: Mapping[str, str]) -> Search | None:
    place = _choice(given, "in", PLACES)
    if len(given.get("find", "")) > MAX_SEARCH_CHARACTERS:
        raise BadQuery(f"A search is limited to {MAX_SEARCH_CHARACTERS} characters")
    return Search(given["find"], place, Pace().step) if "find" in given else None

"""Maps the method and path of a schema registry request to the function that answers it."""

from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple
from urllib.parse import parse_qs, unquote

from walrusmq.broker.registry import configs, deleting, reads, registering
from walrusmq.broker.registry.errors import Code, Refused
from walrusmq.broker.registry.names import DEFAULT_CONTEXT

type Answer = Callable[..., Awaitable[Any]]
"""A handler. It gets a `Call`, and one argument for each ``*`` in its route."""

_CONFIG: dict[str, Answer] = {"GET": configs.config, "PUT": configs.set_config, "DELETE": configs.delete_config}
_MODE: dict[str, Answer] = {"GET": configs.mode, "PUT": configs.set_mode, "DELETE": configs.delete_mode}
ROUTES: dict[str, dict[str, Answer]] = {
    "": {"GET": reads.root, "POST": reads.root},
    "schemas": {"GET": reads.schemas},
    "schemas/types": {"GET": reads.schema_types},
    "schemas/ids/*": {"GET": reads.schema_by_id},
    "schemas/ids/*/schema": {"GET": reads.text_by_id},
    "schemas/ids/*/subjects": {"GET": reads.subjects_by_id},
    "schemas/ids/*/versions": {"GET": reads.versions_by_id},
    "schemas/guids/*": {"GET": reads.schema_by_guid},
    "schemas/guids/*/ids": {"GET": reads.ids_by_guid},
    "subjects": {"GET": reads.subjects},
    "subjects/*": {"POST": registering.look_up, "DELETE": deleting.delete_subject},
    "subjects/*/metadata": {"GET": reads.latest_with_metadata},
    "subjects/*/versions": {"GET": reads.versions, "POST": registering.register},
    "subjects/*/versions/*": {"GET": reads.version, "DELETE": deleting.delete_version},
    "subjects/*/versions/*/schema": {"GET": reads.text_of_version},
    "subjects/*/versions/*/referencedby": {"GET": reads.referrers},
    "compatibility/subjects/*/versions": {"POST": registering.check},
    "compatibility/subjects/*/versions/*": {"POST": registering.check},
    "config": _CONFIG,
    "config/*": _CONFIG,
    "mode": _MODE,
    "mode/*": _MODE,
    "contexts": {"GET": reads.contexts},
    "associations/resources/*": {"GET": reads.no_associations},
    "associations/resources/*/*": {"GET": reads.no_associations},
    "associations/subjects/*": {"GET": reads.no_associations},
    "v1/metadata/id": {"GET": reads.cluster},
    "v1/metadata/version": {"GET": reads.release},
}
_PATTERNS = [(path.split("/") if path else [], methods) for path, methods in ROUTES.items()]


class Route(NamedTuple):
    """A request's target, taken apart."""

    answer: Answer
    arguments: list[str]
    context: str
    query: dict[str, list[str]]
    may_change: bool


def route_of(method: str, target: str) -> Route:
    """Find a request's route, or raise Refused. The path is split before decoding: subjects may contain slashes."""
    path, _, query = target.partition("?")
    try:
        parts = [unquote(part, errors="strict") for part in path.split("/") if part]
    except UnicodeDecodeError:
        raise Refused(Code.BAD_REQUEST, "The path isn't UTF-8.") from None

    context = DEFAULT_CONTEXT
    if len(parts) > 2 and parts[0] == "contexts":
        context = "." + parts[1].strip(":").removeprefix(".")
        parts = parts[2:]

    for pattern, methods in _PATTERNS:
        if len(pattern) == len(parts) and all(word in ("*", part) for word, part in zip(pattern, parts, strict=True)):
            answer = methods.get("GET" if method == "HEAD" else method)
            if answer is None:
                raise Refused(Code.WRONG_METHOD, f"HTTP 405 Method Not Allowed: use {' or '.join(methods)}")
            arguments = [part for word, part in zip(pattern, parts, strict=True) if word == "*"]
            may_change = method in ("PUT", "DELETE") or answer is registering.register
            return Route(answer, arguments, context, parse_qs(query, keep_blank_values=True), may_change)

    raise Refused(Code.NO_ROUTE, "HTTP 404 Not Found")

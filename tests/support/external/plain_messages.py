"""Requests and responses as plain dicts, so that a test needn't import a class for each of their parts."""

from functools import cache
from typing import get_args, get_type_hints

from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.protocol.schema import is_declared

_field_types = cache(get_type_hints)


def response(api, **fields):
    """A response of this API. A dict among the fields stands for a struct."""
    return _built(next(each.response for each in API_BY_KEY.values() if each.name == api), fields)


def request(api, **fields):
    """Like `response`."""
    return _built(next(each.request for each in API_BY_KEY.values() if each.name == api), fields)


def _built(kind, value):
    while get_args(kind):
        kind = get_args(kind)[0]

    if isinstance(value, list):
        return [_built(kind, item) for item in value]
    if isinstance(value, dict):
        return kind(**{name: _built(_field_types(kind)[name], item) for name, item in value.items()})
    return value


def plain(value):
    """A struct as a dict of the fields that don't have their defaults."""
    if isinstance(value, list):
        return list(map(plain, value))
    if not is_declared(type(value)):
        return value

    default = type(value)()
    names = [name for name in _field_types(type(value)) if getattr(value, name) != getattr(default, name)]
    return {name: plain(getattr(value, name)) for name in names}

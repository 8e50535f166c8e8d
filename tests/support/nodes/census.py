"""Counts the items that nodes hold, by the attribute that holds them."""

import asyncio
import gc
from collections import Counter, deque
from functools import partial
from types import CellType, FunctionType, MethodType

COLLECTIONS = (dict, list, set, deque)
LINKS = (tuple, frozenset, partial, MethodType, CellType, asyncio.TimerHandle)


def count_items(*roots):
    """The sizes of all collections that can be reached through our own objects, summed by ``Class.attribute``."""
    counts = Counter()
    seen = set()
    waiting = deque((root, "") for root in roots)
    while waiting:
        each, place = waiting.popleft()
        if id(each) not in seen:
            seen.add(id(each))
            counts[place] += len(each) if isinstance(each, COLLECTIONS) else 0
            waiting += _parts(each, place)
    return +counts


def _parts(whole, place):
    kind = type(whole)
    if isinstance(whole, FunctionType):
        return [(cell, place) for cell in whole.__closure__ or ()]
    if isinstance(whole, COLLECTIONS + LINKS):
        return [(part, place) for part in gc.get_referents(whole)]
    if not kind.__module__.startswith("walrusmq.") or isinstance(whole, type):
        return []

    slots = [name for base in kind.__mro__ for name in vars(base).get("__slots__", ())]
    attributes = {name: getattr(whole, name, None) for name in slots} | getattr(whole, "__dict__", {})
    return [(part, f"{kind.__name__}.{name}") for name, part in attributes.items()]

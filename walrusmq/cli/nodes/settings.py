"""``walrusmq node get``: the settings of a running cluster, and where its nodes differ."""

import asyncio
import json
import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

import click

from walrusmq.broker.settings import SETTINGS
from walrusmq.broker.settings.scopes import CLUSTER_SYNONYM, Scope
from walrusmq.broker.settings.sources import KAFKAS_NAMES, is_secret_name, unknown_setting
from walrusmq.broker.settings.value_types import HIDDEN
from walrusmq.cli.output.configs import DEFAULT, OF_BROKER, source_text
from walrusmq.cli.output.explanations import explained
from walrusmq.cli.output.tables import show_table
from walrusmq.cli.parsing.commands import Failed, in_brokers_words, tell
from walrusmq.client.admin.admin import Admin
from walrusmq.client.admin.node_reports import describe_walrusmq
from walrusmq.client.admin.topic_reports import Setting, find_settings
from walrusmq.client.configs import BROKER
from walrusmq.client.errors import ClientError
from walrusmq.findings.cluster import UP

_URL_WITH_LOGIN = re.compile(r"(?s)\A(?>.*?://)[^@?]*+[@?]")


class NodeValue(NamedTuple):
    """A setting on one node."""

    value: str | None
    source: str
    started_with: str | None
    """The value from the node's start, if another one applies."""


type Values = dict[NodeValue, list[int]]
"""The values of one setting, each with the nodes that have it."""


async def show_settings(admin: Admin, names: Sequence[str], *, shows_defaults: bool, as_json: bool) -> None:
    """Print these settings, or else all. Raises Failed."""
    with in_brokers_words():
        cluster = await describe_walrusmq(admin, with_settings=True)
    nodes = {node.node_id: node.state for node in cluster.details}
    found = await _collect(admin, nodes)

    names = [KAFKAS_NAMES.get(name, name) for name in names]
    for name in names:
        if name not in found:
            raise Failed(str(unknown_setting(name, None, SETTINGS)))
    if not names:
        names = [name for name in SETTINGS if name in found and (shows_defaults or _is_worth_showing(found[name]))]
        names.sort(key=lambda name: (_scope(name) is Scope.NODE, name))

    if as_json:
        click.echo(json.dumps({name: _as_json(name, found[name]) for name in names}, indent=2))
    else:
        rows = [_row(name, value, ids, len(nodes)) for name in names for value, ids in found[name].items()]
        show_table(("SETTING", "NODES", "VALUE", "SOURCE"), rows, key_columns=2)

    for note in (*cluster.unstated_values, *cluster.run_time_values):
        if any(f" {name}=" in note.what for name in names):
            tell(f"note: {note.what}: {note.advice}", err=True)


async def _collect(admin: Admin, states: Mapping[int, str]) -> dict[str, Values]:
    reachable = {node.node_id for node in (await admin.describe_cluster()).nodes}
    answers = await asyncio.gather(*(_ask(admin, node_id, state, reachable) for node_id, state in states.items()))

    found: dict[str, Values] = {}
    for node_id, configs in zip(states, answers, strict=True):
        for config in configs:
            found.setdefault(config.name, {}).setdefault(_node_value(config), []).append(node_id)

    if not found:
        raise Failed("no node has shown its settings")
    return found


async def _ask(admin: Admin, node_id: int, state: str, reachable: set[int]) -> list[Setting]:
    """A node's configs. If it doesn't give them, this says why and returns none."""
    if state not in UP:
        why = f"it is {state}"
    elif node_id not in reachable and len(reachable) > 1:
        why = "it lacks the listener that this command uses"
    else:
        asked = node_id if len(reachable) > 1 else None  # the only broker may be a gateway, which forwards
        try:
            return await find_settings(admin, BROKER, str(node_id), asked)
        except ClientError as error:
            why = explained(error)

    tell(f"warning: node {node_id} isn't shown: {why}", err=True)
    return []


def _node_value(config: Setting) -> NodeValue:
    source = source_text(config.source)
    own = [synonym for synonym in config.synonyms if synonym.name != CLUSTER_SYNONYM]
    if source == OF_BROKER:
        source = "start settings" if len(own) == len(config.synonyms) else "the cluster's value"

    texts = [synonym.value or "" for synonym in config.synonyms]
    if config.is_sensitive or is_secret_name(config.name) or any(map(_URL_WITH_LOGIN.search, texts)):
        return NodeValue(None if source == DEFAULT else HIDDEN, source, None)

    at_start = [synonym.value for synonym in own if source_text(synonym.source) == OF_BROKER]
    is_replaced = at_start and at_start[-1] != config.value
    return NodeValue(config.value, source, at_start[-1] if is_replaced else None)


def _is_worth_showing(values: Values) -> bool:
    return any(value.source != DEFAULT or value.started_with is not None for value in values)


def _scope(name: str) -> Scope:
    return SETTINGS[name].scope if name in SETTINGS else Scope.NODE


def _as_json(name: str, values: Values) -> dict[str, object]:
    return {"scope": _scope(name).value, "values": [{"nodes": ids, **value._asdict()} for value, ids in values.items()]}


def _row(name: str, value: NodeValue, node_ids: list[int], node_count: int) -> tuple[str, ...]:
    nodes = "all" if len(node_ids) == node_count else ",".join(map(str, node_ids))
    text = "(unset)" if value.value is None else value.value or "(empty)"
    remark = "" if value.started_with is None else f", in place of {value.started_with}"
    return name, nodes, text, value.source + remark

"""The option ``--bootstrap``: which brokers a command asks."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import click

from walrusmq.runtime.saved_text import unquoted

BOOTSTRAP_VARIABLE = "WALRUS_BOOTSTRAP"
"""Duplicated from the broker's settings. Importing them would take a fifth of the time of a short command."""


def bootstrap_option(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add ``--bootstrap``. The command receives the addresses as one string."""
    return click.option(
        "-b",
        "--bootstrap",
        envvar=BOOTSTRAP_VARIABLE,
        callback=_checked,
        metavar="HOST:PORT,...",
        help=f"Addresses of one or more brokers. Default: {BOOTSTRAP_VARIABLE}, or the cluster that was started in "
        "this folder, or the one on this machine.",
    )(function)


def _checked(ctx: click.Context, _: click.Parameter, text: str | None) -> str:
    if ctx.resilient_parsing:  # during shell completion
        return text or ""
    from walrusmq.client.addresses import plain_addresses

    if text:
        text = unquoted(text) or None  # an env file may leave quotes, or only a carriage return
    if text is None:
        from walrusmq.cli import local_brokers

        return local_brokers.find()
    try:
        return plain_addresses(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None

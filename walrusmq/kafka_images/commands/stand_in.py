"""The click classes of stand-ins. They name each flag that has no effect."""

from __future__ import annotations

from collections import Counter

import click

from walrusmq.cli.parsing.commands import Command, Group, tell


class IdleOption(click.Option):
    """A flag of the real tool that the stand-in takes, although it has no use for it."""


class StandIn(Command):
    """Warns of each `IdleOption`, and of a value that a later one replaces."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        words = args.copy()
        rest = super().parse_args(ctx, args)

        times = Counter(self.make_parser(ctx).parse_args(words)[2])
        if idle := [option.opts[-1] for option in times if isinstance(option, IdleOption)]:
            tell(f"{ctx.command_path}: these flags have no effect: {', '.join(idle)}", err=True)

        for option, count in times.items():
            if count > 1 and type(option) is not IdleOption and not option.multiple and option.metavar:
                flag = option.opts[-1]
                tell(f"{ctx.command_path}: {flag} is given more than once, and only the last has an effect", err=True)
        return rest


class StandInGroup(Group):
    """A stand-in with subcommands."""

    command_class = StandIn

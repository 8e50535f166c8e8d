"""The click classes of stand-ins. They name each flag that has no effect."""

import click

from walrusmq.cli.parsing.commands import Command, Group, tell


class IdleOption(click.Option):
    """A flag of the real tool that the stand-in takes, although it has no use for it."""


class StandIn(Command):
    """Warns of each `IdleOption`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        words = args.copy()
        rest = super().parse_args(ctx, args)

        given = dict.fromkeys(self.make_parser(ctx).parse_args(words)[2])
        if idle := [option.opts[-1] for option in given if isinstance(option, IdleOption)]:
            tell(f"{ctx.command_path}: these flags have no effect: {', '.join(idle)}", err=True)
        return rest


class StandInGroup(Group):
    """A stand-in with subcommands."""

    command_class = StandIn

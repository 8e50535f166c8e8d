# What all commands share: the layout of their help, their errors and their exit codes.
>>> import click, logging
>>> from walrusmq import cli
>>> from walrusmq.cli.parsing import commands
>>> from walrusmq.client import BrokerError
>>> from walrusmq.protocol.errors import MalformedMessage, UnencodableMessage
>>> @click.group("demo", cls=commands.Group, epilog="After the group.")
... def demo():
...     """A group."""
>>> @demo.command("go", examples="\n  walrusmq demo go\n  walrusmq demo go -k a\n", details="The details.", epilog="After the command.")
... @click.argument("name", required=False)
... @click.option("-k", "--key", help="A key.")
... @click.option("-H", "--header", multiple=True, cls=commands.Option, section="Headers", help="A header.")
... @commands.rare_option("--raw/--decode", section="Rare", help="Rare.")
... @commands.rare_option("-q", "--quiet", is_flag=True, hidden=True)
... async def go(**given):
...     """Go."""
...     await action()
>>> @demo.command("alone")
... @click.option("--key", cls=commands.Option, section="Keys", help="A key.")
... def alone(key):
...     """Have no rare option."""
...     return 7
>>> async def action():
...     pass
>>> def failing(error):
...     async def fail():
...         raise error
...     return fail
>>> patch.setattr(cli, "demo", demo, raising=False); patch.setitem(cli.MODULES, "demo", "walrusmq.cli")

## The help has sections, and hides what is rare
$ demo
! Usage: walrusmq demo [OPTIONS] COMMAND [ARGS]...
!
! A group.
!
! Options:
!   -h, --help  Show this message and exit.
!
! Commands:
!   go     Go.
!   alone  Have no rare option.
!
! After the group.
= exit 2
$ help demo go
| Usage: walrusmq demo go [OPTIONS] [NAME]
|
| Go.
|
| Options:
|   -k, --key TEXT     A key.
|   -H, --header TEXT  A header.
|   --help-all         Show all options, also those for logins and TLS.
|   -h, --help         Show this message and exit.
|
| Examples:
|   walrusmq demo go
|   walrusmq demo go -k a
|
| After the command.
$ demo go --help-all
| Usage: walrusmq demo go [OPTIONS] [NAME]
|
| Go.
|
| Options:
|   -k, --key TEXT  A key.
|   --help-all      Show all options, also those for logins and TLS.
|   -h, --help      Show this message and exit.
|
| Headers:
|   -H, --header TEXT  A header.
|
| Rare:
|   --raw / --decode  Rare.
|
| Examples:
|   walrusmq demo go
|   walrusmq demo go -k a
|
| After the command.
|
| The details.
$ demo alone -h
| Usage: walrusmq demo alone [OPTIONS]
|
| Have no rare option.
|
| Keys:
|   --key TEXT  A key.
|
| Options:
|   -h, --help  Show this message and exit.
$ version
| walrusmq x.y.z
$ demo alone
= exit 7

## Slips are refused, and errors get one line
$ demo go -k a -k a -H a -H b -q -q --raw --raw
$ demo go --raw --decode
! walrusmq demo go: --raw/--decode is given 2 times, but takes one value (see `walrusmq demo go --help`)
= exit 2
$ demo go -k a --key b
! walrusmq demo go: --key is given 2 times, but takes one value (see `walrusmq demo go --help`)
= exit 2
$ demo go -key=1 -Hx
! walrusmq demo go: -key would be read as -k with a value. Did you mean --key?
= exit 2
$ demo go -k ey
$ nodes list
! walrusmq: there is no command 'nodes list': did you mean nodes?
= exit 2
$ mirror
! walrusmq: there is no command 'mirror': did you mean copy?
= exit 2
$ topcis
! walrusmq: there is no command 'topcis': did you mean topics?
= exit 2
$ zzz
! walrusmq: there is no command 'zzz' (see `walrusmq --help`)
= exit 2
>>> action = failing(click.UsageError("A:b is\n  wrong."))
$ demo go
! walrusmq demo go: A:b is wrong (see `walrusmq demo go --help`)
= exit 2
>>> action = failing(click.UsageError("Did you mean that?"))
$ demo go
! walrusmq demo go: did you mean that?
= exit 2
>>> action = failing(MalformedMessage("it is cut"))
$ demo go
! walrusmq demo go: the broker's answer can't be read: it is cut
= exit 1
>>> action = failing(UnencodableMessage("it is long"))
$ demo go
! walrusmq demo go: a name is too long or isn't valid text, or a number is too large: it is long
= exit 1
>>> action = failing(BrokerError(56, "writing"))
$ demo go
! walrusmq demo go: writing: KAFKA_STORAGE_ERROR. A disk is full or failing, or the only node with some records is down: run `walrusmq doctor`
= exit 1
>>> action = failing(BrokerError(56, "writing", "the disk is gone"))
$ demo go
! walrusmq demo go: writing: KAFKA_STORAGE_ERROR (the disk is gone)
= exit 1
>>> action = failing(OSError("no room"))
$ demo go
! walrusmq: no room
= exit 1
>>> async def action():
...     logger = logging.Logger("alone")
...     logger.info("not shown")
...     logger.warning("slow", exc_info=(ValueError, ValueError("why"), None))
$ demo go
! walrusmq demo go: slow
! ValueError: why

## A second signal ends the cleanup of the first, unless it is its echo
>>> async def action():
...     try:
...         await sleep(9)
...     finally:
...         await sleep(4)
...         print("cleaned up")
>>> interrupt(1, 15); interrupt(1.9, 15)
$ demo go
| cleaned up
= exit 143 after 5 s
>>> interrupt(1, 15); interrupt(2.1, 1)
$ demo go
= exit 143 after 2 s
>>> interrupt(1); interrupt(1.1)
$ demo go
= exit 130 after 1 s

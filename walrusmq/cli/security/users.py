"""``walrusmq users``: list, add and delete users, and change their passwords."""

import json
import secrets
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import click

from walrusmq.cli.connecting.bootstrap import bootstrap_option, destructive_bootstrap_option
from walrusmq.cli.output.tables import show_table
from walrusmq.cli.output.terminal import show_line
from walrusmq.cli.parsing.commands import Failed, Group, confirm, json_option, show_result, tell
from walrusmq.client.servers import Servers
from walrusmq.protocol.acls import USER_PREFIX, WILDCARD, Acl, AclFilter, Permission, ResourceType
from walrusmq.protocol.scram import MAX_ITERATIONS, MIN_ITERATIONS
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.text.shell_commands import command

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin


@click.group("users", cls=Group)
def users() -> None:
    """List, add and delete users, and change their passwords."""


def _password_options(function: Callable[..., Any]) -> Callable[..., Any]:
    function = click.option(
        "--iterations",
        type=click.IntRange(MIN_ITERATIONS, MAX_ITERATIONS),
        default=MIN_ITERATIONS,
        metavar="N",
        help=f"The number of hash iterations. Default: {MIN_ITERATIONS}.",
    )(function)
    function = click.option("--generate", is_flag=True, help="Make up a strong password, and print it.")(function)
    return click.option(
        "--new-password-file",
        metavar="FILE",
        help="A file with the new password. Default: standard input, or ask for it.",
    )(function)


@users.command("list")
@click.option("-q", "--quiet", is_flag=True, help="Print only the names.")
@json_option
@bootstrap_option
async def list_users(quiet: bool, as_json: bool, bootstrap: Servers) -> None:
    """List all users."""
    from walrusmq.client.admin.admin import Admin

    async with Admin(bootstrap) as admin:
        found = await admin.list_users()
    if as_json:
        click.echo(
            json.dumps([{"user": name, "iterations": iterations} for name, iterations in found.items()], indent=2)
        )
    elif quiet:
        for name in found:
            show_line(name)
    elif found:
        show_table(("USER", "CREDENTIALS"), [(name, ", ".join(mechanisms)) for name, mechanisms in found.items()])
    else:
        tell("There are no users. Add one: `walrusmq users add NAME`", err=True)


@users.command(
    "add",
    examples="""
    walrusmq users add alice --user admin
    walrusmq users add billing --new-password-file billing.password --command-config admin.properties
    """,
)
@click.argument("name")
@_password_options
@click.option("--if-missing", is_flag=True, help="Do nothing if the user exists.")
@json_option
@bootstrap_option
async def add(name: str, if_missing: bool, as_json: bool, bootstrap: Servers, **password: Any) -> None:
    """Add a user, who can then log in with PLAIN and SCRAM. The password is hashed here, and isn't sent."""
    if name != name.strip() or not name.isprintable():
        raise click.UsageError(f"{name!r} has a control character, or begins or ends with a space")
    if name == WILDCARD or name.startswith(USER_PREFIX):
        raise click.UsageError(f"{name} means something else in ACLs: give the plain name, such as alice")
    if not await _exists(name, bootstrap):
        await _set_password(name, as_json, bootstrap, f"added {name}", **password)
    elif if_missing:
        show_result(as_json, {"user": name, "changed": False}, f"{name} already exists")
    else:
        raise Failed(f"the user {name} already exists: {command('users password', name)} changes the password")


@users.command("password")
@click.argument("name")
@_password_options
@json_option
@destructive_bootstrap_option
async def change_password(name: str, as_json: bool, bootstrap: Servers, **password: Any) -> None:
    """Change a user's password. This closes the user's other connections."""
    if not await _exists(name, bootstrap):
        raise Failed(f"there is no user {name}: `walrusmq users list` shows them")
    await _set_password(name, as_json, bootstrap, f"changed the password of {name}", **password)


@users.command("delete")
@click.argument("name")
@click.option("--keep-acls", is_flag=True, help="Leave its rules to whoever logs in with this name, as with a token.")
@click.option("-y", "--yes", is_flag=True, help="Don't ask for confirmation.")
@json_option
@destructive_bootstrap_option
async def delete(name: str, keep_acls: bool, yes: bool, as_json: bool, bootstrap: Servers) -> None:
    """Delete a user and the ACLs that allow it something, and close its connections.

    Rules that deny it something stay, and so do its quotas.
    """
    from walrusmq.client.admin.admin import Admin

    if not await _exists(name, bootstrap):
        raise Failed(f"there is no user {name}: `walrusmq users list` shows them")

    async with Admin(bootstrap) as admin:
        rules = [] if keep_acls else await _allowing_rules(admin, name)
        is_own = bootstrap.login is not None and bootstrap.login.username == name
        if is_own and any(rule.resource_type is ResourceType.CLUSTER for rule in rules):
            raise Failed(f"{name} may need its own ACLs to delete a user: log in as another user, or add --keep-acls")

        with_rules = f" with {counted(len(rules), 'ACL')}" if rules else ""
        if not yes:
            confirm(f"Delete the user {name}{with_rules}, and close its connections?")

        # The rules go first, so that the same command can finish an interrupted deletion.
        if rules:
            await admin.delete_acls(rules)
        await admin.delete_user(name)

    show_result(as_json, {"user": name, "deleted": True, "removed_acls": len(rules)}, f"deleted {name}{with_rules}")


async def _allowing_rules(admin: Admin, name: str) -> list[Acl]:
    """The rules that the next user with this name would inherit."""
    from walrusmq.client.errors import BrokerError
    from walrusmq.protocol.error_codes import ErrorCode

    if name == WILDCARD:  # Kafka's tools can make such a user, but those rules are everybody's
        return []

    try:
        return await admin.list_acls(AclFilter(principal=USER_PREFIX + name, permission=Permission.ALLOW))
    except BrokerError as error:
        if error.code != ErrorCode.SECURITY_DISABLED:
            raise
        return []


async def _exists(name: str, bootstrap: Servers) -> bool:
    from walrusmq.client.admin.admin import Admin

    async with Admin(bootstrap) as admin:
        return name in await admin.list_users()


async def _set_password(
    name: str,
    as_json: bool,
    bootstrap: Servers,
    done: str,
    new_password_file: str | None,
    generate: bool,
    iterations: int,
) -> None:
    from walrusmq.cli.connecting.credentials import ask_password, secret_in
    from walrusmq.client.admin.admin import Admin

    if generate and new_password_file is not None:
        raise click.UsageError("--generate and --new-password-file exclude each other")
    if generate:
        password = secrets.token_hex(16)
    elif new_password_file is None and sys.stdin is not None and sys.stdin.isatty():
        password = ask_password(f"New password of {name}", twice=True)
    elif new_password_file is not None:
        password = secret_in(new_password_file, "--new-password-file")
    else:
        try:
            password = secret_in("-", "--new-password-file")
        except Failed as error:
            raise Failed(
                f"{error.message}: give the new password there, or add --new-password-file or --generate"
            ) from None
    async with Admin(bootstrap) as admin:
        await admin.set_user(name, password, iterations=iterations)
    result = {"user": name, "changed": True}
    if generate:
        result = {**result, "password": password}
        done = f"{done}: the password is {password}"
    show_result(as_json, result, done)

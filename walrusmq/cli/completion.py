"""``walrusmq completion``: print a shell completion script."""

import click
from click.shell_completion import get_completion_class

from walrusmq.cli import COMPLETION_VARIABLE, PROGRAM, commands
from walrusmq.cli.parsing.commands import command

EXAMPLES = """
    eval "$(walrusmq completion bash)"        # in ~/.bashrc
    eval "$(walrusmq completion zsh)"         # in ~/.zshrc, after compinit
    walrusmq completion fish > ~/.config/fish/completions/walrusmq.fish
"""


@command("completion", examples=EXAMPLES)
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
def completion(shell: str) -> None:
    """Print a shell completion script."""
    complete = get_completion_class(shell)
    assert complete is not None
    click.echo(complete(commands, {}, PROGRAM, COMPLETION_VARIABLE).source())

"""Builds every command that we print for people to paste: on the command line, in logs and on the page.

A command stands between backticks, and bash, dash and zsh read it alike. `command` builds one that has a name or a
path. Whoever shows a text calls `aim`, which gives its commands the cluster's address.
"""

import os
import re
from collections.abc import Callable, Sequence

from walrusmq.runtime.system import system

MAX_WORD_BYTES = 3000
"""The longest word, with its quotes. A terminal cuts a line at 4,096 bytes if the shell has no line editor."""
END_OF_OPTIONS = "--"
CLUSTER_COMMANDS = re.compile(
    r"walrusmq (?:produce|consume|redrive|register|put|get|nodes|clients|state|rollover|balance|doctor|bench"
    r"|(?:topics|groups|transactions|users|acls) [a-z][a-z-]*|node (?:get|set|drain|remove))(?: |\Z)(?!--help\Z)"
)
"""Matches the start of a command that takes ``--bootstrap``."""

type Word = str | os.PathLike[str]

_PLAIN = re.compile(r"(?!=)[A-Za-z0-9_@%+=:,./-]+")  # zsh replaces =ls with the path of ls
_WORD = r"""(?>[^\s'"`]|'[^'`]*+'|"[^"`]*+")++"""
_BETWEEN_BACKTICKS = re.compile(rf"(?<=`){_WORD}(?> {_WORD})*+(?=`)")


class UnsafeWord(ValueError):
    """No quoting passes this word through every shell."""


def command(verb: str, name: Word, *options: Word) -> str:
    """A command about a topic, group or path, between backticks. If it can't be written safely, the text says so.

    >>> print(command("groups skip", "night shift"))
    `walrusmq groups skip 'night shift'`
    >>> print(command("state", "-x", "--all"))
    `walrusmq state --all -- -x`
    """
    return backticked(f"walrusmq {verb}", lambda: command_line(verb, [name], options))


def backticked(program: str, build: Callable[[], str]) -> str:
    """The line that ``build`` makes with `quote`, between backticks. If it can't, the text names only the program."""
    try:
        return f"`{build()}`"
    except UnsafeWord:
        return f"{program} (the name can't be written safely for a shell)"


def command_line(verb: str, arguments: Sequence[Word] = (), options: Sequence[Word] = ()) -> str:
    """A command without backticks. Raises UnsafeWord."""
    quoted_arguments = [quote(argument) for argument in arguments]
    quoted_options = [quote(option) for option in options]

    if any(os.fspath(argument).startswith("-") for argument in arguments):
        return " ".join(["walrusmq", verb, *quoted_options, END_OF_OPTIONS, *quoted_arguments])
    return " ".join(["walrusmq", verb, *quoted_arguments, *quoted_options])


def quote(word: Word) -> str:
    """One word for a POSIX shell. A path object is quoted for this system's shell. Raises UnsafeWord."""
    text = os.fspath(word)
    if not text.isprintable() or "`" in text:
        quoted = _spell_out(text)
    elif _PLAIN.fullmatch(text) and text != END_OF_OPTIONS:
        quoted = text
    elif isinstance(word, str) or system.has_posix_shell:
        quoted = "'" + text.replace("'", "'\"'\"'") + "'"
    else:
        quoted = _quote_windows_path(text)

    if len(quoted.encode()) > MAX_WORD_BYTES:
        raise UnsafeWord("the word is too long")
    return quoted


def _spell_out(text: str) -> str:
    """A terminal would act on control characters, and a backtick would end the command. dash lacks ``$'...'``."""
    if "\0" in text or text.endswith("\n"):
        raise UnsafeWord("a shell drops a zero byte, and a line break at the end")

    try:
        encoded = text.encode(errors="surrogateescape")
    except UnicodeEncodeError:
        raise UnsafeWord("the word isn't text") from None

    spelled = "".join(chr(byte) if bytes([byte]).isalnum() else f"\\{byte:03o}" for byte in encoded)
    return f"\"$(printf '{spelled}')\""


def _quote_windows_path(path: str) -> str:
    if re.search('["$%\u201c-\u201e]', path):
        raise UnsafeWord("cmd or PowerShell acts on a character between double quotes")
    return path if _PLAIN.fullmatch(path.replace("\\", "/")) else f'"{path}"'


def aim(text: str, options: Sequence[Word]) -> str:
    """Add the options that reach a cluster, such as its address, to each command in the text that connects to one."""
    if not options or "walrusmq " not in text:
        return text
    return _BETWEEN_BACKTICKS.sub(lambda found: aim_line(found[0], options), text)


def aim_line(line: str, options: Sequence[Word]) -> str:
    """Like `aim`, for a command or a pipeline without backticks."""
    steps: list[list[str]] = [[]]
    for word in re.findall(_WORD, line):
        if word == "|":
            steps.append([])
        else:
            steps[-1].append(word)

    for words in steps:
        if CLUSTER_COMMANDS.match(" ".join(words)):
            at = words.index(END_OF_OPTIONS) if END_OF_OPTIONS in words else len(words)
            words[at:at] = map(_quote_or_leave_open, options)

    return " | ".join(" ".join(words) for words in steps)


def drop_fragile_commands(text: str) -> str:
    """For text that will be escaped: drop the commands whose quoting would then change its meaning."""

    def replace(found: re.Match[str]) -> str:
        is_fragile = "'\"" in found[0] or '"$(' in found[0]
        return "# a command that this log format cannot show safely" if is_fragile else found[0]

    return _BETWEEN_BACKTICKS.sub(replace, text) if '"' in text else text


def _quote_or_leave_open(option: Word) -> str:
    """A command that lacks the option could reach another cluster. With this in its place, it fails."""
    try:
        return quote(option)
    except UnsafeWord:
        return "'(this cannot be written safely)'"

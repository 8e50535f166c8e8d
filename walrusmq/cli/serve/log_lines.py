"""Log lines: key=value pairs (logfmt) or JSON, one line for each record, or short and coloured on a terminal."""

import json
import logging
import re
import sys
import time

import click

from walrusmq.cli.output.terminal import printable
from walrusmq.cli.parsing.commands import colors_wanted
from walrusmq.runtime.system import system
from walrusmq.runtime.text.shell_commands import aim, drop_fragile_commands

#: The attributes of every record. Any other attribute came from ``extra=``, and is shown in the line.
_STANDARD = frozenset(vars(logging.LogRecord("", 0, "", 0, "", None, None))) | {"message", "asctime", "taskName"}
STDERR = 2
_PLAIN = re.compile(r"[^\s\"=\\]+")


class KeyValueFormatter(logging.Formatter):
    """``time=… level=… logger=… message="…"``, then the fields from ``extra``, then any traceback."""

    def format(self, record: logging.LogRecord) -> str:
        return " ".join(f"{name}={_quote_text(str(value))}" for name, value in self.fields(record).items())

    def fields(self, record: logging.LogRecord) -> dict[str, object]:
        """The fields of a line, in order."""
        moment = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(record.created))
        pairs: dict[str, object] = {
            "time": f"{moment}.{int(record.msecs):03}Z",
            "level": record.levelname.lower(),
            "logger": record.name,
            "message": record.getMessage(),
        }
        pairs.update((name, value) for name, value in vars(record).items() if name not in _STANDARD)
        if record.exc_info:
            pairs["traceback"] = self.formatException(record.exc_info)
        return pairs


class JsonFormatter(KeyValueFormatter):
    """The same fields as one JSON object. Numbers stay numbers."""

    def format(self, record: logging.LogRecord) -> str:
        return json.dumps(self.fields(record), default=str)


class TerminalFormatter(logging.Formatter):
    """Short lines for people: the time and the message, with a coloured label for warnings and errors."""

    def format(self, record: logging.LogRecord) -> str:
        parts = [click.style(time.strftime("%H:%M:%S", time.localtime(record.created)), dim=True)]
        if record.levelno >= logging.WARNING:
            color = "red" if record.levelno >= logging.ERROR else "yellow"
            parts.append(click.style(record.levelname.lower(), fg=color, bold=True))
        parts.append(printable(record.getMessage()))

        extra = " ".join(
            f"{name}={_quote_text(str(value))}" for name, value in vars(record).items() if name not in _STANDARD
        )
        if extra:
            parts.append(click.style(extra, dim=True))

        line = " ".join(parts)
        if colors_wanted() is not None:
            line = click.unstyle(line)
        return f"{line}\n{self.formatException(record.exc_info)}" if record.exc_info else line


class AimedCommands(logging.Filter):
    """Gives the commands in log lines the node's address."""

    def __init__(self, bootstrap: str) -> None:
        super().__init__()
        self._options = ("-b", bootstrap) if bootstrap else ()

    def filter(self, record: logging.LogRecord) -> bool:
        try:
            message = record.getMessage()
        except TypeError, ValueError:  # the handler reports a wrong format, which must not reach the caller
            return True

        record.msg = aim(message, self._options)
        record.args = None
        return True


def aim_logged_commands(bootstrap: str) -> None:
    """From now on, the commands in the log reach this address."""
    for handler in logging.getLogger().handlers:
        handler.filters = [other for other in handler.filters if not isinstance(other, AimedCommands)]
        handler.addFilter(AimedCommands(bootstrap))


def log_to_stderr(level: str, log_format: str = "text") -> None:
    """Log this level and above to standard error. Text lines are short on a terminal, and key=value pairs elsewhere."""
    handler = logging.StreamHandler(sys.stderr)
    text = TerminalFormatter() if sys.stderr.isatty() and system.enable_colors(STDERR) else KeyValueFormatter()
    handler.setFormatter(JsonFormatter() if log_format == "json" else text)
    root = logging.getLogger()
    root.handlers[:] = [handler]
    root.setLevel(level.upper())


def _quote_text(text: str) -> str:
    """Put the text in quotes and escape it, unless it is one plain word."""
    if _PLAIN.fullmatch(text) and text.isprintable():
        return text

    text = drop_fragile_commands(text)
    return '"' + printable(text.replace("\\", "\\\\").replace('"', '\\"')) + '"'

"""Runs a Compose service's ``command:`` when it isn't one of ours, such as a script that starts Kafka.

Our image's entry point is ``walrusmq``, so the command line gets those words, and passes them on to here.
"""

import os
import re
import shutil
import signal
from collections.abc import Sequence

import click

from walrusmq.kafka_images.bitnami import BITNAMI_VARIABLES

STAND_IN = "/opt/kafka/bin/stand-in"
#: This variable preserves the service's command. A shell execs its last program, so the process list may no longer show
#: the original command.
COMMAND_VARIABLE = "_WALRUS_SERVICE_COMMAND"


def run_program(words: Sequence[str]) -> None:
    """Replace this process with the service's command.

    This returns only if the first word may be a misspelt ``walrusmq`` command.
    """
    if re.match(r"(?:rpk\s+)?redpanda\s", " ".join(words)) or (words[0] == "start" and _has_redpandas_flag(words)):
        # The entry point of Redpanda's image splits each word at its spaces, and passes them to rpk.
        words = ["rpk", *" ".join(words).removeprefix("rpk").split()]

    program = shutil.which(words[0]) if os.path.exists(STAND_IN) else None
    if program is not None:
        for ignored_by_python in (signal.SIGPIPE, signal.SIGXFSZ):
            signal.signal(ignored_by_python, signal.SIG_DFL)

        # Go through a shell, because a shell can also run a script that has no #! line.
        variables = {**BITNAMI_VARIABLES, **os.environ, COMMAND_VARIABLE: " ".join(words)}
        os.execve("/bin/sh", ["sh", "-c", 'exec "$@"', "sh", *words], variables)

    if shutil.which(words[0]) or re.search(r"/|\.sh\Z|kafka", words[0]):
        raise click.UsageError(
            f"this image can't run {words[0]!r}: remove the service's `command:`, and give what it sets up as KAFKA_* "
            "variables. See docs/reference/kafka-images.md"
        )


def _has_redpandas_flag(words: Sequence[str]) -> bool:
    """``start`` with other flags is a mistake for ``walrusmq serve``."""
    return any(re.match(r"--(?:smp|mode|overprovisioned|(?:advertise-)?kafka-addr)\b", word) for word in words)

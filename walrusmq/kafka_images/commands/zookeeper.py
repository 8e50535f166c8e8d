"""A stand-in for ``zookeeper-server-start``. Testcontainers calls it beside Kafka, and may wait for its port."""

import re
import socket
from contextlib import suppress

import click

from walrusmq.cli.parsing.commands import Failed, command, tell
from walrusmq.runtime.text.saved_text import UnreadableText, read_text

USUAL_PORT = 2181


@command("zookeeper-server-start")
@click.argument("file")
def zookeeper_server_start(file: str) -> None:
    """Keep the file's clientPort open, and close each connection. WalrusMQ needs no ZooKeeper."""
    port = USUAL_PORT
    with suppress(OSError, UnreadableText):  # some scripts write the file into a folder that only root may change
        port = int(next(iter(re.findall(r"(?m)^clientPort=([0-9]{1,5})\s*$", read_text(file))), port))

    try:
        listener = socket.create_server(("", port))
    except (OSError, OverflowError) as error:
        raise Failed(f"can't listen on port {port}: {error}") from None

    tell(f"WalrusMQ needs no ZooKeeper. Port {port} is open only for tools that wait for it, and answers nothing.")
    with listener:
        while True:
            listener.accept()[0].close()

"""A metadata log and its cluster image, without the rest of the node."""

import asyncio
from pathlib import Path
from typing import Any

from walrusmq.broker.metadata.command_encoding import encode_command
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.consensus.metadata_log import MetadataLog
from walrusmq.runtime.disk.files import OsFiles


class Metadata:
    """The log and the image in a folder, which may hold data from an earlier run."""

    def __init__(self, folder: Path) -> None:
        self.image = ClusterImage()
        self.log = MetadataLog(
            str(folder),
            OsFiles(),
            apply=lambda index, term, payload: self.image.begin_entry(index, term, payload),
            take_snapshot=lambda: self.image.snapshot(),
            restore=lambda snapshot: self.image.load(snapshot),
        )

    async def propose_all(self, commands: list[Any]) -> list[Any]:
        return await asyncio.gather(*(self.log.propose(encode_command(command)) for command in commands))


async def started(folder: Path) -> Metadata:
    metadata = Metadata(folder)
    await metadata.log.start()
    return metadata

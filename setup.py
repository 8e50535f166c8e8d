"""Maps five top-level folders into the package ``walrusmq``. Everything else is in pyproject.toml."""

import os
import subprocess
from pathlib import Path

from setuptools import find_packages, setup
from setuptools.command.editable_wheel import editable_wheel

FOLDERS = ("broker", "consensus", "metrics", "protocol", "segments")


class EditableWithLinks(editable_wheel):
    """Also links the folders into ``walrusmq/``, where type checkers and editors look. Git ignores the links."""

    def run(self) -> None:
        for name in FOLDERS:
            link = Path("walrusmq", name)
            if link.is_dir():
                continue
            link.unlink(missing_ok=True)
            try:
                if os.name == "nt":  # unlike a symbolic link, a junction needs no special right
                    subprocess.run(["cmd", "/c", "mklink", "/J", link, Path(name).resolve()], check=True)
                else:
                    link.symlink_to(Path("..", name))
            except (OSError, subprocess.CalledProcessError) as error:
                self.warn(f"Can't link {link}, so WalrusMQ will run, but type checkers won't find {name}/: {error}")
        super().run()


packages = {"walrusmq", *(f"walrusmq.{name}" for name in find_packages("walrusmq"))}
for folder in FOLDERS:
    packages |= {f"walrusmq.{folder}", *(f"walrusmq.{folder}.{name}" for name in find_packages(folder))}

setup(
    packages=sorted(packages),
    package_dir={"walrusmq": "walrusmq"} | {f"walrusmq.{folder}": folder for folder in FOLDERS},
    cmdclass={"editable_wheel": EditableWithLinks},
)

"""Maps five top-level folders into the package ``walrusmq``. Everything else is in pyproject.toml."""

import os
import subprocess
import warnings
from pathlib import Path

from setuptools import find_packages, setup
from setuptools.command.editable_wheel import editable_wheel

FOLDERS = ("broker", "consensus", "metrics", "protocol", "segments")
SEARCH_FOLDER = Path(".editable")
"""An editable install adds this to ``sys.path``. The clone itself would expose names such as ``metrics``."""


class EditableWithLinks(editable_wheel):
    """Also makes links for type checkers and editors, which run no import hook. Git ignores the links."""

    def run(self) -> None:
        for name in FOLDERS:
            self._link(Path("walrusmq", name))
        self._link(SEARCH_FOLDER / "walrusmq")

        with warnings.catch_warnings():
            # It says that a folder named walrusmq in the working directory wins. In the clone, that is the package.
            warnings.filterwarnings("ignore", message="Editable installation")
            super().run()

    def _link(self, link: Path) -> None:
        """Link to the top-level folder of the same name."""
        if link.is_dir():
            return

        try:
            link.parent.mkdir(exist_ok=True)
            link.unlink(missing_ok=True)
            if os.name == "nt":  # unlike a symbolic link, a junction needs no special right
                subprocess.run(["cmd", "/c", "mklink", "/J", link, Path(link.name).resolve()], check=True)
            else:
                link.symlink_to(Path("..", link.name))
        except (OSError, subprocess.CalledProcessError) as error:
            self.warn(f"Can't link {link}, so WalrusMQ will run, but type checkers won't find {link.name}/: {error}")

    def _install_namespaces(self, installation_dir: str, pth_prefix: str) -> None:
        """This is the only step in which setuptools lets a command add a ``.pth`` file. We have no namespaces."""
        folder = str(SEARCH_FOLDER.resolve())
        if folder.isascii():  # some versions of Python read the file in the locale's encoding, and could fail to start
            Path(installation_dir, f"{pth_prefix}-search.pth").write_text(f"{folder}\n")


packages = {"walrusmq", *(f"walrusmq.{name}" for name in find_packages("walrusmq"))}
for folder in FOLDERS:
    packages |= {f"walrusmq.{folder}", *(f"walrusmq.{folder}.{name}" for name in find_packages(folder))}

setup(
    packages=sorted(packages),
    package_dir={"walrusmq": "walrusmq"} | {f"walrusmq.{folder}": folder for folder in FOLDERS},
    cmdclass={"editable_wheel": EditableWithLinks},
)

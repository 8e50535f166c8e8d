"""Prepares a copy of the sources for a package index: ``link_description.py FOLDER REPOSITORY_URL``.

An index shows the README without the files around it. So each relative link and picture gets an address under the
version's tag on GitHub, and the package gets links to its manual and its sources.
"""

import re
import sys
from pathlib import Path

_VERSION = re.compile(r'^__version__ = "(.+)"$', re.MULTILINE)
_CODE = r"^```.*?^```"
_BEFORE_PICTURE = r'!\[[^\]]*\]\(|\b(?:src|srcset)="'
_BEFORE_LINK = r'\]\(|\bhref="'
_RELATIVE_PATH = r'(?![a-z]+:|#)[^\s)"]+'
_REFERENCE = re.compile(
    rf"{_CODE}|(?P<before>(?P<picture>{_BEFORE_PICTURE})|{_BEFORE_LINK})(?P<path>{_RELATIVE_PATH})",
    re.MULTILINE | re.DOTALL,
)


def with_absolute_links(page: str, repository: str, tag: str) -> str:
    def absolute(found: re.Match[str]) -> str:
        if found["path"] is None:
            return found[0]

        view = "raw" if found["picture"] else "blob"
        return f"{found['before']}{repository}/{view}/{tag}/{found['path']}"

    return _REFERENCE.sub(absolute, page)


def main(folder: Path, repository: str) -> None:
    (version,) = _VERSION.findall((folder / "walrusmq" / "__init__.py").read_text("utf-8"))
    tag = f"v{version}"

    readme = folder / "README.md"
    readme.write_text(with_absolute_links(readme.read_text("utf-8"), repository, tag), "utf-8")

    urls = {
        "Documentation": f"{repository}/blob/{tag}/docs/index.md",
        "Changelog": f"{repository}/blob/{tag}/CHANGELOG.md",
        "Source": repository,
    }
    with (folder / "pyproject.toml").open("a", encoding="utf-8") as project:
        project.write("\n[project.urls]\n")
        project.writelines(f'{name} = "{url}"\n' for name, url in urls.items())


if __name__ == "__main__":
    if len(sys.argv) != 3 or not sys.argv[2].startswith("https://"):
        sys.exit("usage: link_description.py FOLDER https://github.com/OWNER/NAME")
    main(Path(sys.argv[1]), sys.argv[2].rstrip("/"))

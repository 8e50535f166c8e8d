"""Reads the snippets of a documentation page, and runs its commands as a reader would."""

import os
import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[3]
PAGES = sorted(
    [*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md"), *ROOT.glob("tests/*.md"), *ROOT.glob("tests/*/*.md")]
)
LIMIT_S = 240
CODE_OR_HEADING = re.compile(r"^```.*?^```|^(?P<marks>#+) (?P<title>[^\n]+)", re.DOTALL | re.MULTILINE)


def anchor_of(heading: str) -> str:
    """The name by which a link leads to a heading."""
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


def text_of(link: str) -> str:
    """A page, or one section with its subsections, such as ``docs/guides/topics.md#retention``."""
    page, _, anchor = link.partition("#")
    text = (ROOT / page).read_text()
    if not anchor:
        return text

    headings = [found for found in CODE_OR_HEADING.finditer(text) if found["marks"]]
    (first,) = (heading for heading in headings if anchor_of(heading["title"]) == anchor)
    later = (each.start() for each in headings if each.start() > first.start() and each["marks"] <= first["marks"])
    return text[first.start() : next(later, len(text))]


def snippets(link: str, language: str = "sh") -> list[str]:
    """The code blocks of a page, or of one of its sections."""
    return re.findall(rf"^```{language}\n(.*?)^```", text_of(link), re.DOTALL | re.MULTILINE)


def commands(snippet: str) -> list[str]:
    """The commands of a shell snippet, without comments."""
    return [line.partition(" # ")[0].strip() for line in snippet.replace("\\\n", " ").splitlines()]


class Terminal:
    """A shell in a folder, with this environment's programs on its path. Brokers take free ports."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.environment = os.environ | {"PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}
        self._brokers: list[subprocess.Popen[str]] = []

    def run(self, command: str, typed: str = "") -> str:
        """Run a command that must succeed, and return its output."""
        done = subprocess.run(
            ["bash", "-e", "-o", "pipefail", "-c", command],
            cwd=self._folder,
            env=self.environment,
            input=typed,
            capture_output=True,
            text=True,
            timeout=LIMIT_S,
            check=False,
        )
        assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
        return done.stdout

    def serve(self, command: str) -> None:
        """Start a broker in the background, and wait until it is ready."""
        broker = subprocess.Popen(
            ["bash", "-c", f"exec {command}"],
            cwd=self._folder,
            env=self.environment | {"WALRUS_LISTEN": "0"},
            stdout=subprocess.PIPE,
            text=True,
        )
        self._brokers.append(broker)
        assert broker.stdout is not None
        assert " ready on " in broker.stdout.readline(), command

    def close(self) -> None:
        """Stop the brokers."""
        for broker in self._brokers:
            broker.terminate()
        while self._brokers:
            self._brokers.pop().communicate(timeout=LIMIT_S)


def released_commits() -> list[str]:
    """The commits in the manual's table of releases, the oldest first."""
    return re.findall(r"^\| [\d.]+ \| `(\w+)` \|", (ROOT / "docs/reference/releases.md").read_text(), re.MULTILINE)
